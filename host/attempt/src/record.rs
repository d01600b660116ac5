//! What an attempt must have recorded, and the answers that decide how it goes on.

use futures::future::BoxFuture;
use uuid::Uuid;
use waybill_remote::{Check, ConnectError, Fence, Journal, Proof, ServerFacts, ServerVisibility};
use waybill_rules::job::evidence::{Answer, Evidence};
use waybill_rules::job::facts::FileFacts;
use waybill_rules::job::on_record::{AttemptOnRecord, KeyHistory, NameHolder};
use waybill_rules::job::remedy::Remedy;
use waybill_rules::job::status::{FailureReason, Status};
use waybill_rules::job::verdict::Conclusion;

/// The record of one attempt. Every write asks for the attempt; a write that another owner's commit overtook says so.
///
/// The publish fence and the durable journal are parts of it that `remote` calls by itself, so that no plugin passes them by.
pub trait AttemptRecord: Fence + Journal {
    /// The job's serial number and file. None: the destination has all that it needs.
    #[doc(hidden)]
    fn inputs<'a>(
        &'a self,
        _: &'a waybill_spool::Spool,
    ) -> BoxFuture<'a, Result<Option<waybill_plugin::JobInputs>, AttemptEnd>> {
        Box::pin(async { Ok(None) })
    }

    /// Whether an export of this size may leave now.
    #[doc(hidden)]
    fn admit(&self, _: waybill_rules::export_size::Size, _overwrites: bool) -> BoxFuture<'_, Result<(), AttemptEnd>> {
        Box::pin(async { Ok(()) })
    }

    /// When the job's `not_after` passes, by this process's clock. None: the job has none.
    #[doc(hidden)]
    fn not_after(&self) -> BoxFuture<'_, Option<tokio::time::Instant>> {
        Box::pin(async { None })
    }

    /// Cutoff 2.
    fn authorize<'a>(&'a self, expected: &'a FileFacts, place: &'a FinalNameLocation) -> BoxFuture<'a, Authorization>;
    /// One renewal now; true if no takeover has been committed.
    fn renew_now(&self) -> BoxFuture<'_, bool>;
    /// Appends evidence of this attempt, whoever owns the job now.
    fn append<'a>(&'a self, evidence: &'a Evidence) -> BoxFuture<'a, Result<(), RecordError>>;

    /// The receipt of a delivery that is about to end as Completed. It may share the commit of that end.
    fn append_before_end<'a>(&'a self, receipt: &'a Evidence) -> BoxFuture<'a, Result<(), RecordError>> {
        self.append(receipt)
    }
    /// What is recorded about the other attempts of this delivery key, or of the reused name in this place.
    fn history<'a>(&'a self, place: &'a FinalNameLocation) -> BoxFuture<'a, Result<KeyHistory, RecordError>>;
    /// What is recorded of a replacement's original, if it was ever authorized; `None` on an original.
    fn original(&self) -> BoxFuture<'_, Result<Option<AttemptOnRecord>, RecordError>>;
    /// The earlier attempts of a replacement's key that may still bring their file; none where its creator said in words
    /// why they cannot.
    fn open_earlier_attempts(&self) -> BoxFuture<'_, Result<Vec<EarlierAttempt>, RecordError>>;
    /// The other attempts of a replacement's key that may have arrived; with `open`, only those whose publish may still
    /// take effect, whatever a person said of them.
    fn earlier_arrivals(&self, open: bool) -> BoxFuture<'_, Result<Vec<AttemptOnRecord>, RecordError>> {
        Box::pin(async move {
            if open {
                return Ok(self.open_earlier_attempts().await?.into_iter().filter_map(|one| one.on_record).collect());
            }
            Ok(self.original().await?.into_iter().filter(|one| one.fenced || !one.fences_known).collect())
        })
    }
    /// The delivery of another key that had this name last, if its contract lets it hand the name on.
    fn name_holder<'a>(
        &'a self,
        _place: &'a FinalNameLocation,
    ) -> BoxFuture<'a, Result<Option<NameHolder>, RecordError>> {
        Box::pin(async { Ok(None) })
    }
    /// Pauses the destination: its server does not take files at the moment.
    fn pause(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {})
    }
    /// Takes the look of an earlier attempt and commits "removal intended" in one; the answer is the look's lease. Without
    /// it the attempt's temporary file must not be asked away: somebody else looks at it, it is closed, or this attempt no
    /// longer owns its own job.
    fn intend_removal<'a>(
        &'a self,
        earlier: &'a AttemptOnRecord,
        temporary: &'a str,
    ) -> BoxFuture<'a, Result<Option<Uuid>, RecordError>>;
    /// Records the answer to that, and gives the look back.
    fn removal_answered<'a>(
        &'a self,
        earlier: &'a AttemptOnRecord,
        look: Uuid,
        temporary: &'a str,
        answer: &'a Answer,
    ) -> BoxFuture<'a, Result<(), RecordError>>;
    /// What this server was shown to do, if it was, with this banner and these extensions, for the destination as it is.
    fn known<'a>(&'a self, server: &'a ServerFacts) -> BoxFuture<'a, Result<Option<KnownServer>, RecordError>>;
    /// Marks the destination: a person must mend it before the next job goes there.
    fn attention<'a>(&'a self, why: &'a str) -> BoxFuture<'a, ()>;
    /// Keeps a new check, or why nothing could be proven, for the next attempts and for people.
    fn keep_check<'a>(
        &'a self,
        server: &'a ServerFacts,
        checked: Result<&'a Check, &'a String>,
    ) -> BoxFuture<'a, Result<(), RecordError>>;
    /// The terminal write, or the release.
    fn finish<'a>(&'a self, end: &'a AttemptEnd) -> BoxFuture<'a, LastWrite>;
}

