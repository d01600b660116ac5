//! Decides the outcome of a delivery (the verdict) from what the attempt sent and observed, and records the receipt.

use std::time::Duration;

use waybill_remote::{ApiTrouble, Refusal, RemoteError, WriteOutcome, Writer};
use waybill_rules::api::{COMPLETED_EARLY, UncommittedUpload};
use waybill_rules::job::evidence::{Answer, Evidence, Receipt};
use waybill_rules::job::facts::{Found, Listing};
use waybill_rules::job::on_record::KeyHistory;
use waybill_rules::job::read_back;
use waybill_rules::job::verdict::compare::{self, OnRecord};
use waybill_rules::job::verdict::{Conclusion, WhyUnknown, conclude_own};

use super::authorize::PreparedDelivery;
use super::baseline::Baseline;
use super::cleanup::LeftoverTemporary;
use super::context::AttemptContext;
use super::final_observation::FinalObservation;
use super::record::{AttemptEnd, AttemptRecord, DeliveryResult};

/// Durations by this process's monotonic clock. Each errs on the side that proves less.
pub(super) struct ElapsedTimes {
    /// From before the first byte until after the last observation. A file may have come and gone within this time.
    pub since_began: Duration,
    /// From the reply to the publish until the first observation began.
    pub since_reply: Duration,
}

#[expect(clippy::too_many_arguments, reason = "the end of an attempt brings together everything that it knows")]
pub(super) async fn conclude(
    context: &AttemptContext,
    record: &dyn AttemptRecord,
    writer: &Writer,
    baseline: &Baseline,
    prepared: &PreparedDelivery,
    sending: WriteOutcome,
    mut receipt: Receipt,
    observation: FinalObservation,
    elapsed: ElapsedTimes,
) -> (AttemptEnd, Option<LeftoverTemporary>) {
    let same_session = observation.same_session;
    let uncounted = observation.add_to(&mut receipt);
    if sending.publish.is_some() {
        uncounted.count_reported_refusal(&prepared.names, &mut receipt);
    }
    if receipt.look.as_ref().is_some_and(Listing::vanished_on_read) {
        record.attention(&read_back::attention(&prepared.expected.name)).await;
    }
    let contract = &context.bundle.manifest.contract;
    let publish = sending.publish.as_ref().map(|(form, answer)| (*form, answer));
    let evidence = [baseline.evidence.as_slice(), &[Evidence::Receipt(receipt.clone())]].concat();
    let verdict = |history: KeyHistory| {
        let facts = compare::facts(&OnRecord {
            expected: &prepared.expected,
            key: &context.job.delivery_key,
            attempt: &context.job.attempt.to_string(),
            contract,
            publish: compare::publish_of_the_attempt(publish, contract),
            evidence: &evidence,
            others: &history.others,
            attempts_past_the_fence: history.past_fence,
            looked_after: elapsed.since_began,
            looked_since_answer: elapsed.since_reply,
        });
        conclude_own(&facts, receipt.call.is_some())
    };
    // First assume the worst case, that the history of the delivery key is unreadable. If the delivery is Completed
    // even then, the real history need not be read.
    let mut conclusion = verdict(KeyHistory::unreadable());
    if !(matches!(conclusion, Conclusion::Completed(_)) && receipt.acknowledgments.is_empty()) {
        conclusion = verdict(record.history(&prepared.location).await.unwrap_or_else(|_| KeyHistory::unreadable()));
    }
    let gone = receipt.temporary.as_ref().filter(|look| look.found == Found::Absent && !contract.is_hidden());
    match (writer.upload_result(), gone) {
        // The upload succeeded and the host neither published nor removed the file, so the partner must have taken it.
        (Some(Ok(())), Some(gone)) if sending.publish.is_none() && same_session && owns_job(context, record).await => {
            conclusion = Conclusion::Unknown(WhyUnknown::TemporaryTaken);
            let advice =
                "agree on a name or folder that the partner ignores, and set `temporary` under [names] in partner.toml";
            record
                .attention(&format!("the temporary file {:?} vanished before it was published; {advice}", gone.at))
                .await;
        }
        // The server refused the upload, perhaps because its disk is full. The next job would fail in the same way.
        (Some(Err(RemoteError::Refused { .. })), _) => record.pause().await,
        _ => {}
    }
    if sending.publish.is_none()
        && let Some(why) = doubt_about_upload(context, record, writer, &receipt).await
    {
        conclusion = Conclusion::Unknown(why);
    }
    match writer.api_trouble() {
        Some(ApiTrouble::NeedsAttention(why)) => record.attention(why).await,
        Some(ApiTrouble::CompletedEarly(why)) => {
            if sending.publish.is_none() {
                conclusion = Conclusion::Unknown(WhyUnknown::TemporaryTaken);
            }
            record.attention(why).await;
        }
        Some(ApiTrouble::Passing) => record.pause().await,
        None => {}
    }
    // A refusal that is due to a missing temporary file concerns this attempt alone, not the destination.
    if let Some((form, Answer::Refused { code, text })) = publish
        && gone.is_none()
        && (RemoteError::Refused { code: *code, text: String::new() }).needs_attention()
    {
        let (who, hint) = if Refusal::of_code(*code) == Some(Refusal::Absent) {
            ("server", "; check that its folder exists")
        } else if form.has_temporary() {
            ("server", "; if the server locks new files to scan them, set `wait_before_publish_seconds`")
        } else {
            ("store", "")
        };
        record.attention(&format!("the {who} refused to create {:?}: {text}{hint}", prepared.expected.name)).await;
    }
    let seen_absent = receipt.temporary.as_ref().is_none_or(|look| look.found == Found::Absent);
    let should_remove = contract.may_remove_temporaries
        && (matches!(conclusion, Conclusion::NotDelivered(_))
            || (sending.publish.is_none() && context.job.replacement.is_some()))
        && !seen_absent;
    let leftover = writer
        .leftover()
        .filter(|_| should_remove)
        .map(|temporary| LeftoverTemporary { temporary, never_sent: sending.publish.is_none() });
    receipt.conclusion = Some(conclusion.code().to_owned());
    for why in receipt.unread.iter().chain(&receipt.not_understood) {
        tracing::warn!(job = %context.job.id, attempt = %context.job.attempt, why, "the partner's answers could not be read");
    }
    for said in receipt.acknowledgments.iter().filter(|said| !said.proves_arrival()) {
        tracing::warn!(job = %context.job.id, attempt = %context.job.attempt, answer = said.name, says = said.says, "the partner did not accept the file; `waybill job explain` says what to do");
    }
    for difference in &receipt.differences {
        tracing::warn!(job = %context.job.id, attempt = %context.job.attempt, difference, "the plugin's receipt differs from what the host saw");
    }
    let (receipt, completed) = (Evidence::Receipt(receipt), matches!(conclusion, Conclusion::Completed(_)));
    let recorded = if completed { record.append_before_end(&receipt) } else { record.append(&receipt) };
    if let Err(error) = recorded.await {
        // Completed needs recorded evidence. Without it the job is left to recovery, which checks the partner's server
        // itself.
        tracing::error!(job = %context.job.id, attempt = %context.job.attempt, %error, "the receipt could not be recorded");
        if completed {
            return (error.into(), None);
        }
    }
    (AttemptEnd::Delivered(DeliveryResult::Concluded(conclusion)), leftover)
}

