//! Whether what a destination's jobs need can be reached: the partner's server and the tenant's databases.

use std::time::Duration;

use waybill_plugin::{NamePatterns, Served};
use waybill_remote::{RemoteError, Session, Sessions};
use waybill_rules::job::names::Parts;
use waybill_rules::job::remedy::Remedy;

use crate::pause::Pauses;

/// Longest time for a database to describe one query.
const DESCRIBED_WITHIN: Duration = Duration::from_secs(10);

/// Connects, writes a scratch file, and has the queries described; none is run. An error says what keeps every job of the destination from its file.
pub async fn reach(
    sessions: &Sessions,
    pauses: &Pauses,
    served: &Served,
    job: uuid::Uuid,
) -> Result<(), (Remedy, String)> {
    let began = tokio::time::Instant::now();
    let destination = &served.destination;
    match waybill_remote::checkout(sessions, destination.id, &waybill_plugin::account(destination)).await {
        Ok(session) => {
            let written = write_scratch(&session, &served.bundle.manifest.names).await;
            sessions.give_back(destination.id, &destination.endpoint, session).await;
            written.map_err(|error| {
                let remedy = if error.needs_attention() { Remedy::Person } else { Remedy::Reachable };
                (remedy, format!("the server does not take a scratch file: {error}"))
            })?;
        }
        Err(error) => {
            let lasts = error.needs_attention() && !pauses.was_crowded_out(destination.id, job, began, &error).await;
            let remedy = if lasts { Remedy::Person } else { Remedy::Reachable };
            return Err((remedy, error.to_string()));
        }
    }
    for described in destination.describe_queries(DESCRIBED_WITHIN).await {
        // A query that is wrong has no remedy: it fails the job's build with its own error.
        if let Some((remedy, error)) = described.columns.err().and_then(|error| Some((error.remedy()?, error))) {
            return Err((remedy, error.to_string()));
        }
    }
    Ok(())
}

/// Shows that the server takes bytes: one whose disk is full still lets us log in.
async fn write_scratch(session: &Session, names: &NamePatterns) -> Result<(), RemoteError> {
    let id = uuid::Uuid::new_v4().to_string();
    let parts = Parts { key: &id, attempt: &id, final_name: "" };
    let final_name = names.final_name.example(parts);
    // A name that cannot be made fails the job with its own error.
    let Ok(name) = names.temporary.mint(Parts { final_name: &final_name, ..parts }) else { return Ok(()) };
    let written = session.create(&name, b"A scratch file of Waybill; it can be removed.\n".to_vec()).await;
    if written.as_ref().err().is_none_or(|failed| failed.may_exist)
        && let Err(error) = session.remove(&name).await
    {
        tracing::warn!(name, %error, "a scratch file stays at the partner");
    }
    match written {
        // The delivery may make the folder itself.
        Err(failed) if !failed.error.says_absent() => Err(failed.error),
        Ok(()) | Err(_) => Ok(()),
    }
}
