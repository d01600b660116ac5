//! Classifies a delivery, as seen from one of its jobs. Every part of an explanation matches on the result.

use uuid::Uuid;
use waybill_rules::file_set::FileSet;
use waybill_rules::job::status::{FailureReason, Status};
use waybill_rules::keeping::ApprovalCause;
use waybill_rules::pieces::Pieces;
use waybill_rules::policy::WaitReason;
use waybill_rules::rows::{RowsObstacle, RowsWait};
use waybill_rules::schedule::PERIOD;
use waybill_rules::verbs::Refusal;
use waybill_store::attention::problems::FileState;
use waybill_store::rows::owed::WhyOwed;

use super::alert::Alert;
use super::partner_side::AnswerKind;
use super::{DeliveryState, Record, conditions, error_text, evidence, file_set, kept_file, partly_accepted, rows};

pub(super) struct Situation<'a> {
    pub stage: Stage<'a>,
    /// `None` if nobody needs to do anything.
    pub need: Option<Need<'a>>,
}

/// What the headline, the status and the words for the partner are about.
#[derive(Clone, Copy)]
pub(super) enum Stage<'a> {
    /// A restore or failover may have lost what happened to the delivery.
    InRecovery,
    Run(&'a Pieces),
    Purged,
    /// The partner has a part of the set, or may have.
    IncompleteSet(&'a FileSet),
    File,
}

/// The most urgent thing that a person has to decide or wait for.
#[derive(Clone, Copy)]
pub(super) enum Need<'a> {
    Recovery,
    OtherJob(Uuid, Relation),
    /// The set needs whatever the member needs that it waits for.
    Member,
    AutomaticRetry,
    Ledger(RowsWait),
    Approval,
    /// The file awaits an approval, but its rows can no longer be sent.
    Unsendable(RowsObstacle),
    /// The file awaits an approval, because an earlier one had the same content.
    SameContent,
    Destination,
    Outcome,
    Answer(Doubt<'a>),
    PartlyAccepted,
    /// The partner has refused the whole file, and the ledger does not decide what follows.
    Refused,
    Rows(AboutRows<'a>),
    /// The set will not be completed, and the partner may have a part of it.
    EndedSet,
    /// A retry found the file at the partner, and no other job is known to have sent it.
    FoundFile,
    NameTaken,
    MissingParameter,
    /// A later file was delivered after the build broke off.
    BrokenBuild,
    Failure,
    NotApproved,
    /// The job was canceled or rejected.
    Unsent,
    /// Later jobs wait for a delivery that needs nothing else.
    Unblocking,
}

/// Why another job has the decision.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Relation {
    DisputedMember,
    UnknownMember,
    Set,
    Piece,
    Ahead,
    UnderWay,
    Unknown,
    Delivered,
    PartlyAccepted,
    Sender,
    SeparateRetry,
    Latest,
}

/// What must be cleared up with the partner, or in their answers.
#[derive(Clone, Copy)]
pub(super) enum Doubt<'a> {
    ReadDifferently,
    ContradictsFailure,
    /// They call the file a duplicate, or have accepted other content.
    OtherFile,
    Alert(&'a Alert),
    UnknownResult,
    Overdue,
    Unmatched,
    Notice,
}

/// A need that follows from the rows, and not from the file.
#[derive(Clone, Copy)]
pub(super) enum AboutRows<'a> {
    /// The partner has accepted rows after a person decided to send them again. The text is the recorded contradiction.
    AcceptedLate(&'a str),
    RefusedManifest,
    /// The partner has refused this copy, but not the one with this delivery key.
    OtherCopy(&'a str),
    RefusedFile,
    /// Each row of a refused file was retried or written off.
    Decided,
    /// A failed piece keeps its rows, and a retry cannot help.
    StuckPiece,
    InLaterFile,
    NextFile,
    Owed,
}

impl Record {
    pub(super) fn situation(&self) -> Situation<'_> {
        let stage = if self.held || self.key_in_doubt() {
            Stage::InRecovery
        } else if let Some(pieces) = &self.conditions.pieces {
            Stage::Run(pieces)
        } else if self.is_purged() {
            Stage::Purged
        } else {
            file_set::incomplete(&self.conditions).map_or(Stage::File, Stage::IncompleteSet)
        };
        let own = || of_job(self).or(self.holds_up().then_some(Need::Unblocking));
        let need = match stage {
            Stage::InRecovery => Some(Need::Recovery),
            Stage::Run(pieces) => {
                // A run has no file, so it needs something itself only if it waits, has failed or owes rows.
                let is_own = matches!(self.job.status, Status::Queued | Status::Failed) || of_rows(self).is_some();
                let piece = pieces.problems.first().map(|piece| Need::OtherJob(piece.job, Relation::Piece));
                own().filter(|_| is_own).or(piece)
            }
            Stage::Purged | Stage::IncompleteSet(_) | Stage::File => of_other_files(self).or_else(own),
        };
        Situation { stage, need }
    }

    /// The parameter for lack of which the job failed. A schedule gives its own, so there the query is what needs fixing.
    pub(super) fn missing_parameter(&self) -> Option<String> {
        let is_scheduled = PERIOD.iter().all(|bound| self.job.scope.get(bound).is_some());
        let cause = self.family.events(self.job.id).iter().rev().find_map(|event| evidence::text(event, "/cause"))?;
        error_text::parameter_missing_in(cause).filter(|_| !is_scheduled)
    }

    pub(super) fn rejection_code(&self) -> Option<&str> {
        self.job.rejection.as_ref()?.get("code")?.as_str()
    }
}

/// Another file of the job's set comes before the job's own.
fn of_other_files(record: &Record) -> Option<Need<'_>> {
    let (job, missing) = (&record.job, record.conditions.set.as_ref().and_then(FileSet::missing));
    let unknown = missing.filter(|file| file.status == Status::OutcomeUnknown && file.delivery_key != job.delivery_key);
    if let Some(member) = file_set::disputed_member(record) {
        Some(Need::OtherJob(member.job.id, Relation::DisputedMember))
    } else if let Some(file) = unknown.filter(|_| job.status == Status::Failed) {
        Some(Need::OtherJob(file.job, Relation::UnknownMember))
    } else {
        file_set::awaited_member(record).map(|_| Need::Member)
    }
}

