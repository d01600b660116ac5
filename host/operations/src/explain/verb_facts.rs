//! Reads the facts from which `waybill_rules::verbs` plans a verb, such as retry or give up.

use serde_json::Value;
use uuid::Uuid;
use waybill_rules::answers::AnswerResult;
use waybill_rules::file_set::FileSet;
use waybill_rules::ids::{DestinationId, TenantId};
use waybill_rules::job::status::{EventKind, FailureReason, Status};
use waybill_rules::policy::Conditions;
use waybill_rules::verbs::{
    Delivery, Ending, File, FoundFile, Marking, Refusal, Replacing, Rows, Settling, Stakes, Sum,
};
use waybill_store::attention::problems::FileState;
use waybill_store::rows::of_job::FateOfRows;
use waybill_store::{self as store, Pool, RegisteredTerms, StoreError};

use super::{AnswerKind, DeliveryState, Record, SeenKind, file_set, held, kept_file, partly_accepted};

/// How much of a delivery is read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reach {
    /// Enough to tell which verbs would succeed: a few pieces, and unsent rows only if there is a reason to give them up.
    Advice,
    /// The files of a set, but no pieces.
    OwnFiles,
    TroubledPieces,
    /// Also the pieces that wait to be sent.
    OpenPieces,
}

impl Reach {
    const fn most_pieces(self) -> u16 {
        match self {
            Self::OwnFiles => 0,
            Self::Advice => 5,
            Self::TroubledPieces | Self::OpenPieces => 500,
        }
    }
}

impl Record {
    pub async fn facts(&self, pool: &Pool, reach: Reach) -> Result<Delivery, StoreError> {
        Ok(Box::pin(self.facts_of_rows(pool, reach, None)).await?.0)
    }

    /// With a selection, the facts have only those rows. Also returns the records of the other files in the facts.
    pub async fn facts_of_rows(
        &self,
        pool: &Pool,
        reach: Reach,
        selected: Option<&[Uuid]>,
    ) -> Result<(Delivery, Vec<Self>), StoreError> {
        let (job, set) = (&self.job, self.conditions.set.as_ref());
        let terms = store::registered_terms(pool, TenantId(job.tenant), DestinationId(job.destination)).await?;
        let mut ids = self.related_files(pool, reach).await?;
        let has_more = self.conditions.pieces.is_some() && ids.len() > reach.most_pieces().into();
        ids.truncate(ids.len() - usize::from(has_more));
        let (mut beneath, mut others) = (Vec::new(), Vec::new());
        for id in ids {
            let Some(other) = store::find_job(pool, id).await? else { continue };
            let other = Box::pin(Self::read_alone(pool, other)).await?;
            beneath.push(other.file(pool, terms.as_ref(), reach, selected).await?);
            others.push(other);
        }
        let is_member = set.is_some_and(FileSet::is_member);
        let siblings = if is_member { std::mem::take(&mut beneath) } else { Vec::new() };
        let is_enabled = self.destination.as_ref().is_some_and(|state| state.enabled);
        let delivery = Delivery {
            named: self.file(pool, terms.as_ref(), reach, selected).await?,
            beneath,
            has_more,
            is_run: self.conditions.pieces.is_some(),
            has_troubled_pieces: self.conditions.pieces.as_ref().is_some_and(|pieces| !pieces.problems.is_empty()),
            is_member_of_open_set: is_member && set.is_some_and(|set| set.missing().is_some() && !set.has_ended()),
            has_refused_siblings: siblings.iter().any(|file| !file.rows.refused.is_empty()),
            is_abandoned_with_refusals: set.is_some_and(|set| !set.is_member())
                && self.withholds_rows()
                && self.recorded_state().has_ended_undelivered()
                && self.state_with_rows() == Some(FileState::RowsRefused),
            delivered_files: set.filter(|_| self.stops_its_set()).map_or_default(FileSet::delivered_part),
            is_retired: self.is_retired,
            has_next_run: is_enabled
                && terms.is_some_and(|terms| terms.rules.pointer("/schedules/0").is_some())
                && !self.depends_on_period(),
            blocked_jobs: if self.holds_up() && self.recorded_state() != DeliveryState::Found {
                Some(store::verbs::queued_beside(pool, job.id).await?)
            } else {
                None
            },
            retried_in_other_group: Rows::default(),
        };
        Ok((delivery, others))
    }

