//! Assembles a job's explanation (`Story`) from everything that is recorded about it (`Record`).

use waybill_store::Pool;

use super::step::{OfferedStep, Step};
use super::{
    DeliveryReceipt, LooksInWords, Record, Story, advice, brief, conditions, family, file_set, held, next,
    partly_accepted, pieces, purged, rows, status_text,
};
use crate::action::{Action, JobRef};
use crate::error::OperationError;
use crate::jobs;
use crate::words::state;

impl Story {
    pub async fn read(pool: &Pool, job: JobRef) -> Result<Self, OperationError> {
        let record = jobs::record(pool, job).await?;
        let advice::Choice { recommended, way_out, dismissal, next } = advice::choose(pool, &record).await?;
        let (timeline, refusals) = (record.timeline(pool).await?, record.refusals(pool).await?);
        let mut story =
            Self { recommended, dismissal, way_out, timeline, refusals, next, ..Self::without_advice(&record) };
        story.add_requests(pool, &record).await?;
        Ok(story)
    }

    /// It has no steps, timelines or figures either.
    pub(crate) fn without_advice(record: &Record) -> Self {
        let mut story = file_set::story(record);
        story.status = rows::notes(record, true).iter().fold(story.status, |text, note| text + " " + note);
        story.notes.extend(rows::notes(record, false));
        story.separate_warning(record);
        pieces::tell_run(record, story)
    }

    /// The reason for the wait begins with the approver's warning, which the console shows above the button instead.
    fn separate_warning(&mut self, record: &Record) {
        let Record { job, conditions, .. } = record;
        let is_shown = conditions::awaits_approval(job, conditions) && conditions.resends.is_none();
        let Some(why) = conditions.file_to_approve().and_then(|kept| kept.waits_because.as_ref()) else { return };
        if let Some(note) = self.notes.iter_mut().find(|note| is_shown && note.contains(why)) {
            *note = note.replacen(&format!("{why} "), "", 1);
            self.warning = Some(why.clone());
        }
    }

    pub(super) fn of_own_file(record: &Record) -> Self {
        let (job, delivery) = (&record.job, record.delivery());
        let key = record.family.key(job);
        let is_delivered = matches!(key.beside, family::Beside::Delivered | family::Beside::Found);
        let to_the_partner = if record.purged_at.is_some() {
            purged::to_the_partner(job, &delivery)
        } else if record.held || record.key_in_doubt() || (record.may_have_been_replaced && !is_delivered) {
            held::to_the_partner(job)
        } else {
            record.with_sending(status_text::to_the_partner(job, key, &record.partner))
        };
        let receipt = DeliveryReceipt::of(record);
        let (headline, notes) = brief::headline_and_notes(record, receipt.as_ref());
        Self {
            job: job.id.to_string(),
            headline,
            notes,
            warning: None,
            last_decision: None,
            check_result: None,
            time_zone: record.zone.name().to_owned(),
            recommended: None,
            keyed_rows: record.rows.clone(),
            dismissal: None,
            way_out: None,
            receipt,
            state: state(job.status, job.failure_reason),
            timeline: Vec::new(),
            history: Vec::new(),
            refusals: Vec::new(),
            answer: record.partner.answer.clone(),
            standing: record.partner.standing.clone(),
            status: record.status(),
            delivery,
            later_looks: record.partner.later_looks.filter(|_| record.purged_at.is_none()).map(LooksInWords::of),
            to_the_partner,
            next: Vec::new(),
        }
    }
}

impl Record {
    /// Every step that the state of the job allows, with those for the other files of its set or run.
    pub(super) fn offered_steps(&self) -> Vec<OfferedStep> {
        let of_member = file_set::awaited_member(self).into_iter().flat_map(Self::steps);
        let of_member = of_member.filter(|step| !matches!(step.action, Some(Action::Cancel(_))));
        let mut steps = of_member.chain(self.steps()).map(Into::into).collect();
        pieces::adjust_steps(self, &mut steps);
        steps
    }

    /// Every step that the state of the job's own file allows, the likeliest first.
    pub(super) fn steps(&self) -> Vec<Step> {
        let (job, delivery) = (&self.job, self.delivery());
        let mut steps = if self.purged_at.is_some() {
            purged::steps(job, &delivery)
        } else if self.held {
            held::steps(job)
        } else if self.key_in_doubt() {
            held::steps_of_failed(self.family.original(job))
        } else {
            let own = next::steps(job, &self.family, &self.partner, &self.queue_reason());
            conditions::steps(job, &self.conditions, delivery.steps(job, &self.family, own))
        };
        if let Some(changed) = self.changed_query.as_ref().filter(|_| !self.held) {
            changed.offer_approval(job, &mut steps);
        }
        rows::adjust_steps(self, &mut steps);
        if partly_accepted::job_in(&self.family).is_some() || self.partner.is_partly_accepted() {
            partly_accepted::remove_repetitions(&mut steps);
        }
        steps
    }
}
