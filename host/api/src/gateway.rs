//! Every request passes the gateway. It checks the caller's role, chooses the database role and the host, and writes
//! the audit.

use std::sync::Arc;

use futures::future::BoxFuture;
use serde_json::{Map, Value};
use tokio::sync::Notify;
use waybill_operations::destinations::retirement;
use waybill_operations::jobs::kept::Download;
use waybill_operations::text::ids;
use waybill_operations::{OperationError, RefusalKind, jobs};
use waybill_plugin::Registry;
use waybill_rules::access::AccessRole;
use waybill_rules::job::status::Role;
use waybill_store::audit::{self, NewEntry};
use waybill_store::{self as store, Pool, piece_content};
use waybill_uploads::{Content, Uploads};

use crate::audit_entry::{Entry, outcome_of};
use crate::authorize::{self, forbidden};
use crate::operation::{Caller, Context, Endpoint, PartnersDirectory, Result};
use crate::route::{Route, Scope};
use crate::{catalog, idempotency, limited, relay};

pub struct Gateway {
    pub pool: Pool,
    pub corrector: Option<Pool>,
    pub worker: Option<LocalWorker>,
    pub partners: PartnersDirectory,
    pub uploads: Uploads,
    pub read_only: bool,
    /// Notified after each write, so that many writes wake the dispatchers only once. Without it, each write wakes them itself.
    pub wrote: Option<Arc<Notify>>,
}

/// The worker of this process.
pub struct LocalWorker {
    pub pool: Pool,
    /// The destinations that the worker serves. Requests about others are relayed to another host. With `None`, nothing is relayed.
    pub registry: Option<Registry>,
}

#[derive(Clone)]
pub struct Call {
    pub operation: &'static str,
    pub input: Map<String, Value>,
    /// A name or an id.
    pub tenant: Option<String>,
    pub idempotency_key: Option<String>,
    pub caller: Caller,
}

/// A request that its caller may make.
struct Admission {
    context: Context,
    /// The refusal for a name that matches several jobs. It is given only after the idempotency key was looked up. A
    /// repeated request must get its first response, even if that request has itself added a job to the delivery key.
    doubt: Option<OperationError>,
}

impl Gateway {
    /// A gateway for a command that connects to the database itself, and so may do whatever its database role may.
    pub fn direct(pool: Pool, partners: PartnersDirectory, uploads: Uploads) -> Self {
        let worker = LocalWorker { pool: pool.clone(), registry: None };
        Self {
            corrector: Some(pool.clone()),
            worker: Some(worker),
            pool,
            partners,
            uploads,
            read_only: false,
            wrote: None,
        }
    }

