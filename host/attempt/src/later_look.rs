//! A look at an earlier attempt by somebody else than its worker: the host's own looks, the facts that follow from them
//! and from the record, and the one request by which a silent attempt's temporary file is asked away.
//!
//! For recovery, for the reconciler, and for a replacement that closes what came before it.

use std::sync::Arc;
use std::time::Duration;

use waybill_plugin::{CallError, Reported};
use waybill_remote::{self as remote, Names, RemoteError, Session};
use waybill_rules::job::evidence::{Answer, Evidence, Receipt};
use waybill_rules::job::facts::{FileFacts, Found};
use waybill_rules::job::on_record::{AttemptOnRecord, Recorded};
use waybill_rules::job::verdict::compare::{self, OnRecord};
use waybill_rules::job::verdict::{Facts, Publish, differences};

use super::final_look::{AnswerQuery, PartnerAnswers, UncountedAcknowledgments, answered};
use super::old_answer;

/// What is recorded of the other attempts of a key, as far as evidence is weighed by it.
#[derive(Debug, Clone, Copy)]
pub struct OtherAttempts<'a> {
    /// What each other authorized attempt was to deliver; `None` where it is not known.
    pub expected: &'a [Option<FileFacts>],
    /// Attempts of the key that passed the publish fence, the one that is looked at included.
    pub past_the_fence: u32,
}

/// The names to look at: those of the attempt, not those that the manifest of now would mint.
pub fn recorded_names(attempt: &AttemptOnRecord, recorded: &Recorded, expected: &FileFacts) -> Names {
    let (key, id) = (&attempt.job.delivery_key, attempt.job.attempt.to_string());
    let agreed = [&recorded.then, &recorded.now];
    Names::on_record(&recorded.contract, agreed, recorded.temporary.clone(), &expected.name, key, &id)
}

/// What the partner's answers say of an attempt on record.
pub async fn answers_to(
    session: &Session,
    names: &Arc<Names>,
    attempt: &AttemptOnRecord,
    recorded: &Recorded,
) -> PartnerAnswers {
    let looks = attempt.evidence.iter().filter_map(Evidence::look);
    let ours: Vec<_> = looks.clone().flat_map(|look| look.auxiliary.clone()).collect();
    let Recorded { then, now, acknowledgments, .. } = recorded;
    let old = looks.clone().find_map(|look| look.old_answer.as_ref());
    let there = old_answer::still_old(session, acknowledgments.as_deref(), old).await;
    answered(session, names, AnswerQuery { then, now, there_before: there.as_deref(), ours: &ours }).await
}

/// Looks at final name, temporary name and acknowledgments, one after the other: what was looked at stands in `observation`,
/// should the rest take too long.
pub async fn observe_attempt(
    session: &Session,
    names: &Arc<Names>,
    attempt: &AttemptOnRecord,
    recorded: &Recorded,
    read_back_up_to: u64,
    observation: &mut Receipt,
) -> UncountedAcknowledgments {
    observation.look = Some(remote::look(session, &names.final_name, read_back_up_to).await);
    if let Some(name) = &names.temporary {
        observation.temporary = Some(remote::look(session, name, 0).await);
    }
    let puts = attempt.evidence.iter().filter_map(Evidence::look).flat_map(|look| &look.auxiliary);
    let confirmed: Vec<_> = puts.filter(|put| put.answer == Answer::Acknowledged).map(|put| &put.name).collect();
    for file in &names.auxiliary {
        if attempt.fenced && file.trigger && !confirmed.contains(&&file.name) {
            observation.triggers.push(remote::look(session, &file.name, 0).await);
        }
    }
    answers_to(session, names, attempt, recorded).await.add_to(observation)
}

/// Sets beside the host's look what the plugin says that it observed, and names every difference.
pub fn add_plugin_report(observation: &mut Receipt, observed: Result<Reported, CallError>) {
    match observed {
        Ok(reported) => {
            observation.reported = serde_json::to_value(&reported).ok();
            observation.differences.extend(differences::of_report(observation));
        }
        Err(error) => observation.call = Some(error.to_string()),
    }
}

/// The facts of an attempt on record after a look; `None` without a publish fence, or without what cutoff 2 recorded.
/// `looked_for`: how long ago the record was read.
pub fn facts_after_look(
    attempt: &AttemptOnRecord,
    recorded: &Recorded,
    observation: &Receipt,
    others: OtherAttempts<'_>,
    looked_for: Duration,
) -> Option<Facts> {
    let expected = attempt.expected.as_ref()?;
    let publish = compare::publish_on_record(attempt.publish_intended, &attempt.evidence, &recorded.contract)
        .filter(|_| attempt.fenced)?;
    let mut evidence = attempt.evidence.clone();
    // A publish is sent only after the size was read back, so its answer shows that too, should the worker have left no receipt.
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

/// Asks a temporary file away whose removal is worth it and whose intention is on record. It looks at the final name
/// once more: the publish may have taken effect since. `overwrites`: an agreed overwrite in one step has its file from
/// before there, so only the temporary tells.
pub async fn remove_unless_published(session: &Session, final_name: &str, temporary: &str, overwrites: bool) -> Answer {
    let still_absent = match session.stat(final_name).await {
        Ok(Found::Absent) => true,
        Ok(Found::Present(_) | Found::NotVisible { .. } | Found::Unknown { .. }) | Err(_) => false,
    };
    if !still_absent && !overwrites {
        return Answer::Refused { code: None, text: "not sent: the final name is no longer seen absent".to_owned() };
    }
    remove_temporary(session, temporary).await
}

/// Asks for the removal of a temporary file, whatever else is there.
pub async fn remove_temporary(session: &Session, temporary: &str) -> Answer {
    match session.remove(temporary).await {
        Ok(()) => Answer::Acknowledged,
        Err(RemoteError::Refused { code, text }) => Answer::Refused { code, text },
        Err(RemoteError::NotSent { why }) => Answer::Refused { code: None, text: format!("not sent: {why}") },
        Err(error) => Answer::Unanswered { why: error.to_string() },
    }
}
