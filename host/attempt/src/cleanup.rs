//! Our temporary file at the partner, after an attempt that has proven that it published nothing.
//!
//! It is removed once the end of the attempt is on record, and not before: the file may be part of the proof, which a crash
//! between removal and record would take away.

use waybill_remote::Session;
use waybill_rules::job::evidence::{Answer, Evidence};

use super::context::AttemptContext;
use super::final_look::reconnect;
use super::later_look::remove_temporary;
use super::record::{AttemptRecord, LastWrite};

/// A temporary file that the attempt may have left, with the contract's leave to remove it.
pub(super) struct Leftover {
    pub temporary: String,
    /// No request to publish it was sent, and none will be.
    pub never_sent: bool,
}

impl Leftover {
    /// Removes it, through a fresh session where the line was lost, and has the answer recorded.
    pub async fn remove(
        self,
        context: &AttemptContext,
        record: &dyn AttemptRecord,
        session: &Session,
        terminal: &LastWrite,
    ) {
        // Without the record of its end, the next look has to find things as they are.
        if !self.never_sent && !matches!(terminal, LastWrite::Written(_)) {
            tracing::info!(job = %context.job.id, attempt = %context.job.attempt, temporary = self.temporary, "the temporary file stays at the partner until a later check has settled the outcome");
            return;
        }
        let answer = if session.is_usable() {
            remove_temporary(session, &self.temporary).await
        } else {
            match reconnect(context).await {
                Ok(fresh) => {
                    let answer = remove_temporary(&fresh, &self.temporary).await;
                    fresh.close().await;
                    answer
                }
                Err(why) => Answer::Refused { code: None, text: format!("not sent: {why}") },
            }
        };
        if answer != Answer::Acknowledged {
            tracing::warn!(job = %context.job.id, attempt = %context.job.attempt, temporary = self.temporary, ?answer, "the temporary file of a failed delivery stays at the partner");
        }
        let evidence = Evidence::RemovalAnswered { temporary: self.temporary, answer };
        if let Err(error) = record.append(&evidence).await {
            tracing::error!(job = %context.job.id, attempt = %context.job.attempt, %error, "the removal of the temporary file could not be recorded");
        }
    }
}
