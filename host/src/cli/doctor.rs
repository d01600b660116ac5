//! `waybill doctor`.

use waybill_api::requests::installation;

use crate::cli::arguments::Tenant;
use crate::cli::backend::Backend;
use crate::cli::output::{Ended, Output};

pub(super) async fn run(backend: &Backend, output: Output) -> anyhow::Result<Ended> {
    let report = backend.ask(&Tenant::NONE, None, installation::Diagnose {}).await?;
    let (good, found): (Vec<_>, Vec<_>) = report.checks.iter().partition(|check| check.findings.is_empty());
    let paragraphs = found.iter().map(|check| {
        format!(
            "{} {}\n  {}\n  → {}\n\n",
            if check.serious { "PROBLEM" } else { "NOTE" },
            check.check,
            check.findings.join("\n  "),
            check.advice
        )
    });
    let summary = format!("{} of {} checks found nothing.", good.len(), report.checks.len());
    output.answer(&report, || paragraphs.chain([summary]).collect())?;
    Ok(if report.healthy { Ended::Done } else { Ended::Refused })
}
