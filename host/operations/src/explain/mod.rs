//! Explains a job in plain sentences, from its row, its events, people's requests, and the other jobs of its key.
//!
//! [`Record`] is everything that is read from the database about the job, and [`Story`] is the explanation made from
//! it. Only the `async` functions read from the database.
//!
//! The parts of an explanation:
//!
//! - `situation`: the classification of the delivery, on which the other parts match
//! - `brief`: the headline and its notes
//! - `advice`, `step`: the steps that a person can take, and the one to recommend
//! - `receipt`, `sending`: the receipt of a delivered file, and where and when it was sent
//! - `cause`, `error_text`, `api_words`: why a file was not delivered, from recorded errors or an API's message
//! - `timeline`, `evidence`: a line for each event, including the partner's acknowledgments and checks of its server
//! - `history`: the short timeline, with outcomes and decisions
//! - `status_text`: the job's status, for operators and for partners
//! - `story`, `plain_text`: all of this put together, and its layout for a terminal
//!
//! The facts behind them:
//!
//! - `reading`: reads the records of one job or of many
//! - `family`, `delivery`: the other jobs of the delivery key, and the state of the key as a whole
//! - `queue_reason`: why a queued job waits
//! - `partner_side`, `trigger`: the partner's answer and files, and the trigger files that the partner waits for
//! - `later_looks`, `settling`: when the server is checked again, and whether only a person can settle an outcome
//! - `requests`: the last decision of a person, and the result of a check that a person asked for
//! - `verb_facts`: the input for the plan of a verb, such as retry
//!
//! Special cases:
//!
//! - `held`: a job in recovery mode after a restore
//! - `adoption`: a job that failed because an unknown file has its name
//! - `kept_file`: approvals and resends
//! - `file_set`, `pieces`: a delivery with several files, and a run that is divided into pieces
//! - `rows`: a query with a `row_key`
//! - `partly_accepted`: a file of which the partner has refused some rows
//!
//! Every sentence says only what is recorded. A job that was only asked to stop is never called "canceled". "Delivered"
//! needs the evidence that completed the job, and "not delivered" needs its proof.

pub(crate) mod adoption;
mod advice;
pub(crate) mod alert;
mod api_words;
mod brief;
mod cause;
mod changed_query;
mod conditions;
mod copies;
mod delivery;
mod error_text;
mod evidence;
mod family;
pub(crate) mod file_set;
pub(crate) mod held;
mod history;
pub(crate) mod kept_file;
mod later_looks;
mod mentions;
pub(crate) mod partly_accepted;
mod partner_side;
pub(crate) mod pieces;
mod plain_text;
pub(crate) mod purged;
mod queue_reason;
mod reading;
mod receipt;
mod requests;
pub(crate) mod rows;
mod sending;
mod settling;
mod situation;
mod status_text;
mod step;
mod story;
mod timeline;
mod trigger;
mod verb_facts;

use std::time::Duration;

pub use advice::Recommendation;
pub(crate) use advice::RowPlans;
pub use advice::listed::{JobAdvice, advise};
pub use cause::cause;
pub(crate) use cause::{Cause, CauseKind, against};
pub(crate) use conditions::awaits_approval;
pub(crate) use delivery::older_over_newer;
pub use delivery::{Delivery, DeliveryState};
pub(crate) use evidence::needs_cleanup;
pub(crate) use family::Family;
pub use mentions::Mention;
pub use partner_side::{AnswerKind, Awaited, PartnerAnswer, PartnerSide, SeenKind};
pub(crate) use reading::zone;
pub use receipt::DeliveryReceipt;
pub use rows::{arrived_twice, note_on_total, owed_by_delivery, row_counts};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
pub use status_text::cancellation;
pub use step::{Condition, Consequence, OfferedStep, Step};
use time::OffsetDateTime;
pub use timeline::Line;
pub use verb_facts::Reach;
use waybill_rules::ids::{DestinationId, JobId, TenantId};
use waybill_rules::job::model::Job;
use waybill_rules::job::status::Status;
use waybill_rules::policy::{Conditions, WaitReason};
use waybill_rules::zone::Zone;
use waybill_store::answers::summaries::Standing;
use waybill_store::attention::problems::ProblemOfDelivery;
use waybill_store::rows::figures::{self, RefusalSum};
use waybill_store::rows::of_job::RowsOfJob;
use waybill_store::{self as store, AttemptEvent, DestinationState, LaterLooks, Pool, StoreError};

