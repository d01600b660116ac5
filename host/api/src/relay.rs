//! Relays a request to a worker through the database, so that a host that only serves the API needs no bundles and no
//! credentials of partners.

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tracing::Instrument;
use uuid::Uuid;
use waybill_operations::{Message, OperationError, Refusal};
use waybill_plugin::Registry;
use waybill_store::hosts::{self, HostRole};
use waybill_store::{Pool, StoreError, worker_requests};

use crate::catalog;
use crate::operation::{Caller, Context, PartnersDirectory, Result};
use crate::route::Route;

const ANSWER_WITHIN: Duration = Duration::from_mins(2);
const ASK_AGAIN: Duration = Duration::from_millis(100);
const AT_ONCE: usize = 4;

#[derive(Serialize, Deserialize)]
pub(crate) struct Request {
    operation: String,
    input: Value,
    tenant: Uuid,
    caller: Caller,
}

impl Request {
    pub fn new(route: &Route, context: &Context, input: Value) -> Self {
        Self { operation: route.name.to_owned(), input, tenant: context.tenant, caller: context.caller.clone() }
    }

    pub async fn run(self, pool: &Pool, partners: &PartnersDirectory, registry: Option<Registry>) -> Result<Value> {
        let endpoint = catalog::find(&self.operation)?;
        if !endpoint.route.at_worker {
            return Err(OperationError::invalid(format!("{} cannot be run by a worker", self.operation)));
        }
        let context = Context {
            pool: pool.clone(),
            caller: self.caller,
            tenant: self.tenant,
            tenants: vec![self.tenant],
            idempotency_key: None,
            uploads: waybill_uploads::Uploads::default(),
            file: None.into(),
            download: None.into(),
            partners: partners.clone(),
            registry,
        };
        (endpoint.run)(&context, self.input).await
    }

    pub async fn pass_on(self, pool: &Pool) -> Result<Value> {
        let no_worker = || {
            OperationError::try_again(
                "NoWorker",
                Message::new("no host with the role worker has answered; see `waybill host list`"),
            )
        };
        let hosts = hosts::list(pool).await?;
        let workers = hosts.iter().filter(|host| host.runs(HostRole::Worker)).count();
        if workers == 0 {
            return Err(no_worker());
        }
        let (id, began) = (Uuid::new_v4(), Instant::now());
        worker_requests::ask(pool, id, json!(self), subject(&self.input).filter(|_| workers > 1).as_deref()).await?;
        loop {
            tokio::time::sleep(ASK_AGAIN).await;
            let is_late = began.elapsed() > ANSWER_WITHIN;
            match worker_requests::collect(pool, id, is_late).await? {
                Some(answer) => {
                    return serde_json::from_value::<std::result::Result<Value, Refusal>>(answer)?
                        .map_err(OperationError::Refused);
                }
                None if is_late => return Err(no_worker()),
                None => {}
            }
        }
    }
}

/// Runs on a worker, and answers the requests that other hosts have relayed.
pub struct Responder {
    pool: Pool,
    registry: Registry,
    partners: PartnersDirectory,
    places: Arc<Semaphore>,
}

impl Responder {
    pub fn new(pool: Pool, registry: Registry, partners: PartnersDirectory) -> Self {
        Self { pool, registry, partners, places: Arc::new(Semaphore::new(AT_ONCE)) }
    }

    pub async fn run_once(&self) -> std::result::Result<(), StoreError> {
        while let Ok(place) = Arc::clone(&self.places).try_acquire_owned()
            && let Some((id, request)) = worker_requests::take(&self.pool, &subjects(&self.registry)).await?
        {
            let (pool, partners, registry) = (self.pool.clone(), self.partners.clone(), Some(self.registry.clone()));
            let request_id = request.pointer("/caller/request_id").and_then(Value::as_str);
            let span = tracing::error_span!("request", request_id);
            let respond = async move {
                let answer =
                    async { serde_json::from_value::<Request>(request)?.run(&pool, &partners, registry).await }.await;
                if let Err(error) = worker_requests::answer(&pool, id, json!(answer.map_err(Refusal::from))).await {
                    tracing::warn!(%error, "a response did not reach the requesting host");
                }
                drop(place);
            };
            tokio::spawn(respond.instrument(span));
        }
        Ok(())
    }
}

/// The destination that a request is about.
pub(crate) fn subject(input: &Value) -> Option<String> {
    input.get("destination")?.as_str().map(str::to_owned)
}

/// The names and ids of the destinations that this host serves.
pub(crate) fn subjects(registry: &Registry) -> Vec<String> {
    registry
        .bundles()
        .iter()
        .flat_map(|bundle| &bundle.destinations)
        .flat_map(|one| [one.name.clone(), one.id.to_string()])
        .collect()
}
