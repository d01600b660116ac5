//! Whether what a destination's jobs need can be reached: the partner's server and the tenant's databases.

use std::time::Duration;

use waybill_plugin::Destination;
use waybill_remote::Sessions;
use waybill_rules::job::remedy::Remedy;

/// Longest time for a database to describe one query.
const DESCRIBED_WITHIN: Duration = Duration::from_secs(10);

/// Connects, and has the queries described; none is run. An error says what keeps every job of the destination from its file.
pub async fn reach(sessions: &Sessions, destination: &Destination) -> Result<(), (Remedy, String)> {
    match sessions.checkout(destination.id, &destination.endpoint).await {
        Ok(session) => sessions.give_back(destination.id, &destination.endpoint, session).await,
        Err(error) => {
            let remedy = if error.needs_attention() { Remedy::Person } else { Remedy::Reachable };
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