pub use self::later_looks::LooksInWords;
use self::queue_reason::{QueueReason, Returned};
use self::sending::Sending;
use self::situation::Stage;
use self::trigger::Unconfirmed;
use crate::actions::action::Action;
use crate::actions::names::Names;
use crate::answers::standing;
use crate::jobs::waiting::{JobWaits, Wait};

/// The explanation of a job.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Story {
    pub job: String,
    pub state: String,
    /// What has become of the delivery, in one sentence. For a delivered file it is the receipt.
    #[serde(default)]
    pub headline: String,
    /// What must be read with the headline, such as the cause of a failure.
    #[serde(default)]
    pub notes: Vec<String>,
    /// What an approver should know about the file that awaits approval.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
    /// The latest decision of a person about the delivery.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_decision: Option<store::decisions::Decision>,
    /// What the last check that a person asked for has found at the partner.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub check_result: Option<String>,
    /// The destination's time zone, or UTC.
    #[serde(default)]
    pub time_zone: String,
    /// Absent if nothing needs to be done.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub recommended: Option<Recommendation>,
    /// The command that dismisses the job or gives it up. Present while it needs a person until it is delivered or dismissed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dismissal: Option<String>,
    /// The action of that command, or the one that refuses a file which awaits an approval.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub way_out: Option<Action>,
    /// Present if this job, or another one with its key, delivered the file.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub receipt: Option<DeliveryReceipt>,
    #[serde(rename = "told")]
    pub timeline: Vec<Line>,
    /// The short timeline: its outcomes, people's approvals and decisions, and the partner's latest answer.
    #[serde(default)]
    pub history: Vec<Line>,
    /// The rows of its file or set that the partner has refused or returned, and what has become of them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub refusals: Vec<RefusalSum>,
    /// What the partner answered.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub answer: Option<PartnerAnswer>,
    /// What all answers say of the file, or of the set. Present if a reader reads the partner's answers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub standing: Option<Standing>,
    /// What is true of it now, and why.
    #[serde(rename = "stands")]
    pub status: String,
    /// What has become of its delivery key as a whole.
    pub delivery: Delivery,
    /// When a host checks the partner's server again.
    #[serde(rename = "looks", skip_serializing_if = "Option::is_none")]
    pub later_looks: Option<LooksInWords>,
    /// What the partner can be told today.
    pub to_the_partner: String,
    /// What a person can do now, and what each step would mean.
    pub next: Vec<OfferedStep>,
    /// Present if a query of its destination has a `row_key`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keyed_rows: Option<RowsOfJob>,
    /// The other jobs and the answers that its texts may mention.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub mentions: Vec<Mention>,
}

/// What is recorded about a job.
#[derive(Debug)]
pub struct Record {
    pub job: Job,
    /// True if the job has not ended, and waits for a person after a restore or failover.
    pub held: bool,
    may_have_been_replaced: bool,
    purged_at: Option<store::Timestamp>,
    destination: Option<DestinationState>,
    /// The destination's time zone, or UTC.
    pub(crate) zone: Zone,
    /// How a command names the job's tenant. `None` if there is only one.
    tenant_option: Option<String>,
    /// Who disabled the destination and why, if it is disabled.
    disabled_by: Option<String>,
    is_retired: bool,
    waits: JobWaits,
    rule: Option<queue_reason::Rule>,
    pub(crate) conditions: Conditions,
    pub(crate) unrefused_copy: Option<String>,
    changed_query: Option<changed_query::ChangedQuery>,
    /// The risk that a person has to consider before replacing the job.
    risk_of_replacing: Option<&'static str>,
    problem: Option<ProblemOfDelivery>,
    pub(crate) family: Family,
    partner: PartnerSide,
    pub(crate) rows: Option<RowsOfJob>,
    /// If the job is that of a set: the member that is disputed, or that it waits for unless that is being sent.
    member_in_the_way: Option<Box<Record>>,
}

impl Record {
    /// True if all jobs of its key have ended without a delivery, but a restore may have hidden a replacement.
    pub fn key_in_doubt(&self) -> bool {
        self.may_have_been_replaced && self.purged_at.is_none() && self.recorded_state().is_undelivered_so_far()
    }

    pub(crate) const fn is_purged(&self) -> bool {
        self.purged_at.is_some()
    }

    pub(crate) const fn purged_at(&self) -> Option<store::Timestamp> {
        self.purged_at
    }

