//! Records a rehearsed attempt in memory, in place of the database. The attempt's phase decides when a fault is injected.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};

use futures::future::BoxFuture;
use tokio::time::Instant;
use uuid::Uuid;
use waybill_attempt::{
    AttemptEnd, AttemptRecord, Authorization, DeliveryResult, EarlierAttempt, FilePlan, FinalNameLocation, KnownServer,
    LastWrite, RecordError,
};
use waybill_remote::{CheckResult, Fence, FenceRefused, Journal, ServerFacts, ServerProof};
use waybill_rules::job::evidence::{Answer, Evidence, PublishForm, Receipt};
use waybill_rules::job::facts::FileFacts;
use waybill_rules::job::on_record::{AttemptOnRecord, KeyHistory};
use waybill_rules::job::quotes::{Fits, Quote, fits_of_sole_delivery};
use waybill_rules::job::status::{FailureReason, Status};
use waybill_rules::job::verdict::Conclusion;

use super::kept_bytes::KeptBytes;

/// How far the attempt has progressed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Phase {
    /// Nothing may be written yet.
    Before,
    /// Past cutoff 2.
    Authorized,
    /// Past the publish fence.
    Fenced,
    /// The publish was answered.
    Answered,
}

/// The refusals by the database that are simulated in this run.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct RecordFaults {
    pub stop_requested: bool,
    pub lost_before_fence: bool,
}

pub(super) struct MemoryRecord {
    /// Counts the requests that the server has seen.
    seen: Box<dyn Fn() -> usize + Send + Sync>,
    faults: RecordFaults,
    proof: ServerProof,
    /// What was delivered last under a reused name.
    last: Option<FileFacts>,
    /// The attempt sends this file, and does not build one.
    kept_bytes: Option<KeptBytes>,
    serial: Option<i64>,
    kept: Mutex<RecordState>,
}

#[derive(Debug, Clone, Default)]
pub(super) struct RecordState {
    pub expected: Option<FileFacts>,
    /// What the builder reported for the file of this attempt.
    pub reference: Option<String>,
    pub intended: Option<(PublishForm, Instant)>,
    pub answered: bool,
    /// What an API has replied.
    pub fields: waybill_rules::api::ReplyFields,
    pub evidence: Vec<Evidence>,
    pub taken_over: bool,
    pub attention: Option<String>,
    pub concluded: Option<Outcome>,
    /// How many requests the server had received at cutoff 2.
    pub requests_before: usize,
}

/// What the host concluded of an attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Outcome {
    By(Conclusion),
    /// Nothing was sent, for this reason.
    Failed {
        reason: FailureReason,
        cause: String,
    },
    /// The job was queued again.
    Released {
        why: String,
    },
    Stopped,
    /// Nothing was recorded, for example because another worker owns the job.
    Nothing {
        why: String,
    },
}

impl MemoryRecord {
    pub fn new(
        seen: impl Fn() -> usize + Send + Sync + 'static,
        faults: RecordFaults,
        proof: ServerProof,
        last: Option<FileFacts>,
    ) -> Self {
        Self { seen: Box::new(seen), faults, proof, last, kept_bytes: None, serial: None, kept: Mutex::default() }
    }

    pub fn sending(self, kept_bytes: Option<KeptBytes>) -> Self {
        self.lock().reference = kept_bytes.as_ref().and_then(|kept| kept.reference.clone());
        Self { kept_bytes, ..self }
    }

    pub fn numbered(self, serial: Option<i64>) -> Self {
        Self { serial, ..self }
    }

    pub fn phase(&self) -> Phase {
        let kept = self.lock();
        match (&kept.expected, &kept.intended, kept.answered) {
            (None, ..) => Phase::Before,
            (Some(_), None, _) => Phase::Authorized,
            (Some(_), Some(_), false) => Phase::Fenced,
            (Some(_), Some(_), true) => Phase::Answered,
        }
    }

    pub fn take_over(&self) {
        self.lock().taken_over = true;
    }

    /// A copy of everything that is recorded.
    pub fn kept(&self) -> RecordState {
        self.lock().clone()
    }

