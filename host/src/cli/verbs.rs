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
    done.sentence.clone() + &how_to_confirm(&done.about.plan_code)
}

/// The last line of a dry run.
pub(super) fn how_to_confirm(plan_code: &str) -> String {
    format!("\nTo carry out exactly this plan, replace --dry-run with --confirm {plan_code}")
}

pub(super) fn print(output: Output, done: &Done<Performed>) -> anyhow::Result<Ended> {
    output.answer(done, || text(done)).map(|()| Ended::Done)
}
