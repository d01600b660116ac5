//! `waybill job look`: has a host check the partner's server now, and tells what it found.
//!
//! The command itself only makes the next look due. A running host makes it, as it does at any other time.

use std::time::Duration;

use serde_json::json;
use waybill_operations::bundles::Bundles;
use waybill_operations::command_line::command;
use waybill_operations::{Action, jobs, words};
use waybill_service::config::Config;
use waybill_store::Pool;

use crate::cli::Ended;
use crate::cli::arguments::{By, OneJob};
use crate::cli::output::Output;

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Look {
    #[command(flatten)]
    pub target: OneJob,
    #[command(flatten)]
    by: By,
    /// How long to wait for what the host finds; 0: do not wait.
    #[arg(long, value_name = "SECONDS", default_value_t = 60)]
    wait: u64,
}

impl Look {
    pub async fn run(self, pool: &Pool, config: &Config, output: Output) -> anyhow::Result<Ended> {
        let job = self.target.resolve(pool).await?;
        let record = jobs::record(pool, job).await?;
        if record.held {
            let bundles = Bundles::read(pool, &config.directories.partners, config.plugins.limits).await?;
            let found = jobs::look_for_held(&bundles, &record.job).await?;
            let there = if found.is_empty() {
                "No name at the partner fits its key; they may have taken the file".to_owned()
            } else {
                format!("These names at the partner fit its key: {}", found.join(", "))
            };
            output.outcome(
                "Looked",
                &format!("{there}. {}", record.status()),
                json!({ "job": job.id, "found": found }),
            )?;
            return Ok(Ended::Done);
        }
        let before = jobs::request_look(pool, job, &self.by.name).await?;
        if self.wait == 0 {
            let sentence = format!(
                "The next running host that serves the destination checks now. What it finds appears in: {}",
                command(&Action::Explain(job))
            );
            output.outcome("Due", &sentence, json!({ "job": job.id }))?;
            return Ok(Ended::Done);
        }
        output.say(&format!("Waiting up to {} s for a host to check the partner's server.", self.wait))?;
        let (after, new) = jobs::look_result(pool, &before, Duration::from_secs(self.wait)).await?;
        for line in &new {
            output.say(&format!("  {line}"))?;
        }
        let nothing = if new.is_empty() { "The check found what the last one had found. " } else { "" };
        let state = words::state(after.job.status, after.job.failure_reason);
        let about = json!({ "job": job.id, "state": state, "told": new });
        output.outcome("Looked", &format!("{nothing}The job is {state}. {}", after.status()), about)?;
        Ok(Ended::Done)
    }
}