    pub fn add(&self, evidence: Evidence) {
        self.lock().evidence.push(evidence);
    }

    /// Ignores poisoning, because no change under this lock can be left half done.
    fn lock(&self) -> MutexGuard<'_, RecordState> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Fence for MemoryRecord {
    fn intend(&self, form: PublishForm) -> BoxFuture<'_, Result<(), FenceRefused>> {
        Box::pin(async move {
            let mut kept = self.lock();
            if self.faults.lost_before_fence {
                kept.taken_over = true;
            }
            if kept.taken_over {
                return Err(FenceRefused { why: "this attempt may no longer publish the job".to_owned() });
            }
            kept.intended = Some((form, Instant::now()));
            Ok(())
        })
    }
}

impl Journal for MemoryRecord {
    fn published(&self, form: PublishForm, answer: &Answer) -> BoxFuture<'_, ()> {
        let evidence = Evidence::Publish { form, answer: answer.clone() };
        // The stat that confirms a link is still part of the publish.
        let answered = (form, answer) != (PublishForm::Link, &Answer::Acknowledged);
        Box::pin(async move {
            let mut kept = self.lock();
            kept.evidence.push(evidence);
            kept.answered = answered;
        })
    }

    fn keep_fields<'a>(&'a self, kept: &'a waybill_rules::api::KeptFields) -> BoxFuture<'a, Result<(), String>> {
        self.lock().fields.extend(kept.fields.clone());
        Box::pin(async { Ok(()) })
    }

    fn saw(&self, _: Receipt) -> BoxFuture<'_, ()> {
        Box::pin(async { self.lock().answered = true })
    }
}

impl AttemptRecord for MemoryRecord {
    fn plan<'a>(&'a self, _: &'a waybill_spool::Spool) -> BoxFuture<'a, Result<FilePlan, AttemptEnd>> {
        let build = FilePlan::Build { compares_content: false, may_keep: false };
        Box::pin(async { Ok(self.kept_bytes.as_ref().map_or(build, KeptBytes::plan)) })
    }

    fn note_references<'a>(
        &'a self,
        built: &'a waybill_plugin::BuiltDelivery,
    ) -> BoxFuture<'a, Result<(), AttemptEnd>> {
        self.lock().reference = built.files.first().and_then(|one| one.reference()).map(ToOwned::to_owned);
        Box::pin(async { Ok(()) })
    }

    /// Only the rehearsed delivery can match, because there is no other.
    fn fits<'a>(&'a self, _: Uuid, quotes: &'a BTreeSet<Quote>) -> BoxFuture<'a, Result<Fits, RecordError>> {
        let (kept, serial) = (self.lock(), self.serial.map(|serial| serial.to_string()));
        let fits = kept
            .expected
            .as_ref()
            .map(|file| fits_of_sole_delivery(quotes, &file.name, serial.as_deref(), kept.reference.as_deref()));
        Box::pin(async { Ok(fits.unwrap_or_default()) })
    }

    fn authorize<'a>(&'a self, expected: &'a FileFacts, _: &'a FinalNameLocation) -> BoxFuture<'a, Authorization> {
        Box::pin(async move {
            if self.faults.stop_requested {
                return Authorization::StopRecorded;
            }
            let requests = (self.seen)();
            let mut kept = self.lock();
            kept.expected = Some(expected.clone());
            kept.requests_before = requests;
            Authorization::Authorized
        })
    }

    fn renew_now(&self) -> BoxFuture<'_, bool> {
        Box::pin(async move { !self.lock().taken_over })
    }

    fn append<'a>(&'a self, evidence: &'a Evidence) -> BoxFuture<'a, Result<(), RecordError>> {
        Box::pin(async move {
            self.add(evidence.clone());
            Ok(())
        })
    }

    fn history<'a>(&'a self, _: &'a FinalNameLocation) -> BoxFuture<'a, Result<KeyHistory, RecordError>> {
        Box::pin(async move {
            let past_fence = u32::from(self.lock().intended.is_some());
            Ok(KeyHistory { others: Vec::new(), past_fence, last: self.last.clone() })
        })
    }

    fn original(&self) -> BoxFuture<'_, Result<Option<AttemptOnRecord>, RecordError>> {
        Box::pin(async { Ok(None) })
    }

    /// A rehearsed job replaces nothing.
    fn open_earlier_attempts(&self) -> BoxFuture<'_, Result<Vec<EarlierAttempt>, RecordError>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    fn intend_removal<'a>(
        &'a self,
        _: &'a AttemptOnRecord,
        _: &'a str,
    ) -> BoxFuture<'a, Result<Option<Uuid>, RecordError>> {
        Box::pin(async { Ok(None) })
    }

    fn removal_answered<'a>(
        &'a self,
        _: &'a AttemptOnRecord,
        _: Uuid,
        _: &'a str,
        _: &'a Answer,
    ) -> BoxFuture<'a, Result<(), RecordError>> {
        Box::pin(async { Ok(()) })
    }

    /// Returns the result of the server check, as `waybill partner check` would have stored it before the fault.
    fn known<'a>(&'a self, _: &'a ServerFacts) -> BoxFuture<'a, Result<Option<KnownServer>, RecordError>> {
        Box::pin(async move { Ok(Some(KnownServer { proof: self.proof.clone(), seen: None })) })
    }

    fn attention<'a>(&'a self, why: &'a str) -> BoxFuture<'a, ()> {
        Box::pin(async move { self.lock().attention = Some(why.to_owned()) })
    }

    fn keep_check<'a>(
        &'a self,
        _: &'a ServerFacts,
        _: Result<&'a CheckResult, &'a String>,
    ) -> BoxFuture<'a, Result<(), RecordError>> {
        Box::pin(async { Ok(()) })
    }

    fn finish<'a>(&'a self, end: &'a AttemptEnd) -> BoxFuture<'a, LastWrite> {
        Box::pin(async move {
            let concluded = Outcome::of(end);
            let mut kept = self.lock();
            kept.concluded = Some(concluded.clone());
            if kept.taken_over { LastWrite::NotOwner } else { concluded.terminal() }
        })
    }
}

