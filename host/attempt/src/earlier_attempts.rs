//! What a replacement does about earlier attempts of its key that may still bring their file: it closes them, or it sends
//! nothing.
//!
//! It acts before its own baseline, so that the baseline lists anew what the fencing left. An attempt is closed by removing
//! its temporary file, by the reconciler's rules and under the same lease: only where the contract gives leave, never
//! while a file shows under the final name, and with "removal intended" on record first. What cannot be closed so demands
//! the words of the replacement's creator; without them nothing is sent.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use uuid::Uuid;
use waybill_remote::Session;
use waybill_rules::job::evidence::Receipt;
use waybill_rules::job::on_record::{AttemptOnRecord, KeyHistory, Recorded};
use waybill_rules::job::verdict::{Leave, worth_removing};

use super::context::AttemptContext;
use super::later_look::{OtherAttempts, facts_after_look, observe_attempt, recorded_names, remove_unless_published};
use super::record::{AttemptRecord, EarlierAttempt, FinalNameLocation, RecordError};

/// How long a reconciler that looks at the same attempt is waited for.
const LEASE_WITHIN: Duration = Duration::from_secs(20);
const ASK_AGAIN_AFTER: Duration = Duration::from_millis(500);

/// True if a temporary file was asked away. An error says why nothing may be sent.
pub(super) async fn close(
    context: &AttemptContext,
    record: &dyn AttemptRecord,
    session: &Session,
    place: &FinalNameLocation,
) -> Result<bool, String> {
    if context.job.replacement.is_none() {
        return Ok(false);
    }
    let began = Instant::now();
    let open = record.earlier_arrivals(true).await.map_err(|error| unreadable(&error))?;
    let history = record.history(place).await.unwrap_or_else(|_| KeyHistory::unreadable());
    let mut removed = false;
    for attempt in open.iter().filter(|earlier| earlier.status.is_terminal()) {
        removed |=
            fence(context, record, session, attempt, &history, began).await.map_err(|error| unreadable(&error))?;
    }
    let open = record.open_earlier_attempts().await.map_err(|error| unreadable(&error))?;
    if open.is_empty() { Ok(removed) } else { Err(still_open(&open)) }
}

/// Removes the temporary file of one attempt, if the rules allow it.
async fn fence(
    context: &AttemptContext,
    record: &dyn AttemptRecord,
    session: &Session,
    earlier: &AttemptOnRecord,
    history: &KeyHistory,
    began: Instant,
) -> Result<bool, RecordError> {
    let Some(expected) = &earlier.expected else { return Ok(false) };
    let manifest = &context.bundle.manifest;
    let recorded = Recorded::of(earlier, &manifest.contract, &context.destination.digests.contract);
    let Some(temporary) = &recorded.temporary else { return Ok(false) };
    let names = Arc::new(recorded_names(earlier, &recorded, expected));
    let mut observation = Receipt::default();
    // Only an overwrite needs the checksum. Otherwise any file under the final name forbids the removal.
    let overwrites = earlier.publish_intended.is_some_and(waybill_rules::job::evidence::PublishForm::overwrites);
    let read_back = if overwrites { manifest.limits.read_back_bytes() } else { 0 };
    observe_attempt(session, &names, earlier, &recorded, read_back, &mut observation).await;
    // The history is this replacement's; the earlier attempt is one of its others.
    let mut expected_of_others = history.others.clone();
    if let Some(own) = expected_of_others.iter().position(|other| other.as_ref() == Some(expected)) {
        expected_of_others.swap_remove(own);
    }
    let others = OtherAttempts { expected: &expected_of_others, past_the_fence: history.past_fence };
    let Some(facts) = facts_after_look(earlier, &recorded, &observation, others, began.elapsed()) else {
        return Ok(false);
    };
    let leave = Leave {
        may_remove_temporaries: recorded.contract.may_remove_temporaries,
        one_name_space: recorded.contract.one_name_space,
    };
    if !worth_removing(&facts, leave) {
        return Ok(false);
    }
    let Some(look) = intended(record, earlier, temporary).await? else { return Ok(false) };
    let answer = remove_unless_published(session, &expected.name, temporary, facts.publish_overwrites()).await;
    tracing::info!(
        job = %context.job.id, attempt = %context.job.attempt, earlier_job = %earlier.job.id, earlier_attempt = %earlier.job.attempt, temporary,
        ?answer, "removal of an earlier attempt's temporary file"
    );
    record.removal_answered(earlier, look, temporary, &answer).await?;
    Ok(true)
}

/// Has the intention recorded, under the attempt's look. A reconciler that holds the look is soon done with it.
async fn intended(
    record: &dyn AttemptRecord,
    earlier: &AttemptOnRecord,
    temporary: &str,
) -> Result<Option<Uuid>, RecordError> {
    let began = Instant::now();
    loop {
        let look = record.intend_removal(earlier, temporary).await?;
        if look.is_some() || began.elapsed() >= LEASE_WITHIN {
            return Ok(look);
        }
        tokio::time::sleep(ASK_AGAIN_AFTER).await;
    }
}

fn still_open(open: &[EarlierAttempt]) -> String {
    let jobs: Vec<String> = open.iter().map(|earlier| earlier.job.to_string()).collect();
    format!(
        "an earlier attempt with this delivery key may still deliver its file (job {}): its temporary file could not be removed, and nobody has stated that it can no longer upload",
        jobs.join(", ")
    )
}

fn unreadable(error: &RecordError) -> String {
    format!("the earlier attempts of this delivery key could not be read or closed: {error}")
}
