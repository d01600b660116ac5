//! `waybill database recover`: shows the plan of a recovery, and applies it on one confirmation.

use waybill_api::Operation as _;
use waybill_api::requests::fields::Words;
use waybill_api::requests::recovery::RecoverDatabase;
use waybill_operations::recover::{DELIVERY_COLUMNS, RecoveryPlan, delivery_cells};

use crate::cli::arguments::{By, Tenant, words};
use crate::cli::backend::Backend;
use crate::cli::output::{Ended, Output, table};

/// The terminal shows this many of the latest deliveries.
const MOST_SHOWN: usize = 100;

#[derive(Debug, clap::Args)]
pub(super) struct Recover {
    /// Apply the plan that has this code, without asking.
    #[arg(long, value_name = "CODE")]
    confirm: Option<String>,
    /// Declare that another host has delivered since the backup, and that its journal is lost. Recovery mode then stays
    /// on.
    #[arg(long)]
    host_missing: bool,
    /// Confirm that Waybill did not send the new files in the partners' folders that appear in no journal.
    #[arg(long)]
    anyway: bool,
    /// Only show the plan.
    #[arg(long, conflicts_with = "confirm")]
    dry_run: bool,
    /// A note for the audit log.
    #[arg(long, value_name = "WORDS", value_parser = words)]
    reason: Option<String>,
    #[command(flatten)]
    by: By,
}

impl Recover {
    pub async fn run(self, backend: &Backend, output: Output) -> anyhow::Result<Ended> {
        let session = backend.open(RecoverDatabase::ROUTE.login, &Tenant::NONE, Some(&self.by)).await?;
        let request = |confirm| RecoverDatabase {
            confirm,
            host_missing: self.host_missing,
            anyway: self.anyway,
            reason: self.reason.clone().map(Words),
        };
        output.remark("Reading the journals and the partners' folders…")?;
        let mut done = session.call(request(self.confirm.clone())).await?;
        output.answer(&done, || format!("{}\n\n{}", described(&done.about), done.sentence))?;
        if self.confirm.is_none() {
            if let Some(statement) = done.about.statement() {
                output.remark(&format!("{statement} Otherwise start the other host, or add --host-missing."))?;
            } else if !done.about.evidence.unknown_files.is_empty() && !self.anyway {
                output.remark("If Waybill did not send those new files, add --anyway.")?;
            }
            if self.dry_run || output.require_terminal().is_err() || !output.confirms("Apply this plan?")? {
                output
                    .remark(&format!("Nothing was changed. To apply this plan: {}", self.command(&done.about.code)))?;
                return Ok(if self.dry_run { Ended::Done } else { Ended::Refused });
            }
            done = session.call(request(Some(done.about.code))).await?;
            output.say(&done.sentence)?;
        }
        Ok(if done.about.evidence.ends_hold { Ended::Done } else { Ended::Refused })
    }

    fn command(&self, code: &str) -> String {
        let flags = [(self.host_missing, " --host-missing"), (self.anyway, " --anyway")];
        let flags: String = flags.into_iter().filter_map(|(is_set, flag)| is_set.then_some(flag)).collect();
        format!("waybill database recover{flags} --confirm {code}")
    }
}

fn described(plan: &RecoveryPlan) -> String {
    let (deliveries, mut parts) = (&plan.evidence.deliveries, Vec::new());
    let hidden = deliveries.len().saturating_sub(MOST_SHOWN);
    parts.extend((hidden > 0).then(|| {
        format!(
            "These are the latest {MOST_SHOWN} files missing from the restored \
         database. Use --json to list all of them."
        )
    }));
    parts.extend(
        (!deliveries.is_empty())
            .then(|| table(DELIVERY_COLUMNS, deliveries.iter().skip(hidden).map(delivery_cells)).trim_fmt()),
    );
    parts
        .extend(plan.sections().iter().map(|section| format!("{}\n  {}", section.heading, section.lines.join("\n  "))));
    parts.join("\n\n")
}