    /// The pieces of its run, with one more if there are too many, or the other files of its set that are missing or refused.
    async fn related_files(&self, pool: &Pool, reach: Reach) -> Result<Vec<Uuid>, StoreError> {
        if self.conditions.pieces.is_some() {
            return store::verbs::pieces(pool, self.job.id, reach == Reach::OpenPieces, reach.most_pieces() + 1).await;
        }
        let Some(set) = &self.conditions.set else { return Ok(Vec::new()) };
        let others = set
            .files
            .iter()
            .filter(|file| file.status == Status::Completed && file.delivery_key != self.job.delivery_key);
        let mut ids = store::verbs::objected_to(pool, &others.map(|file| file.job).collect::<Vec<_>>()).await?;
        ids.extend(file_set::member_in_the_way(&self.job, &self.conditions));
        Ok(ids)
    }

    async fn file(
        &self,
        pool: &Pool,
        terms: Option<&RegisteredTerms>,
        reach: Reach,
        selected: Option<&[Uuid]>,
    ) -> Result<File, StoreError> {
        let (job, refusal) = (&self.job, self.refusal());
        let may_end = reach != Reach::Advice || self.may_be_given_up();
        let with_unsent = (may_end || self.was_not_approved()) && self.conditions.resends.is_none();
        let mut rows = Stakes::default();
        if let Some(known) = self.rows.as_ref().filter(|_| with_unsent || refusal.is_some()) {
            let is_refused_whole = refusal.map(|kind| kind == Refusal::WholeFile);
            rows = store::verbs::stakes(pool, job.id, is_refused_whole, with_unsent, selected).await?;
            // Nobody knows which rows a builder has dropped, so no selection has them.
            rows.stuck.count += if selected.is_none() { known.owed.dropped } else { 0 };
        }
        let mut file = self.file_with(terms, rows, may_end && held::history_unknown(pool, job).await?);
        file.settling.may_lack_attempts |= held::may_have_found_own_file(pool, job).await?;
        Ok(file)
    }

    pub(super) fn file_with(&self, terms: Option<&RegisteredTerms>, rows: Stakes, is_in_recovery_mode: bool) -> File {
        let (job, state, refusal) = (&self.job, self.recorded_state(), self.refusal());
        let is_in_doubt = self.rows.as_ref().is_some_and(|rows| rows.fate == FateOfRows::InDoubt);
        File {
            job: job.id,
            name: job.delivery_key.clone(),
            arrival: self.family.facts().arrival(is_in_doubt),
            recorded_outcome: matches!(job.status, Status::Completed | Status::Failed)
                .then_some(job.status == Status::Completed),
            replacing: self.replacing(),
            is_kept: self.conditions.replacement_has_file || self.conditions.upload.is_some(),
            was_not_approved: self.was_not_approved(),
            refusal,
            is_refused_by_partner: self.is_refused() && !self.family.has_answer_against_refusal(job),
            was_accepted: refusal == Some(Refusal::WholeFile) && self.was_accepted(),
            has_fixed_name: terms.is_some_and(|terms| self.has_fixed_name(terms)),
            is_only_a_problem: state != DeliveryState::AwaitsAutomaticRetry && self.is_only_a_problem(),
            has_ledger: self.withholds_rows(),
            contents: self.contents(),
            rows,
            settling: self.settling(),
            marking: self.marking(),
            ending: self.ending(is_in_recovery_mode),
        }
    }

    fn ending(&self, is_in_recovery_mode: bool) -> Ending {
        let (status, rows) = (self.job.status, self.rows.as_ref());
        let has_rows_in_doubt = rows.is_some_and(|rows| rows.fate == FateOfRows::InDoubt);
        Ending {
            state: self.state_with_rows(),
            awaits_approval: status == Status::Queued && self.conditions.file_to_approve().is_some(),
            is_resend: self.conditions.resends.is_some(),
            may_have_arrived: (has_rows_in_doubt && status != Status::Completed)
                || status == Status::Delivering
                || matches!(self.recorded_state(), DeliveryState::Unknown | DeliveryState::Found),
            is_in_recovery_mode,
            is_before_loss: rows.is_some_and(|rows| rows.is_before_loss),
            is_purged: self.is_purged(),
            awaits_recovery: self.awaits_recovery(),
            is_partly_accepted: partly_accepted::job_in(&self.family).is_some_and(|one| one.id == self.job.id),
            is_refused_manifest: self.is_refused_manifest(),
            are_rows_known: rows.is_some_and(|rows| rows.owed.is_known),
            has_undecided_rows: self.has_undecided_rows(),
            has_withdrawn_rows: rows.is_some_and(|rows| rows.owed.withdrawn > 0),
            has_rows_that_may_return: self.rows_that_may_return() > 0,
        }
    }

    pub(crate) fn marking(&self) -> Marking {
        let partly =
            self.family.standing_of_file(&self.job).filter(|one| one.result == Some(AnswerResult::PartlyAccepted));
        Marking {
            is_read_differently: self.standing().is_some_and(|one| one.answer_with_differences.is_some()),
            accepted_rows: partly.map(|one| one.accepted_rows.unwrap_or_default()),
            has_unrefused_copy: self.is_refused() && self.unrefused_copy.is_some(),
        }
    }

