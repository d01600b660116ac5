//! Assembles a job's explanation (`Story`) from everything that is recorded about it (`Record`).

use super::{
    DeliveryReceipt, LooksInWords, Recommendation, Record, Story, brief, conditions, family, file_set, held, next,
    partly_accepted, pieces, purged, rows, status_text,
};
use crate::words::state;

impl Story {
    pub fn of(record: &Record) -> Self {
        let mut story = file_set::story(record);
        story.status = rows::notes(record, true).iter().fold(story.status, |text, note| text + " " + note);
        story.notes.extend(rows::notes(record, false));
        pieces::tell_run(record, story)
    }

    pub(super) fn of_own_file(record: &Record) -> Self {
        let (job, delivery) = (&record.job, record.delivery());
        let (to_the_partner, mut next) = if record.purged_at.is_some() {
            (purged::to_the_partner(job, &delivery), purged::steps(job, &delivery))
        } else if record.held {
            (held::to_the_partner(job), held::steps(job))
        } else if record.key_in_doubt() {
            (held::to_the_partner(job), held::steps_of_failed(record.family.original(job)))
        } else {
            let key = record.family.key(job);
            let is_delivered = matches!(key.beside, family::Beside::Delivered | family::Beside::Found);
            (
                if record.may_have_been_replaced && !is_delivered {
                    held::to_the_partner(job)
                } else {
                    record.with_sending(status_text::to_the_partner(job, key, &record.partner))
                },
                conditions::steps(
                    job,
                    &record.conditions,
                    delivery.steps(
                        job,
                        &record.family,
                        next::steps(job, &record.family, &record.partner, &record.queue_reason()),
                    ),
                ),
            )
        };
        if let Some(changed) = record.changed_query.as_ref().filter(|_| !record.held) {
            changed.offer_approval(job, &mut next);
        }
        rows::adjust_steps(record, &mut next);
        if partly_accepted::job_in(&record.family).is_some() || record.partner.is_partly_accepted() {
            partly_accepted::remove_repetitions(&mut next);
        }
        let receipt = DeliveryReceipt::of(record);
        let (headline, notes) = brief::headline_and_notes(record, receipt.as_ref());
        Self {
            job: job.id.to_string(),
            headline,
            notes,
            last_decision: None,
            check_result: None,
            time_zone: record.zone.name().to_owned(),
            recommended: Recommendation::of(record, &next),
            keyed_rows: record.rows.clone(),
            dismissal: brief::dismissal(record),
            way_out: brief::way_out(record),
            receipt,
            state: state(job.status, job.failure_reason),
            timeline: record.timeline(),
            answer: record.partner.answer.clone(),
            standing: record.partner.standing.clone(),
            status: record.status(),
            delivery,
            later_looks: record.partner.later_looks.filter(|_| record.purged_at.is_none()).map(LooksInWords::of),
            to_the_partner,
            next: next.into_iter().map(Into::into).collect(),
        }
    }
}
