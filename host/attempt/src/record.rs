//! The trait through which an attempt reads and writes its durable state, and the values that pass through it.
//!
//! The worker implements it with the database, and a rehearsal (`waybill plugin test`) in memory. "Record" here means
//! that state, not the ledger of rows.

use std::collections::BTreeSet;
use std::fmt;

use futures::future::BoxFuture;
use uuid::Uuid;
use waybill_remote::{CheckResult, ConnectError, Fence, Journal, ServerFacts, ServerProof, ServerVisibility};
use waybill_rules::job::evidence::{Acknowledged, Answer, Evidence};
use waybill_rules::job::facts::FileFacts;
use waybill_rules::job::on_record::{AttemptOnRecord, KeyHistory, NameHolder};
use waybill_rules::job::quotes::{Fits, Quote};
use waybill_rules::job::remedy::Remedy;
use waybill_rules::job::status::{FailureReason, Status};
use waybill_rules::job::verdict::Conclusion;
use waybill_rules::period_wait::PeriodWait;
use waybill_rules::policy::UntakenFile;

/// The durable record of one attempt. A write that needs ownership of the job reports it if another owner came first.
///
/// `waybill_remote` calls the [`Fence`] and the [`Journal`] itself, so that no plugin can bypass them.
pub trait AttemptRecord: Fence + Journal {
    /// Returns the job's serial number and uploaded file, or `None` if the destination already has all that it needs.
    fn inputs<'a>(
        &'a self,
        _: &'a waybill_spool::Spool,
    ) -> BoxFuture<'a, Result<Option<waybill_plugin::JobInputs>, AttemptEnd>> {
        Box::pin(async { Ok(None) })
    }

    /// Says where the job's file comes from. A kept file is fetched into the spool.
    fn plan<'a>(&'a self, _: &'a waybill_spool::Spool) -> BoxFuture<'a, Result<FilePlan, AttemptEnd>> {
        Box::pin(async { Ok(FilePlan::Build { compares_content: false, may_keep: false }) })
    }

    /// True if the destination has never sent a file, and nobody has skipped rows for it or confirmed its ledger.
    fn has_new_ledger(&self) -> BoxFuture<'_, Result<bool, AttemptEnd>> {
        Box::pin(async { Ok(false) })
    }

    /// Takes the case-folded names of files on the server that look like the bundle's own. It ends the attempt unless this
    /// installation has sent them all.
    fn note_earlier_files<'a>(
        &'a self,
        _directory: &'a str,
        _names: &'a [String],
    ) -> BoxFuture<'a, Result<(), AttemptEnd>> {
        Box::pin(async { Ok(()) })
    }

    /// Returns the filter that keeps already sent rows from the builder, if a query of the destination has a `row_key`.
    fn begin_rows<'a>(
        &'a self,
        _: &'a waybill_plugin::Destination,
        _scope: &'a serde_json::Value,
        _: &'a waybill_spool::Spool,
    ) -> BoxFuture<'a, Result<Option<waybill_plugin::RowFilter>, AttemptEnd>> {
        Box::pin(async { Ok(None) })
    }

    /// Returns how earlier attempts have waited for open transactions in the sources.
    fn period_wait(&self) -> BoxFuture<'_, Result<PeriodWait, AttemptEnd>> {
        Box::pin(async { Ok(PeriodWait::default()) })
    }

    /// Records what the build has noticed about its sources. It ends the attempt if the job must wait because of them.
    fn note_sources<'a>(
        &'a self,
        _: &'a waybill_plugin::SeenSources,
        _is_built: bool,
    ) -> BoxFuture<'a, Result<(), AttemptEnd>> {
        Box::pin(async { Ok(()) })
    }

    /// Records that the build has taken all its rows. `reported` is the builder's count, unless it merges rows.
    fn finish_rows(&self, _reported: Option<u64>) -> BoxFuture<'_, Result<(), AttemptEnd>> {
        Box::pin(async { Ok(()) })
    }

    /// Records the reference that the builder has reported for each file, if it has reported one.
    fn note_references<'a>(&'a self, _: &'a waybill_plugin::BuiltDelivery) -> BoxFuture<'a, Result<(), AttemptEnd>> {
        Box::pin(async { Ok(()) })
    }

    /// Looks up which deliveries these identifiers match, relative to a job that has passed cutoff 2.
    fn fits<'a>(&'a self, _job: Uuid, _: &'a BTreeSet<Quote>) -> BoxFuture<'a, Result<Fits, RecordError>> {
        Box::pin(async { Ok(Fits::new()) })
    }

    /// Returns the ids that an API has given to an earlier job.
    fn reply_ids(&self, _job: Uuid) -> BoxFuture<'_, Result<waybill_rules::api::ReplyFields, RecordError>> {
        Box::pin(async { Ok(waybill_rules::api::ReplyFields::new()) })
    }

    /// Returns the ids of each upload that an earlier job of the delivery key has begun and never committed.
    fn uncommitted_uploads(&self) -> BoxFuture<'_, Result<Vec<waybill_rules::api::ReplyFields>, RecordError>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    /// Stores the reply to the commit as an answer about this job.
    fn add_commit_reply<'a>(&'a self, _: &'a waybill_spool::SpoolFile) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async { Ok(()) })
    }

    /// Returns the combined result of the partner's answers to an earlier attempt, as far as a reader plugin has read
    /// them.
    fn answer_to<'a>(&'a self, _: &'a AttemptOnRecord) -> BoxFuture<'a, Result<Option<Acknowledged>, RecordError>> {
        Box::pin(async { Ok(None) })
    }

    /// Lists the files of the job's set, if its kept file is the first of them.
    fn begins_set(&self) -> Vec<SetMember> {
        Vec::new()
    }

    /// Lists the files of the other set that the destination has sent last, wholly or in part.
    fn last_set(&self) -> BoxFuture<'_, Result<Vec<SetMember>, RecordError>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    /// Stores the built files, which all have their names, if the destination's rules or a set need that. It ends the
    /// attempt if the job must now wait for an approval or for the members of its set.
    fn keep<'a>(&'a self, _: &'a waybill_plugin::BuiltDelivery) -> BoxFuture<'a, Result<(), AttemptEnd>> {
        Box::pin(async { Ok(()) })
    }

    /// Checks that an export of this size may be sent now.
    fn admit(
        &self,
        _: waybill_rules::export_size::Size,
        _: waybill_rules::export_size::MemberSizes,
        _overwrites: bool,
    ) -> BoxFuture<'_, Result<(), AttemptEnd>> {
        Box::pin(async { Ok(()) })
    }

    /// For how long the job has existed at least.
    fn job_age(&self) -> std::time::Duration {
        std::time::Duration::ZERO
    }

    /// Returns when the job's `not_after` passes by this process's clock, if the job has one.
    fn not_after(&self) -> BoxFuture<'_, Option<tokio::time::Instant>> {
        Box::pin(async { None })
    }

    /// Asks for the authorization to deliver, which is cutoff 2.
    fn authorize<'a>(
        &'a self,
        expected: &'a FileFacts,
        location: &'a FinalNameLocation,
    ) -> BoxFuture<'a, Authorization>;
    /// Renews the lease at once. Returns false if the job was taken over or the renewal failed.
    fn renew_now(&self) -> BoxFuture<'_, bool>;
    /// Appends evidence of this attempt, whoever owns the job now.
    fn append<'a>(&'a self, evidence: &'a Evidence) -> BoxFuture<'a, Result<(), RecordError>>;

    /// Appends the receipt of a delivery that is about to end as Completed. It may share a commit with the last write.
    fn append_before_end<'a>(&'a self, receipt: &'a Evidence) -> BoxFuture<'a, Result<(), RecordError>> {
        self.append(receipt)
    }
    /// Reads the history of the other attempts of this delivery key, or of the reused name at this location.
    fn history<'a>(&'a self, location: &'a FinalNameLocation) -> BoxFuture<'a, Result<KeyHistory, RecordError>>;
    /// Reads the stored attempt of the job that this one replaces. Returns `None` if there is none, or it was never
    /// authorized.
    fn original(&self) -> BoxFuture<'_, Result<Option<AttemptOnRecord>, RecordError>>;
    /// Lists the earlier attempts of a replacement's key that may still deliver their file. The list is empty if the
    /// replacement's creator has stated why they cannot.
    fn open_earlier_attempts(&self) -> BoxFuture<'_, Result<Vec<EarlierAttempt>, RecordError>>;
    /// Lists the other attempts of a replacement's key whose file may have arrived. With `open`, it lists only those
    /// whose publish may still take effect, whatever a person has stated about them.
    fn earlier_arrivals(&self, open: bool) -> BoxFuture<'_, Result<Vec<AttemptOnRecord>, RecordError>> {
        Box::pin(async move {
            if open {
                return Ok(self.open_earlier_attempts().await?.into_iter().filter_map(|one| one.on_record).collect());
            }
            Ok(self.original().await?.into_iter().filter(|one| one.fenced || !one.fences_known).collect())
        })
    }
    /// Finds the delivery of another key that used this name last, if its contract lets the name be reused.
    fn name_holder<'a>(
        &'a self,
        _location: &'a FinalNameLocation,
    ) -> BoxFuture<'a, Result<Option<NameHolder>, RecordError>> {
        Box::pin(async { Ok(None) })
    }
    /// True if the job can queue for a reused name. Otherwise it fails if a file already has that name.
    fn can_wait_for_name(&self) -> bool {
        false
    }
    /// True if an older delivery must use this name first.
    fn is_behind<'a>(&'a self, _name: &'a str) -> BoxFuture<'a, Result<bool, RecordError>> {
        Box::pin(async { Ok(false) })
    }
    /// Queues the job for this name, and stores the file that the partner has to collect first, if one was seen.
    fn wait_for_name<'a>(
        &'a self,
        _name: &'a str,
        _: Option<&'a UntakenFile>,
    ) -> BoxFuture<'a, Result<(), RecordError>> {
        Box::pin(async { Ok(()) })
    }
    /// Marks the destination as unreachable, because its server takes no files at the moment.
    fn pause(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {})
    }
    /// Takes the reconciliation lease of an earlier attempt and records the planned removal of its temporary file, in
    /// one commit. Returns the lease's token.
    ///
    /// `None` means that the file must not be removed: someone else holds the lease, the earlier attempt is closed, or
    /// this attempt no longer owns its job.
    fn intend_removal<'a>(
        &'a self,
        earlier: &'a AttemptOnRecord,
        temporary: &'a str,
    ) -> BoxFuture<'a, Result<Option<Uuid>, RecordError>>;
    /// Records the server's reply to the removal, and releases the reconciliation lease.
    fn removal_answered<'a>(
        &'a self,
        earlier: &'a AttemptOnRecord,
        lease: Uuid,
        temporary: &'a str,
        answer: &'a Answer,
    ) -> BoxFuture<'a, Result<(), RecordError>>;
    /// Finds the server check that is valid for this banner, these extensions and the destination's current settings.
    fn known<'a>(&'a self, server: &'a ServerFacts) -> BoxFuture<'a, Result<Option<KnownServer>, RecordError>>;
    /// Marks the destination as needing attention. Its jobs then wait for a person.
    fn attention<'a>(&'a self, why: &'a str) -> BoxFuture<'a, ()>;
    /// Saves a new server check, or the reason why it failed.
    fn keep_check<'a>(
        &'a self,
        server: &'a ServerFacts,
        checked: Result<&'a CheckResult, &'a String>,
    ) -> BoxFuture<'a, Result<(), RecordError>>;
    /// Makes the attempt's last write, which ends the job or returns it to the queue.
    fn finish<'a>(&'a self, end: &'a AttemptEnd) -> BoxFuture<'a, LastWrite>;
}

