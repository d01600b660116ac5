//! The trait that every request implements, and the context in which it runs.

use std::path::PathBuf;

use futures::future::BoxFuture;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use uuid::Uuid;
use waybill_bundle::Limits;
use waybill_bundle::signatures::SignaturePolicy;
use waybill_operations::bundles::Bundles;
use waybill_operations::{JobRef, OperationError, jobs};
use waybill_plugin::{Registry, ServedDestination};
use waybill_rules::access::{AccessRole, Grants};
use waybill_store::Pool;
use waybill_uploads::{Content, Uploads};

use crate::requests::fields::check_length_of_free_text;
use crate::route::{Limiting, Route};

pub(crate) type Result<T> = std::result::Result<T, OperationError>;

/// A request. The comments on it and on its fields are its description in the API's document.
pub trait Operation: Serialize + DeserializeOwned + JsonSchema + Send {
    type Answer: Serialize + DeserializeOwned + JsonSchema;
    const ROUTE: Route;

    fn run(self, context: &Context) -> impl Future<Output = Result<Self::Answer>> + Send;

    /// What a worker gets of a request whose route is `at_worker`. That may pass through the database.
    fn for_worker(self, _context: &Context) -> impl Future<Output = Result<Self>> + Send {
        async { Ok(self) }
    }
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Caller {
    pub name: String,
    /// A token or a sign-in proves the name. A name that was typed after `--as` proves nothing, also if it came with a link.
    #[serde(default)]
    pub is_identified: bool,
    /// The id of that token or sign-in.
    pub token: Option<uuid::Uuid>,
    pub grants: Grants,
    pub origin: String,
    pub request_id: String,
}

#[derive(Debug, Clone)]
pub struct PartnersDirectory {
    pub path: PathBuf,
    pub limits: Limits,
    /// Where hosts keep compiled plugins.
    pub compiled: PathBuf,
    pub signatures: Option<SignaturePolicy>,
}

/// What a request gets to do its work, once the gateway has admitted it.
pub struct Context {
    pub pool: Pool,
    pub caller: Caller,
    /// Nil unless the request is about one tenant.
    pub tenant: Uuid,
    /// That tenant, or all that a route which spans tenants is to cover.
    pub tenants: Vec<Uuid>,
    pub idempotency_key: Option<String>,
    pub partners: PartnersDirectory,
    /// What the worker serves, if the request runs on one.
    pub registry: Option<Registry>,
    /// The store of uploads and kept files.
    pub uploads: Uploads,
    /// The file that came with the request.
    pub file: tokio::sync::Mutex<Option<Content>>,
    /// The file that goes with the answer.
    pub download: tokio::sync::Mutex<Option<jobs::kept::Download>>,
}

impl Context {
    pub fn by(&self) -> String {
        self.caller.name.clone()
    }

    /// The context for a step at another tenant, for which the caller is known to have the role.
    pub(crate) fn for_tenant(&self, tenant: Uuid) -> Self {
        Self {
            pool: self.pool.clone(),
            caller: self.caller.clone(),
            tenant,
            tenants: vec![tenant],
            idempotency_key: None,
            partners: self.partners.clone(),
            registry: self.registry.clone(),
            uploads: self.uploads.clone(),
            file: None.into(),
            download: None.into(),
        }
    }

    /// True if the caller has this role for the request's tenant.
    pub fn has_role(&self, role: AccessRole) -> bool {
        self.caller.grants.allow(role, Some(self.tenant))
    }

    /// The destinations to which the caller is limited, if any.
    pub fn destinations(&self) -> Option<&[Uuid]> {
        self.caller.grants.destinations()
    }

    /// False if the caller is limited to other destinations.
    pub fn sees(&self, destination: Uuid) -> bool {
        self.destinations().is_none_or(|own| own.contains(&destination))
    }

    /// The job that a field names. The gateway has already made a whole id of the field `job`. Any other field is taken to name a
    /// job that is to be changed.
    pub async fn job(&self, typed: &str) -> Result<JobRef> {
        jobs::resolve(&self.pool, self.tenant, self.destinations(), typed).await
    }

    /// The tenant's destination with this name or id, as this worker delivers to it.
    pub fn served(&self, typed: &str) -> Option<ServedDestination> {
        self.registry.as_ref()?.bundles().into_iter().find_map(|bundle| {
            let mut own = bundle.destinations.iter().filter(|one| one.tenant == self.tenant);
            let destination = own.find(|one| one.name == typed || typed.parse() == Ok(one.id))?.clone();
            Some(ServedDestination { bundle, destination })
        })
    }

    pub async fn bundles(&self) -> Result<Bundles> {
        let PartnersDirectory { path, limits, compiled, signatures } = &self.partners;
        Bundles::read(&self.pool, path, *limits, compiled, signatures.clone()).await
    }
}

/// An [`Operation`] with its types erased, so that all fit into one list.
pub struct Endpoint {
    pub route: Route,
    pub limiting: Limiting,
    pub input: fn(&mut SchemaGenerator) -> Schema,
    pub answer: fn(&mut SchemaGenerator) -> Schema,
    pub(crate) run: fn(&Context, Value) -> BoxFuture<'_, Result<Value>>,
    pub(crate) for_worker: fn(&Context, Value) -> BoxFuture<'_, Result<Value>>,
    pub(crate) after_worker: Option<AfterWorker>,
}

/// Gets the request as it came, and the worker's answer.
type AfterWorker = fn(&Context, Value, Value) -> BoxFuture<'_, Result<Value>>;

impl Endpoint {
    pub(crate) const fn of<O: Operation>() -> Self {
        Self {
            route: O::ROUTE,
            limiting: Limiting::Refused,
            input: O::json_schema,
            answer: SchemaGenerator::subschema_for::<O::Answer>,
            run: run::<O>,
            for_worker: for_worker::<O>,
            after_worker: None,
        }
    }

    pub(crate) const fn finished_by(self, finish: AfterWorker) -> Self {
        Self { after_worker: Some(finish), ..self }
    }

    /// Opens the operation to tokens that are limited to destinations.
    pub(crate) const fn limited(self, limiting: Limiting) -> Self {
        Self { limiting, ..self }
    }
}

fn run<O: Operation>(context: &Context, input: Value) -> BoxFuture<'_, Result<Value>> {
    Box::pin(async move { Ok(serde_json::to_value(read::<O>(input)?.run(context).await?)?) })
}

fn for_worker<O: Operation>(context: &Context, input: Value) -> BoxFuture<'_, Result<Value>> {
    Box::pin(async move { Ok(serde_json::to_value(read::<O>(input)?.for_worker(context).await?)?) })
}

fn read<O: Operation>(input: Value) -> Result<O> {
    check_length_of_free_text(&input)?;
    serde_path_to_error::deserialize(input).map_err(|error| OperationError::invalid(error.to_string()))
}
