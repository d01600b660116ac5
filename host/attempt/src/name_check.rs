//! Checks what is under the file's final name on the partner's server, and decides whether the attempt may send.
//!
//! This happens before the authorization to send (cutoff 2), and again after it. For a replacement, it also checks
//! whether the file of an earlier attempt has arrived.
//!
//! What the partner says about an earlier file is an [`Acceptance`]. `Tied` means that the partner has accepted that
//! very attempt or its content, and not merely something with the same delivery key. It is also used here when an
//! answer or the API shows that the partner has the file. A "receipt" in this file is the partner's confirmation that a
//! file was received, which says nothing about its rows.

use std::sync::Arc;
use std::time::Duration;

use waybill_remote::Session;
use waybill_rules::api::{
    ApiRefusal, ApiTerms, COMPLETE_UPLOAD, DELIVERY, UncommittedUpload, commit_got_an_error, shows_only_a_size,
};
use waybill_rules::job::evidence::{Acknowledged, Evidence, Receipt};
use waybill_rules::job::evidence_codes::NO_ID_YET;
use waybill_rules::job::facts::{FileFacts, Found, Listing};
use waybill_rules::job::on_record::{AttemptOnRecord, KeyHistory, Recorded};
use waybill_rules::job::read_back;
use waybill_rules::job::remedy::Remedy;
use waybill_rules::job::status::Status;
use waybill_rules::job::trigger_receipt;
use waybill_rules::job::verdict::compare::OnRecord;
use waybill_rules::job::verdict::{Acceptance, Intent, Publish, SendDecision, before_sending, compare};

use super::context::AttemptContext;
use super::later_look::{acknowledgments_of, expected_of_others, recorded_names};
use super::quoted_words::RecordLookup;
use super::record::{AttemptRecord, FinalNameLocation, RecordError, ReleaseReason};

/// An observation of the final name, and the decision that follows from it.
pub(super) struct FinalNameCheck {
    pub observation: Listing,
    pub decision: SendDecision,
    /// Why no decision was possible, if the reason is not in the observation itself.
    unclear: Option<String>,
}

/// Returns true if a file under the final name may be one of ours, so that [`check`] has to read it. For an original
/// job whose name is not reused, any file there is in the way.
pub(super) fn compares_files(context: &AttemptContext) -> bool {
    context.job.replacement.is_some() || context.bundle.manifest.contract.names_reused
}

/// Reads what [`check`] needs to know about other attempts.
pub(super) async fn history(
    context: &AttemptContext,
    record: &dyn AttemptRecord,
    location: &FinalNameLocation,
) -> Result<KeyHistory, RecordError> {
    if !compares_files(context) {
        return Ok(KeyHistory::default());
    }
    record.history(location).await
}

/// Observes the final name and decides whether to send.
pub(super) async fn check(
    context: &AttemptContext,
    record: &dyn AttemptRecord,
    session: &Session,
    final_name: &str,
    history: &KeyHistory,
) -> FinalNameCheck {
    let up_to = if compares_files(context) { context.bundle.manifest.limits.read_back_bytes() } else { 0 };
    let mut observation = session.observe(final_name, up_to).await;
    // An API that is queried by delivery key still reports the failed import that this job replaces. That report must
    // not block the replacement.
    if context.job.replacement.is_some() && ApiRefusal::seen_in(&observation.found).is_some() {
        observation.found = Found::Absent;
    }
    // Reading the file made it vanish. The name is free now, but the partner may or may not have that file.
    if observation.vanished_on_read() {
        let why = read_back::attention(final_name);
        record.attention(&why).await;
        return FinalNameCheck {
            decision: SendDecision::CannotTell,
            observation,
            unclear: Some(format!("Nothing was sent, because {why}.")),
        };
    }
    let replacement = context.job.replacement.as_ref();
    let intent = match replacement {
        None => Intent::Original,
        Some(replacement) => Intent::Replacement { overwrite_agreed: replacement.overwrite_agreed },
    };
    let contract = &context.bundle.manifest.contract;
    let earlier = match earlier_files(context, record, session, final_name, history).await {
        Ok(earlier) => earlier,
        Err(why) => {
            let unclear =
                Some(format!("The partner's answers about the original could not be read ({why}); nothing was sent."));
            return FinalNameCheck { decision: SendDecision::CannotTell, observation, unclear };
        }
    };
    let decide = |file, said| {
        before_sending(&compare::before(&observation, intent, file, said, history.last.as_ref(), contract))
    };
    // Each earlier file leads to a decision, and the most cautious one wins.
    let decision =
        earlier.iter().map(|(file, said)| decide(file.as_ref(), *said)).max_by_key(|decision| match decision {
            // `GoOver` sends too, and overwrites the file under the final name.
            SendDecision::Go | SendDecision::GoOver => 0,
            SendDecision::FinalNameOccupied => 1,
            SendDecision::CannotTell => 2,
            SendDecision::OriginalDelivered => 3,
        });
    FinalNameCheck { decision: decision.unwrap_or_else(|| decide(None, Acceptance::None)), observation, unclear: None }
}

