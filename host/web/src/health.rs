//! The readiness check `/readyz` and the metrics endpoint `/metrics`.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use axum::Extension;
use axum::extract::State;
use axum::http::{HeaderMap, header};
use axum::response::IntoResponse;
use metrics::gauge;
use waybill_operations::attention::states::FileState;
use waybill_operations::doctor::Examination;
use waybill_rules::access::AccessRole;
use waybill_store::hosts::HostRole;
use waybill_telemetry::metric;

use crate::authenticate;
use crate::problem::Problem;
use crate::site::{Site, Visit};

/// A host stays ready while its broker is unreachable, because jobs can still be created.
pub(crate) async fn ready(State(site): State<Arc<Site>>) -> Result<&'static str, Problem> {
    let lookups = site.token_lookups.load(Ordering::Relaxed);
    let is_read_only = async {
        waybill_store::installation(&site.gateway.pool).await.map_err(|error| error.to_string())?;
        waybill_store::health::is_read_only(&site.gateway.pool).await.map_err(|error| error.to_string())
    };
    match tokio::time::timeout(Duration::from_secs(2), is_read_only).await {
        Ok(Ok(false)) => Ok("ok\n"),
        Ok(Ok(true)) => Err(Problem::new(503, "Unavailable", "the database is read-only")),
        Ok(Err(why)) => Err(Problem::new(503, "Unavailable", why)),
        // The database has answered token lookups meanwhile, so this check only timed out waiting behind other
        // requests.
        Err(_) if site.token_lookups.load(Ordering::Relaxed) != lookups => Ok("ok\n"),
        Err(_) => Err(Problem::new(503, "Unavailable", "the database does not answer")),
    }
}

pub(crate) async fn metrics(
    State(site): State<Arc<Site>>,
    Extension(visit): Extension<Visit>,
    headers: HeaderMap,
) -> Result<impl IntoResponse, Problem> {
    if !site.settings.public_metrics
        && !authenticate::caller(&site, &visit, &headers, None).await?.grants.allow(AccessRole::Reader, None)
    {
        return Err(Problem::new(403, "Forbidden", "the metrics need the role reader for all tenants"));
    }
    gauge!(metric::TASKS)
        .set(u32::try_from(tokio::runtime::Handle::current().metrics().num_alive_tasks()).unwrap_or(u32::MAX));
    let examination = Examination::read(&site.gateway.pool).await;
    gauge!(metric::DATABASE_UP).set(u8::from(examination.is_ok()));
    match examination {
        Ok(examination) => set_gauges(&examination),
        Err(error) => tracing::warn!(%error, "the metrics of the installation could not be read"),
    }
    Ok(([(header::CONTENT_TYPE, "text/plain; version=0.0.4")], metric::render()))
}

fn set_gauges(examination: &Examination) {
    let number = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
    let mut undelivered = HashMap::<_, u32>::new();
    // Unknown outcomes have a gauge of their own, since most of them settle by themselves.
    for one in examination.problems.counts.iter().filter(|one| one.state != FileState::Unknown) {
        *undelivered.entry(one.destination).or_default() += one.count;
    }
    for one in &examination.health.destinations {
        let labels = [("tenant", one.tenant.clone()), ("destination", one.name.clone())];
        gauge!(metric::UNDELIVERED, &labels).set(undelivered.get(&one.id).copied().unwrap_or_default());
        gauge!(metric::OLDEST_QUEUED, &labels).set(one.oldest_queued_seconds);
        gauge!(metric::SWEPT_OFTEN, &labels).set(one.swept_often);
        for (state, count) in [
            ("Queued", one.queued),
            ("Running", one.running),
            ("Delivering", one.delivering),
            ("OutcomeUnknown", one.unknown),
        ] {
            gauge!(metric::JOBS, &[&labels[..], &[("state", state.to_owned())]].concat()).set(count);
        }
    }
    for one in &examination.health.channels {
        gauge!(metric::OLDEST_UNSENT, "channel" => one.name.clone()).set(one.oldest_unsent_seconds);
        for (state, count) in [
            ("ready", one.ready),
            ("retrying", one.retrying),
            ("expired", one.expired),
            ("reclaimed", one.reclaimed),
            ("dead", one.dead),
        ] {
            gauge!(metric::OUTBOX, "channel" => one.name.clone(), "state" => state).set(count);
        }
    }
    for role in HostRole::ALL {
        gauge!(metric::HOSTS, "role" => role.as_str())
            .set(number(examination.hosts.iter().filter(|host| host.runs(role)).count()));
    }
    for diagnosis in examination.diagnoses() {
        gauge!(metric::CHECK, "check" => String::from(diagnosis.check)).set(number(diagnosis.findings.len()));
    }
}
