//! After a lost reply, finds out whether a transition committed by looking for the event that it writes. This is needed
//! where the job's row does not show who made the transition.

use uuid::Uuid;
use waybill_rules::job::status::EventKind;

use crate::database::boundary::Landed;
use crate::database::error::StoreError;

/// The event that exists if the caller's own transition has committed.
pub(crate) struct OwnEvent {
    pub act: &'static str,
    pub job: Uuid,
    pub attempt: Uuid,
    pub kind: EventKind,
    pub observed_by: String,
    pub detail: Option<serde_json::Value>,
}

impl OwnEvent {
    /// The transition took effect exactly if its event exists, because one statement writes both.
    pub fn landed(self) -> Landed<()> {
        Box::new(move |connection, _| {
            Box::pin(async move {
                let Self { act, job, attempt, kind, observed_by, detail } = self;
                let stands = sqlx::query_scalar!(
                    r#"-- store::recorded
                       SELECT EXISTS (SELECT FROM export_attempt_events
                                      WHERE (job_id, attempt_id, kind, observed_by) = ($1, $2, $3, $4)
                                        AND detail IS NOT DISTINCT FROM $5) AS "stands!""#,
                    job,
                    attempt,
                    kind.as_str(),
                    observed_by,
                    detail
                )
                .fetch_one(connection)
                .await
                .map_err(|error| StoreError::sort(act, error))?;
                Ok(stands.then_some(()))
            })
        })
    }
}
