//! Records what the partner's server replies during a delivery.

use futures::future::BoxFuture;
use uuid::Uuid;
use waybill_attempt::AttemptRecord as _;
use waybill_remote::Journal;
use waybill_rules::api::{COMMIT, KeptFields};
use waybill_rules::ids::{AttemptId, JobId};
use waybill_rules::job::evidence::{Answer, Evidence, PublishForm};
use waybill_spool::SpoolFile;
use waybill_store::answers::api_results;
use waybill_telemetry::log::error_chain;

use super::JobRecord;

impl Journal for JobRecord {
    fn published(&self, form: PublishForm, answer: &Answer) -> BoxFuture<'_, ()> {
        let evidence = Evidence::Publish { form, answer: answer.clone() };
        Box::pin(async move {
            if let Err(error) = self.append_evidence(&evidence).await {
                tracing::error!(job = %self.job, attempt = %self.attempt, %error,
                    "the reply to the publish request could not be recorded; retrying before any other write");
                *self.unrecorded.lock().await = Some(evidence);
            }
        })
    }

    fn keep_fields<'a>(&'a self, kept: &'a KeptFields) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async move {
            let keep =
                || api_results::keep_fields(&self.pool, JobId(self.job), AttemptId(self.attempt), &self.worker, kept);
            let unrecorded = |error| format!("the API's fields could not be recorded: {}", error_chain(&error));
            let Some(clash) = self.with_retries(keep).await.map_err(unrecorded)? else { return Ok(()) };
            self.attention(&format!(
                "the API has repeated an id ({clash}); ask the partner why, or correct `keep` in partner.toml"
            ))
            .await;
            Err(clash)
        })
    }
}

impl JobRecord {
    pub(super) async fn store_commit_reply(&self, reply: &SpoolFile) -> Result<(), String> {
        let (upload, pages) = (Uuid::new_v4(), [reply.bytes().cast_signed()]);
        self.uploads.store(&self.pool, upload, reply).await.map_err(|error| error_chain(&error))?;
        let add = || api_results::add(&self.pool, JobId(self.job), COMMIT, upload, &pages);
        self.with_retries(add).await.map_err(|error| error_chain(&error))
    }
}
