//! The options and the output that retry, resend, settle, give-up and resume share.

use waybill_api::requests::fields::Done;
use waybill_api::verbs::Performed;

use super::output::{Ended, Output};

#[derive(Debug, clap::Args)]
pub(super) struct Confirm {
    /// The code printed by --dry-run. The command is refused if the plan has changed since then.
    #[arg(long = "confirm", id = "confirm", value_name = "CODE", conflicts_with = "dry_run")]
    pub code: Option<String>,
}

pub(super) fn text(done: &Done<Performed>) -> String {
    if done.outcome != "DryRun" {
        return done.sentence.clone();
    }
    format!(
        "{}\nTo carry out exactly this plan, replace --dry-run with --confirm {}",
        done.sentence, done.about.plan_code
    )
}

pub(super) fn print(output: Output, done: &Done<Performed>) -> anyhow::Result<Ended> {
    output.answer(done, || text(done)).map(|()| Ended::Done)
}
