//! The steps of a later check of the partner's server, which the code calls a "look".
//!
//! A later check observes what an attempt that has ended left on the server, combines that with the attempt's stored
//! evidence into facts for the verdict, and may remove its temporary file. Recovery, the reconciler and a replacement
//! that closes earlier attempts all use these steps.

use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;
use waybill_plugin::{CallError, PluginReport};
use waybill_remote::{Names, Reader, RemoteError, Session};
use waybill_rules::answers::AnswerResult;
use waybill_rules::api::ApiRefusal;
use waybill_rules::job::contract::Contract;
use waybill_rules::job::evidence::{Acknowledged, Answer, Evidence, Receipt};
use waybill_rules::job::facts::{FileFacts, Found};
use waybill_rules::job::on_record::{AttemptOnRecord, KeyHistory, Recorded};
use waybill_rules::job::trigger_receipt;
use waybill_rules::job::verdict::compare::{self, OnRecord};
use waybill_rules::job::verdict::{Publish, VerdictFacts, differences};

use super::acknowledgments::{self, AcknowledgmentFindings, AcknowledgmentQuery, UncountedAcknowledgments};
use super::old_acknowledgment;
use super::quoted_words::QuoteLookup;

/// What the verdict needs to know about the other attempts of a delivery key.
#[derive(Debug, Clone, Copy)]
pub struct OtherAttempts<'a> {
    /// The file that each other authorized attempt was to deliver, if it is known.
    pub expected: &'a [Option<FileFacts>],
    /// How many attempts of the key passed the publish fence, including the one that is being checked.
    pub past_the_fence: u32,
}

/// Returns the files of the attempts in `history`, except for the one attempt that was to deliver `own`.
pub(super) fn expected_of_others(history: &KeyHistory, own: &FileFacts) -> Vec<Option<FileFacts>> {
    let mut others = history.others.clone();
    if let Some(index) = others.iter().position(|other| other.as_ref() == Some(own)) {
        others.swap_remove(index);
    }
    others
}

/// Returns the names that the attempt used. The current manifest might give different ones.
pub fn recorded_names(attempt: &AttemptOnRecord, recorded: &Recorded, expected: &FileFacts) -> Names {
    let (key, id) = (&attempt.job.delivery_key, attempt.job.attempt.to_string());
    let agreed = [&recorded.then, &recorded.now];
    Names::on_record(&recorded.contract, agreed, recorded.temporary.clone(), &expected.name, key, &id)
}

/// Returns the read handle for a plugin. It cannot read a trigger whose removal is a receipt, because some servers remove
/// a file once it is read.
pub fn plugin_reader(session: &Session, names: &Arc<Names>, contract: &Contract) -> Reader {
    let receipts = contract.auxiliary.iter().filter(|file| file.removed_within().is_some());
    let receipts = receipts.filter_map(|file| file.name.mint(old_acknowledgment::name_parts(names)).ok());
    Reader::new(session.clone(), Arc::clone(names), CancellationToken::new()).never_reading(receipts.collect())
}

/// Reads the partner's acknowledgments of a recorded attempt.
pub async fn acknowledgments_of(
    session: &Session,
    names: &Arc<Names>,
    attempt: &AttemptOnRecord,
    recorded: &Recorded,
    lookup: &dyn QuoteLookup,
) -> AcknowledgmentFindings {
    let looks = attempt.evidence.iter().filter_map(Evidence::look);
    let ours: Vec<_> = looks.clone().flat_map(|look| look.auxiliary.clone()).collect();
    let Recorded { then, now, acknowledgments, .. } = recorded;
    let old = looks.clone().find_map(|look| look.old_answer.as_ref());
    let there = old_acknowledgment::still_old(session, acknowledgments.as_deref(), old).await;
    acknowledgments::read(
        session,
        names,
        AcknowledgmentQuery { then, now, there_before: there.as_deref(), ours: &ours, lookup },
    )
    .await
}

/// Observes the final name, the temporary name, the triggers that matter and the acknowledgments. Each result is written to
/// `observation` at once, so a caller that times out keeps the earlier ones.
pub async fn observe_attempt(
    session: &Session,
    names: &Arc<Names>,
    attempt: &AttemptOnRecord,
    recorded: &Recorded,
    lookup: &dyn QuoteLookup,
    read_back_up_to: u64,
    observation: &mut Receipt,
) -> UncountedAcknowledgments {
    observation.look = Some(session.observe(&names.final_name, read_back_up_to).await);
    if let Some(name) = &names.temporary {
        observation.temporary = Some(session.observe(name, 0).await);
    }
    let puts = attempt.evidence.iter().filter_map(Evidence::look).flat_map(|look| &look.auxiliary);
    let confirmed: Vec<_> = puts.filter(|put| put.answer == Answer::Acknowledged).map(|put| &put.name).collect();
    for file in &names.auxiliary {
        if attempt.fenced && file.trigger && !confirmed.contains(&&file.name) {
            observation.triggers.push(session.observe(&file.name, 0).await);
        }
    }
    for name in trigger_receipt::awaited_triggers(attempt, recorded) {
        observation.triggers.push(session.observe(&name, 0).await);
    }
    let uncounted = acknowledgments_of(session, names, attempt, recorded, lookup).await.add_to(observation);
    if let Some(receipt) = trigger_receipt::receipt(attempt, recorded, observation) {
        observation.count_answer(receipt);
    }
    if let Some(refusal) = failed_import(session, attempt, recorded, observation).filter(|one| one.kept_nothing) {
        observation.count_answer(by_status_route(attempt, AnswerResult::Refused, refusal.words));
    }
    uncounted
}

