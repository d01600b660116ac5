//! Stores the state and the evidence of one attempt in the database, by implementing `waybill_attempt::AttemptRecord`.
//!
//! Every write names the job and the attempt. From cutoff 2 on, a statement is repeated for the length of one lease
//! while the database is unavailable. If its result is still unknown then, the attempt writes nothing more to the job's
//! row.

mod conditions;
mod end;
mod kept_files;
mod name_waits;
mod period_waits;
mod pieces;
mod references;
mod replies;
mod rows;

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::sync::Mutex;
use uuid::Uuid;
use waybill_attempt::{
    AttemptEnd, AttemptRecord, Authorization, EarlierAttempt, FilePlan, FinalNameLocation, KnownServer, LastWrite,
    RecordError, SetMember,
};
use waybill_plugin::{BuiltDelivery, Destination, JobInputs, RowFilter, SeenSources};
use waybill_remote::{CheckResult, ServerFacts};
use waybill_rules::export_size::{MemberSizes, Size};
use waybill_rules::ids::{AttemptId, DestinationId, JobId};
use waybill_rules::job::contract::Contract;
use waybill_rules::job::evidence::{Acknowledged, Answer, Evidence, Receipt};
use waybill_rules::job::facts::FileFacts;
use waybill_rules::job::on_record::{AttemptOnRecord, KeyHistory, NameHolder};
use waybill_rules::job::quotes::{Fits, Quote};
use waybill_rules::keeping::{KeepingRules, KeptFile};
use waybill_rules::policy::UntakenFile;
use waybill_spool::Spool;
use waybill_store::{self as store, CheckedServer, FinishedCheck, Pool, ServerFindings, StoreError, Write};
use waybill_telemetry::log::error_chain;

use super::health::DestinationHealth;
use super::lease_keeper::LeaseHandle;
use super::retry::retry_while_unavailable;
use super::retry_settings::RetrySettings;

/// The length of the reconciliation lease under which an earlier attempt's temporary file is removed.
const RECONCILIATION_LEASE: Duration = Duration::from_secs(120);

/// Why the database refuses an attempt's writes in recovery mode.
pub(crate) const PAUSED_BY_RECOVERY_MODE: &str = "the job is paused by recovery mode after a restore or failover";

/// One attempt's record in the database.
pub struct JobRecord {
    pub pool: Pool,
    pub worker: String,
    pub job: Uuid,
    pub attempt: Uuid,
    pub attempt_count: i32,
    /// The job that this one replaces, if any.
    pub original: Option<Uuid>,
    /// The warning for an approver, if this job rebuilds a file of an earlier day.
    pub old_dates: Option<String>,
    pub destination: Uuid,
    /// The digest of the settings on which a server check depends.
    pub checked: String,
    pub contract: Contract,
    pub retries: RetrySettings,
    pub lease: LeaseHandle,
    pub health: DestinationHealth,
    pub account: waybill_remote::Account,
    /// The destination was unreachable at the claim, so a recorded outcome marks it as ready again.
    pub was_unreachable: AtomicBool,
    /// This is also how long a statement is repeated while the database is unavailable.
    pub lease_length: Duration,
    pub age_at_claim: Duration,
    pub began: tokio::time::Instant,
    /// The delivery key. It is logged, since a restore of the database loses newer jobs.
    pub key: String,
    /// The fence was refused, because the job's `not_after` has passed.
    pub is_late: AtomicBool,
    /// The publish fence refused this job as superseded: a newer delivery has used its file name.
    pub is_overtaken: AtomicBool,
    /// The job's conditions as they were read before the claim.
    pub conditions: waybill_rules::policy::Conditions,
    pub uploads: waybill_uploads::Uploads,
    pub log_mask: std::sync::OnceLock<waybill_telemetry::masking::LogMask>,
    pub keeping: KeepingRules,
    /// The destination encrypts the files that are built now.
    pub encrypts: bool,
    /// Why the export is too small to be sent without an approval. It is set only if the file is kept to await that
    /// approval.
    pub too_small: std::sync::OnceLock<String>,
    /// The job must back off before its next try: file storage or the partner was unavailable, or a replica lags.
    pub needs_delay: AtomicBool,
    /// The time until the next attempt, if the job waits for transactions in its source.
    pub period_delay: std::sync::OnceLock<Duration>,
    pub rows: std::sync::OnceLock<Option<u64>>,
    /// The rows of this build, as entered in the ledger. It is set once the build has begun, if a query has a
    /// `row_key`.
    pub taken_rows: std::sync::OnceLock<waybill_rows::TakenRows>,
    pub fence_asked: AtomicBool,
    /// The receipt shows that the temporary file may still be there.
    pub leftover: AtomicBool,
    /// The fence was refused because the key is known to be delivered.
    pub original_delivered: AtomicBool,
    /// The server's reply to the publish, if recording it has failed so far.
    pub unrecorded: Mutex<Option<Evidence>>,
    /// A receipt that will be recorded in the commit of the last write.
    pub receipt: std::sync::OnceLock<Evidence>,
}