/// Where the file of an attempt comes from.
#[derive(Debug, Clone)]
pub enum FilePlan {
    /// The builder makes it. With `may_keep`, the file is named at once and passed to [`AttemptRecord::keep`].
    Build { compares_content: bool, may_keep: bool },
    /// The job must send exactly these bytes under this name.
    SendKept { file: waybill_spool::SpoolFile, name: String, rows: Option<u64> },
}

/// A file of a set.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SetMember {
    pub name: String,
    /// The member's name as written in `partner.toml`. All parts of a split member have the same one.
    pub member: String,
    pub delivery_key: String,
}

/// The attempt's durable state could not be read or written.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the attempt could not be recorded: {why}")]
pub struct RecordError {
    pub why: String,
}

/// The result of a server check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KnownServer {
    pub proof: ServerProof,
    /// What the server lets us see of its files. It is `None` in a rehearsal, which checks only how its server
    /// publishes.
    pub seen: Option<ServerVisibility>,
}

/// Where the final name is. Two delivery keys never hold the same location at once.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FinalNameLocation {
    /// What identifies the partner's server, such as its host and port.
    pub endpoint: String,
    /// The final name's directory, as the server resolves it.
    pub directory: String,
    /// The last part of the final name.
    pub last_part: String,
    /// The contract lets another delivery use the name once this one is settled.
    pub reused: bool,
}