fn of_job(record: &Record) -> Option<Need<'_>> {
    let Record { job, conditions, partner, .. } = record;
    if record.standing().is_some_and(|standing| standing.answer_with_differences.is_some()) {
        return Some(Need::Answer(Doubt::ReadDifferently));
    } else if let Some(need) = of_rows(record) {
        return Some(need);
    }
    let is_dismissed =
        job.status != Status::Queued && record.problem.as_ref().is_some_and(|problem| problem.given_up_by.is_some());
    let has_set_ended = conditions.set.as_ref().is_some_and(|set| set.has_begun && set.has_ended());
    let deciding = record.deciding_job();
    let other = |relation| Some(Need::OtherJob(deciding.id, relation));
    match (record.recorded_state(), job.status) {
        _ if is_dismissed || record.has_settled_rows() || record.is_purged() => None,
        _ if kept_file::is_superseded(job, conditions) => None,
        (_, Status::Failed) if partner.answer.as_ref().is_some_and(|answer| answer.contradicts_the_record) => {
            Some(Need::Answer(Doubt::ContradictsFailure))
        }
        // Rows that were refused in a file of that set need their own decision.
        (_, status) if has_set_ended && status != Status::OutcomeUnknown && record.refusal_of_rows().is_none() => {
            Some(Need::EndedSet)
        }
        (DeliveryState::AwaitsAutomaticRetry, _) => Some(Need::AutomaticRetry),
        (DeliveryState::UnderWay, _) if deciding.id != job.id => other(Relation::UnderWay),
        (DeliveryState::Unknown, _) if deciding.id != job.id => other(Relation::Unknown),
        (DeliveryState::Delivered, status) if deciding.id != job.id && status != Status::OutcomeUnknown => {
            let is_doubted = record.family.answer(deciding).is_some_and(|answer| answer.kind.is_against())
                || partly_accepted::job_in(&record.family).is_some()
                || Alert::of(deciding, record.family.events(deciding.id), None).is_some();
            other(Relation::Delivered).filter(|_| is_doubted)
        }
        (_, Status::Queued) => queued(record),
        (_, Status::Running | Status::Delivering) => None,
        (_, Status::Completed) => completed(record),
        // Only settling it ends the unknown outcome, which keeps its rows out of every file.
        (_, Status::OutcomeUnknown) if record.rows.is_some() && record.is_refused() => Some(Need::Outcome),
        (_, Status::OutcomeUnknown) => objection(record).or(Some(Need::Outcome)),
        (_, Status::Failed) => Some(failed(record)),
        (_, Status::Canceled) => canceled(record).or_else(|| unsent(record)),
        (_, Status::Rejected | Status::Stopped) => unsent(record),
    }
}