    fn settling(&self) -> Settling {
        let (job, family) = (&self.job, &self.family);
        let retry = job.replaces.and_then(|original| family.holder(original));
        Settling {
            status: Some(job.status),
            attempt: job.attempt,
            may_lack_attempts: self.held || self.may_have_been_replaced,
            was_authorized: job.delivery_authorized_at.is_some(),
            may_have_published: family.may_have_arrived(job),
            is_corrected: self.event_of_attempt(EventKind::Corrected).is_some(),
            has_other_retry: retry.is_some_and(|retry| retry.id != job.id && retry.status != Status::Failed),
        }
    }

    pub(crate) fn event_of_attempt(&self, kind: EventKind) -> Option<&store::AttemptEvent> {
        self.family
            .events(self.job.id)
            .iter()
            .find(|event| event.kind == kind && Some(event.attempt) == self.job.attempt)
    }

    /// True of a queued job that is not sent unless a person approves its file or ends its partner's retirement.
    pub(super) fn waits_for_decision(&self) -> bool {
        self.job.status == Status::Queued && (self.conditions.file_to_approve().is_some() || self.is_retired)
    }

    /// True if a person may have a reason to give the delivery up.
    pub(super) fn may_be_given_up(&self) -> bool {
        let owes_rows = self.job.status.is_terminal() && self.rows.iter().any(|rows| !rows.owed.counts.is_empty());
        let has_cause = self.needs_person() || self.waits_for_decision() || self.holds_up() || self.stops_its_set();
        (has_cause || owes_rows || self.has_undecided_rows()) && !self.held
    }

    /// A resend of the file that may still be sent, or may have arrived.
    pub(crate) fn open_resend(&self) -> Option<Uuid> {
        let is_open = |status: Status| !status.is_terminal() || status == Status::OutcomeUnknown;
        self.conditions.resent_by.iter().find(|resend| is_open(resend.status)).map(|resend| resend.job)
    }

    /// True of the latest resend of a file, if it failed because the partner still has a file of that name.
    pub(super) fn is_resend_without_name(&self) -> bool {
        let Self { job, conditions, .. } = self;
        job.failure_reason == Some(FailureReason::FinalNameOccupied)
            && conditions.resends.is_some()
            && !kept_file::is_superseded(job, conditions)
    }

    /// What the partner has refused of this one file, unless their answers disagree or another copy may have been accepted.
    pub(super) fn refusal(&self) -> Option<Refusal> {
        let standing = self.family.standing_of_file(&self.job);
        if self.job.status != Status::Completed || !self.withholds_rows() {
            None
        } else if self.is_refused() {
            (self.unrefused_copy.is_none() && !standing.is_some_and(|one| one.is_disputed))
                .then_some(Refusal::WholeFile)
        } else {
            let open = standing.filter(|one| one.result == Some(AnswerResult::PartlyAccepted) && one.needs_person)?;
            open.has_rows_to_release.then_some(Refusal::SomeRows)
        }
    }

    pub const fn is_in_set(&self) -> bool {
        self.conditions.set.is_some()
    }

    fn replacing(&self) -> Replacing {
        let (job, family, conditions) = (&self.job, &self.family, &self.conditions);
        let original = family.original(job);
        let seen = family.seen_file(original).filter(|_| family.is_replaceable(original));
        Replacing {
            original: original.id,
            accepts_retry: family.accepts_retry(original),
            has_active_retry: family.holder(original.id).is_some(),
            has_unknown_job: family.jobs().iter().any(|one| one.status == Status::OutcomeUnknown),
            is_partly_accepted: partly_accepted::job_in(family).is_some(),
            is_single_failure: job.status == Status::Failed && conditions.piece_of.is_none(),
            has_only_pieces: conditions.pieces.is_some() && job.status != Status::Failed,
            is_superseded: kept_file::is_superseded(job, conditions),
            has_later_copy: conditions.resends.is_none() && self.unrefused_copy.is_some(),
            cannot_be_built: conditions.cannot_be_built(),
            is_barred: conditions.bars_replacement().is_some(),
            is_barred_if_rebuilt: Conditions { replacement_has_file: false, ..conditions.clone() }
                .bars_replacement()
                .is_some(),
            has_risk: self.risk_of_replacing.is_some(),
            found: seen.and_then(|seen| match seen.kind {
                SeenKind::Ours => Some(FoundFile::Ours),
                SeenKind::OfOurSize | SeenKind::Unmeasured => Some(FoundFile::PossiblyOurs),
                SeenKind::Another => family.adopted_file().is_none().then_some(FoundFile::Another),
                SeenKind::Nothing => None,
            }),
        }
    }