    pub(crate) const fn risk_of_replacing(&self) -> Option<&'static str> {
        self.risk_of_replacing
    }

    /// The first thing that a queued job waits for.
    pub fn wait(&self) -> Option<&Wait> {
        self.waits.first().map(|(_, wait)| wait)
    }

    /// What all answers say of the file, or of the set.
    pub const fn standing(&self) -> Option<&Standing> {
        self.partner.standing.as_ref()
    }

    /// Reads the figures of the rows that the partner has refused or returned.
    async fn refusals(&self, pool: &Pool) -> Result<Vec<RefusalSum>, StoreError> {
        let has_unsent = self.rows.iter().flat_map(|rows| rows.owed.counts.keys()).any(|why| why.needs_person());
        let has_refusals = self.is_refused()
            || self.standing().is_some_and(|one| one.has_rows_to_list || (has_unsent && one.has_news()));
        if has_refusals { figures::of_delivery(pool, self.job.id).await } else { Ok(Vec::new()) }
    }

    /// Reads the requests to cancel or edit the job, and lists them in order with its events.
    pub async fn timeline(&self, pool: &Pool) -> Result<Vec<Line>, StoreError> {
        let (tenant, id) = (TenantId(self.job.tenant), JobId(self.job.id));
        let (cancellations, edits) =
            (store::cancellations_of(pool, tenant, id).await?, store::edits_of(pool, tenant, id).await?);
        Ok(timeline::lines(&self.job, self.family.events(self.job.id), &cancellations, &edits))
    }

    /// What has become of the job's delivery key as a whole.
    pub fn delivery(&self) -> Delivery {
        Delivery::of(&self.job, &self.family)
    }

    /// What the outcomes of the key's jobs say. Unlike the state of [`Self::delivery`], this ignores doubts about a failure.
    pub fn recorded_state(&self) -> DeliveryState {
        self.family.facts().recorded_state()
    }

    /// The job of the key that the delivery's state comes from.
    fn deciding_job(&self) -> &Job {
        let deciding = self.family.facts().deciding_job(self.job.id);
        let other = self.family.jobs().iter().find(|other| other.id == deciding && other.id != self.job.id);
        other.unwrap_or(&self.job)
    }

    /// How commands name the job's tenant and destination.
    pub fn names(&self) -> Names {
        let destination = self.destination.as_ref().filter(|state| state.tenant == self.job.tenant);
        Names::new(self.tenant_option.as_deref(), destination.map(|state| (state.id, state.name.as_str())))
    }

    pub(crate) fn destination_name(&self) -> &str {
        self.destination
            .as_ref()
            .filter(|state| state.tenant == self.job.tenant)
            .map_or("its destination", |state| &state.name)
    }

    /// When and where the file was sent, if the partner has it or may have it. It is empty, or begins with a blank.
    fn sending_for_partner(&self) -> String {
        let job = self.deciding_job();
        let may_have_it = matches!(job.status, Status::Completed | Status::OutcomeUnknown);
        let fields = kept_file::reply_fields(&self.conditions).filter(|_| job.id == self.job.id);
        let fields = fields.map_or_default(|fields| format!(" Your API gave it the {fields}."));
        let sending = Sending::of(job, self.family.events(job.id)).filter(|_| may_have_it);
        sending
            .map_or_default(|sent| format!(" {}{fields}", sent.sentence_for_partner(&self.zone, self.conditions.now)))
    }

    /// What is true of the job and its delivery now, and why.
    pub fn status(&self) -> String {
        self.delivery().sentence.iter().fold(self.own_status(), |text, remark| text + " " + remark)
    }

    fn own_status(&self) -> String {
        let events = self.family.events(self.job.id);
        let (because, why_unknown) = (status_text::because(events), status_text::why_unknown(events));
        let of_file =
            || status_text::status(&self.job, because.as_deref(), why_unknown, &self.queue_reason(), &self.partner);
        let status = match self.situation().stage {
            _ if let Some(at) = self.purged_at => return purged::status(at),
            Stage::InRecovery if self.held => return held::STATUS.to_owned(),
            Stage::Run(pieces) => return self.status_of_run(pieces),
            Stage::IncompleteSet(set) => format!("{} Last file: {}", set.progress(), of_file()),
            Stage::InRecovery | Stage::Purged | Stage::File => of_file(),
        };
        let standing = self.partner.standing.as_ref().filter(|standing| standing.has_news());
        (standing.map(standing::sentences).into_iter())
            .chain(conditions::remarks(&self.job, &self.conditions))
            .chain(kept_file::comparison(&self.job, &self.family))
            .chain(adoption::remark(&self.job, &self.family))
            .chain(self.note_on_refused_serial())
            .chain(self.key_in_doubt().then(|| held::KEY_IN_DOUBT.to_owned()))
            .fold(status, |text, remark| text + " " + &remark)
    }

    /// True if the job needs an approval, or if its outcome is unknown and the partner's acknowledgment speaks against it.
    pub fn waits_for_a_person(&self) -> bool {
        if conditions::awaits_approval(&self.job, &self.conditions)
            || self.changed_query.as_ref().is_some_and(changed_query::ChangedQuery::needs_a_person)
        {
            return true;
        }
        let answer = self.partner.answer.as_ref();
        self.job.status == Status::OutcomeUnknown && answer.is_some_and(|answer| answer.kind.is_against())
    }

    /// How to give the number of a file that the partner has refused to the next one.
    pub fn note_on_refused_serial(&self) -> Option<String> {
        let is_single = self.conditions.set.is_none() && self.conditions.resends.is_none();
        let is_open = self.job.status == Status::Completed && self.is_refused() && self.needs_person();
        let serial = self
            .conditions
            .serial
            .filter(|serial| *serial > 0 && is_single && is_open && self.conditions.last_serial == Some(*serial))?;
        Some(format!(
            "The next file gets a new serial number. If the partner expects the number {serial} again, first have them \
             remove this file and their answer, which would be in the way of the new ones. Then set the last \
             number to {last}: `waybill partner serial {} --last {last} --reason WHY`.",
            self.names().destination_of(TenantId(self.job.tenant), DestinationId(self.job.destination)),
            last = serial - 1
        ))
    }

    /// What is left to do once its file is settled as lost, if it cannot be retried then.
    pub fn after_loss(&self) -> Option<&str> {
        self.partner.after_loss.as_deref()
    }

    /// The warning for a person who records that the partner lacks the file, if the last check found one that may be it.
    pub fn file_on_server(&self) -> Option<String> {
        let seen = self.partner.seen_file.filter(|seen| seen.may_be_ours() && !self.is_refused())?;
        Some(format!("{} The partner may still process that file.", seen.sentence()))
    }

    /// When the next check of the partner's server is due. `None` if nothing of the job can be at the partner.
    pub fn later_looks(&self) -> Option<LaterLooks> {
        self.partner.later_looks
    }

    fn queue_reason(&self) -> QueueReason<'_> {
        QueueReason {
            destination: self.destination.as_ref(),
            disabled_by: self.disabled_by.as_deref(),
            is_retired: self.is_retired,
            scheduled: self
                .job
                .not_before
                .filter(|_| matches!(self.waits.first(), Some((WaitReason::StartTime { .. }, _)))),
            rule: self.rule.as_ref(),
            names: self.names(),
            returned: Returned::of(self.family.events(self.job.id)),
        }
    }
}