/// Lists the files of earlier attempts that may have arrived, each with what the partner's acknowledgments say about
/// it. An upload that an API has completed without its commit is listed too, without a file.
async fn earlier_files(
    context: &AttemptContext,
    record: &dyn AttemptRecord,
    session: &Session,
    final_name: &str,
    history: &KeyHistory,
) -> Result<Vec<(Option<FileFacts>, Acceptance)>, String> {
    let mut files = Vec::new();
    if context.job.replacement.is_none() {
        return Ok(files);
    }
    // `false` asks for all attempts whose file may have arrived, and not only those whose publish may still take
    // effect.
    for earlier in record.earlier_arrivals(false).await.map_err(|error| error.to_string())? {
        let Some(expected) = &earlier.expected else { continue };
        let acceptance = acceptance_of(context, record, session, history, &earlier, expected).await?;
        files.push((Some(expected.clone()), acceptance));
    }
    // Such an API reports on an upload only under the id that it gave to it, so each earlier upload is looked up.
    if context.bundle.manifest.api().is_some_and(ApiTerms::asks_by_id) {
        for ids in record.uncommitted_uploads().await.map_err(|error| error.why)? {
            let look = session.clone().with_fields(ids).observe(final_name, 0).await;
            match (UncommittedUpload::of(&look), look.found) {
                (UncommittedUpload::Taken, _) => files.push((None, Acceptance::Tied)),
                (UncommittedUpload::Unclear, Found::Unknown { why }) => return Err(why),
                (UncommittedUpload::Unclear | UncommittedUpload::NotTaken, _) => {}
            }
        }
    }
    Ok(files)
}

/// Reads the partner's acknowledgments of an earlier attempt. It fails if they are unreadable or ambiguous: the partner
/// may have accepted that file, so nothing may be sent.
async fn acceptance_of(
    context: &AttemptContext,
    record: &dyn AttemptRecord,
    session: &Session,
    history: &KeyHistory,
    earlier: &AttemptOnRecord,
    expected: &FileFacts,
) -> Result<Acceptance, String> {
    let contract = &context.bundle.manifest.contract;
    let recorded = Recorded::of(earlier, contract, &context.destination.digests.contract);
    let names = Arc::new(recorded_names(earlier, &recorded, expected));
    // The verdict of the partner's answers comes in the form of an acknowledgment, so that both can be weighed
    // together.
    let answer = record.answer_to(earlier).await.map_err(|error| error.why)?;
    // The partner has acted on rows of that file, whatever another of its files says. They must not arrive twice.
    if answer.as_ref().is_some_and(|answer| answer.proves_arrival() && !answer.is_only_a_receipt()) {
        return Ok(Acceptance::Tied);
    }
    // An import that was refused as a whole is still there, but the partner has none of its rows.
    let is_refused = answer.as_ref().is_some_and(|answer| !answer.proves_arrival());
    if !is_refused && context.bundle.manifest.api().is_some_and(|api| api.asks_by_id() || api.compares_sizes()) {
        let ids = record.reply_ids(earlier.job.id).await.map_err(|error| error.why)?;
        let look = session.clone().with_fields(ids).observe(&expected.name, 0).await;
        // The bytes of an upload stay on the server after its import has failed.
        let has_failed = shows_only_a_size(&look) && commit_got_an_error(&earlier.evidence);
        match look.found {
            Found::Present(_) if !has_failed => return Ok(Acceptance::Tied),
            Found::Unknown { why } => return Err(why),
            Found::Present(_) | Found::Absent | Found::NotVisible { .. } => {}
        }
    }
    let lookup = RecordLookup { record, job: earlier.job.id };
    let mut findings = acknowledgments_of(session, &names, earlier, &recorded, &lookup).await;
    if let Some(why) = findings.unread {
        return Err(why);
    }
    // `said` has the acknowledgments that count as evidence, and `doubtful` those that may be about another delivery.
    findings.said.extend(answer.filter(|answer| !is_overruled(earlier, answer)));
    findings.said.extend(removed_trigger(session, earlier, &recorded).await?);
    // `compare::acceptance` reads only `expected`, `key`, `attempt`, `others` and `attempts_past_the_fence`. The other
    // fields only fill the struct. In particular, `NeverSent` does not claim that the earlier file was never sent.
    let on_record = OnRecord {
        expected,
        key: &names.key,
        attempt: &names.attempt,
        contract: &recorded.contract,
        publish: Publish::NeverSent,
        evidence: &[],
        others: &expected_of_others(history, expected),
        // An acceptance of the key stops a replacement, whichever earlier attempt it is about.
        attempts_past_the_fence: 1,
        looked_after: Duration::MAX,
        looked_since_answer: Duration::ZERO,
    };
    // `is_of_the_delivery` is false for a refusal, a report of a duplicate, or an acceptance of other content. If only
    // a doubtful acknowledgment accepts the file, the partner may have it, so the result is an error.
    let doubtful = findings.doubtful.iter().find(|one| compare::acceptance(&on_record, &[one]).is_of_the_delivery());
    match (compare::acceptance(&on_record, &findings.said.iter().collect::<Vec<_>>()), doubtful) {
        (acceptance, Some(answer)) if !acceptance.is_of_the_delivery() => Err(format!(
            "{:?} may be an acceptance of the original delivery, but the contract was different when that was sent, \
             or the file may have been there before, or it matches several deliveries",
            answer.name
        )),
        (acceptance, _) => Ok(acceptance),
    }
}

