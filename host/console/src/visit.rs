//! The context of one request for a page or an action: the user, the tenant and the time zone.

use std::sync::Arc;

use serde_json::{Map, Value, json};
use uuid::Uuid;
use waybill_api::requests::installation::{ListTenants, Tenant};
use waybill_api::requests::job_reads::JobEvents;
use waybill_api::{Call, Caller, Gateway, Operation, Route};
use waybill_operations::explain::Mention;
use waybill_operations::rows::RowFilter;
use waybill_operations::text::{ids, titles};
use waybill_operations::{JobRef, Message, OperationError};
use waybill_rules::zone::Zone;

pub(crate) type Result<T> = std::result::Result<T, OperationError>;

/// What a browser keeps in its cookies.
#[derive(Clone, Default)]
pub struct Preferences {
    pub zone: Zone,
    pub theme: Option<String>,
}

#[derive(Clone)]
pub struct Visit<'a> {
    pub(crate) gateway: &'a Gateway,
    pub(crate) caller: Caller,
    pub(crate) preferences: Preferences,
    pub(crate) parameters: Vec<(String, String)>,
    pub(crate) tenants: Arc<[Tenant]>,
    /// None in an installation without partners.
    pub(crate) tenant: Option<Uuid>,
    /// The page is about every tenant that the visitor may see. `tenant` is then the first of them.
    pub(crate) spans_tenants: bool,
    pub(crate) mentions: Arc<[Link]>,
}

/// A link that takes the place of a job's or an answer's id in a message.
pub(crate) struct Link {
    pub id: Uuid,
    pub text: String,
    pub words: String,
    pub to: String,
}

impl<'a> Visit<'a> {
    pub async fn begin(gateway: &'a Gateway, caller: Caller, preferences: Preferences, encoded: &[u8]) -> Result<Self> {
        let parameters: Vec<(String, String)> = url::form_urlencoded::parse(encoded).into_owned().collect();
        if parameters.iter().any(|(name, value)| name.contains('\0') || value.contains('\0')) {
            return Err(OperationError::invalid("the input contains a NUL character"));
        }
        let mut visit = Self {
            gateway,
            caller,
            preferences,
            parameters,
            tenants: Arc::default(),
            tenant: None,
            spans_tenants: false,
            mentions: Arc::default(),
        };
        visit.tenants = visit.ask(ListTenants {}).await?.into();
        let wanted = visit.parameter("tenant");
        let found = visit.tenants.iter().find(|one| {
            wanted.as_ref().is_none_or(|wanted| one.names.contains(wanted) || one.tenant.to_string() == *wanted)
        });
        visit.tenant = found.map(|one| one.tenant);
        if wanted.is_some() && visit.tenant.is_none() {
            return Err(OperationError::not_found(
                "NotFound",
                Message::new("The tenant does not exist, or you do not have access to it."),
            ));
        }
        Ok(visit)
    }

    /// Switches to the job's tenant, so that a URL with the job's full id needs no `?tenant=`. If the job is not found,
    /// its page says so.
    pub(crate) async fn switch_to_tenant_of(&mut self, job: &str) {
        if self.tenants.len() < 2 || self.parameter("tenant").is_some() || ids::whole(job).is_none() {
            return;
        }
        let input = Map::from_iter([("job".to_owned(), job.into())]);
        let call = Call { tenant: None, ..self.call(JobEvents::ROUTE.name, input) };
        if let Ok(progress) = self.gateway.perform(call).await {
            self.tenant = serde_json::from_value::<JobRef>(progress).map(|job| job.tenant).ok().or(self.tenant);
        }
    }

    /// Makes the page one about all tenants, unless its address names a tenant or a destination.
    pub(crate) fn span_tenants(&mut self) {
        self.spans_tenants = self.tenants.len() > 1
            && self.caller.grants.destinations().is_none()
            && ["tenant", "destination"].iter().all(|name| self.parameter(name).is_none());
    }

    /// The same visit, for the links and forms of a row that belongs to this tenant.
    pub(crate) fn within(&self, tenant: Uuid) -> Self {
        Self { tenant: Some(tenant), spans_tenants: false, ..self.clone() }
    }

