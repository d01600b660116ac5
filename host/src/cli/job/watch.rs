//! `waybill job watch` and `job create --wait`: a job's history as it happens, until the outcome of its delivery is settled.
//!
//! It reads the same records as `explain`, at short intervals, so that it misses no event. When another job of the key
//! takes over, it goes on with that one.

use std::collections::HashSet;
use std::time::Duration;

use serde_json::json;
use tokio::time::{Instant, MissedTickBehavior, interval};
use uuid::Uuid;
use waybill_api::requests::job_reads::{JobEvents, JobProgress};
use waybill_operations::Action;
use waybill_operations::actions::command_line::command;
use waybill_operations::explain::DeliveryState;
use waybill_rules::job::status::{Role, Status};
use waybill_rules::status::delivery::DeliveryStatus;
use waybill_store::answers::api_results::CommitReply;

use crate::cli::arguments::{OneJob, duration};
use crate::cli::backend::{Backend, Session};
use crate::cli::output::{Ended, Output};

/// How often the records are read: often enough to seem immediate.
pub(super) const EVERY: Duration = Duration::from_millis(500);

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Watch {
    #[command(flatten)]
    target: OneJob,
    /// Stop watching after this time, such as 10min.
    #[arg(long, value_name = "TIME", value_parser = duration)]
    timeout: Option<Duration>,
}

impl Watch {
    pub async fn run(self, backend: &Backend, output: Output) -> anyhow::Result<Ended> {
        let session = backend.open(Role::Reader, &self.target.tenant, None).await?;
        Follower::new(output, false).follow(&session, self.target.job, self.timeout).await
    }
}

/// Waits for a job, and succeeds only if it or a replacement delivered the file.
pub(super) async fn until_delivered(
    session: &Session,
    job: String,
    timeout: Option<Duration>,
    output: Output,
) -> anyhow::Result<Ended> {
    let ended = Follower::new(output, true).follow(session, job.clone(), timeout).await?;
    let progress = session.call(JobEvents { job }).await?;
    let state = progress.delivery.state;
    let problem = match progress.commit_reply {
        Some(CommitReply::BeingRead) => return Ok(Ended::TryAgain),
        Some(CommitReply::Refuses) => Some("The partner's reply does not accept all rows"),
        Some(CommitReply::Unclear) => {
            Some("The partner's reply could not be interpreted, so some rows may have been refused")
        }
        Some(CommitReply::RefusesNothing) | None => None,
    };
    if let Some(problem) = problem {
        output.remark(&format!("{problem}: {}", command(&Action::Explain(progress.job))))?;
        return Ok(Ended::Refused);
    }
    Ok(if state == DeliveryState::Delivered {
        Ended::Done
    } else if state.is_settled() || has_ended(&progress) || ended == Ended::Refused {
        Ended::Refused
    } else {
        Ended::TryAgain
    })
}

/// True if the delivery's state comes from this job, which has an outcome, and no automatic retry is pending.
fn has_ended(JobProgress { job, delivery, settled, .. }: &JobProgress) -> bool {
    *settled
        && delivery.job == job.id
        && !matches!(delivery.state, DeliveryState::UnderWay | DeliveryState::AwaitsAutomaticRetry)
}

/// Prints what is new about a delivery.
struct Follower {
    output: Output,
    /// True for `--wait`, which prints no events for people, and ends as soon as a person is needed.
    only_waits: bool,
    printed: HashSet<(Uuid, String)>,
    last_status: String,
}

impl Follower {
    fn new(output: Output, only_waits: bool) -> Self {
        Self { output, only_waits, printed: HashSet::new(), last_status: String::new() }
    }

    async fn follow(
        mut self,
        session: &Session,
        mut followed: String,
        timeout: Option<Duration>,
    ) -> anyhow::Result<Ended> {
        // One future for the whole watch: an interrupt while the records are read must not be missed.
        let mut interrupted = std::pin::pin!(tokio::signal::ctrl_c());
        let (began, mut ticks) = (Instant::now(), interval(EVERY));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let spinner = self.output.spinner("Reading the job");
        loop {
            let read = async {
                ticks.tick().await;
                session.call(JobEvents { job: followed.clone() }).await
            };
            let progress = tokio::select! {
                biased;
                caught = &mut interrupted => {
                    caught?;
                    spinner.finish_and_clear();
                    if self.only_waits {
                        let text = format!("Stopped waiting. The job continues: waybill job watch {followed}");
                        self.output.notice(&text);
                    }
                    return Ok(Ended::TryAgain);
                }
                progress = read => progress?,
            };
            let is_time_up = timeout.is_some_and(|timeout| began.elapsed() >= timeout);
            if let Some(ended) = spinner.suspend(|| self.report(&progress, is_time_up))? {
                return Ok(ended);
            }
            spinner.set_message(activity(&progress));
            followed = progress.delivery.job.to_string();
        }
    }

