//! The record of one attempt, kept with the store: both fences of the sequence are statements here.
//!
//! Every write names the job and the attempt. What a lost answer means is settled in the store; from cutoff 2 on, a
//! statement is repeated for one lease while the database is away. What could not be settled is passed on as
//! such, and the attempt then writes nothing more to the row.

mod conditions;
mod end;

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::sync::Mutex;
use uuid::Uuid;
use waybill_attempt::{
    AttemptEnd, AttemptRecord, Authorization, EarlierAttempt, FinalNameLocation, KnownServer, LastWrite, RecordError,
};
use waybill_plugin::JobInputs;
use waybill_remote::{Check, Journal, ServerFacts};
use waybill_rules::export_size::Size;
use waybill_rules::job::contract::Contract;
use waybill_rules::job::evidence::{Answer, Evidence, PublishForm, Receipt};
use waybill_rules::job::facts::FileFacts;
use waybill_rules::job::on_record::{AttemptOnRecord, KeyHistory, NameHolder};
use waybill_spool::Spool;
use waybill_store::{self as store, CheckedServer, FinishedCheck, Pool, Showed, StoreError, Write};
use waybill_telemetry::log::error_chain;

use self::end::in_words;
use super::lease_keeper::LeaseHandle;
use super::pause::Pauses;
use super::retry::until_answered;

/// How long the look of an earlier attempt is kept from others while its temporary file is removed.
const FENCING: Duration = Duration::from_secs(120);

/// Why the database refuses an attempt's writes during a hold.
pub(crate) const HELD: &str = "the job is held back after a restore or failover";

/// Lengths and bounds of this worker's attempts.
#[derive(Debug, Clone)]
pub struct RetrySettings {
    /// Attempts of a job before it is given up.
    pub max_attempts: i32,
    /// Wait before the wake-up of a job that was handed back, doubled with each attempt.
    pub first_backoff: Duration,
    pub longest_backoff: Duration,
    /// When an unknown outcome is first looked at again.
    pub look_after: Duration,
}

/// One attempt's record.
pub struct JobRecord {
    pub pool: Pool,
    pub worker: String,
    pub job: Uuid,
    pub attempt: Uuid,
    pub attempt_count: i32,
    /// On a replacement.
    pub original: Option<Uuid>,
    pub destination: Uuid,
    /// Digest of what a check of the destination depends on, as this attempt has it.
    pub checked: String,
    pub contract: Contract,
    pub retries: RetrySettings,
    pub lease: LeaseHandle,
    pub pauses: Pauses,
    /// The destination could not be reached lately: reaching it ends its pause.
    pub was_paused: AtomicBool,
    /// For so long a statement is repeated while the database is away.
    pub lease_length: Duration,
    pub began: tokio::time::Instant,
    /// For the log, which is all that a restore leaves of a later job.
    pub key: String,
    pub is_late: AtomicBool,
    /// The fence refused this replacement, because a newer delivery has used its file name.
    pub is_overtaken: AtomicBool,
    /// As they were before the claim.
    pub conditions: waybill_rules::policy::Conditions,
    pub uploads: waybill_uploads::Uploads,
    pub rows: std::sync::OnceLock<Option<u64>>,
    pub is_replacement: bool,
    pub fence_asked: AtomicBool,
    /// The receipt shows that the temporary file may still be there.
    pub leftover: AtomicBool,
    /// The fence was refused because the key is known to be delivered.
    pub original_delivered: AtomicBool,
    /// The publish's answer, while it is not known to be on record.
    pub unrecorded: Mutex<Option<Evidence>>,
    /// Recorded together with the end.
    pub receipt: std::sync::OnceLock<Evidence>,
}

impl Journal for JobRecord {
    fn published(&self, form: PublishForm, answer: &Answer) -> BoxFuture<'_, ()> {
        let evidence = Evidence::Publish { form, answer: answer.clone() };
        Box::pin(async move {
            if let Err(error) = self.keep(&evidence).await {
                tracing::error!(job = %self.job, attempt = %self.attempt, %error, "the publish's answer could not be recorded; it is tried again before anything else is");
                *self.unrecorded.lock().await = Some(evidence);
            }
        })
    }
}