/// Says why an upload to an API may have been imported although its commit was never sent. A reply to a stage can be lost
/// just when it would have said that the upload is complete, so only the status route can rule that out.
async fn doubt_about_upload(
    context: &AttemptContext,
    record: &dyn AttemptRecord,
    writer: &Writer,
    receipt: &Receipt,
) -> Option<WhyUnknown> {
    let api = context.bundle.manifest.api().filter(|api| !api.stage.is_empty())?;
    match UncommittedUpload::of(receipt.look.as_ref()?) {
        UncommittedUpload::Taken if api.asks_by_id() || owns_job(context, record).await => {
            if writer.api_trouble().is_none_or(|trouble| *trouble == ApiTrouble::Passing) {
                record.attention(COMPLETED_EARLY).await;
            }
            Some(WhyUnknown::TemporaryTaken)
        }
        UncommittedUpload::Unclear if api.can_ask_by(&writer.reply_fields()) => Some(WhyUnknown::LookFailed),
        UncommittedUpload::Taken | UncommittedUpload::NotTaken | UncommittedUpload::Unclear => None,
    }
}

/// Returns false after a takeover, since the new owner may have removed the temporary file.
async fn owns_job(context: &AttemptContext, record: &dyn AttemptRecord) -> bool {
    record.renew_now().await || !context.stop.lost().is_cancelled()
}
