//! `waybill job watch`: a job's history as it happens, until the outcome is settled.
//!
//! It reads the same records as `explain`, at short intervals, so that it misses no event.

use std::collections::HashSet;
use std::time::Duration;

use serde_json::json;
use tokio::time::{MissedTickBehavior, interval};
use waybill_api::requests::job_reads;
use waybill_operations::Action;
use waybill_operations::command_line::command;
use waybill_rules::job::status::{Role, Status};

use crate::cli::arguments::OneJob;
use crate::cli::backend::{Backend, Session};
use crate::cli::output::{Ended, Output};

/// How often the records are read: often enough to seem immediate.
pub(super) const EVERY: Duration = Duration::from_millis(500);

pub(super) async fn watch(backend: &Backend, target: OneJob, output: Output) -> anyhow::Result<Ended> {
    follow(&backend.open(Role::Reader, &target.tenant, None).await?, target.job, output).await
}

/// Follows a job, and is done only if its file was delivered.
pub(super) async fn until_delivered(session: &Session, job: String, output: Output) -> anyhow::Result<Ended> {
    let ended = follow(session, job.clone(), output).await?;
    let progress = session.call(job_reads::JobEvents { job }).await?;
    Ok(if progress.state == Status::Completed.as_str() {
        Ended::Done
    } else if progress.settled || ended == Ended::Refused {
        Ended::Refused
    } else {
        Ended::TryAgain
    })
}

async fn follow(session: &Session, job: String, output: Output) -> anyhow::Result<Ended> {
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
        let job_reads::JobProgress { job, state, stands: status, settled, waits_for_a_person, events, .. } =
            session.call(job_reads::JobEvents { job: job.clone() }).await?;
        for line in events {
            if printed.insert(line.key.clone()) && !output.follow(&line, || line.to_string())? {
                return Ok(Ended::Done);
            }
        }

        // No event says what a queued job waits for, and a settled job's outcome is summed up in one sentence.
        if (settled || matches!(state.parse(), Ok(Status::Queued | Status::OutcomeUnknown)))
            && without_digits(&status) != without_digits(&last_status)
        {
            let document = json!({ "kind": "Stands", "state": state, "settled": settled, "text": status });
            if !output.follow(&document, || format!("{state}: {status}"))? {
                return Ok(Ended::Done);
            }
            last_status = status;
        }
        if settled {
            return Ok(Ended::Done);
        }
        if waits_for_a_person {
            output.say(&format!("Only a person can settle it now: {}", command(&Action::Explain(job))))?;
            return Ok(Ended::Refused);
        }
    }
}

/// A countdown alone is no new status.
fn without_digits(status: &str) -> String {
    status.chars().filter(|character| !character.is_ascii_digit()).collect()
}