    /// True if recovery mode blocks the job, or the key of this original, until a person says whether the partner has the file.
    pub(crate) fn awaits_recovery(&self) -> bool {
        self.held || (self.key_in_doubt() && self.job.replaces.is_none())
    }

    /// True if it needs a person, although nothing of it can still be sent, blocks later jobs or is owed.
    pub(crate) fn is_only_a_problem(&self) -> bool {
        self.needs_person()
            && self.job.status.is_terminal()
            && !(self.held || self.holds_up() || self.has_undecided_rows() || self.stops_its_set())
    }

    /// True if the job belongs to an incomplete set, and its own file is neither in doubt nor disputed. Giving it up then
    /// means giving up the set.
    pub(crate) fn stops_its_set(&self) -> bool {
        let Some(set) = &self.conditions.set else { return false };
        let is_disputed = self.partner.alert.is_some()
            || self.partner.answer.as_ref().is_some_and(|answer| {
                let is_settled_refusal = answer.kind == AnswerKind::Refused && self.job.status == Status::Failed;
                answer.contradicts_the_record
                    || !(is_settled_refusal || matches!(answer.kind, AnswerKind::Received | AnswerKind::Accepted))
            });
        let is_in_doubt = self.rows.as_ref().is_some_and(|rows| rows.fate == FateOfRows::InDoubt);
        set.place > 0
            && set.missing().is_some_and(|missing| match self.recorded_state() {
                DeliveryState::Delivered => set.is_member() && (missing.status == Status::Failed || set.has_ended()),
                DeliveryState::Unknown | DeliveryState::Found => false,
                _ => !is_in_doubt,
            })
            && !is_disputed
    }

    pub(super) fn was_not_approved(&self) -> bool {
        self.conditions.must_be_rebuilt() && !self.key_in_doubt()
    }

    /// True of a piece whose name, by the active pattern, depends only on its value.
    fn has_fixed_name(&self, terms: &RegisteredTerms) -> bool {
        let pattern = terms.manifest.pointer("/builder/members/0/name").and_then(Value::as_str);
        let Some(((before, after), kept)) =
            pattern.and_then(|text| text.split_once("{value}")).zip(self.conditions.kept.as_ref())
        else {
            return false;
        };
        let fits = kept.name.strip_prefix(before).is_some_and(|rest| rest.contains(after));
        fits && self.conditions.piece_of.is_some() && terms.contract.get("names_reused") != Some(&true.into())
    }

    /// The rows of its file, or of all files if it is the job of a set.
    fn contents(&self) -> Rows {
        let count = match self.conditions.set.as_ref().filter(|set| !set.is_member()) {
            Some(set) => set.files.iter().filter_map(|file| file.kept.rows).sum(),
            None => {
                self.conditions.kept.as_ref().and_then(|kept| kept.rows).or(self.conditions.rows).unwrap_or_default()
            }
        };
        // A plan adds its sums up, so it leaves out masked ones.
        let sums = self.rows.iter().flat_map(|rows| &rows.sums).filter(|sum| !sum.is_masked()).map(|sum| Sum {
            query: sum.query.clone(),
            currency: sum.currency.clone(),
            rows: sum.rows,
            amount: sum.sent.clone(),
        });
        Rows { sums: sums.collect(), ..Rows::counted(count) }
    }

    /// The rows of its own file alone, also if it is the job of a set. That last file is only counted.
    pub fn own_contents(&self) -> Rows {
        let last = self.conditions.set.as_ref().filter(|set| !set.is_member()).and(self.conditions.kept.as_ref());
        last.map_or_else(|| self.contents(), |kept| Rows::counted(kept.rows.unwrap_or_default()))
    }

    /// True if a query uses `:period_start`, so that a later run would not find this job's rows.
    pub fn depends_on_period(&self) -> bool {
        self.rows.as_ref().is_some_and(|rows| rows.depends_on_period)
    }

    /// True of a piece and of a file of a set, whose rows go into no other file until it is given up.
    pub const fn keeps_rows_after_failure(&self) -> bool {
        self.conditions.piece_of.is_some() || self.conditions.set.is_some()
    }

    pub fn sends_changes(&self) -> bool {
        self.conditions.keyed.queries.values().any(|rule| rule.send == waybill_rules::rows::SendRule::Changes)
    }

    /// True if the open problem of its delivery is about this very job.
    pub fn needs_person(&self) -> bool {
        self.problem.as_ref().is_some_and(|problem| problem.can_be_dismissed)
    }

    /// True of the job of a run, or of a set.
    pub(crate) fn has_files_beneath(&self) -> bool {
        self.conditions.pieces.is_some() || self.conditions.set.as_ref().is_some_and(|set| !set.is_member())
    }
}