impl AttemptRecord for JobRecord {
    fn inputs<'a>(&'a self, spool: &'a Spool) -> BoxFuture<'a, Result<Option<JobInputs>, AttemptEnd>> {
        Box::pin(async { self.read_inputs(spool).await.map(Some) })
    }

    fn admit(&self, size: Size, overwrites: bool) -> BoxFuture<'_, Result<(), AttemptEnd>> {
        Box::pin(self.admit_export(size, overwrites))
    }

    fn not_after(&self) -> BoxFuture<'_, Option<tokio::time::Instant>> {
        Box::pin(self.not_after_here())
    }

    fn authorize<'a>(&'a self, expected: &'a FileFacts, place: &'a FinalNameLocation) -> BoxFuture<'a, Authorization> {
        Box::pin(async move {
            let delivery = store::Delivery {
                job: self.job,
                attempt: self.attempt,
                expected: expected.clone(),
                endpoint: place.endpoint.clone(),
                directory: place.directory.clone(),
                last_part: place.last_part.clone(),
                reused: place.reused,
            };
            match self
                .patiently(|| {
                    store::authorize_with_rows(&self.pool, delivery.clone(), self.rows.get().copied().flatten())
                })
                .await
            {
                Ok(store::Authorization::Authorized) => {
                    tracing::info!(job = %self.job, attempt = %self.attempt, from = "Running", to = "Delivering", "delivery authorized");
                    Authorization::Authorized
                }
                Ok(store::Authorization::StopRecorded) => Authorization::StopRecorded,
                Ok(store::Authorization::LeaseLapsed) => Authorization::LeaseLapsed,
                Ok(store::Authorization::NotOwner(found)) if !found.history_known => {
                    Authorization::Unknown { why: HELD.to_owned() }
                }
                Ok(store::Authorization::NotOwner(_) | store::Authorization::Absent) => Authorization::NotOwner,
                Ok(store::Authorization::OriginalCompleted) => Authorization::OriginalCompleted,
                Ok(store::Authorization::NameTaken { holder }) => Authorization::NameTaken { holder },
                Ok(store::Authorization::DiffersFromEarlier { .. }) => Authorization::Moved,
                Err(error) => Authorization::Unknown { why: error_chain(&error) },
            }
        })
    }

    fn renew_now(&self) -> BoxFuture<'_, bool> {
        Box::pin(self.lease.renew_now())
    }

    fn append<'a>(&'a self, evidence: &'a Evidence) -> BoxFuture<'a, Result<(), RecordError>> {
        Box::pin(async move {
            if let Evidence::Receipt(receipt) = evidence {
                self.leftover.store(receipt.may_show_a_leftover(), Ordering::SeqCst);
            }
            // What comes after the publish would mislead without its answer: that we removed the temporary file, say.
            let mut unrecorded = self.unrecorded.lock().await;
            if let Some(publish) = unrecorded.as_ref() {
                self.keep(publish).await?;
                *unrecorded = None;
            }
            self.keep(evidence).await
        })
    }

    fn append_before_end<'a>(&'a self, receipt: &'a Evidence) -> BoxFuture<'a, Result<(), RecordError>> {
        Box::pin(async move {
            if self.unrecorded.lock().await.is_some() || receipt.look().is_some_and(Receipt::may_show_a_leftover) {
                return self.append(receipt).await;
            }
            self.receipt.get_or_init(|| receipt.clone());
            Ok(())
        })
    }

    fn history<'a>(&'a self, place: &'a FinalNameLocation) -> BoxFuture<'a, Result<KeyHistory, RecordError>> {
        Box::pin(async move {
            let place = store::FinalPlace {
                endpoint: &place.endpoint,
                directory: &place.directory,
                last_part: &place.last_part,
            };
            self.patiently(|| store::key_history_at(&self.pool, self.job, self.attempt, place))
                .await
                .map_err(|error| not_recorded(&error))
        })
    }

    fn original(&self) -> BoxFuture<'_, Result<Option<AttemptOnRecord>, RecordError>> {
        Box::pin(async move {
            let Some(original) = self.original else { return Ok(None) };
            let found = store::find_job(&self.pool, original).await.map_err(|error| not_recorded(&error))?;
            let Some(attempt) = found.and_then(|job| job.attempt) else { return Ok(None) };
            let on_record = store::attempt_on_record(&self.pool, original, attempt).await;
            Ok(on_record.map_err(|error| not_recorded(&error))?.filter(|on_record| on_record.expected.is_some()))
        })
    }

    fn open_earlier_attempts(&self) -> BoxFuture<'_, Result<Vec<EarlierAttempt>, RecordError>> {
        Box::pin(async move {
            let open = self
                .patiently(|| store::open_earlier_attempts(&self.pool, self.job))
                .await
                .map_err(|error| not_recorded(&error))?;
            let mut earlier = Vec::with_capacity(open.len());
            for (job, attempt) in open {
                let on_record = match attempt {
                    None => None,
                    Some(attempt) => store::attempt_on_record(&self.pool, job, attempt)
                        .await
                        .map_err(|error| not_recorded(&error))?
                        .filter(|on_record| on_record.status.is_terminal()),
                };
                earlier.push(EarlierAttempt { job, on_record });
            }
            Ok(earlier)
        })
    }

    fn earlier_arrivals(&self, open: bool) -> BoxFuture<'_, Result<Vec<AttemptOnRecord>, RecordError>> {
        let read = move || async move {
            let mut earlier = Vec::new();
            for one in store::possible_arrivals(&self.pool, self.job).await? {
                if one.job != self.job && (one.open || !open) {
                    earlier.extend(store::attempt_on_record(&self.pool, one.job, one.attempt).await?);
                }
            }
            Ok(earlier)
        };
        Box::pin(async move { self.patiently(read).await.map_err(|error| not_recorded(&error)) })
    }

    fn name_holder<'a>(
        &'a self,
        place: &'a FinalNameLocation,
    ) -> BoxFuture<'a, Result<Option<NameHolder>, RecordError>> {
        let place =
            store::FinalPlace { endpoint: &place.endpoint, directory: &place.directory, last_part: &place.last_part };
        Box::pin(async move {
            self.patiently(|| store::name_holder(&self.pool, self.job, place))
                .await
                .map_err(|error| not_recorded(&error))
        })
    }

    fn pause(&self) -> BoxFuture<'_, ()> {
        self.was_paused.store(false, Ordering::SeqCst);
        Box::pin(self.pauses.unreachable(self.destination, self.job))
    }

    fn intend_removal<'a>(
        &'a self,
        earlier: &'a AttemptOnRecord,
        temporary: &'a str,
    ) -> BoxFuture<'a, Result<Option<Uuid>, RecordError>> {
        let token = Uuid::new_v4();
        Box::pin(async move {
            let fencing = store::Fencing {
                job: self.job,
                attempt: self.attempt,
                earlier_job: earlier.job.id,
                earlier_attempt: earlier.job.attempt,
                temporary: temporary.to_owned(),
                worker: self.worker.clone(),
                lease: FENCING,
                token,
            };
            let written = store::fence_earlier(&self.pool, fencing).await.map_err(|error| not_recorded(&error))?;
            Ok(written.is_written().then_some(token))
        })
    }

    fn removal_answered<'a>(
        &'a self,
        earlier: &'a AttemptOnRecord,
        look: Uuid,
        temporary: &'a str,
        answer: &'a Answer,
    ) -> BoxFuture<'a, Result<(), RecordError>> {
        let evidence = Evidence::RemovalAnswered { temporary: temporary.to_owned(), answer: answer.clone() };
        Box::pin(async move {
            let (job, attempt) = (earlier.job.id, earlier.job.attempt);
            let appended = store::append_evidence(&self.pool, job, attempt, &self.worker, &evidence).await;
            // A lease that is not given back runs out.
            if let Err(error) = store::give_back_look(&self.pool, job, attempt, look).await {
                tracing::warn!(%job, %attempt, error = %error_chain(&error), "the lease for looking at an earlier attempt could not be released");
            }
            match appended.map_err(|error| not_recorded(&error))? {
                Write::Written(_) => Ok(()),
                Write::Refused(_) | Write::Absent => {
                    Err(RecordError { why: "the earlier attempt is not there".to_owned() })
                }
            }
        })
    }

    fn known<'a>(&'a self, server: &'a ServerFacts) -> BoxFuture<'a, Result<Option<KnownServer>, RecordError>> {
        Box::pin(async move {
            let found = store::find_check(&self.pool, self.destination, &self.checked, &server.fingerprint()).await;
            let Some(Showed { proof, seen }) = found.map_err(|error| not_recorded(&error))? else { return Ok(None) };
            // What this version cannot read is not known: the server is checked again.
            let (proof, seen) = (serde_json::from_value(proof), serde_json::from_value(seen));
            Ok(proof.ok().zip(seen.ok()).map(|(proof, seen)| KnownServer { proof, seen: Some(seen) }))
        })
    }

    fn attention<'a>(&'a self, why: &'a str) -> BoxFuture<'a, ()> {
        Box::pin(async move { self.pauses.needs_attention(self.destination, why).await })
    }

    fn keep_check<'a>(
        &'a self,
        server: &'a ServerFacts,
        checked: Result<&'a Check, &'a String>,
    ) -> BoxFuture<'a, Result<(), RecordError>> {
        Box::pin(async move {
            let unwritable = |error: serde_json::Error| RecordError { why: error.to_string() };
            let facts = serde_json::to_value(server).map_err(unwritable)?;
            let result = match checked {
                Ok(Check { proof, seen }) => Ok(Showed {
                    proof: serde_json::to_value(proof).map_err(unwritable)?,
                    seen: serde_json::to_value(seen).map_err(unwritable)?,
                }),
                Err(problem) => Err(problem.clone()),
            };
            let check = FinishedCheck {
                destination: self.destination,
                checked: self.checked.clone(),
                requested_by: self.worker.clone(),
                server: Some(CheckedServer { facts, fingerprint: server.fingerprint() }),
                result,
            };
            store::keep_check(&self.pool, check).await.map(drop).map_err(|error| not_recorded(&error))
        })
    }

    fn finish<'a>(&'a self, end: &'a AttemptEnd) -> BoxFuture<'a, LastWrite> {
        Box::pin(async move {
            let terminal = self.write(end).await;
            // Right after the last write, so that no renewal takes it for a loss.
            self.lease.finish().await;
            match &terminal {
                LastWrite::Written(status) => {
                    tracing::info!(job = %self.job, attempt = %self.attempt, key = self.key, to = %status, why = %in_words(end), "attempt ended");
                }
                LastWrite::NotOwner => {
                    tracing::warn!(job = %self.job, attempt = %self.attempt, why = %in_words(end), "the job was taken over; its row was left unchanged");
                }
                LastWrite::Unwritten { why } if why == HELD => {
                    tracing::warn!(job = %self.job, attempt = %self.attempt, key = self.key, why, saw = %in_words(end), "attempt ended; its outcome waits until the job is released");
                }
                LastWrite::Unwritten { why } => {
                    tracing::error!(job = %self.job, attempt = %self.attempt, why, "the attempt's end could not be recorded; recovery takes over");
                }
            }
            terminal
        })
    }
}

impl JobRecord {
    pub(crate) async fn patiently<T, F: Future<Output = Result<T, StoreError>>>(
        &self,
        call: impl Fn() -> F,
    ) -> Result<T, StoreError> {
        until_answered(self.lease_length, |_| false, call).await
    }

    async fn keep(&self, evidence: &Evidence) -> Result<(), RecordError> {
        match self
            .patiently(|| store::append_evidence(&self.pool, self.job, self.attempt, &self.worker, evidence))
            .await
        {
            Ok(Write::Written(_)) => Ok(()),
            Ok(Write::Refused(_) | Write::Absent) => {
                Err(RecordError { why: "the job or the attempt is not there".to_owned() })
            }
            Err(error) => Err(not_recorded(&error)),
        }
    }
}

fn not_recorded(error: &StoreError) -> RecordError {
    RecordError { why: error_chain(error) }
}
