//! `waybill job watch`: a job's history as it happens, until the outcome of its delivery is settled.
//!
//! It reads the same records as `explain`, at short intervals, so that it misses no event. When another job of the key
//! takes over, it goes on with that one.

use std::collections::HashSet;
use std::time::Duration;

use serde_json::json;
use tokio::time::{MissedTickBehavior, interval};
use waybill_api::requests::job_reads;
use waybill_operations::Action;
use waybill_operations::command_line::command;
use waybill_operations::explain::DeliveryState;
use waybill_rules::job::status::{Role, Status};

use crate::cli::arguments::OneJob;
use crate::cli::backend::{Backend, Session};
use crate::cli::output::{Ended, Output};

/// How often the records are read: often enough to seem immediate.
pub(super) const EVERY: Duration = Duration::from_millis(500);

pub(super) async fn watch(backend: &Backend, target: OneJob, output: Output) -> anyhow::Result<Ended> {
    follow(&backend.open(Role::Reader, &target.tenant, None).await?, target.job, output).await
}

/// Follows a job, and succeeds only if it or a replacement delivered the file.
pub(super) async fn until_delivered(session: &Session, job: String, output: Output) -> anyhow::Result<Ended> {
    let ended = follow(session, job.clone(), output).await?;
    let state = session.call(job_reads::JobEvents { job }).await?.delivery.state;
    Ok(if state == DeliveryState::Delivered {
        Ended::Done
    } else if state.is_settled() || ended == Ended::Refused {
        Ended::Refused
    } else {
        Ended::TryAgain
    })
}

async fn follow(session: &Session, mut followed: String, output: Output) -> anyhow::Result<Ended> {
    // One future for the whole watch: an interrupt while the records are read must not be missed.
    let mut interrupted = std::pin::pin!(tokio::signal::ctrl_c());
    let mut ticks = interval(EVERY);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut printed = HashSet::new();
    let mut last_status = String::new();
    loop {
        tokio::select! {
            caught = &mut interrupted => {
                caught?;
                return Ok(Ended::TryAgain);
            }
            _ = ticks.tick() => {}
        }
        let job_reads::JobProgress {
            job, state, stands: status, settled, waits_for_a_person, events, delivery, ..
        } = session.call(job_reads::JobEvents { job: followed.clone() }).await?;
        let is_over = settled && delivery.state.is_settled() && delivery.job == job.id;
        for line in events {
            if printed.insert((job.id, line.key.clone())) && !output.follow(&line, || line.to_string())? {
                return Ok(Ended::Done);
            }
        }

        // No event says what a queued job waits for, and a settled job's outcome is summed up in one sentence.
        if (settled || matches!(state.parse(), Ok(Status::Queued | Status::OutcomeUnknown)))
            && (is_over || without_digits(&status) != without_digits(&last_status))
        {
            let document =
                json!({ "kind": "Stands", "state": state, "settled": is_over, "text": status, "job": job.id });
            if !output.follow(&document, || format!("{state}: {status}"))? {
                return Ok(Ended::Done);
            }
            last_status = status;
        }
        if is_over {
            return Ok(Ended::Done);
        }
        if delivery.job != job.id {
            followed = delivery.job.to_string();
            last_status.clear();
            let text = format!("Following job {followed}, which has the same delivery key.");
            if !output.follow(&json!({ "kind": "Follows", "job": followed, "text": text }), || text.clone())? {
                return Ok(Ended::Done);
            }
        } else if waits_for_a_person {
            output.say(&format!("Only a person can settle it now: {}", command(&Action::Explain(job))))?;
            return Ok(Ended::Refused);
        }
    }
}

/// Removes the digits, so that a countdown does not count as a new status.
fn without_digits(status: &str) -> String {
    status.chars().filter(|character| !character.is_ascii_digit()).collect()
}
