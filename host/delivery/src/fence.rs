//! Commits an attempt's publish fence to the database.
//!
//! The fence records that the attempt is about to publish its file. It succeeds only while the attempt still owns the
//! job, and nothing is published without it.

use std::sync::atomic::Ordering;

use futures::future::BoxFuture;
use waybill_remote::{Fence, FenceRefused};
use waybill_rules::api::KeptFields;
use waybill_rules::ids::{AttemptId, JobId};
use waybill_rules::job::evidence::PublishForm;
use waybill_rules::job::status::Status;
use waybill_store::{self as store, JobSnapshot, StoreError, Write};
use waybill_telemetry::log::error_chain;

use super::record::{JobRecord, PAUSED_BY_RECOVERY_MODE};
use super::retry::retry_while_unavailable;

impl Fence for JobRecord {
    fn intend(&self, form: PublishForm) -> BoxFuture<'_, Result<(), FenceRefused>> {
        self.intend_with(form, KeptFields::default())
    }

    fn intend_with(&self, form: PublishForm, kept: KeptFields) -> BoxFuture<'_, Result<(), FenceRefused>> {
        Box::pin(async move {
            // An attempt may ask only once, so any fence in the row must be the one that this call wrote.
            if self.fence_asked.swap(true, Ordering::SeqCst) {
                return Err(FenceRefused {
                    why: "this attempt has already asked for permission to publish".to_owned(),
                });
            }
            if !self.conditions.keyed.queries.is_empty() {
                let journaled =
                    self.with_retries(|| store::journal_rows(&self.pool, JobId(self.job), AttemptId(self.attempt)));
                journaled.await.map_err(|error| FenceRefused { why: error_chain(&error) })?;
            }
            let accepted = self.with_retries(|| store::accepted_meanwhile(&self.pool, self.job));
            if self.original.is_some() && accepted.await.map_err(|error| FenceRefused { why: error_chain(&error) })? {
                self.original_delivered.store(true, Ordering::SeqCst);
                return Err(FenceRefused { why: "the partner has since accepted an earlier attempt".to_owned() });
            }
            let was_interrupted =
                |write: &Write<()>| matches!(write, Write::Refused(found) if self.obstacle(found).is_none());
            let why = match retry_while_unavailable(self.lease_length, was_interrupted, || {
                self.commit_fence(form, &kept)
            })
            .await
            {
                Ok(Write::Written(())) => {
                    tracing::info!(job = %self.job, attempt = %self.attempt, destination = %self.destination, key = self.key, ?form, "publish intended");
                    return Ok(());
                }
                Ok(Write::Refused(found)) => {
                    self.original_delivered.store(found.original == Some(Status::Completed), Ordering::SeqCst);
                    self.obstacle(&found).unwrap_or_else(|| "the database did not record it".to_owned())
                }
                Ok(Write::Absent) => "the job does not exist".to_owned(),
                // The fence may or may not be committed, and nothing is published without that certainty.
                Err(error) => error_chain(&error),
            };
            Err(FenceRefused { why })
        })
    }
}

impl JobRecord {
    async fn commit_fence(&self, form: PublishForm, kept: &KeptFields) -> Result<Write<()>, StoreError> {
        match store::intend_publish_with(&self.pool, JobId(self.job), AttemptId(self.attempt), form, kept).await? {
            // An earlier try was committed, but the database's reply was lost.
            Write::Refused(found) if found.publish_intended && self.obstacle(&found).is_none() => {
                store::witness_fence(&self.pool, JobId(self.job), AttemptId(self.attempt)).await.map(Write::Written)
            }
            Write::Refused(found) => {
                if self.too_late().await?.is_some() {
                    self.is_late.store(true, Ordering::SeqCst);
                }
                if store::delivery_outlook(&self.pool, self.job).await?.is_overtaken {
                    self.is_overtaken.store(true, Ordering::SeqCst);
                }
                Ok(Write::Refused(found))
            }
            write => Ok(write),
        }
    }

    /// Returns why this attempt may not publish, or `None` if nothing explains the refusal.
    fn obstacle(&self, found: &JobSnapshot) -> Option<String> {
        if !found.is(Status::Delivering, self.attempt) {
            Some(format!("the job is {} and this attempt may no longer publish", found.status))
        } else if self.is_late.load(Ordering::SeqCst) {
            Some("its `not_after` passed during the upload".to_owned())
        } else if self.is_overtaken.load(Ordering::SeqCst) {
            Some("a newer delivery has used the same file name".to_owned())
        } else if !found.history_known {
            Some(PAUSED_BY_RECOVERY_MODE.to_owned())
        } else if found.original == Some(Status::Completed) {
            Some("the original job has since been recorded as delivered".to_owned())
        } else {
            None
        }
    }
}
