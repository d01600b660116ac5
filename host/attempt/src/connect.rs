//! Takes a session with the partner's server for the attempt, and gives it back afterwards.

use std::time::Duration;

use waybill_remote::Session;

use super::context::AttemptContext;
use super::early_end::stopped;
use super::record::{AttemptEnd, ReleaseReason};

/// How long it may take to replace a broken session.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(20);

/// Reuses a cached session or logs in. A stop signal ends the wait.
pub(super) async fn connect(context: &AttemptContext, job_age: Duration) -> Result<Session, AttemptEnd> {
    let account = context.destination.account();
    tokio::select! {
        biased;
        () = context.stop.token().cancelled() => Err(stopped(context, "connecting")),
        session = context.resources.sessions.checkout_for_job(context.destination.id, &account, job_age) => {
            let session = session.map_err(|error| AttemptEnd::Released(ReleaseReason::Partner(error)))?;
            Ok(session.for_delivery(&context.job.delivery_key))
        }
    }
}

/// Opens another session in place of a broken one. A stop signal does not end the wait.
pub(super) async fn reconnect(context: &AttemptContext) -> Result<Session, String> {
    let account = context.destination.account();
    let connect = context.resources.sessions.checkout(context.destination.id, &account);
    match tokio::time::timeout(RECONNECT_TIMEOUT, connect).await {
        Ok(session) => Ok(session.map_err(|error| error.to_string())?.for_delivery(&context.job.delivery_key)),
        Err(_) => Err(format!("could not connect within {} s to check the server", RECONNECT_TIMEOUT.as_secs())),
    }
}

/// Keeps the session for the destination's next job.
pub(super) async fn give_back(context: &AttemptContext, session: Session) {
    context.resources.sessions.give_back(context.destination.id, session).await;
}
