//! `waybill job edit`: changes a job that is still queued, if it is still the version that the editor read.

use std::fmt::Write as _;

use serde_json::json;
use time::OffsetDateTime;
use waybill_operations::jobs::StartTime;
use waybill_operations::{jobs, words};
use waybill_store::{Pool, TermsEdit};

use crate::cli::Ended;
use crate::cli::arguments::{By, OneJob, pair, timestamp};
use crate::cli::output::Output;

#[derive(Debug, clap::Args)]
#[command(group(clap::ArgGroup::new("change").required(true).multiple(true)))]
pub(in crate::cli) struct Edit {
    #[command(flatten)]
    pub target: OneJob,
    /// The version you are editing, as `waybill job show` prints it.
    #[arg(long, value_name = "N")]
    version: i32,
    /// The new destination: its name or id. Not possible for a replacement.
    #[arg(long, group = "change")]
    destination: Option<String>,
    /// A parameter of the new scope. Repeat for several; together they replace the whole scope.
    #[arg(long, group = "change", value_name = "NAME=VALUE", value_parser = pair)]
    scope: Vec<(String, String)>,
    /// Do not start before this time (RFC 3339, for example 2026-12-01T06:00:00Z).
    #[arg(long, group = "change", value_parser = timestamp, conflicts_with = "no_not_before")]
    not_before: Option<OffsetDateTime>,
    /// Start as soon as the destination's rules allow.
    #[arg(long, group = "change")]
    no_not_before: bool,
    #[command(flatten)]
    by: By,
}

impl Edit {
    pub async fn run(self, pool: &Pool, output: Output) -> anyhow::Result<Ended> {
        let job = self.target.resolve(pool).await?;
        let request = jobs::EditRequest {
            version: self.version,
            destination: self.destination,
            scope: (!self.scope.is_empty()).then(|| self.scope.into_iter().collect()),
            start: self.not_before.map(StartTime::NotBefore).or(self.no_not_before.then_some(StartTime::Immediately)),
            by: self.by.name,
        };
        let (terms, version) = jobs::edit(pool, job, request).await?;
        let about = json!({
            "job": job.id, "version": version, "destination": terms.destination, "scope": terms.scope,
            "not_before": terms.not_before.map(words::at),
        });
        output.outcome("Changed", &changed(&terms, version), about)?;
        Ok(Ended::Done)
    }
}

/// The terms that apply now.
fn changed(edit: &TermsEdit, version: i32) -> String {
    let mut text = format!("version {version} applies now.\n  destination  {}", edit.destination);
    let scope = edit.scope.as_object().into_iter().flatten();
    for (name, value) in scope {
        // Writing to a string cannot fail.
        let _ =
            write!(text, "\n  scope        {name}={}", value.as_str().map_or_else(|| value.to_string(), str::to_owned));
    }
    let _ = match edit.not_before {
        Some(time) => write!(text, "\n  not before   {}", words::at(time)),
        None => write!(text, "\n  not before   as soon as the destination's rules allow"),
    };
    text
}
