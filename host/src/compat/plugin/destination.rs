//! The released shape of a destination, whose `endpoint` and `access` describe only the first three transports.

use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use uuid::Uuid;
use waybill_plugin::OpenQuery;
use waybill_remote::{Access, Account, Endpoint};
use waybill_rules::job::model::Digests;
use waybill_rules::policy::DestinationRules;
use waybill_source::Described;

#[derive(Clone)]
pub struct Destination {
    pub id: Uuid,
    pub name: String,
    pub tenant: Uuid,
    pub tenant_name: Option<String>,
    pub endpoint: Endpoint,
    pub access: Access,
    pub settings: Vec<(String, String)>,
    pub rules: DestinationRules,
    pub queries: Vec<String>,
    pub digests: Digests,
    loaded: waybill_plugin::Destination,
}

impl Destination {
    pub fn name_space(&self) -> String {
        self.current().name_space()
    }

    pub fn sees(&self, name_space: &str) -> bool {
        self.current().sees(name_space)
    }

    pub async fn describe_queries(&self, within: Duration) -> Vec<Described> {
        self.loaded.describe_queries(within).await
    }

    #[must_use]
    pub fn with_source(self, source: Arc<dyn OpenQuery>) -> Self {
        Self { loaded: self.loaded.with_source(source), ..self }
    }

    #[must_use]
    pub fn with_file(self, file: Option<Arc<[u8]>>) -> Self {
        Self { loaded: self.loaded.with_file(file), ..self }
    }

    pub(crate) fn of(loaded: waybill_plugin::Destination) -> Self {
        let (endpoint, access) = loaded.account().to_endpoint();
        let waybill_plugin::Destination { id, name, tenant, tenant_name, settings, rules, queries, digests, .. } =
            loaded.clone();
        Self { id, name, tenant, tenant_name, endpoint, access, settings, rules, queries, digests, loaded }
    }

    /// The destination with whatever a caller has assigned to the released fields.
    pub(crate) fn current(&self) -> waybill_plugin::Destination {
        let released = self.clone();
        let mut current = released.loaded;
        current.id = released.id;
        current.name = released.name;
        current.tenant = released.tenant;
        current.tenant_name = released.tenant_name;
        current.settings = released.settings;
        current.rules = released.rules;
        current.queries = released.queries;
        current.digests = released.digests;
        if current.account().to_endpoint() == (released.endpoint, released.access) {
            return current;
        }
        current.with_account(Account::at(&self.endpoint, self.access.clone()))
    }
}

impl std::fmt::Debug for Destination {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.current().fmt(formatter)
    }
}

impl Deref for Destination {
    type Target = waybill_plugin::Destination;
    fn deref(&self) -> &Self::Target {
        &self.loaded
    }
}