/// True if a person has overruled this acknowledgment: it only confirms receipt, and they knew of it when they recorded
/// that the partner does not have the file.
fn is_overruled(earlier: &AttemptOnRecord, answer: &Acknowledged) -> bool {
    // `weighed` is the number of evidence entries that existed when a person last recorded the outcome.
    let mut weighed = earlier.evidence.iter().take(earlier.weighed).filter_map(Evidence::look);
    earlier.status == Status::Failed
        && answer.is_only_a_receipt()
        && weighed.any(|look| look.acknowledgments.contains(answer))
}

/// Returns a receipt for an earlier attempt if the partner has removed its trigger file. It fails if the server does
/// not show whether they have.
async fn removed_trigger(
    session: &Session,
    earlier: &AttemptOnRecord,
    recorded: &Recorded,
) -> Result<Option<Acknowledged>, String> {
    let mut observation = Receipt::default();
    for name in trigger_receipt::awaited_triggers(earlier, recorded) {
        let look = session.observe(&name, 0).await;
        if let Found::Unknown { why } | Found::NotVisible { why } = &look.found {
            return Err(format!("its trigger {name:?} cannot be checked: {why}"));
        }
        observation.triggers.push(look);
    }
    Ok(trigger_receipt::receipt(earlier, recorded, &observation))
}

impl FinalNameCheck {
    /// Says how the job returns to the queue when no decision was possible. A doubt about a replacement's original
    /// concerns this job alone, so it does not mark the destination as unreachable.
    pub fn release_reason(&self, session: &Session) -> ReleaseReason {
        let why = self.cause();
        if self.unclear.is_some() && session.is_usable() {
            ReleaseReason::Host { why, remedy: Remedy::AnotherAttempt }
        } else {
            ReleaseReason::LookFailed { why }
        }
    }

    /// Describes the decision and the observation for an operator.
    pub fn cause(&self) -> String {
        if let Some(unclear) = &self.unclear {
            return unclear.clone();
        }
        let seen = match &self.observation.found {
            Found::Absent => "no file".to_owned(),
            Found::Present(entry) if entry.kind == DELIVERY => {
                return format!("{} The API's status route says that it has this delivery.", self.decision.sentence());
            }
            Found::Present(entry) if entry.kind == COMPLETE_UPLOAD => "a complete upload".to_owned(),
            Found::Present(entry) => {
                entry.bytes.map_or_else(|| "a file".to_owned(), |bytes| format!("a file of {bytes} bytes"))
            }
            Found::NotVisible { why } if why == NO_ID_YET.text => return self.decision.sentence().to_owned(),
            Found::NotVisible { why } if ApiRefusal::seen_in(&self.observation.found).is_some() => {
                format!("an earlier import ({why})")
            }
            Found::NotVisible { why } => format!("nothing, because the server does not allow the check ({why})"),
            Found::Unknown { why } => format!("nothing conclusive ({why})"),
        };
        format!("{} At {:?} the host found {seen}.", self.decision.sentence(), self.observation.at)
    }
}
