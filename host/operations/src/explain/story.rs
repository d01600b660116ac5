//! Assembles a job's explanation (`Story`) from everything that is recorded about it (`Record`).

use waybill_rules::job::status::Status;
use waybill_store::Pool;

use super::situation::Stage;
use super::{
    DeliveryReceipt, LooksInWords, Record, Story, advice, brief, family, file_set, held, pieces, purged, rows,
    status_text,
};
use crate::actions::action::JobRef;
use crate::error::OperationError;
use crate::jobs;
use crate::text::words::state;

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
        let (job, stage) = (&record.job, record.situation().stage);
        let receipt = DeliveryReceipt::of(record).filter(|_| !matches!(stage, Stage::IncompleteSet(_)));
        let (headline, mut notes) = headline_and_notes(record, stage);
        let (mut status, mut to_the_partner) = (record.status(), to_the_partner(record, stage));
        if let Some(member) = file_set::awaited_member(record) {
            let (headline, more) = brief::headline_and_notes(member, DeliveryReceipt::of(member).as_ref());
            notes = std::iter::once(headline).chain(more).collect();
            notes.retain(|note| Some(note) != file_set::remark(&member.conditions).as_ref());
            // The full explanation shows the status in place of the notes, and the member's steps refer to its cause.
            let is_disputed = file_set::disputed_member(record).is_some();
            if member.job.status == Status::Failed || is_disputed {
                status = format!("{status} {}", notes.join(" "));
            }
            if is_disputed && member.partner.alert.is_some() {
                to_the_partner = self::to_the_partner(member, member.situation().stage);
            }
        }
        if !matches!(stage, Stage::Run(_)) {
            status = rows::notes(record, true).iter().fold(status, |text, note| text + " " + note);
            notes.extend(rows::notes(record, false));
        }
        Self {
            job: job.id.to_string(),
            headline,
            warning: warning(file_set::awaited_member(record).unwrap_or(record)),
            notes,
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
            status,
            delivery: record.delivery(),
            later_looks: record.partner.later_looks.filter(|_| !record.is_purged()).map(LooksInWords::of),
            to_the_partner,
            next: Vec::new(),
            mentions: record.mentions(),
        }
    }
}

fn headline_and_notes(record: &Record, stage: Stage<'_>) -> (String, Vec<String>) {
    let of_file = || brief::headline_and_notes(record, DeliveryReceipt::of(record).as_ref());
    match stage {
        Stage::Run(all) => pieces::headline_and_notes(record, all),
        Stage::IncompleteSet(set) => {
            let (own, mut notes) = of_file();
            notes.splice(0..0, (record.job.status != Status::Queued).then_some(own));
            (format!("{} to {}.", set.progress().trim_end_matches('.'), record.destination_name()), notes)
        }
        Stage::InRecovery | Stage::Purged | Stage::File => of_file(),
    }
}

/// What the partner can be told today, in quotation marks.
fn to_the_partner(record: &Record, stage: Stage<'_>) -> String {
    let (job, key) = (&record.job, record.family.key(&record.job));
    let is_delivered = matches!(key.beside, family::Beside::Delivered | family::Beside::Found);
    let words = match stage {
        Stage::InRecovery => held::to_the_partner(job),
        Stage::Run(pieces) => pieces.progress(),
        Stage::Purged => purged::to_the_partner(job, &record.delivery()),
        Stage::IncompleteSet(set) => file_set::to_the_partner(set),
        Stage::File if record.may_have_been_replaced && !is_delivered => held::to_the_partner(job),
        Stage::File => status_text::to_the_partner(job, key, &record.partner) + &record.sending_for_partner(),
    };
    let is_copy = record.conditions.resends.is_some() && matches!(stage, Stage::IncompleteSet(_) | Stage::File);
    let copy = if is_copy { "You got this delivery before. This is about the second copy: " } else { "" };
    format!("\"{copy}{words}\"")
}

/// What an approver should know about the file. The notes of a resend say that.
fn warning(Record { job, conditions, .. }: &Record) -> Option<String> {
    let is_shown = job.status == Status::Queued && conditions.resends.is_none();
    conditions.file_to_approve().filter(|_| is_shown)?.waits_because.clone()
}
