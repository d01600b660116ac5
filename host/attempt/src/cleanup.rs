//! Removes the temporary file of an attempt that is proven not to have published.
//!
//! The removal comes after the attempt's last database write, which records its outcome. The file may be part of the
//! proof, and a crash between its removal and that write would lose the proof.

use waybill_remote::Session;
use waybill_rules::job::evidence::{Answer, Evidence};

use super::connect::reconnect;
use super::context::AttemptContext;
use super::later_look::remove_temporary;
use super::record::{AttemptRecord, LastWrite};

/// A temporary file that the attempt may have left, and that the contract allows the host to remove.
pub(super) struct LeftoverTemporary {
    pub temporary: String,
    /// No request to publish it was sent, and none will be.
    pub never_sent: bool,
}

impl LeftoverTemporary {
    /// Removes the file and records the server's reply. It opens a new session if `session` is broken.
    pub async fn remove(
        self,
        context: &AttemptContext,
        record: &dyn AttemptRecord,
        session: &Session,
        last_write: &LastWrite,
    ) {
        // If the outcome is not recorded, the file must stay, because the next check of the server needs it as
        // evidence.
        if !self.never_sent && !matches!(last_write, LastWrite::Written(_)) {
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