/// Nothing could be written or read; the attempt must not rely on it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the attempt could not be recorded: {why}")]
pub struct RecordError {
    pub why: String,
}

/// What a server was shown to do before.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KnownServer {
    pub proof: Proof,
    /// `None` in a rehearsal, which tries how its server publishes and nothing else.
    pub seen: Option<ServerVisibility>,
}

/// Where the names of this attempt lie. No two delivery keys get the same final name there.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FinalNameLocation {
    /// What tells the partner's server from others, such as host and port.
    pub endpoint: String,
    /// The final name's directory, as the server resolves it.
    pub directory: String,
    /// The last part of the final name.
    pub last_part: String,
    /// The contract lets a settled holder hand the name on.
    pub reused: bool,
}

/// The answer to cutoff 2.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Authorization {
    /// This attempt may deliver.
    Authorized,
    /// A stop request was recorded first.
    StopRecorded,
    /// Still the owner, but the lease ran out; one renewal may help.
    LeaseLapsed,
    /// Another attempt or a terminal state holds the row.
    NotOwner,
    /// The original of this replacement is Completed.
    OriginalCompleted,
    /// Another delivery key holds this final name.
    NameTaken {
        /// Which one, if it is the same tenant's.
        holder: Option<String>,
    },
    /// A replacement must keep its original's destination and final name.
    Moved,
    /// The answer was lost and the row could not be read again; recovery takes it from there.
    Unknown { why: String },
}

/// An attempt that came before a replacement and may still bring its file.
#[derive(Debug, Clone, PartialEq)]
pub struct EarlierAttempt {
    pub job: Uuid,
    /// `None` where it is under way: then nothing closes it but its own end.
    pub on_record: Option<AttemptOnRecord>,
}

/// How an attempt ends.
#[derive(Debug)]
pub enum AttemptEnd {
    /// Running → Stopped; the statement demands the recorded request.
    Stopped { during: &'static str },
    /// Running → Failed. The cause is for operators and holds no personal data.
    Failed { reason: FailureReason, cause: String },
    /// Running → Queued.
    Released(ReleaseReason),
    /// `Delivering` → `Completed`, `Failed` or `OutcomeUnknown`.
    Delivered(DeliveryResult),
    /// The row is another's, or cannot be reached: nothing is written, recovery takes it from there.
    Nothing { why: String },
}

/// Why work is handed back before cutoff 2.
#[derive(Debug)]
pub enum ReleaseReason {
    /// The file is too small or too late. Policy decides what follows.
    Withheld {
        why: String,
    },
    /// The partner could not be reached, or refused us; the destination is paused or needs attention.
    Partner(ConnectError),
    /// The partner's server went silent while we looked.
    LookFailed {
        why: String,
    },
    /// Nothing is wrong with the job: the tenant's data, or a place for the file, could not be had.
    Host {
        why: String,
        remedy: Remedy,
    },
    /// The destination is not what was agreed: a person must mend it.
    Attention {
        why: String,
    },
    /// Another delivery holds the reused name for now.
    NameBusy {
        why: String,
    },
    ShuttingDown,
}

/// The end of an authorized attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DeliveryResult {
    /// By the verdict over what was journaled and seen.
    Concluded(Conclusion),
    /// The recorded baseline showed the name occupied: nothing was sent.
    Occupied { cause: String },
    /// A replacement found its original's file: nothing was sent.
    OriginalThere { cause: String },
}

/// What became of the last write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LastWrite {
    /// The row stands in this state, written by this attempt.
    Written(Status),
    /// It matched nothing: a takeover or another writer came first.
    NotOwner,
    /// Nothing was tried, or the answer was lost and the row could not be read again.
    Unwritten { why: String },
}
