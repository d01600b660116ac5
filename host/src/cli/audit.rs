//! `waybill audit`.

use waybill_api::requests::audit::ExportAudit;
use waybill_api::requests::fields::Limit;
use waybill_operations::audit;
use waybill_operations::text::words::bounded;

use crate::cli::arguments::{By, Tenant, TimeZone};
use crate::cli::backend::Backend;
use crate::cli::output::{self, Ended, Output};

/// The actions whose reason is a list of what changed in a bundle.
const LISTS_CHANGES: [&str; 3] = ["destination.register", "destination.change", "destination.serve_other_version"];

/// Show the audit log: who did what, when, why and from where, newest first.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  waybill audit --target acme --limit 10\n  waybill audit --by ada@example.com --on tuesday\n  \
waybill audit --action write_off --on 2026-12 --csv --as ada@example.com > write-offs.csv"
)]
pub(super) struct Audit {
    /// Only entries about this: a delivery key, a job's full id, or a partner or destination with all its jobs.
    #[arg(long)]
    target: Option<String>,
    /// Only entries of the person or token with exactly this name.
    #[arg(long = "by", value_name = "WHO")]
    actor: Option<String>,
    /// Only entries of this action, such as job.reconcile. Use decisions for what people decided, or one kind such as `approval` or `write_off`.
    #[arg(long)]
    action: Option<String>,
    /// Only entries of this day or month: today, tuesday, 2026-12-24 or 2026-12.
    #[arg(long, value_name = "DAY", conflicts_with_all = ["since", "before"])]
    on: Option<String>,
    /// Only entries from this time on: a day, 2h, or 2026-12-24T06:00.
    #[arg(long, value_name = "TIME")]
    since: Option<String>,
    /// Only entries before this time.
    #[arg(long, value_name = "TIME")]
    before: Option<String>,
    #[command(flatten)]
    time_zone: TimeZone,
    /// Export all entries that match, up to 20,000, as CSV. The export is recorded in the audit log.
    #[arg(long, conflicts_with_all = ["limit", "cursor", "json"])]
    csv: bool,
    #[command(flatten)]
    by: By,
    /// The maximum number of entries to list, up to 500.
    #[arg(long, default_value_t = 50)]
    limit: u16,
    /// Show the next page, using the cursor printed with the previous one.
    #[arg(long)]
    cursor: Option<i64>,
}

impl Audit {
    pub async fn run(self, backend: &Backend, output: Output) -> anyhow::Result<Ended> {
        let (zone, time_zone) = (&self.time_zone.zone, self.time_zone.field());
        let Self { target, actor, action, on, since, before, .. } = self;
        let wanted = ExportAudit { target, actor, action, on, since, before, time_zone };
        if self.csv {
            let export = backend.ask(&Tenant::NONE, Some(&self.by), wanted).await?;
            output.notice(export.understood.as_deref().unwrap_or("All entries."));
            output::file(&audit::as_csv(&export.items, zone))?;
            return Ok(Ended::Done);
        }
        let page = backend.ask(&Tenant::NONE, None, wanted.page(Limit(self.limit), self.cursor)).await?;
        if let Some(understood) = &page.understood {
            output.say(understood)?;
        }
        let entries = page.items.iter().map(|entry| {
            let outcome = entry.outcome.as_deref().unwrap_or("in progress or interrupted");
            let reason = match &entry.reason {
                Some(changes) if LISTS_CHANGES.contains(&entry.action.as_str()) => {
                    changes.split("; ").flat_map(|change| ["\n    ".to_owned(), bounded(change, 500)]).collect()
                }
                Some(reason) => format!("\n    reason: {}", bounded(reason, 500)),
                None => String::new(),
            };
            let (actor, target) = (bounded(&entry.actor, 200), bounded(&entry.target, 200));
            let name = entry.target_name.as_ref().map_or_default(|name| format!("{}  ", bounded(name, 200)));
            let stated = audit::statements(entry)
                .into_iter()
                .map(|(label, words)| format!("    {label}: {}\n", bounded(words, 500)));
            let time = zone.at(entry.recorded_at.0).strftime("%F %T %Z").to_string();
            let origin = if entry.origin.is_empty() { String::new() } else { format!(" from {}", entry.origin) };
            let figures = entry.rows.map(|rows| format!(" ({})", audit::figures(rows.unsigned_abs(), &entry.sums)));
            let head = format!(
                "{time}  {name}{} {target}: {outcome}{}\n    by {actor}{origin}{reason}\n",
                entry.action,
                figures.unwrap_or_default()
            );
            stated.fold(head, |text, line| text + &line)
        });
        let more = page.next.as_ref().map(|next| format!("There are more: --cursor {next}"));
        output.answer(&page, || {
            if page.items.is_empty() { "no entries".to_owned() } else { entries.chain(more).collect() }
        })?;
        Ok(Ended::Done)
    }
}