impl AttemptRecord for JobRecord {
    fn inputs<'a>(&'a self, spool: &'a Spool) -> BoxFuture<'a, Result<Option<JobInputs>, AttemptEnd>> {
        Box::pin(async { self.read_inputs(spool).await.map(Some) })
    }

    fn plan<'a>(&'a self, spool: &'a Spool) -> BoxFuture<'a, Result<FilePlan, AttemptEnd>> {
        Box::pin(self.plan_file(spool))
    }

    fn has_new_ledger(&self) -> BoxFuture<'_, Result<bool, AttemptEnd>> {
        Box::pin(self.is_ledger_new())
    }

    fn note_earlier_files<'a>(
        &'a self,
        directory: &'a str,
        names: &'a [String],
    ) -> BoxFuture<'a, Result<(), AttemptEnd>> {
        Box::pin(self.record_earlier_files(directory, names))
    }

    fn begin_rows<'a>(
        &'a self,
        destination: &'a Destination,
        scope: &'a serde_json::Value,
        spool: &'a Spool,
    ) -> BoxFuture<'a, Result<Option<RowFilter>, AttemptEnd>> {
        Box::pin(self.begin_batches(destination, scope, spool))
    }

    fn period_wait(&self) -> BoxFuture<'_, Result<waybill_rules::period_wait::PeriodWait, AttemptEnd>> {
        Box::pin(self.read_period_wait())
    }

    fn note_sources<'a>(&'a self, seen: &'a SeenSources, is_built: bool) -> BoxFuture<'a, Result<(), AttemptEnd>> {
        Box::pin(self.record_sources(seen, is_built))
    }

    fn finish_rows(&self, reported: Option<u64>) -> BoxFuture<'_, Result<(), AttemptEnd>> {
        Box::pin(self.finish_batches(reported))
    }

    fn note_references<'a>(&'a self, built: &'a BuiltDelivery) -> BoxFuture<'a, Result<(), AttemptEnd>> {
        Box::pin(self.record_references(built))
    }

    fn fits<'a>(&'a self, job: Uuid, quotes: &'a BTreeSet<Quote>) -> BoxFuture<'a, Result<Fits, RecordError>> {
        let read = move || store::quote_fits(&self.pool, job, quotes);
        Box::pin(async move { self.with_retries(read).await.map_err(record_error) })
    }

    fn answer_to<'a>(&'a self, to: &'a AttemptOnRecord) -> BoxFuture<'a, Result<Option<Acknowledged>, RecordError>> {
        Box::pin(async move { self.with_retries(|| store::answer_to(&self.pool, to)).await.map_err(record_error) })
    }

    fn reply_ids(&self, job: Uuid) -> BoxFuture<'_, Result<waybill_rules::api::ReplyFields, RecordError>> {
        let read = move || store::answers::api_results::ids_of(&self.pool, job);
        Box::pin(async move { self.with_retries(read).await.map_err(record_error) })
    }

    fn uncommitted_uploads(&self) -> BoxFuture<'_, Result<Vec<waybill_rules::api::ReplyFields>, RecordError>> {
        let read = move || store::answers::api_results::uncommitted_uploads(&self.pool, self.job);
        Box::pin(async move { self.with_retries(read).await.map_err(record_error) })
    }

    fn add_commit_reply<'a>(&'a self, reply: &'a waybill_spool::SpoolFile) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(self.store_commit_reply(reply))
    }

    fn begins_set(&self) -> Vec<SetMember> {
        let files = self.conditions.set.iter().filter(|set| set.place == 1).flat_map(|set| &set.files);
        let member = |kept: &KeptFile| {
            Some(SetMember { name: kept.name.clone(), member: kept.member.clone()?, delivery_key: self.key.clone() })
        };
        files.filter_map(|file| member(&file.kept)).collect()
    }

    fn last_set(&self) -> BoxFuture<'_, Result<Vec<SetMember>, RecordError>> {
        Box::pin(async {
            let files =
                store::kept_files::files_of_last_set(&self.pool, DestinationId(self.destination), JobId(self.job))
                    .await;
            let files = files.map_err(record_error)?.into_iter();
            Ok(files
                .map(|one| SetMember { name: one.name, member: one.member, delivery_key: one.delivery_key })
                .collect())
        })
    }

    fn keep<'a>(&'a self, built: &'a BuiltDelivery) -> BoxFuture<'a, Result<(), AttemptEnd>> {
        Box::pin(self.keep_files(built))
    }

    fn admit(&self, size: Size, members: MemberSizes, overwrites: bool) -> BoxFuture<'_, Result<(), AttemptEnd>> {
        Box::pin(self.admit_export(size, members, overwrites))
    }

    fn job_age(&self) -> Duration {
        self.age_at_claim + self.began.elapsed()
    }

    fn not_after(&self) -> BoxFuture<'_, Option<tokio::time::Instant>> {
        Box::pin(self.not_after_here())
    }

    fn authorize<'a>(&'a self, expected: &'a FileFacts, place: &'a FinalNameLocation) -> BoxFuture<'a, Authorization> {
        Box::pin(async move {
            let delivery = store::FileToAuthorize {
                job: self.job,
                attempt: self.attempt,
                expected: expected.clone(),
                endpoint: place.endpoint.clone(),
                directory: place.directory.clone(),
                last_part: place.last_part.clone(),
                reused: place.reused,
            };
            match self
                .with_retries(|| {
                    store::authorize_delivery(&self.pool, delivery.clone(), self.rows.get().copied().flatten())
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
                    Authorization::Unknown { why: PAUSED_BY_RECOVERY_MODE.to_owned() }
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
            // Later evidence, such as the removal of the temporary file, would mislead without the reply to the
            // publish.
            let mut unrecorded = self.unrecorded.lock().await;
            if let Some(publish) = unrecorded.as_ref() {
                self.append_evidence(publish).await?;
                *unrecorded = None;
            }
            self.append_evidence(evidence).await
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
            let place = final_place(place);
            let read = self
                .with_retries(|| store::key_history_at(&self.pool, JobId(self.job), AttemptId(self.attempt), place))
                .await;
            let mut history = read.map_err(record_error)?;
            // A resend needs a free name. It never replaces the file that we delivered last, which may be a newer one.
            history.last.take_if(|_| self.conditions.resends.is_some());
            Ok(history)
        })
    }

    fn original(&self) -> BoxFuture<'_, Result<Option<AttemptOnRecord>, RecordError>> {
        Box::pin(async move {
            let Some(original) = self.original else { return Ok(None) };
            let found = store::find_job(&self.pool, original).await.map_err(record_error)?;
            let Some(attempt) = found.and_then(|job| job.attempt) else { return Ok(None) };
            let on_record = store::attempt_on_record(&self.pool, JobId(original), AttemptId(attempt)).await;
            Ok(on_record.map_err(record_error)?.filter(|on_record| on_record.expected.is_some()))
        })
    }

    fn open_earlier_attempts(&self) -> BoxFuture<'_, Result<Vec<EarlierAttempt>, RecordError>> {
        Box::pin(async move {
            let open =
                self.with_retries(|| store::open_earlier_attempts(&self.pool, self.job)).await.map_err(record_error)?;
            let mut earlier = Vec::with_capacity(open.len());
            for (job, attempt) in open {
                let on_record = match attempt {
                    None => None,
                    Some(attempt) => store::attempt_on_record(&self.pool, JobId(job), AttemptId(attempt))
                        .await
                        .map_err(record_error)?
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
                    earlier.extend(store::attempt_on_record(&self.pool, JobId(one.job), AttemptId(one.attempt)).await?);
                }
            }
            Ok(earlier)
        };
        Box::pin(async move { self.with_retries(read).await.map_err(record_error) })
    }

    fn name_holder<'a>(
        &'a self,
        place: &'a FinalNameLocation,
    ) -> BoxFuture<'a, Result<Option<NameHolder>, RecordError>> {
        let read = move || store::name_holder(&self.pool, self.job, final_place(place), place.reused);
        Box::pin(async move { self.with_retries(read).await.map_err(record_error) })
    }

    /// A resend cannot wait, because its name also becomes free when the partner collects the file that it repeats.
    fn can_wait_for_name(&self) -> bool {
        self.conditions.resends.is_none()
    }

    fn is_behind<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<bool, RecordError>> {
        let read = move || store::name_waits::has_job_ahead(&self.pool, self.job, name);
        Box::pin(async move { self.with_retries(read).await.map_err(record_error) })
    }

    fn wait_for_name<'a>(
        &'a self,
        name: &'a str,
        file: Option<&'a UntakenFile>,
    ) -> BoxFuture<'a, Result<(), RecordError>> {
        Box::pin(async move { self.join_name_wait(name, file).await.map_err(record_error) })
    }

    fn pause(&self) -> BoxFuture<'_, ()> {
        self.was_unreachable.store(false, Ordering::SeqCst);
        self.needs_delay.store(true, Ordering::SeqCst);
        Box::pin(self.health.mark_unreachable(DestinationId(self.destination), JobId(self.job)))
    }

    fn intend_removal<'a>(
        &'a self,
        earlier: &'a AttemptOnRecord,
        temporary: &'a str,
    ) -> BoxFuture<'a, Result<Option<Uuid>, RecordError>> {
        let token = Uuid::new_v4();
        Box::pin(async move {
            let fencing = store::FenceRequest {
                job: self.job,
                attempt: self.attempt,
                earlier_job: earlier.job.id,
                earlier_attempt: earlier.job.attempt,
                temporary: temporary.to_owned(),
                worker: self.worker.clone(),
                lease: RECONCILIATION_LEASE,
                token,
            };
            let written = store::fence_earlier(&self.pool, fencing).await.map_err(record_error)?;
            Ok(written.is_written().then_some(token))
        })
    }

    fn removal_answered<'a>(
        &'a self,
        earlier: &'a AttemptOnRecord,
        lease_token: Uuid,
        temporary: &'a str,
        answer: &'a Answer,
    ) -> BoxFuture<'a, Result<(), RecordError>> {
        let evidence = Evidence::RemovalAnswered { temporary: temporary.to_owned(), answer: answer.clone() };
        Box::pin(async move {
            let (job, attempt) = (earlier.job.id, earlier.job.attempt);
            let appended =
                store::append_evidence(&self.pool, JobId(job), AttemptId(attempt), &self.worker, &evidence).await;
            // A lease that cannot be released expires by itself.
            if let Err(error) = store::give_back_look(&self.pool, JobId(job), AttemptId(attempt), lease_token).await {
                tracing::warn!(%job, %attempt, error = %error_chain(&error), "the lease for checking an earlier attempt could not be released");
            }
            match appended.map_err(record_error)? {
                Write::Written(_) => Ok(()),
                Write::Refused(_) | Write::Absent => {
                    Err(RecordError { why: "the earlier attempt does not exist".to_owned() })
                }
            }
        })
    }

    fn known<'a>(&'a self, server: &'a ServerFacts) -> BoxFuture<'a, Result<Option<KnownServer>, RecordError>> {
        Box::pin(async move {
            let found = store::find_check(&self.pool, self.destination, &self.checked, &server.fingerprint()).await;
            let Some(ServerFindings { proof, seen }) = found.map_err(record_error)? else { return Ok(None) };
            // If this version cannot parse the saved check, the server is checked again.
            let (proof, seen) = (serde_json::from_value(proof), serde_json::from_value(seen));
            Ok(proof.ok().zip(seen.ok()).map(|(proof, seen)| KnownServer { proof, seen: Some(seen) }))
        })
    }

    fn attention<'a>(&'a self, why: &'a str) -> BoxFuture<'a, ()> {
        Box::pin(async move { self.health.mark_needs_attention(self.destination, why).await })
    }

    fn keep_check<'a>(
        &'a self,
        server: &'a ServerFacts,
        checked: Result<&'a CheckResult, &'a String>,
    ) -> BoxFuture<'a, Result<(), RecordError>> {
        Box::pin(async move {
            let unwritable = |error: serde_json::Error| RecordError { why: error.to_string() };
            let facts = serde_json::to_value(server).map_err(unwritable)?;
            let result = match checked {
                Ok(CheckResult { proof, seen }) => Ok(ServerFindings {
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
            store::keep_check(&self.pool, check).await.map(drop).map_err(record_error)
        })
    }

    fn finish<'a>(&'a self, end: &'a AttemptEnd) -> BoxFuture<'a, LastWrite> {
        Box::pin(self.end_attempt(end))
    }
}

impl JobRecord {
    /// Repeats a statement while the database is unavailable, for the length of one lease.
    pub(crate) async fn with_retries<T, F: Future<Output = Result<T, StoreError>>>(
        &self,
        call: impl Fn() -> F,
    ) -> Result<T, StoreError> {
        retry_while_unavailable(self.lease_length, |_| false, call).await
    }

    async fn append_evidence(&self, evidence: &Evidence) -> Result<(), RecordError> {
        match self
            .with_retries(|| {
                store::append_evidence(&self.pool, JobId(self.job), AttemptId(self.attempt), &self.worker, evidence)
            })
            .await
        {
            Ok(Write::Written(_)) => Ok(()),
            Ok(Write::Refused(_) | Write::Absent) => {
                Err(RecordError { why: "the job or the attempt does not exist".to_owned() })
            }
            Err(error) => Err(record_error(error)),
        }
    }
}

fn record_error(error: impl std::error::Error) -> RecordError {
    RecordError { why: error_chain(&error) }
}

fn final_place(location: &FinalNameLocation) -> store::FinalPlace<'_> {
    store::FinalPlace { endpoint: &location.endpoint, directory: &location.directory, last_part: &location.last_part }
}
