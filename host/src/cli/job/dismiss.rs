//! `waybill job dismiss`, which `job give-up` has superseded: says that nobody needs to act on a file.

use waybill_api::requests::fields::Words;
use waybill_api::requests::owed::DismissJobs;
use waybill_operations::owed::dismiss::OneDismissal;
use waybill_rules::job::status::Role;

use crate::cli::arguments::{By, Tenant, job_name, words};
use crate::cli::backend::Backend;
use crate::cli::output::{Ended, Output};

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Dismiss {
    /// The jobs' keys or ids, at most 500. `waybill status` shows the id of an expected file that has no job.
    #[arg(value_name = "JOB", required_unless_present = "destination", conflicts_with = "destination", value_parser = job_name)]
    jobs: Vec<String>,
    /// Show all files of this destination that need attention, and ask before dismissing them.
    #[arg(long, value_name = "NAME")]
    destination: Option<String>,
    /// Dismiss the destination's files without asking.
    #[arg(long, requires = "destination", conflicts_with = "jobs")]
    yes: bool,
    /// Only list the destination's files.
    #[arg(long, requires = "destination", conflicts_with = "jobs")]
    dry_run: bool,
    /// The reason, for the audit log.
    #[arg(long, value_name = "WORDS", value_parser = words)]
    reason: String,
    #[command(flatten)]
    tenant: Tenant,
    #[command(flatten)]
    by: By,
}

impl Dismiss {
    pub async fn run(self, backend: &Backend, output: Output) -> anyhow::Result<Ended> {
        let must_ask = self.destination.is_some() && !self.yes && !self.dry_run;
        if must_ask {
            output.require_terminal()?;
        }
        let session = backend.open(Role::Api, &self.tenant, Some(&self.by)).await?;
        let request =
            |jobs, destination, dry_run| DismissJobs { jobs, destination, reason: Words(self.reason.clone()), dry_run };
        let list = |answers: &[OneDismissal]| {
            answers.iter().try_for_each(|one| {
                output.say(&format!("{}: {}", one.delivery_key.as_ref().unwrap_or(&one.job), one.sentence))
            })
        };
        let mut chosen = request(self.jobs.clone(), self.destination.clone(), false);
        if must_ask || self.dry_run {
            let preview = session.call(request(Vec::new(), self.destination.clone(), true)).await?;
            list(&preview.about.answers)?;
            if self.dry_run || preview.about.answers.is_empty() {
                return output.done(&preview, "");
            }
            if !output.confirms(&format!("{} Dismiss them?", preview.sentence))? {
                output.say("Nothing was dismissed.")?;
                return Ok(Ended::Refused);
            }
            chosen = request(preview.about.answers.into_iter().map(|one| one.job).collect(), None, false);
        }
        let done = session.call(chosen).await?;
        let answers = &done.about.answers;
        list(answers)?;
        output.answer(&done, || done.sentence.clone())?;
        Ok(ended(answers))
    }
}

fn ended(answers: &[OneDismissal]) -> Ended {
    if answers.iter().all(OneDismissal::is_done) {
        Ended::Done
    } else if answers.iter().all(|one| one.is_done() || one.outcome == "NotFound") {
        Ended::NotFound
    } else {
        Ended::Refused
    }
}
