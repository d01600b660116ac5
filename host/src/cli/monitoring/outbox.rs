//! `waybill outbox`: dead letters.

use uuid::Uuid;
use waybill_api::requests::fields::{Limit, Words};
use waybill_api::requests::outbox;
use waybill_operations::text::words::bounded;
use waybill_store::dead_letters::OutboxEntry;

use crate::cli::arguments::{By, Tenant, words};
use crate::cli::backend::Backend;
use crate::cli::output::{Ended, Output, table};

#[derive(Debug, clap::Subcommand)]
pub(in crate::cli) enum OutboxCommand {
    /// List dead letters: webhooks and messages that failed and are no longer retried.
    #[command(after_help = "Example:\n  waybill outbox list --channel webhook:billing")]
    List {
        #[command(flatten)]
        which: Selection,
        /// List the failed entries that are still being retried instead.
        #[arg(long)]
        retrying: bool,
        /// Show the next page, using the cursor printed with the previous one.
        #[arg(long)]
        cursor: Option<Uuid>,
    },
    /// Show an entry with its replays.
    #[command(after_help = "Example:\n  waybill outbox show 5d1e07b2")]
    Show {
        /// The entry's id. For a dead letter, a unique prefix is enough.
        message: String,
    },
    /// Send dead letters again, at least once and under the same ids.
    #[command(
        after_help = "Example:\n  waybill outbox replay --channel webhook:billing --reason 'it is back' --as ada@example.com"
    )]
    Replay {
        /// Only this one.
        message: Option<String>,
        #[command(flatten)]
        which: Selection,
        /// The reason, for the audit log.
        #[arg(long, value_name = "WORDS", value_parser = words)]
        reason: String,
        #[command(flatten)]
        by: By,
    },
}

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Selection {
    /// Only this channel: `broker`, or `webhook:` and a name.
    #[arg(long)]
    channel: Option<String>,
    /// The maximum number of entries to list, up to 500.
    #[arg(long, default_value_t = 50)]
    limit: u16,
}

impl OutboxCommand {
    pub async fn run(self, backend: &Backend, output: Output) -> anyhow::Result<Ended> {
        match self {
            Self::List { which, retrying, cursor } => {
                let request =
                    outbox::ListDeadLetters { channel: which.channel, retrying, limit: Limit(which.limit), cursor };
                let page = backend.ask(&Tenant::NONE, None, request).await?;
                let rows = page.items.iter().map(|entry| {
                    let why = entry.last_error_code.clone().or(entry.dead_reason_code.clone()).unwrap_or_default();
                    [entry.message.to_string(), entry.channel.clone(), entry.kind.clone(), why]
                });
                let more = page.next.as_ref().map_or_default(|next| format!("\nThere are more: --cursor {next}"));
                output.answer(&page, || {
                    if page.items.is_empty() {
                        "none".to_owned()
                    } else {
                        table(["message", "channel", "kind", "why"], rows).to_string() + &more
                    }
                })?;
            }
            Self::Show { message } => {
                let entry = backend.ask(&Tenant::NONE, None, outbox::ShowDeadLetter { message }).await?;
                output.answer(&entry, || in_words(&entry))?;
            }
            Self::Replay { message, which, reason, by } => {
                let request = outbox::ReplayDeadLetters {
                    message,
                    channel: which.channel,
                    limit: Limit(which.limit),
                    reason: Words(reason),
                };
                return output.done(&backend.ask(&Tenant::NONE, Some(&by), request).await?, "");
            }
        }
        Ok(Ended::Done)
    }
}

fn in_words(entry: &OutboxEntry) -> String {
    let mut lines = vec![format!("message     {}: {} for {}", entry.message, entry.kind, entry.channel)];
    lines.extend(entry.job.map(|job| format!("job         {job}")));
    lines.push(format!("created     {}", entry.created_at));
    for replay in entry.replays.iter() {
        lines.push(format!("was dead    {}", replay.found));
        lines.push(format!("replayed    {} by {}: {}", replay.recorded_at, replay.by, bounded(&replay.reason, 500)));
    }
    lines.push(format!("claims      {}, of which {} failed", entry.claims, entry.failures));
    lines.extend(entry.last_error_code.as_ref().map(|code| format!("last error  {code}")));
    lines.extend(
        entry
            .dead_lettered_at
            .zip(entry.dead_reason_code.as_ref())
            .map(|(at, code)| format!("dead        {at}: {code}")),
    );
    lines.extend(entry.published_at.map(|at| format!("published   {at}")));
    lines.join("\n")
}