    /// The same visit, for messages that may name these jobs and answers. Ids and generated keys mean nothing to a
    /// person, so their links have words instead.
    pub(crate) fn mentioning(&self, mentions: impl IntoIterator<Item = Mention>) -> Self {
        let links = |mention| {
            let (id, to, texts) = match mention {
                Mention::Answer { answer } => (
                    answer,
                    self.link(&format!("/answers/{answer}"), &[]),
                    vec![(format!("answer {answer}"), "answer")],
                ),
                Mention::Job { job, delivery_key } => {
                    let mut texts = vec![(format!("job {job}"), "job"), (format!("Job {job}"), "The job")];
                    texts.push((job.to_string(), "this one"));
                    if let Some(key) = delivery_key.filter(|key| titles::has_generated_key(key, key)) {
                        let forms = [
                            ("delivery “", "”", "delivery"),
                            ("delivery ", "", "delivery"),
                            ("resend, ", ",", "resend"),
                        ];
                        texts.extend(forms.map(|(before, after, words)| (format!("{before}{key}{after}"), words)));
                    }
                    (job, self.job_link(job), texts)
                }
            };
            texts.into_iter().map(move |(text, words)| Link { id, text, words: words.to_owned(), to: to.clone() })
        };
        Self { mentions: mentions.into_iter().flat_map(links).collect(), ..self.clone() }
    }

    /// The tenant that links and requests name. On a page about all tenants they name none.
    pub(crate) fn named_tenant(&self) -> Option<Uuid> {
        self.tenant.filter(|_| !self.spans_tenants)
    }

    /// A parameter of the request. `None` if it is missing or blank.
    pub(crate) fn parameter(&self, name: &str) -> Option<String> {
        self.parameters
            .iter()
            .find(|(its, value)| its == name && !value.trim().is_empty())
            .map(|(_, value)| value.trim().to_owned())
    }

    pub(crate) async fn ask<O: Operation>(&self, request: O) -> Result<O::Answer> {
        let call = self.call(O::ROUTE.name, serde_json::from_value(json!(request))?);
        Ok(serde_json::from_value(self.gateway.perform(call).await?)?)
    }

    pub(crate) fn call(&self, operation: &'static str, input: Map<String, Value>) -> Call {
        Call {
            operation,
            input,
            tenant: self.named_tenant().map(|id| id.to_string()),
            idempotency_key: None,
            caller: self.caller.clone(),
        }
    }

    /// The reason why the gateway would refuse this route to the visitor, whatever the request's fields.
    pub(crate) fn obstacle(&self, route: &Route) -> Option<OperationError> {
        self.gateway.permit(route, &self.caller, self.tenant).err()
    }

    pub(crate) fn may<O: Operation>(&self) -> bool {
        self.obstacle(&O::ROUTE).is_none()
    }

    pub(crate) fn tenant_name(&self, id: Uuid) -> String {
        self.tenants
            .iter()
            .find(|one| one.tenant == id)
            .and_then(|one| one.names.first().cloned())
            .unwrap_or(id.to_string())
    }

    /// An address that means the same to everybody who may see the tenant.
    pub(crate) fn link(&self, path: &str, parameters: &[(&str, &str)]) -> String {
        let mut query = url::form_urlencoded::Serializer::new(String::new());
        query
            .extend_pairs(parameters.iter().filter(|(_, value)| !value.is_empty()))
            .extend_pairs(self.named_tenant().map(|id| ("tenant", id.to_string())));
        format!("{path}?{}", query.finish())
    }

    pub(crate) fn job_link(&self, job: impl std::fmt::Display) -> String {
        self.link(&format!("/jobs/{job}"), &[])
    }

    pub(crate) fn destination_link(&self, destination: Uuid) -> String {
        self.link(&format!("/partners/{destination}"), &[])
    }

    /// A tab of a destination's page.
    pub(crate) fn tab_link(&self, destination: Uuid, tab: &str) -> String {
        self.link(&format!("/partners/{destination}"), &[("tab", tab)])
    }

    /// The table of the rows that a search finds.
    pub(crate) fn rows_link(&self, search: &str) -> String {
        self.link("/rows", &[("q", search)])
    }

    /// The table of the rows in one state at a destination, which is named by its name or id.
    pub(crate) fn rows_at(&self, destination: &str, state: &str) -> String {
        self.rows_link(&RowFilter::default().with("destination", destination).with("state", state).to_string())
    }

    /// The page that lists and searches jobs.
    pub(crate) const fn jobs_path(&self) -> &'static str {
        if self.spans_tenants { "/tenants" } else { "/jobs" }
    }

    pub(crate) fn search_link(&self, search: &str) -> String {
        self.link(self.jobs_path(), &[("q", search)])
    }
}
