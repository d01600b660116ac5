//! Records observations as soon as they are made during the delivery, and keeps them for the verdict.
//!
//! This implements the `Journal` trait of `waybill_remote`. It is not the host's journal that is used after a database
//! restore.

use std::sync::Arc;

use futures::future::BoxFuture;
use tokio::sync::Mutex;
use waybill_remote::Journal;
use waybill_rules::api::KeptFields;
use waybill_rules::job::contract::Contract;
use waybill_rules::job::evidence::{Answer, Evidence, PublishForm, Receipt};
use waybill_spool::Spool;

use super::record::AttemptRecord;

pub(super) struct AttemptJournal {
    record: Arc<dyn AttemptRecord>,
    spool: Spool,
    /// True if the partner may collect the file before the final observation. Otherwise an earlier observation is not
    /// worth a database commit.
    file_may_vanish: bool,
    seen: Mutex<Vec<Evidence>>,
}

impl AttemptJournal {
    pub fn new(record: Arc<dyn AttemptRecord>, contract: &Contract, spool: Spool) -> Self {
        let file_may_vanish = contract.collects || contract.auxiliary.iter().any(|file| file.trigger);
        Self { record, spool, file_may_vanish, seen: Mutex::default() }
    }

    pub async fn seen(&self) -> Vec<Evidence> {
        self.seen.lock().await.clone()
    }
}

impl Journal for AttemptJournal {
    fn published(&self, form: PublishForm, answer: &Answer) -> BoxFuture<'_, ()> {
        self.record.published(form, answer)
    }

    fn keep_fields<'a>(&'a self, kept: &'a KeptFields) -> BoxFuture<'a, Result<(), String>> {
        self.record.keep_fields(kept)
    }

    fn keep_reply<'a>(&'a self, body: &'a [u8]) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let spooled = async {
                let mut draft = self.spool.create(u64::MAX)?;
                draft.write(body).await?;
                draft.finish().await
            };
            let stored = match spooled.await {
                Ok(reply) => self.record.add_commit_reply(&reply).await,
                Err(error) => Err(error.to_string()),
            };
            if let Err(error) = stored {
                tracing::error!(
                    error,
                    "the commit's reply could not be stored, so the partner's answer will need attention"
                );
            }
        })
    }

    fn saw(&self, seen: Receipt) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.record.saw(seen.clone()).await;
            // An acknowledgment is always recorded at once, because an API gives its receipt only once.
            if !self.file_may_vanish && seen.acknowledgments.is_empty() {
                return;
            }
            let evidence = Evidence::Observation(seen);
            match self.record.append(&evidence).await {
                Ok(()) => self.seen.lock().await.push(evidence),
                Err(error) => {
                    tracing::error!(%error,
                        "the attempt's observations could not be recorded, so they do not count as evidence");
                }
            }
        })
    }
}
