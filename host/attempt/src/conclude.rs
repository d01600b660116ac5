//! The verdict over what the attempt sent and saw, recorded with its receipt.

use std::time::Duration;

use waybill_remote::{Sending, Writer};
use waybill_rules::job::evidence::{Evidence, Receipt};
use waybill_rules::job::facts::Found;
use waybill_rules::job::on_record::KeyHistory;
use waybill_rules::job::verdict::compare::{self, OnRecord};
use waybill_rules::job::verdict::{Conclusion, conclude_own};

use super::authorize::Prepared;
use super::baseline::Baseline;
use super::cleanup::Leftover;
use super::context::AttemptContext;
use super::final_look::{self, Looks};
use super::record::{Delivered, End, Record};

/// Monotonic times of this process, each taken on its cautious side.
pub(super) struct ElapsedTimes {
    /// From before the first byte until after the last look: a file may have come and gone within it.
    pub since_began: Duration,
    /// From the publish's answer until before the first look: no look was later than this, at the least.
    pub since_answer: Duration,
}

#[expect(clippy::too_many_arguments, reason = "the end of an attempt brings together everything that it knows")]
pub(super) async fn conclude(
    context: &AttemptContext,
    record: &dyn Record,
    writer: &Writer,
    baseline: &Baseline,
    prepared: &Prepared,
    sending: Sending,
    mut receipt: Receipt,
    looks: Looks,
    waited: ElapsedTimes,
) -> (End, Option<Leftover>) {
    final_look::add_to(&mut receipt, looks);
    let history = record.history(&prepared.place).await.unwrap_or_else(|_| KeyHistory::unreadable());
    let contract = &context.bundle.manifest.contract;
    let publish = sending.publish.as_ref().map(|(form, answer)| (*form, answer));
    let evidence = [baseline.evidence.clone(), Evidence::Receipt(receipt.clone())];
    let facts = compare::facts(&OnRecord {
        expected: &prepared.expected,
        key: &context.job.delivery_key,
        attempt: &context.job.attempt.to_string(),
        contract,
        publish: compare::publish_of_the_attempt(publish, contract),
        evidence: &evidence,
        others: &history.others,
        attempts_past_the_fence: history.past_fence,
        looked_after: waited.since_began,
        looked_since_answer: waited.since_answer,
    });
    let conclusion = conclude_own(&facts, receipt.call.is_some());
    let seen_absent = receipt.temporary.as_ref().is_none_or(|look| look.found == Found::Absent);
    let cleared = contract.may_remove_temporaries && matches!(conclusion, Conclusion::NotDelivered(_)) && !seen_absent;
    let leftover = writer
        .leftover()
        .filter(|_| cleared)
        .map(|temporary| Leftover { temporary, never_sent: sending.publish.is_none() });
    receipt.conclusion = Some(conclusion.code().to_owned());
    if let Some(why) = &receipt.unread {
        tracing::warn!(job = %context.job.id, attempt = %context.job.attempt, why, "the partner's answers could not be read");
    }
    for difference in &receipt.differences {
        tracing::warn!(job = %context.job.id, attempt = %context.job.attempt, difference, "the plugin's receipt differs from what the host saw");
    }
    if let Err(error) = record.append(&Evidence::Receipt(receipt)).await {
        // The conclusion stands on evidence. Where that cannot be kept, recovery looks for itself.
        tracing::error!(job = %context.job.id, attempt = %context.job.attempt, %error, "the receipt could not be recorded");
        if matches!(conclusion, Conclusion::Completed(_)) {
            return (End::Nothing { why: error.to_string() }, None);
        }
    }
    (End::Delivered(Delivered::Concluded(conclusion)), leftover)
}
