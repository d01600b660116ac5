//! What people have last decided about a delivery, and what a check that they asked for has found.

use waybill_rules::job::status::Status;
use waybill_store::decisions::{self, Decision, DecisionKind};
use waybill_store::{ComingLook, Pool, StoreError};

use super::partner_side::SeenKind;
use super::{Record, Story};
use crate::text::words::{at, quoted};

impl Story {
    pub(super) async fn add_requests(&mut self, pool: &Pool, record: &Record) -> Result<(), StoreError> {
        let jobs: Vec<_> = record.family.jobs().iter().map(|job| job.id).collect();
        let all = decisions::about(pool, &jobs).await?;
        self.history = super::history::lines(record, &self.timeline, &all);
        // The approval of a rebuilt file must not seem to be one of the file that was refused.
        let is_about_other_file = |one: &Decision| one.kind == DecisionKind::Approved && one.job != record.job.id;
        self.last_decision =
            all.iter().rfind(|one| one.kind != DecisionKind::Checked && !is_about_other_file(one)).cloned();
        // Only a check that was requested after the last decision is still relevant.
        let check = all.last().filter(|one| one.kind == DecisionKind::Checked && one.job == record.job.id);
        self.check_result = check.and_then(|check| result_of(record, check));
        Ok(())
    }
}

/// `None` while the check is due or under way, which a note says.
fn result_of(record: &Record, check: &Decision) -> Option<String> {
    let looks = record.later_looks().filter(|_| !record.is_purged())?;
    if matches!(looks.next, ComingLook::Due | ComingLook::UnderWay) {
        return None;
    }
    let asked = format!("{} asked for a check at {}", quoted(&check.by, 200), at(check.at.0));
    let Some(seen) = record.partner.seen_file else {
        return Some(format!("{asked}. It could not tell whether the partner has the file."));
    };
    // A finding is recorded only if it differs from the one before.
    let news = if seen.seen_at < check.at.0 { ", which has found nothing new" } else { "" };
    let is_gone = seen.kind == SeenKind::Nothing && record.job.status == Status::Completed;
    let meaning =
        if is_gone { " The partner may have collected it, so ask them before you send it again." } else { "" };
    Some(format!("{asked}{news}. {}{meaning}", seen.sentence()))
}
