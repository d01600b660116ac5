//! `waybill job edit`: changes a job that is still queued, if it is still the version that the editor read.

use waybill_api::requests::fields::job_tag;
use waybill_api::requests::job_changes;
use waybill_rules::job::status::{Role, Status};
use waybill_store::Timestamp;

use crate::cli::arguments::{By, OneJob, own, pair, timestamp};
use crate::cli::backend::Backend;
use crate::cli::output::{Ended, Output};

#[derive(Debug, clap::Args)]
#[command(group(clap::ArgGroup::new("change").required(true).multiple(true)))]
pub(in crate::cli) struct Edit {
    #[command(flatten)]
    pub target: OneJob,
    /// The version you are editing, as `waybill job explain --full` prints it.
    #[arg(long, value_name = "N")]
    version: i32,
    /// The new destination: its name or id. Not possible for a replacement.
    #[arg(long, group = "change")]
    destination: Option<String>,
    /// A parameter of the new scope. Repeat for several; together they replace the whole scope.
    #[arg(long, group = "change", value_name = "NAME=VALUE", value_parser = pair)]
    scope: Vec<(String, String)>,
    /// Do not start before this time (with its zone, for example 2026-12-01T06:00Z).
    #[arg(long, group = "change", value_parser = timestamp, conflicts_with = "no_not_before")]
    not_before: Option<Timestamp>,
    /// Start as soon as the destination's rules allow.
    #[arg(long, group = "change")]
    no_not_before: bool,
    /// The reason, for the audit log.
    #[arg(long, value_parser = own)]
    reason: Option<String>,
    #[command(flatten)]
    by: By,
}

impl Edit {
    pub async fn run(self, backend: &Backend, output: Output) -> anyhow::Result<Ended> {
        let session = backend.open(Role::Api, &self.target.tenant, Some(&self.by)).await?;
        let request = job_changes::EditJob {
            job: self.target.job,
            if_match: job_tag(self.version, Status::Queued.as_str()),
            destination: self.destination,
            scope: (!self.scope.is_empty()).then(|| self.scope.into_iter().collect()),
            not_before: self.not_before,
            start_now: self.no_not_before,
            reason: self.reason,
        };
        let changed = session.call(request).await?;
        super::create::warn_of_past_start(self.not_before, output);
        output.done(&changed, &terms(&changed.about))
    }
}

fn terms(terms: &job_changes::Terms) -> String {
    let mut text = format!("\n  destination  {}", terms.destination_name);
    for (name, value) in terms.scope.as_object().into_iter().flatten() {
        text += &format!("\n  scope        {name}={}", value.as_str().map_or_else(|| value.to_string(), str::to_owned));
    }
    let start =
        terms.not_before.map_or_else(|| "as soon as the destination's rules allow".to_owned(), |time| time.to_string());
    format!("{text}\n  not before   {start}")
}