    /// Prints what one reading has found. Returns `None` if there is more to wait for.
    fn report(&mut self, progress: &JobProgress, is_time_up: bool) -> anyhow::Result<Option<Ended>> {
        let JobProgress { job, delivery, .. } = progress;
        let awaits_reply = progress.commit_reply == Some(CommitReply::BeingRead);
        let is_over = has_ended(progress);
        Ok(if !awaits_reply && (!self.print_news(progress, is_over)? || is_over) {
            Some(Ended::Done)
        } else if delivery.job != job.id {
            self.last_status.clear();
            let text = format!("Following job {}, which has the same delivery key.", delivery.job);
            let document = json!({ "kind": "Follows", "job": delivery.job, "text": text });
            (!self.output.follow(&document, || text)?).then_some(Ended::Done)
        } else if self.only_waits && progress.needs_a_person {
            let explain = command(&Action::Explain(*job));
            self.output.remark(&format!("The delivery needs attention before it can finish: {explain}"))?;
            Some(Ended::Refused)
        } else if progress.waits_for_a_person {
            self.output
                .say(&format!("The outcome must now be settled manually: {}", command(&Action::Explain(*job))))?;
            Some(Ended::Refused)
        } else if is_time_up {
            let watch = command(&Action::Watch(*job));
            self.output.remark(&format!("Timed out waiting, but the delivery continues. Follow it with: {watch}"))?;
            Some(Ended::TryAgain)
        } else {
            None
        })
    }

    /// Prints the new events. Returns false once the output has been closed.
    fn print_news(&mut self, progress: &JobProgress, is_over: bool) -> anyhow::Result<bool> {
        let JobProgress { job, state, stands: status, .. } = progress;
        let is_quiet = self.only_waits && !self.output.is_json();
        for line in progress.events.iter().filter(|_| !is_quiet) {
            if self.printed.insert((job.id, line.key.clone())) && !self.output.follow(line, || line.to_string())? {
                return Ok(false);
            }
        }
        // No event says what a queued job waits for, and a settled job's outcome is summed up in one sentence.
        let is_worth_saying = match state.parse() {
            Ok(Status::Queued) => !is_quiet || progress.wait.is_some(),
            Ok(Status::OutcomeUnknown) => true,
            _ => progress.settled,
        };
        if (is_worth_saying || progress.needs_a_person)
            && (is_over || without_digits(status) != without_digits(&self.last_status))
        {
            self.last_status.clone_from(status);
            let document =
                json!({ "kind": "Stands", "state": state, "settled": is_over, "text": status, "job": job.id });
            let receipt = progress.receipt.as_ref().filter(|_| is_quiet && is_over);
            let name = progress.state_name.as_ref().unwrap_or(state);
            return self.output.follow(&document, || match receipt {
                // A receipt begins with this name.
                Some(receipt) if name == DeliveryStatus::Delivered.name() => receipt.clone(),
                _ => format!("{name}: {}", receipt.unwrap_or(status)),
            });
        }
        Ok(true)
    }
}

/// What the spinner says.
fn activity(progress: &JobProgress) -> &'static str {
    match progress.state.parse() {
        Ok(Status::Queued) if progress.wait.is_none() => "Waiting for a host",
        Ok(Status::Running) => "Preparing the file",
        Ok(Status::Delivering) => "Sending the file",
        Ok(Status::OutcomeUnknown) => "Checking whether the file has arrived",
        _ if progress.commit_reply == Some(CommitReply::BeingRead) => "Reading the partner's reply",
        _ => "Waiting",
    }
}

/// Removes the digits, so that a countdown does not count as a new status.
fn without_digits(status: &str) -> String {
    status.chars().filter(|character| !character.is_ascii_digit()).collect()
}
