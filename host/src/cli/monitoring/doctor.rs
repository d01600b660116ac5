//! `waybill doctor`, and snoozing its findings.

use std::time::Duration;

use waybill_api::requests::fields::Words;
use waybill_api::requests::installation::{Diagnose, SnoozeFindings};

use crate::cli::arguments::{By, Tenant, duration, words};
use crate::cli::backend::Backend;
use crate::cli::output::{Ended, Output};

/// Check the installation, and say what to do about each finding.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  waybill doctor --json\n\n\
Exit code 0: healthy; 4: it found a problem; 1: the checks could not run.")]
pub(in crate::cli) struct Doctor {
    #[command(subcommand)]
    command: Option<DoctorCommand>,
}

#[derive(Debug, clap::Subcommand)]
enum DoctorCommand {
    /// Silence alerts and notifications for a check's current findings.
    #[command(
        name = "snooze",
        after_help = "Example:\n  waybill doctor snooze database_settings --for 90d --reason 'our provider turns \
fsync off' --as ada@example.com\n\nExit code 0: snoozed; 3: no such check; 4: the check finds nothing, or is \
about files (use `waybill job give-up` for those)."
    )]
    Acknowledge {
        /// The check's name, which the doctor prints above its findings.
        check: String,
        /// For how long, such as 4h or 30d. Most checks need this, and allow at most a year. Without it, the others are accepted permanently.
        #[arg(long = "for", value_name = "DURATION", value_parser = duration)]
        time: Option<Duration>,
        /// End the snooze, so that the findings raise alerts again.
        #[arg(long, conflicts_with = "time")]
        withdraw: bool,
        /// Only the findings that contain this text.
        #[arg(long, value_name = "TEXT")]
        matching: Option<String>,
        /// The reason, for the audit log.
        #[arg(long, value_name = "WORDS", value_parser = words)]
        reason: String,
        #[command(flatten)]
        by: By,
    },
}

impl Doctor {
    pub async fn run(self, backend: &Backend, output: Output) -> anyhow::Result<Ended> {
        let Some(DoctorCommand::Acknowledge { check, time, withdraw, matching, reason, by }) = self.command else {
            return diagnose(backend, output).await;
        };
        let expires_in_seconds =
            time.map(|time| u32::try_from(time.as_secs()).unwrap_or(u32::MAX)).or(withdraw.then_some(0));
        let request = SnoozeFindings { check, matching, expires_in_seconds, reason: Words(reason) };
        let done = backend.ask(&Tenant::NONE, Some(&by), request).await?;
        output.done(&done, &format!("\n  {}", done.about.findings.join("\n  ")))
    }
}

async fn diagnose(backend: &Backend, output: Output) -> anyhow::Result<Ended> {
    let report = backend.ask(&Tenant::NONE, None, Diagnose {}).await?;
    let mut text = String::new();
    for check in report.checks.iter().filter(|check| !check.findings.is_empty()) {
        let kind = if check.serious { "PROBLEM" } else { "NOTE" };
        text += &format!("{kind} {}\n  {}\n  → {}\n\n", check.check, check.findings.join("\n  "), check.advice);
    }
    for check in &report.checks {
        for one in &check.snoozed {
            let end = one.end().map_or_else(|| "permanently".to_owned(), |end| format!("until {end}"));
            text +=
                &format!("ACKNOWLEDGED {}\n  {}\n  by {}, {end}: {}\n\n", check.check, one.finding, one.by, one.reason);
        }
    }
    if report.checks.iter().any(|check| check.serious && !check.findings.is_empty() && check.check.can_be_snoozed()) {
        text += "To silence a finding temporarily: waybill doctor snooze CHECK --for 7d --reason WHY --as YOU\n\n";
    }
    let good = report.checks.iter().filter(|check| check.findings.is_empty() && check.snoozed.is_empty()).count();
    output.answer(&report, || format!("{text}{good} of {} checks passed.", report.checks.len()))?;
    Ok(if report.healthy { Ended::Done } else { Ended::Refused })
}
