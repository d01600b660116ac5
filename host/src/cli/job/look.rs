//! `waybill job look`: requests a check of the partner's server, and prints what it found.
//!
//! The command itself only makes the check due. A running host carries it out.

use serde_json::json;
use uuid::Uuid;
use waybill_api::requests::{job_changes, job_reads, partners};
use waybill_operations::actions::command_line::command;
use waybill_operations::text::words::counted;
use waybill_operations::{Action, Message, OperationError};
use waybill_rules::job::status::Role;

use crate::cli::arguments::{By, OneJob};
use crate::cli::backend::Backend;
use crate::cli::output::{Ended, Output};

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Look {
    #[command(flatten)]
    pub target: OneJob,
    #[command(flatten)]
    by: By,
    /// How many seconds to wait for the result. Use 0 to return immediately.
    #[arg(long, value_name = "SECONDS", default_value_t = 60)]
    wait: u64,
}

impl Look {
    pub async fn run(self, backend: &Backend, output: Output) -> anyhow::Result<Ended> {
        let session = backend.open(Role::Corrector, &self.target.tenant, Some(&self.by)).await?;
        let before = session.call(job_reads::JobEvents { job: self.target.job }).await?;
        let (job, explain) = (before.job.id.to_string(), Action::Explain(before.job));
        // By its id, because the key may get another job in the meantime.
        let read = |job: Uuid| session.call(job_reads::JobEvents { job: job.to_string() });
        if before.held {
            let found =
                session.call(partners::SearchDestination { destination: before.destination.to_string(), job }).await?;
            return output.done(&found, &format!(" {}", before.stands));
        }
        let due = session.call(job_changes::RequestLook { job: job.clone() }).await?;
        if self.wait == 0 {
            return output.done(&due, &format!(" See the result with: {}", command(&explain)));
        }
        output.say(&format!("Waiting up to {} s for a host to check the partner's server.", self.wait))?;
        let began = tokio::time::Instant::now();
        let (files, mut news) = (&due.about.files, Vec::new());
        for file in files {
            while read(*file).await?.looking {
                if began.elapsed().as_secs() >= self.wait {
                    let text = format!(
                        "No host has finished the check within {} s. It stays queued for a host that serves the \
                         destination. See the result later with: ",
                        self.wait
                    );
                    let refusal = OperationError::try_again("StillDue", Message::new(text).action(explain));
                    return Err(refusal.with("job", job).into());
                }
                tokio::time::sleep(super::watch::EVERY).await;
            }
            // Read again, because the check may have ended while the last response was being assembled.
            let mut lines = read(*file).await?.events;
            lines.retain(|line| line.at >= due.about.requested_at);
            if !lines.is_empty() && files[..] != [before.job.id] {
                output.say(&session.call(job_reads::ShowJob { job: file.to_string() }).await?.job.delivery_key)?;
            }
            for line in &lines {
                output.say(&format!("  {line}"))?;
            }
            news.extend(lines);
        }
        let after = read(before.job.id).await?;
        let checked =
            if files.len() > 1 { format!("Checked {}. ", counted(files.len() as u64, "file")) } else { String::new() };
        let nothing = if news.is_empty() { "The check gave the same result as the last one. " } else { "" };
        let about = json!({ "job": job, "state": after.state, "told": news, "files": files });
        output.outcome("Looked", &format!("{checked}{nothing}The job is {}. {}", after.state, after.stands), about)?;
        Ok(Ended::Done)
    }
}