fn of_rows(record: &Record) -> Option<Need<'_>> {
    let about = |what| Some(Need::Rows(what));
    if let Some(why) = record.contradiction_by_acceptance() {
        return about(AboutRows::AcceptedLate(why));
    }
    let (rows, job, state) = (record.rows.as_ref()?, &record.job, record.state_with_rows()?);
    let ledger_wait = record.waits.iter().find_map(|(reason, _)| match reason {
        WaitReason::Rows(wait) => Some(*wait),
        _ => None,
    });
    if let Some(wait) = ledger_wait {
        return Some(Need::Ledger(wait));
    }
    let has = |why| rows.owed.counts.contains_key(&why);
    let is_decided = record.is_refused()
        && record.withholds_rows()
        && rows.queries.iter().any(|one| one.taken > 0)
        && !rows.queries.iter().any(|one| one.withholds_taken);
    let cannot_be_retried =
        job.failure_reason == Some(FailureReason::FinalNameOccupied) || !record.conditions.replacement_has_file;
    // A replacement would contain none of this job's rows.
    let is_overtaken = !(rows.owed.counts.is_empty()
        || has(WhyOwed::Due)
        || has(WhyOwed::Bad)
        || rows.depends_on_period
        || record.holds_up());
    let was_not_approved = record.was_not_approved();
    match state {
        _ if record.is_refused_manifest() => about(AboutRows::RefusedManifest),
        _ if record.keeps_rows_of_piece() && cannot_be_retried => about(AboutRows::StuckPiece),
        // A bank's return can come after the job's history was purged. Its row can be sent again without that history.
        FileState::RowsRefused if record.is_purged() => open_refusals(record),
        _ if let Some(copy) = record.unrefused_copy.as_ref().filter(|_| record.is_refused() && !is_decided) => {
            about(AboutRows::OtherCopy(copy)).filter(|_| record.needs_person())
        }
        FileState::RowsToFollow | FileState::Rejected
            if was_not_approved && has(WhyOwed::OnItsWay) && !has(WhyOwed::Due) && !has(WhyOwed::Held) =>
        {
            about(AboutRows::InLaterFile)
        }
        FileState::Rejected if was_not_approved && has(WhyOwed::Held) => about(AboutRows::Owed),
        FileState::RowsToFollow if !record.holds_up() => about(AboutRows::NextFile),
        FileState::Failed | FileState::Rejected if is_overtaken => {
            about(if has(WhyOwed::OnItsWay) { AboutRows::InLaterFile } else { AboutRows::Owed })
        }
        FileState::RowsOwed => about(AboutRows::Owed),
        FileState::Contradicted if is_decided && job.status == Status::Completed => about(AboutRows::Decided),
        _ => about(AboutRows::RefusedFile).filter(|_| record.refusal_of_rows() == Some(Refusal::WholeFile)),
    }
}

fn queued(record: &Record) -> Option<Need<'_>> {
    let Record { job, conditions, destination, .. } = record;
    let to_approve = conditions.file_to_approve();
    if let Some(obstacle) = to_approve.and(conditions.keyed.obstacle) {
        Some(Need::Unsendable(obstacle))
    } else if to_approve.is_some_and(|kept| kept.waits_for(ApprovalCause::SameContent)) {
        Some(Need::SameContent)
    } else if conditions::awaits_approval(job, conditions) || record.changed_query.is_some() {
        Some(Need::Approval)
    } else if destination.as_ref().is_some_and(|state| !state.enabled || state.attention.is_some()) {
        Some(Need::Destination)
    } else {
        conditions::job_before(conditions).map(|ahead| Need::OtherJob(ahead.job, Relation::Ahead))
    }
}