/// The result of cutoff 2.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Authorization {
    /// This attempt may deliver.
    Authorized,
    /// A stop request was recorded first.
    StopRecorded,
    /// The attempt still owns the job, but its lease has expired. A renewal may help.
    LeaseLapsed,
    /// Another attempt owns the job, or the job has ended.
    NotOwner,
    /// The original of this replacement is Completed.
    OriginalCompleted,
    /// Another delivery key holds this final name.
    NameTaken {
        /// That key, if it belongs to the same tenant.
        holder: Option<String>,
    },
    /// This replacement would go to another location than its original, which is not allowed.
    Moved,
    /// It is not known whether the authorization was recorded. The job is left to recovery.
    Unknown { why: String },
}

/// An attempt that came before a replacement and may still deliver its file.
#[derive(Debug, Clone, PartialEq)]
pub struct EarlierAttempt {
    pub job: Uuid,
    /// This is `None` while the attempt is still running, and so cannot be closed by anyone else.
    pub on_record: Option<AttemptOnRecord>,
}

/// How an attempt ends.
#[derive(Debug)]
pub enum AttemptEnd {
    /// Running → Stopped. The store accepts it only if a stop request is recorded.
    Stopped { during: &'static str },
    /// Running → Failed. The cause is for operators and holds no personal data.
    Failed { reason: FailureReason, cause: String },
    /// Running → Queued: the job is requeued.
    Released(ReleaseReason),
    /// `Delivering` → `Completed`, `Failed` or `OutcomeUnknown`.
    Delivered(DeliveryResult),
    /// The job was taken over or the database cannot be reached. Nothing is written, and the job is left to recovery.
    Nothing { why: String },
}

impl From<RecordError> for AttemptEnd {
    fn from(error: RecordError) -> Self {
        Self::Nothing { why: error.to_string() }
    }
}

/// Why a job returns to the queue before cutoff 2.
#[derive(Debug)]
pub enum ReleaseReason {
    /// The file must not be sent now: it is too small or too late, was stored and waits, or is queued for its name.
    /// Policy decides what happens next.
    Withheld {
        why: String,
    },
    /// The connection or login failed. The destination becomes unreachable or needs attention.
    Partner(ConnectError),
    /// The partner's server failed during an observation or the server check.
    LookFailed {
        why: String,
    },
    /// The job is not at fault, and the attempt cannot go on. For example, the tenant's database or the spool was
    /// unavailable, an earlier attempt's acknowledgments were unreadable, or a file vanished when the host read it.
    /// `remedy` says what has to happen next.
    Host {
        why: String,
        remedy: Remedy,
    },
    /// The destination does not work as agreed, and a person must fix it.
    Attention {
        why: String,
    },
    /// Another delivery holds the reused name for now.
    NameBusy {
        why: String,
    },
    /// The job needs a working day after the last year of the calendar. `version` is the digest of the destination's
    /// version that has this calendar.
    CalendarEnded {
        last_year: i32,
        version: String,
    },
    ShuttingDown,
}

impl fmt::Display for ReleaseReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Partner(error) => error.fmt(f),
            Self::Withheld { why }
            | Self::LookFailed { why }
            | Self::Host { why, .. }
            | Self::Attention { why }
            | Self::NameBusy { why } => f.write_str(why),
            Self::CalendarEnded { last_year, .. } => f.write_str(&waybill_rules::calendar::end_of_calendar(*last_year)),
            Self::ShuttingDown => f.write_str("the host is shutting down"),
        }
    }
}

/// How an attempt ends after cutoff 2, whether or not its file arrived.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DeliveryResult {
    /// The verdict reached this conclusion from the evidence.
    Concluded(Conclusion),
    /// The baseline showed another file under the final name, so nothing was sent.
    Occupied { cause: String },
    /// A replacement found its original's file, so nothing was sent.
    OriginalThere { cause: String },
}

/// The result of an attempt's last write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LastWrite {
    /// This attempt moved the job to this state.
    Written(Status),
    /// A takeover or another writer came first.
    NotOwner,
    /// No write was tried, or it is not known to have taken effect.
    Unwritten { why: String },
}