/// Returns what the API's status route reports about this attempt's import, if that import has failed.
pub fn failed_import(
    session: &Session,
    attempt: &AttemptOnRecord,
    recorded: &Recorded,
    observation: &Receipt,
) -> Option<ApiRefusal> {
    let refusal = ApiRefusal::seen_in(&observation.look.as_ref()?.found)?;
    // When the route is queried by delivery key, it may still describe the original job's import while a retry's commit
    // is in flight.
    let is_about_this_attempt = !session.fields().is_empty() || attempt.job.replacement.is_none();
    // After a refused commit the route tells nothing new, and counting its reply as an answer would cast doubt on that
    // outcome.
    let publish = compare::publish_on_record(attempt.publish_intended, &attempt.evidence, &recorded.contract)?;
    (is_about_this_attempt && !matches!(publish, Publish::Refused(_))).then_some(refusal)
}

/// Converts the status route's reply into the partner's answer to this attempt.
pub fn by_status_route(attempt: &AttemptOnRecord, result: AnswerResult, reason: Option<String>) -> Acknowledged {
    Acknowledged { reason, ..Acknowledged::of_attempt(attempt, "from the status route".to_owned(), result) }
}

/// Adds the plugin's report to the host's observation, with every difference between the two.
pub fn add_plugin_report(observation: &mut Receipt, observed: Result<PluginReport, CallError>) {
    match observed {
        Ok(reported) => {
            observation.reported = serde_json::to_value(&reported).ok();
            observation.differences.extend(differences::of_report(observation));
        }
        Err(error) => observation.call = Some(error.to_string()),
    }
}

/// Combines an attempt's stored evidence and a new observation into facts for the verdict. Returns `None` if the
/// attempt did not pass cutoff 2 and the publish fence. `looked_for` is the time since that evidence was read.
pub fn facts_after_look(
    attempt: &AttemptOnRecord,
    recorded: &Recorded,
    observation: &Receipt,
    others: OtherAttempts<'_>,
    looked_for: Duration,
) -> Option<VerdictFacts> {
    let expected = attempt.expected.as_ref()?;
    let publish = compare::publish_on_record(attempt.publish_intended, &attempt.evidence, &recorded.contract)
        .filter(|_| attempt.fenced)?;
    let mut evidence = attempt.evidence.clone();
    // A publish is sent only after the size was checked, so its reply proves the size even if the worker left no
    // receipt.
    let was_read_back = matches!(publish, Publish::Acknowledged(_)) && !recorded.then.is_hidden();
    let bytes_read_back = was_read_back.then_some(expected.bytes);
    evidence.push(Evidence::Observation(Receipt { bytes_read_back, ..observation.clone() }));
    Some(compare::facts(&OnRecord {
        expected,
        key: &attempt.job.delivery_key,
        attempt: &attempt.job.attempt.to_string(),
        contract: &recorded.contract,
        publish,
        evidence: &evidence,
        others: others.expected,
        attempts_past_the_fence: others.past_the_fence,
        looked_after: attempt.since_intended.unwrap_or(Duration::MAX).saturating_add(looked_for),
        looked_since_answer: attempt.since_settled,
    }))
}

/// Deletes the temporary file, unless the final name shows that the publish may have taken effect meanwhile. The caller
/// must have recorded the planned removal.
///
/// If the publish `overwrites`, the final name holds a file either way, and so does not prevent the removal.
pub async fn remove_unless_published(session: &Session, final_name: &str, temporary: &str, overwrites: bool) -> Answer {
    let still_absent = match session.stat(final_name).await {
        Ok(Found::Absent) => true,
        Ok(Found::Present(_) | Found::NotVisible { .. } | Found::Unknown { .. }) | Err(_) => false,
    };
    if !still_absent && !overwrites {
        return Answer::Refused {
            code: None,
            text: "not sent: the final name is no longer known to be free".to_owned(),
        };
    }
    remove_temporary(session, temporary).await
}

/// Deletes the temporary file and returns the server's reply.
pub async fn remove_temporary(session: &Session, temporary: &str) -> Answer {
    match session.remove(temporary).await {
        Ok(()) => Answer::Acknowledged,
        Err(RemoteError::Refused { code, text }) => Answer::Refused { code, text },
        Err(RemoteError::NotSent { why }) => Answer::Refused { code: None, text: format!("not sent: {why}") },
        Err(error) => Answer::Unanswered { why: error.to_string() },
    }
}