/// The need that follows from an answer which speaks against the whole file.
fn objection(record: &Record) -> Option<Need<'_>> {
    match record.partner.answer.as_ref()?.kind {
        AnswerKind::Received | AnswerKind::Accepted | AnswerKind::PartlyAccepted => None,
        AnswerKind::Refused => Some(Need::Refused),
        AnswerKind::Duplicate | AnswerKind::OtherContent => Some(Need::Answer(Doubt::OtherFile)),
    }
}

fn open_refusals(record: &Record) -> Option<Need<'_>> {
    partly_accepted::remedy(&record.job, record.standing()).map(|_| Need::PartlyAccepted)
}

fn completed(record: &Record) -> Option<Need<'_>> {
    let (partner, standing) = (&record.partner, record.standing());
    let is_overdue = partner.awaited.is_some_and(|awaited| awaited.over) || standing.is_some_and(|one| one.is_overdue);
    let doubts = [
        partner.alert.as_ref().map(Doubt::Alert),
        record.conditions.unknown_result.as_ref().map(|_| Doubt::UnknownResult),
        is_overdue.then_some(Doubt::Overdue),
        standing.and_then(|one| one.unmatched_answer).map(|_| Doubt::Unmatched),
        standing.and_then(|one| one.answer_with_notices).map(|_| Doubt::Notice),
    ];
    (open_refusals(record).filter(|_| partner.is_partly_accepted()))
        .or_else(|| objection(record))
        .or_else(|| doubts.into_iter().flatten().next().map(Need::Answer))
}

fn failed(record: &Record) -> Need<'_> {
    let Record { job, family, conditions, .. } = record;
    let is_beyond_repair =
        conditions.set.as_ref().is_some_and(|set| set.has_begun) && conditions.bars_replacement().is_some();
    let is_name_taken = job.failure_reason == Some(FailureReason::FinalNameOccupied) && family.adopted_file().is_none();
    if let Some(other) = partly_accepted::job_in(family).filter(|other| other.id != job.id) {
        Need::OtherJob(other.id, Relation::PartlyAccepted)
    } else if record.recorded_state() == DeliveryState::Found {
        let sender = family.arrivals().next().unwrap_or(family.original(job)).id;
        let see_sender = (sender != job.id).then_some(Need::OtherJob(sender, Relation::Sender));
        objection(record).or(see_sender).unwrap_or(Need::FoundFile)
    } else if is_name_taken && !is_beyond_repair {
        Need::NameTaken
    } else if record.missing_parameter().is_some() {
        Need::MissingParameter
    } else if rows::delivery_after_broken_build(record).is_some() {
        Need::BrokenBuild
    } else {
        Need::Failure
    }
}

/// The need of a canceled job whose delivery goes on, or whose file an approver has refused.
fn canceled(record: &Record) -> Option<Need<'_>> {
    let Record { job, conditions, family, .. } = record;
    if let Some(retry) = conditions.unapproved_file.as_ref().and_then(|file| file.separate_retry) {
        return Some(Need::OtherJob(retry, Relation::SeparateRetry));
    } else if let Some(last) = conditions.set.as_ref().filter(|set| set.is_member()).and_then(|set| set.files.last()) {
        return Some(Need::OtherJob(last.job, Relation::Set));
    }
    let refusal = conditions.refusal()?;
    match family.jobs().first().filter(|latest| job.id == refusal.job && latest.id != job.id) {
        Some(latest) => Some(Need::OtherJob(latest.id, Relation::Latest)),
        None => record.needs_person().then_some(Need::NotApproved),
    }
}

fn unsent(record: &Record) -> Option<Need<'_>> {
    let Record { job, family, conditions, .. } = record;
    match record.rejection_code() {
        Some("nothing_to_send") => (job.replaces.is_some() && record.problem.is_some()).then_some(Need::Unsent),
        Some("rows_moved_on") if conditions.resends.is_some() => Some(Need::Unsent),
        // A retry has ended without sending anything, so the original's failure remains.
        _ if family.jobs().len() > 1 => (family.is_replaceable(family.original(job))
            && conditions.bars_replacement().is_none())
        .then_some(Need::Failure),
        Some("overtaken") => record.needs_person().then_some(Need::Unsent),
        Some(_) | None => Some(Need::Unsent),
    }
}
