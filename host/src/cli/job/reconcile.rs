//! `waybill job reconcile`: a named person settles an unknown outcome, once per attempt.

use waybill_operations::jobs;
use waybill_store::Pool;

use super::decide::Deciding;
use crate::cli::Ended;
use crate::cli::output::Output;

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Reconcile {
    #[command(flatten)]
    pub deciding: Deciding,
    /// What you found out.
    #[arg(long, value_enum)]
    outcome: Outcome,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Outcome {
    /// The partner has this attempt's file.
    Completed,
    /// The partner does not have it or refused it, and this attempt can no longer deliver it.
    NotDelivered,
}

impl Reconcile {
    pub async fn run(self, pool: &Pool, output: Output) -> anyhow::Result<Ended> {
        let (outcome, state) = match self.outcome {
            Outcome::Completed => (waybill_operations::Outcome::Completed, "Completed"),
            Outcome::NotDelivered => (waybill_operations::Outcome::NotDelivered, "Failed/NotDelivered"),
        };
        let write = async |pending: &jobs::PendingDecision| {
            jobs::reconcile(pool, pending, outcome).await.map(|()| ("Reconciled", state.to_owned()))
        };
        self.deciding.run(pool, output, |job| jobs::reconciliation_consequence(job, outcome).to_owned(), write).await
    }
}