impl Outcome {
    fn of(end: &AttemptEnd) -> Self {
        match end {
            AttemptEnd::Stopped { .. } => Self::Stopped,
            AttemptEnd::Failed { reason, cause } => Self::Failed { reason: *reason, cause: cause.clone() },
            AttemptEnd::Released(reason) => Self::Released { why: reason.to_string() },
            AttemptEnd::Delivered(DeliveryResult::Concluded(conclusion)) => Self::By(*conclusion),
            AttemptEnd::Delivered(DeliveryResult::Occupied { cause }) => {
                Self::Failed { reason: FailureReason::FinalNameOccupied, cause: cause.clone() }
            }
            AttemptEnd::Delivered(DeliveryResult::OriginalThere { cause }) => {
                Self::Failed { reason: FailureReason::OriginalDelivered, cause: cause.clone() }
            }
            AttemptEnd::Nothing { why } => Self::Nothing { why: why.clone() },
        }
    }

    fn terminal(&self) -> LastWrite {
        match self {
            Self::By(conclusion) => LastWrite::Written(conclusion.status().0),
            Self::Failed { .. } => LastWrite::Written(Status::Failed),
            Self::Released { .. } => LastWrite::Written(Status::Queued),
            Self::Stopped => LastWrite::Written(Status::Stopped),
            Self::Nothing { why } => LastWrite::Unwritten { why: why.clone() },
        }
    }

    /// The outcome's name in reports.
    pub fn name(&self) -> String {
        match self {
            Self::By(conclusion) => conclusion.to_string(),
            Self::Failed { reason, .. } => format!("Failed({reason})"),
            Self::Released { .. } => "Queued again".to_owned(),
            Self::Stopped => "Stopped".to_owned(),
            Self::Nothing { .. } => "nothing".to_owned(),
        }
    }

    /// Why, in a sentence.
    pub fn because(&self) -> String {
        match self {
            Self::By(conclusion) => conclusion.sentence().to_owned(),
            Self::Failed { cause, .. } => cause.clone(),
            Self::Released { why } | Self::Nothing { why } => why.clone(),
            Self::Stopped => "A stop request was recorded first.".to_owned(),
        }
    }
}
