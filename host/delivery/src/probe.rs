//! Probes an unreachable destination: its partner's server and its tenant's databases.

use std::time::Duration;

use waybill_bundle::NamePatterns;
use waybill_plugin::ServedDestination;
use waybill_remote::{RemoteError, Session, SessionCache};
use waybill_rules::ids::{DestinationId, JobId};
use waybill_rules::job::names::Parts;
use waybill_rules::job::remedy::Remedy;

use crate::health::DestinationHealth;

/// How long a database may take to describe one query.
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(10);

/// Logs in, writes a scratch file, and has the database describe the queries without running them. An error is an
/// obstacle for every job of the destination.
pub async fn probe(
    sessions: &SessionCache,
    health: &DestinationHealth,
    served: &ServedDestination,
    job: uuid::Uuid,
) -> Result<(), (Remedy, String)> {
    let began = tokio::time::Instant::now();
    let destination = &served.destination;
    match sessions.checkout(destination.id, &destination.account()).await {
        Ok(session) => {
            let written = write_scratch(&session, &served.bundle.manifest.names).await;
            sessions.give_back(destination.id, session).await;
            written.map_err(|error| {
                let remedy = if error.needs_attention() { Remedy::Person } else { Remedy::Reachable };
                (remedy, format!("the server does not accept a scratch file: {error}"))
            })?;
        }
        Err(error) => {
            let needs_a_person = error.needs_attention()
                && !health.met_session_limit(DestinationId(destination.id), JobId(job), began, &error).await;
            let remedy = if needs_a_person { Remedy::Person } else { Remedy::Reachable };
            return Err((remedy, error.to_string()));
        }
    }
    for described in destination.describe_queries(DESCRIBE_TIMEOUT).await {
        // A query that is wrong has no remedy: it fails the job's build with its own error.
        if let Some((remedy, error)) = described.columns.err().and_then(|error| Some((error.remedy()?, error))) {
            return Err((remedy, error.to_string()));
        }
    }
    Ok(())
}

/// Tests that the server accepts data, since one whose disk is full still allows a login.
async fn write_scratch(session: &Session, names: &NamePatterns) -> Result<(), RemoteError> {
    if session.capabilities().is_api {
        return Ok(());
    }
    let id = uuid::Uuid::new_v4().to_string();
    let parts = Parts { key: &id, attempt: &id, final_name: "" };
    let final_name = names.final_name.example(parts);
    // A name that cannot be made fails the job with its own error.
    let Ok(name) = names.temporary.mint(Parts { final_name: &final_name, ..parts }) else { return Ok(()) };
    let written = session.create(&name, b"A scratch file of Waybill; it can be removed.\n".to_vec()).await;
    if written.as_ref().err().is_none_or(|failed| failed.may_exist)
        && let Err(error) = session.remove(&name).await
    {
        tracing::warn!(name, %error, "a scratch file was left on the partner's server");
    }
    match written {
        // The delivery may make the folder itself.
        Err(failed) if !failed.error.says_absent() => Err(failed.error),
        Ok(()) | Err(_) => Ok(()),
    }
}
