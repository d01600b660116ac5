//! `waybill audit`.

use waybill_api::requests::access;
use waybill_api::requests::fields::Limit;
use waybill_operations::words::bounded;

use crate::cli::arguments::Tenant;
use crate::cli::backend::Backend;
use crate::cli::output::{Ended, Output};

/// The actions whose reason is a list of what changed in a bundle.
const LISTS_CHANGES: [&str; 3] = ["destination.register", "destination.change", "destination.serve_other_version"];

/// Show who asked for what, when, why and from where, newest first.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  waybill audit --target acme --limit 10")]
pub(super) struct Audit {
    /// Only entries about this: a job's whole id, or a destination as it was named.
    #[arg(long)]
    target: Option<String>,
    /// How many, up to 500.
    #[arg(long, default_value_t = 50)]
    limit: u16,
    /// Go on where an earlier page ended.
    #[arg(long)]
    cursor: Option<i64>,
}

impl Audit {
    pub async fn run(self, backend: &Backend, output: Output) -> anyhow::Result<Ended> {
        let page = backend
            .ask(
                &Tenant::NONE,
                None,
                access::ReadAudit { target: self.target, limit: Limit(self.limit), cursor: self.cursor },
            )
            .await?;
        let entries = page.items.iter().map(|entry| {
            let outcome = entry.outcome.as_deref().unwrap_or("under way, or interrupted");
            let reason = match &entry.reason {
                Some(changes) if LISTS_CHANGES.contains(&entry.action.as_str()) => {
                    changes.split("; ").flat_map(|change| ["\n    ".to_owned(), bounded(change, 500)]).collect()
                }
                Some(reason) => format!("\n    reason: {}", bounded(reason, 500)),
                None => String::new(),
            };
            let (actor, target) = (bounded(&entry.actor, 200), bounded(&entry.target, 200));
            format!(
                "{}  {} {target}: {outcome}\n    by {actor} from {}{reason}\n",
                entry.recorded_at, entry.action, entry.origin
            )
        });
        let more = page.next.as_ref().map(|next| format!("There are more: --cursor {next}"));
        output.answer(&page, || {
            if page.items.is_empty() { "no entries".to_owned() } else { entries.chain(more).collect() }
        })?;
        Ok(Ended::Done)
    }
}
