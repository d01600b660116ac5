//! Before a replacement sends anything, it closes the earlier attempts of its delivery key that may still deliver their
//! file. Otherwise the partner could get both files.
//!
//! An attempt is closed by removing its temporary file, by the reconciler's rules and under the reconciliation lease:
//! only if the contract allows it, never after its publish may have taken effect, and with the planned removal recorded
//! first. If an attempt cannot be closed, nothing is sent, unless the replacement's creator has stated that it can no
//! longer upload.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use uuid::Uuid;
use waybill_remote::Session;
use waybill_rules::job::evidence::Receipt;
use waybill_rules::job::on_record::{AttemptOnRecord, KeyHistory, Recorded};
use waybill_rules::job::verdict::{RemovalPermission, worth_removing};

use super::context::AttemptContext;
use super::later_look::{
    OtherAttempts, expected_of_others, facts_after_look, observe_attempt, recorded_names, remove_unless_published,
};
use super::quoted_words::RecordLookup;
use super::record::{AttemptRecord, EarlierAttempt, FinalNameLocation, RecordError};

/// How long to wait for a reconciliation lease that a reconciler holds.
const LEASE_TIMEOUT: Duration = Duration::from_secs(20);
const LEASE_POLL: Duration = Duration::from_millis(500);

/// Returns true if it tried to remove a temporary file. An error says why nothing may be sent.
pub(super) async fn close(
    context: &AttemptContext,
    record: &dyn AttemptRecord,
    session: &Session,
    location: &FinalNameLocation,
) -> Result<bool, String> {
    if context.job.replacement.is_none() {
        return Ok(false);
    }
    let began = Instant::now();
    let open = record.earlier_arrivals(true).await.map_err(|error| unreadable(&error))?;
    let history = record.history(location).await.unwrap_or_else(|_| KeyHistory::unreadable());
    let mut removed = false;
    for attempt in open.iter().filter(|earlier| earlier.status.is_terminal()) {
        removed |=
            close_one(context, record, session, attempt, &history, began).await.map_err(|error| unreadable(&error))?;
    }
    let open = record.open_earlier_attempts().await.map_err(|error| unreadable(&error))?;
    if open.is_empty() { Ok(removed) } else { Err(still_open(&open)) }
}

/// Removes the temporary file of one attempt if the rules allow it. Returns true if it tried.
async fn close_one(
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
    let lookup = RecordLookup { record, job: earlier.job.id };
    observe_attempt(session, &names, earlier, &recorded, &lookup, read_back, &mut observation).await;
    if let Some(answer) = record.answer_to(earlier).await? {
        observation.count_answer(answer);
    }
    let others = OtherAttempts { expected: &expected_of_others(history, expected), past_the_fence: history.past_fence };
    let Some(facts) = facts_after_look(earlier, &recorded, &observation, others, began.elapsed()) else {
        return Ok(false);
    };
    let permission = RemovalPermission {
        may_remove_temporaries: recorded.contract.may_remove_temporaries,
        one_name_space: recorded.contract.one_name_space,
    };
    if !worth_removing(&facts, permission) {
        return Ok(false);
    }
    let Some(lease) = record_planned_removal(record, earlier, temporary).await? else { return Ok(false) };
    let answer = remove_unless_published(session, &expected.name, temporary, facts.publish_overwrites()).await;
    tracing::info!(
        job = %context.job.id, attempt = %context.job.attempt, earlier_job = %earlier.job.id, earlier_attempt = %earlier.job.attempt, temporary,
        ?answer, "removal of an earlier attempt's temporary file"
    );
    record.removal_answered(earlier, lease, temporary, &answer).await?;
    Ok(true)
}

/// Records the planned removal under the reconciliation lease, and returns the lease's token. It retries for a while,
/// because a reconciler holds the lease only briefly.
async fn record_planned_removal(
    record: &dyn AttemptRecord,
    earlier: &AttemptOnRecord,
    temporary: &str,
) -> Result<Option<Uuid>, RecordError> {
    let began = Instant::now();
    loop {
        let lease = record.intend_removal(earlier, temporary).await?;
        if lease.is_some() || began.elapsed() >= LEASE_TIMEOUT {
            return Ok(lease);
        }
        tokio::time::sleep(LEASE_POLL).await;
    }
}

fn still_open(open: &[EarlierAttempt]) -> String {
    let jobs: Vec<String> = open.iter().map(|earlier| earlier.job.to_string()).collect();
    format!(
        "an earlier attempt with this delivery key may still deliver its file (job {}): its temporary file could not \
         be removed, and nobody has confirmed that it can no longer upload",
        jobs.join(", ")
    )
}

fn unreadable(error: &RecordError) -> String {
    format!("the earlier attempts of this delivery key could not be read or closed: {error}")
}
