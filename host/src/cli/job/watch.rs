//! `waybill job watch`: a job's history as it happens, until the outcome is settled.
//!
//! It reads the same records as `explain`, at short intervals, so that it misses no event.

use std::collections::HashSet;
use std::time::Duration;

use serde_json::json;
use tokio::time::{MissedTickBehavior, interval};
use waybill_operations::command_line::command;
use waybill_operations::{Action, JobRef, jobs, words};
use waybill_rules::job::model::Job;
use waybill_rules::job::status::Status;
use waybill_store::Pool;

use crate::cli::Ended;
use crate::cli::arguments::OneJob;
use crate::cli::output::Output;

/// How often the records are read: often enough to seem immediate.
const EVERY: Duration = Duration::from_millis(500);

pub(super) async fn watch(pool: &Pool, target: &OneJob, output: Output) -> anyhow::Result<Ended> {
    follow(pool, target.resolve(pool).await?, output).await
}

/// Follows a job, and is done only if its file was delivered.
pub(super) async fn until_delivered(pool: &Pool, job: JobRef, output: Output) -> anyhow::Result<Ended> {
    let ended = follow(pool, job, output).await?;
    let job = jobs::record(pool, job).await?.job;
    Ok(if job.status == Status::Completed {
        Ended::Done
    } else if is_settled(&job) || ended == Ended::Refused {
        Ended::Refused
    } else {
        Ended::TryAgain
    })
}

async fn follow(pool: &Pool, job: JobRef, output: Output) -> anyhow::Result<Ended> {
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
        let record = jobs::record(pool, job).await?;
        let settled = is_settled(&record.job);
        for line in record.timeline() {
            if printed.insert(line.key.clone()) && !output.follow(&line, || line.to_string())? {
                return Ok(Ended::Done);
            }
        }
        let status = record.status();
        let state = words::state(record.job.status, record.job.failure_reason);
        // No event says what a queued job waits for, and a settled job's outcome is summed up in one sentence.
        if (settled || record.job.status == Status::Queued || record.job.status == Status::OutcomeUnknown)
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
        if record.waits_for_a_person() {
            output.say(&format!("Only a person can settle it now: {}", command(&Action::Explain(job))))?;
            return Ok(Ended::Refused);
        }
    }
}

/// A countdown alone is no new status.
fn without_digits(status: &str) -> String {
    status.chars().filter(|character| !character.is_ascii_digit()).collect()
}

/// True once nothing but a person's correction can change the outcome.
const fn is_settled(job: &Job) -> bool {
    match job.status {
        Status::Canceled | Status::Rejected | Status::Stopped | Status::Failed | Status::Completed => true,
        Status::Queued | Status::Running | Status::Delivering | Status::OutcomeUnknown => false,
    }
}