/// When a Completed job delivered its file, as its receipt says.
pub(crate) fn delivered_at(job: &Job, events: &[AttemptEvent]) -> Option<OffsetDateTime> {
    (job.status == Status::Completed).then(|| Sending::of(job, events)).flatten().map(|sending| sending.at)
}

/// What is recorded of the partner's side of a job.
pub(crate) async fn read_partner_side(pool: &Pool, job: &Job, family: &Family) -> Result<PartnerSide, StoreError> {
    let events = family.events(job.id);
    let awaited = match acknowledgment_period(pool, job, events).await? {
        None => None,
        within => Awaited::of(job, events, within, store::clock(pool).await?),
    };
    let seen_file = family.seen_file(job).filter(|_| !family.was_followed(job));
    let (answer, later_looks) = (family.answer(job), later_looks::read(pool, job).await?);
    let due = later_looks.is_some_and(|looks| looks.next == store::ComingLook::Due);
    let alert = alert::Alert::of(job, events, awaited.map(|awaited| awaited.over && due)).filter(|_| answer.is_none());
    let standing = family.standing(job);
    let awaited = awaited.or(standing.as_ref().and_then(Awaited::of_standing));
    let awaited = awaited.filter(|_| alert.is_none() && answer.is_none());
    Ok(PartnerSide {
        alert,
        answer,
        standing,
        seen_file,
        seen_since: seen_file.is_some_and(|seen| family.concluded(job.id).is_some_and(|then| then < seen.seen_at)),
        awaited,
        triggers: Unconfirmed::of(job, events),
        later_looks,
        after_loss: None,
    })
}

/// How long the host waits for an acknowledgment of the current attempt: the longer of the period that was agreed at its
/// claim and the period that is agreed now.
pub(crate) async fn acknowledgment_period(
    pool: &Pool,
    job: &Job,
    events: &[AttemptEvent],
) -> Result<Option<Duration>, StoreError> {
    if job.publish_intended_at.is_none() {
        return Ok(None);
    }
    let then = evidence::contract(job, events).and_then(|contract| contract.acknowledgment_period());
    let now = store::acknowledgment_period(pool, job.destination).await?;
    Ok(now.max(then))
}
