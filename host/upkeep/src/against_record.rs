//! Decides whether a later check of the partner's server contradicts an outcome that is already recorded.
//!
//! If a person recorded the outcome, the evidence that they had at the time does not count against it. Nor does a
//! refusal, if they recorded that the partner does not have the file. But a refusal does contradict the host's own
//! proof that nothing was published, because the partner must have received something.

use std::time::Duration;

use waybill_attempt::{OtherAttempts, facts_after_look};
use waybill_rules::job::evidence::{Acknowledged, Evidence, Receipt};
use waybill_rules::job::facts::{Found, Listing};
use waybill_rules::job::on_record::{AttemptOnRecord, Recorded};
use waybill_rules::job::status::Status;
use waybill_rules::job::verdict::{Acceptance, GONE_EARLY, PUBLISH_UNDONE, contradiction};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Contradiction {
    pub why: &'static str,
    /// The partner refused a Completed job's file. Reading their answer again can withdraw that refusal.
    pub is_refusal: bool,
}

/// Describes the contradiction, if there is one. A job that is neither Completed nor Failed has none.
pub(super) fn against_record(
    attempt: &AttemptOnRecord,
    recorded: &Recorded,
    observation: &Receipt,
    others: OtherAttempts<'_>,
    looked_for: Duration,
) -> Option<Contradiction> {
    let completed = match attempt.status {
        Status::Completed => true,
        Status::Failed => false,
        Status::Queued
        | Status::Running
        | Status::Delivering
        | Status::Canceled
        | Status::Rejected
        | Status::Stopped
        | Status::OutcomeUnknown => return None,
    };
    let evidence = without_outdated_sightings(attempt, completed);
    let (weighed, since) = evidence.split_at_checked(attempt.weighed)?;
    let known = acknowledgments(weighed);
    let agrees = |said: &Acknowledged| !completed && attempt.weighed > 0 && said.says == "refused";
    let mut said = [acknowledgments(since), observation.acknowledgments.clone()].concat();
    said.retain(|said| !agrees(said) && !known.contains(said));
    let against = |evidence: &[Evidence], observation: Receipt| {
        let attempt = AttemptOnRecord { evidence: without_acknowledgments(evidence), ..attempt.clone() };
        let facts = facts_after_look(&attempt, recorded, &observation, others, looked_for)?;
        let gone = observation.look.as_ref().is_some_and(|look| look.found == Found::Absent);
        let unexplained = attempt.weighed == 0 && facts.acceptance == Acceptance::None;
        let missing = if is_temporary_back(evidence, &observation) {
            Some(PUBLISH_UNDONE)
        } else {
            facts.promises.keeps_covers.then_some(GONE_EARLY)
        };
        let why = contradiction(completed, &facts).or(missing.filter(|_| completed && gone && unexplained))?;
        Some(Contradiction { why, is_refusal: completed && facts.acceptance == Acceptance::Refused })
    };
    let now = against(&evidence, Receipt { acknowledgments: said, ..observation.clone() })?;
    (against(weighed, Receipt::default()) != Some(now)).then_some(now)
}

/// The attempt's evidence, without the sightings that misrepresent what a person knew when they recorded the file as
/// not delivered.
///
/// If a check had last found it gone, that is all of them, so that the file's return counts as new evidence. Otherwise
/// it is those that only repeat the size of an earlier sighting with a checksum, which they would hide.
fn without_outdated_sightings(attempt: &AttemptOnRecord, completed: bool) -> Vec<Evidence> {
    let mut evidence = attempt.evidence.clone();
    let weighed = evidence.get_mut(..attempt.weighed).unwrap_or_default();
    if !completed {
        let was_gone = was_last_found_gone(weighed);
        let mut size_with_checksum = None;
        let mut repeats_size = |look: &Listing| {
            let Found::Present(entry) = &look.found else { return false };
            if look.sha256.is_some() {
                size_with_checksum = entry.bytes;
            }
            look.sha256.is_none() && entry.bytes.is_some() && entry.bytes == size_with_checksum
        };
        for one in weighed {
            if let Evidence::Receipt(receipt) | Evidence::Observation(receipt) = one {
                receipt.look.take_if(|look| was_gone || repeats_size(look));
            }
        }
    }
    evidence
}

/// True if the last check that could see the final name found no file there.
pub(super) fn was_last_found_gone(evidence: &[Evidence]) -> bool {
    let mut found = evidence.iter().rev().filter_map(|one| Some(&one.look()?.look.as_ref()?.found));
    found.find(|found| matches!(found, Found::Present(_) | Found::Absent)) == Some(&Found::Absent)
}

/// True if the temporary file is there, although an earlier check found it gone. It does not count if the final name
/// was last seen beside it, because then only the removal of the temporary name was undone.
fn is_temporary_back(evidence: &[Evidence], observation: &Receipt) -> bool {
    let is_there = |name: Option<&Listing>| name.is_some_and(|name| matches!(name.found, Found::Present(_)));
    let earlier = || evidence.iter().filter_map(Evidence::look);
    let last_seen = earlier().rfind(|then| is_there(then.look.as_ref()));
    is_there(observation.temporary.as_ref())
        && earlier().any(|then| then.temporary.as_ref().is_some_and(|name| name.found == Found::Absent))
        && !last_seen.is_some_and(|then| is_there(then.temporary.as_ref()))
}

/// True if this check has found an answer that does not confirm the file's arrival, and that the previous check did not
/// find.
pub(super) fn has_new_objection(attempt: &AttemptOnRecord, observation: &Receipt) -> bool {
    let previous = attempt.evidence.iter().rev().find_map(Evidence::look);
    let is_new = |said| !previous.is_some_and(|look| look.acknowledgments.contains(said));
    observation.acknowledgments.iter().any(|said| !said.proves_arrival() && is_new(said))
}

fn acknowledgments(evidence: &[Evidence]) -> Vec<Acknowledged> {
    evidence.iter().filter_map(Evidence::look).flat_map(|look| look.acknowledgments.clone()).collect()
}

fn without_acknowledgments(evidence: &[Evidence]) -> Vec<Evidence> {
    let mut evidence = evidence.to_vec();
    for one in &mut evidence {
        if let Evidence::Receipt(look) | Evidence::Observation(look) = one {
            look.acknowledgments.clear();
        }
    }
    evidence
}
