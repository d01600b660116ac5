//! `waybill job reconcile`: a named person settles an unknown outcome, once per attempt.

use waybill_api::requests::decisions;

use super::decide::Deciding;
use crate::cli::backend::Backend;
use crate::cli::output::{Ended, Output};

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Reconcile {
    #[command(flatten)]
    pub deciding: Deciding,
    /// What you found out.
    #[arg(long, value_enum, ignore_case = true)]
    outcome: Outcome,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Outcome {
    /// The partner has this attempt's file.
    Completed,
    /// The partner does not have it or refused it, and this attempt can no longer deliver it.
    #[value(aliases = ["NotDelivered", "not_delivered"])]
    NotDelivered,
}

impl Reconcile {
    pub async fn run(self, backend: &Backend, output: Output) -> anyhow::Result<Ended> {
        let Deciding { target, reason, evidence, .. } = &self.deciding;
        let outcome = match self.outcome {
            Outcome::Completed => waybill_operations::Outcome::Completed,
            Outcome::NotDelivered => waybill_operations::Outcome::NotDelivered,
        };
        let request = |attempt, dry_run| decisions::ReconcileJob {
            outcome,
            job: target.job.clone(),
            attempt,
            reason: reason.clone(),
            evidence: evidence.clone(),
            dry_run,
        };
        self.deciding.run(backend, output, request).await
    }
}