    /// Do not drop the future of a write: its outcome would be missing from the audit.
    pub fn perform(&self, call: Call) -> BoxFuture<'_, Result<Value>> {
        self.perform_with(call, None)
    }

    /// The file is read only once the caller is admitted.
    pub fn perform_with(&self, call: Call, file: Option<Content>) -> BoxFuture<'_, Result<Value>> {
        Box::pin(async move {
            let mut result = self.exchange(call, file).await;
            // If the names cannot be read, the commands keep their ids, with which they work just as well.
            if let Err(OperationError::Refused(refusal)) = &mut result
                && refusal.kind != RefusalKind::Unavailable
                && let Err(error) = refusal.message.add_names(&self.pool).await
            {
                tracing::debug!(%error, "the names of a tenant and a destination could not be read");
            }
            Ok(result?.0)
        })
    }

    /// Performs a request whose answer is a file. Its entry is in the audit when this returns.
    pub async fn download(&self, call: Call) -> Result<Download> {
        self.exchange(call, None)
            .await?
            .1
            .ok_or_else(|| OperationError::invalid("this operation does not return a file"))
    }

    /// A caller who lacks the role `downloader` gets the values and amounts of pieces masked.
    async fn exchange(&self, mut call: Call, file: Option<Content>) -> Result<(Value, Option<Download>)> {
        let [with_content, all] =
            [AccessRole::Downloader, AccessRole::Reader].map(|role| call.caller.grants.tenants(role));
        let Some(tenants) = with_content.filter(|tenants| Some(tenants) != all.as_ref()) else {
            return self.respond(&mut call, file).await;
        };
        let masked = Box::pin(async move {
            let result = self.respond(&mut call, file).await;
            let job = call.input.get("job").and_then(Value::as_str).and_then(ids::whole);
            match result {
                // An atomic route creates a job. That must stay a single statement, and a new job is never a piece, so
                // nothing is masked.
                Ok((mut answer, download)) if !catalog::find(call.operation)?.route.atomic => {
                    piece_content::mask_document(&self.pool, &mut answer, job).await?;
                    Ok((answer, download))
                }
                Err(OperationError::Refused(refusal))
                    if !matches!(refusal.kind, RefusalKind::TryAgain | RefusalKind::Unavailable) =>
                {
                    let mut refusal = serde_json::to_value(refusal)?;
                    piece_content::mask_document(&self.pool, &mut refusal, job).await?;
                    Err(OperationError::Refused(serde_json::from_value(refusal)?))
                }
                other => other,
            }
        });
        piece_content::masked_except_at(tenants, masked).await
    }

    fn respond<'a>(
        &'a self,
        call: &'a mut Call,
        file: Option<Content>,
    ) -> BoxFuture<'a, Result<(Value, Option<Download>)>> {
        Box::pin(async move {
            let endpoint = catalog::find(call.operation)?;
            let route = &endpoint.route;
            let is_recorded =
                route.audited || (route.writes() && call.input.get("dry_run") != Some(&Value::Bool(true)));
            let mut entry = Entry::of(route, &call.caller, &call.input);
            let result = match self.admit(route, call, &mut entry.request).await {
                Ok(Admission { context, doubt }) if is_recorded => {
                    let context = Context { file: file.into(), ..context };
                    let answer = self.write(endpoint, &context, call.input.clone().into(), &entry, doubt).await;
                    answer.map(|answer| (answer, context.download.into_inner()))
                }
                Ok(Admission { context, doubt }) => {
                    self.run(endpoint, &context, call.input.clone().into(), doubt).await.map(|answer| (answer, None))
                }
                Err(OperationError::Refused(refusal)) if is_recorded || refusal.kind == RefusalKind::Forbidden => {
                    entry.record(&self.pool, Some(&refusal.code)).await?;
                    Err(OperationError::Refused(refusal))
                }
                Err(error) => Err(error),
            };
            let result = match (result, call.caller.grants.destinations()) {
                (Err(error), Some(own)) => Err(limited::redact(&self.pool, own, error).await),
                (result, _) => result,
            };
            // Each refusal names its job, so that programs can tell which one it is about.
            result.map_err(|error| match call.input.get("job").cloned() {
                Some(job) => error.with("job", job),
                None => error,
            })
        })
    }

    /// Records in the audit a write request that could not be read completely, with as much as is known of it.
    pub async fn record_refusal(&self, route: &Route, mut call: Call, code: &str) -> Result<()> {
        call.input.retain(|_, value| value.as_str().is_some_and(|text| !text.contains('\0')));
        let mut entry = Entry::of(route, &call.caller, &call.input);
        match self.admit(route, &mut call, &mut entry.request).await {
            Ok(_) | Err(OperationError::Refused(_)) => Ok(entry.record(&self.pool, Some(code)).await.map(drop)?),
            Err(error) => Err(error),
        }
    }

    /// Checks that the caller may use the route on this host. Returns the pool of the database role under which it
    /// runs.
    pub fn permit(&self, route: &Route, caller: &Caller, tenant: Option<uuid::Uuid>) -> Result<&Pool> {
        authorize::require_role(route, caller, tenant)?;
        limited::require_support(catalog::find(route.name)?, caller)?;
        if self.read_only && route.writes() {
            return Err(forbidden("ReadOnly", "this host is read-only (`[http] read_only`); send changes to another"));
        }
        let pool = if route.login == Role::Corrector { self.corrector.as_ref() } else { Some(&self.pool) };
        pool.ok_or_else(|| {
            forbidden(
                "CorrectionsOff",
                "corrections are not enabled on this host (`[http] corrections`); use a host where they are, or \
                 run the command with direct database access",
            )
        })
    }

    /// Checks the caller, and completes the audit's entry with what the request turns out to be about.
    async fn admit(&self, route: &Route, call: &mut Call, entry: &mut NewEntry) -> Result<Admission> {
        let grants = &call.caller.grants;
        let tenants = match route.scope {
            Scope::Tenant => self.tenants(route, call).await?,
            Scope::Granted | Scope::Installation => Vec::new(),
        };
        let tenant = tenants.first().copied().filter(|_| tenants.len() == 1);
        entry.tenant = match (route.scope, grants.tenants(AccessRole::Reader).as_deref()) {
            (Scope::Granted, Some(&[only])) => Some(only),
            _ => tenant.filter(|_| grants.allow(AccessRole::Reader, tenant)),
        };
        let pool = self.permit(route, &call.caller, tenants.first().copied())?;
        tenants.iter().skip(1).try_for_each(|other| authorize::require_role(route, &call.caller, Some(*other)))?;
        let (mut doubt, mut tenant_of_job, own) = (None, tenant, grants.destinations());
        if let Some(own) = own {
            // A token that is limited to destinations has one tenant, which is known even if the route is not about a
            // single one.
            let (only, limiting) = (entry.tenant.unwrap_or_default(), catalog::find(route.name)?.limiting);
            limited::resolve_subjects(&self.pool, limiting, only, own, &mut call.input).await?;
            tenant_of_job = Some(only);
        }
        if let (Some(tenant), Some(Value::String(job))) = (tenant_of_job, call.input.get_mut("job")) {
            match jobs::named(&self.pool, tenant, own, job).await {
                Ok(named) if route.is_verb() => entry.target = named.to_read.id.to_string(),
                Err(OperationError::Refused(_)) if route.is_verb() => {}
                Err(error) => return Err(error),
                Ok(named) => {
                    let takes_latest = !route.writes() || (route.changes_latest_job && named.is_only_a_key);
                    *job = if takes_latest { named.to_read } else { named.to_change }.id.to_string();
                    doubt = named.doubt.filter(|_| !takes_latest);
                    entry.target.clone_from(job);
                }
            }
        }
        let context = Context {
            pool: pool.clone(),
            caller: call.caller.clone(),
            tenant: tenant.unwrap_or_default(),
            tenants,
            idempotency_key: call.idempotency_key.clone(),
            partners: self.partners.clone(),
            registry: None,
            uploads: self.uploads.clone(),
            file: None.into(),
            download: None.into(),
        };
        Ok(Admission { context, doubt })
    }

    async fn tenants(&self, route: &Route, call: &Call) -> Result<Vec<uuid::Uuid>> {
        let grants = &call.caller.grants;
        if call.tenant.is_none() && (route.spans_tenants || route.is_verb()) {
            let covered = authorize::tenants_of_list(&self.pool, grants, &call.input).await?;
            if !covered.is_empty() {
                return Ok(covered);
            }
        }
        if call.tenant.is_none()
            && let Some(tenant) = authorize::tenant_of_job(&self.pool, grants, &call.input).await?
        {
            return Ok(vec![tenant]);
        }
        Ok(vec![authorize::tenant(&self.pool, grants, call.tenant.as_deref()).await?])
    }

    async fn write(
        &self,
        endpoint: &Endpoint,
        context: &Context,
        input: Value,
        entry: &Entry,
        doubt: Option<OperationError>,
    ) -> Result<Value> {
        let route = &endpoint.route;
        let begun = if route.atomic { None } else { Some(entry.record(&self.pool, None).await?) };
        let result =
            idempotency::once(&self.pool, route, context, &input, self.run(endpoint, context, input.clone(), doubt))
                .await;
        let outcome = outcome_of(&result);
        let recorded = match begun {
            Some(begun) => audit::finish(&self.pool, begun, outcome).await,
            None if result.is_err() => entry.record(&self.pool, Some(outcome)).await.map(drop),
            None => Ok(()),
        };
        if let Err(error) = recorded {
            tracing::warn!(action = route.name, actor = entry.request.actor, outcome, %error, "the outcome could not be written to the audit log");
        }
        if let Some(wrote) = &self.wrote {
            wrote.notify_one();
        } else if result.is_ok()
            && let Err(error) = store::hint_outbox(&self.pool).await
        {
            tracing::debug!(%error, "the dispatchers could not be notified; they will find the work when they next poll");
        }
        result
    }

    async fn run(
        &self,
        endpoint: &Endpoint,
        context: &Context,
        input: Value,
        doubt: Option<OperationError>,
    ) -> Result<Value> {
        if let Some(refusal) = doubt {
            return Err(refusal);
        }
        if !endpoint.route.at_worker {
            return (endpoint.run)(context, input).await.map_err(retirement::explain_refusal);
        }
        let finish = endpoint.after_worker.map(|finish| (finish, input.clone()));
        let input = (endpoint.for_worker)(context, input).await?;
        let serves = |worker: &&LocalWorker| {
            worker
                .registry
                .as_ref()
                .zip(relay::subject(&input))
                .is_none_or(|(registry, subject)| relay::subjects(registry).contains(&subject))
        };
        let request = relay::Request::new(&endpoint.route, context, input.clone());
        let answer = match self.worker.as_ref().filter(serves) {
            Some(worker) => request.run(&worker.pool, &self.partners, worker.registry.clone()).await?,
            None => request.pass_on(&self.pool).await?,
        };
        match finish {
            Some((finish, asked)) => finish(context, asked, answer).await,
            None => Ok(answer),
        }
    }
}
