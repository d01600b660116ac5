//! Takes a session with the partner's server for the attempt, and gives it back.

use waybill_remote::Session;

use super::context::AttemptContext;
use super::early_end::stopped;
use super::record::{AttemptEnd, ReleaseReason};

/// A session with the partner's server. Nothing is written there.
pub(super) async fn connect(context: &AttemptContext) -> Result<Session, AttemptEnd> {
    let account = waybill_plugin::account(&context.destination);
    tokio::select! {
        biased;
        () = context.stop.token().cancelled() => Err(stopped(context, "connecting")),
        session = waybill_remote::checkout(&context.resources.sessions, context.destination.id, &account) => {
            session.map_err(|error| AttemptEnd::Released(ReleaseReason::Partner(error)))
        }
    }
}

/// Keeps the session for the destination's next job.
pub(super) async fn give_back(context: &AttemptContext, session: Session) {
    context.resources.sessions.give_back(context.destination.id, &context.destination.endpoint, session).await;
}
