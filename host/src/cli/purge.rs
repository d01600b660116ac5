//! `waybill purge`: carries out `[retention]`, and the destinations' `keep_rows`.

use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::time::Duration;

use anyhow::Context;
use serde_json::json;
use uuid::Uuid;
use waybill_operations::text::words::counted;
use waybill_operations::{Action, Message, OperationError};
use waybill_store::retention::{Expiring, OwnerSession, expiring_ledgers, purge_expired, purge_history, purge_rows};

use crate::cli::arguments::duration;
use crate::cli::backend::Backend;
use crate::cli::output::{Ended, Output};

/// Delivery keys in one transaction.
const KEYS: u16 = 100;
/// Other rows in one transaction.
const ROWS: u16 = 5000;

/// Remove old history, events and idempotency keys, as `[retention]` says, and the ledger entries that are older than
/// their destination's `keep_rows`. Hosts can keep running.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  waybill purge --admin-url postgres://postgres@localhost/waybill --dry-run\n\n\
It can be interrupted and repeated.\nExit code 0: done, or nothing is configured; 4: jobs are paused after a \
restore.")]
pub(super) struct Purge {
    /// The database's URL, with the credentials that ran `migrate`.
    #[arg(long, env = "WAYBILL_ADMIN_URL", value_name = "URL", hide_env_values = true)]
    admin_url: Option<String>,
    /// Only count the jobs whose history would be removed, and the rows that would be removed from the ledger.
    #[arg(long)]
    dry_run: bool,
}

impl Purge {
    pub async fn run(self, backend: &Backend, output: Output) -> anyhow::Result<Ended> {
        let policy = &backend.config.retention;
        let age = |key, text: &Option<String>| {
            text.as_deref().map(duration).transpose().map_err(|why| anyhow::anyhow!("[retention] {key}: {why}"))
        };
        let (history, events, keys) = (
            age("history", &policy.history)?,
            age("events", &policy.events)?,
            age("idempotency_keys", &policy.idempotency_keys)?,
        );
        let has_policy = history.or(events).or(keys).is_some();
        let given = waybill_service::config::admin_url(self.admin_url.clone())?;
        let url = if backend.embedded || (given.is_none() && backend.uses_private_database()?) {
            Some(waybill_service::app::embedded_url(&backend.config)?)
        } else {
            given
        };
        if !has_policy && url.is_none() {
            return nothing_to_do(output, "`keep_rows` needs database administrator credentials");
        }
        let mut session = OwnerSession::open(&url.context(
            "database administrator credentials are required; pass --admin-url, set \
                 WAYBILL_ADMIN_URL, or use --embedded",
        )?)
        .await?;
        let records = expiring_ledgers(&mut session).await?;
        if !has_policy && records.is_empty() {
            return nothing_to_do(output, "no destination has `keep_rows`");
        }
        if session.is_held().await? {
            return Err(OperationError::conflict(
                "HistoryUnknown",
                Message::new("nothing can be purged while the database is in recovery mode.").see(Action::AcceptLoss),
            )
            .into());
        }
        let export = policy
            .export_directory
            .as_ref()
            .filter(|_| !self.dry_run)
            .map(|directory| directory.join(format!("history-{}.jsonl", Uuid::now_v7())));
        let jobs = match history {
            Some(age) => self.history(&mut session, age, export.as_deref()).await?,
            None => 0,
        };
        let (mut rows, mut kept) = (0, 0);
        for record in records {
            let purged = purge_rows(&mut session, record, self.dry_run).await?;
            (rows, kept) = (rows + purged.removed, kept + purged.kept);
        }
        let forgotten = forgotten(rows, kept, if self.dry_run { "would be" } else { "was" });
        if self.dry_run {
            output.outcome(
                "DryRun",
                &format!("the history of {} would be removed.{forgotten}", counted(jobs, "job")),
                json!({ "jobs": jobs, "rows": rows, "kept_keys": kept }),
            )?;
            return Ok(Ended::Done);
        }
        let (events, keys) = (
            expired(&mut session, Expiring::Events, events).await?,
            expired(&mut session, Expiring::IdempotencyKeys, keys).await?,
        );
        expired(&mut session, Expiring::Sessions, history).await?;
        let export = export.filter(|_| jobs > 0);
        let exported = export.as_ref().map_or_default(|file| format!(" The history is in {}.", file.display()));
        let sentence = format!(
            "the history of {}, {} and {}.{exported}{forgotten}",
            counted(jobs, "job"),
            counted(events, "event"),
            counted(keys, "idempotency key")
        );
        output.outcome(
            "Purged",
            &sentence,
            json!({ "jobs": jobs, "events": events, "idempotency_keys": keys, "rows": rows, "kept_keys": kept, "export": export }),
        )?;
        Ok(Ended::Done)
    }

    async fn history(&self, session: &mut OwnerSession, age: Duration, export: Option<&Path>) -> anyhow::Result<u64> {
        let (progress, mut after, mut jobs) = (indicatif::ProgressBar::new_spinner(), None, 0);
        loop {
            let batch = purge_history(session, age, after, KEYS).await?;
            if let Some(file) = export.filter(|_| !batch.removed.is_empty()) {
                append(file, &batch.removed)
                    .with_context(|| format!("{} cannot be written, so nothing more was removed", file.display()))?;
            }
            session.end_batch(!self.dry_run).await?;
            jobs += batch.removed.len() as u64;
            progress.set_message(counted(jobs, "job"));
            after = batch.next;
            if after.is_none() {
                return Ok(jobs);
            }
        }
    }
}

fn nothing_to_do(output: Output, of_rows: &str) -> anyhow::Result<Ended> {
    let sentence = format!("everything is kept, because the configuration has no [retention], and {of_rows}.");
    output.outcome("Off", &sentence, json!({}))?;
    Ok(Ended::Done)
}

/// What the purge does to the ledgers. It begins with a space, or is empty.
fn forgotten(rows: u64, kept: u64, verb: &str) -> String {
    let mut text = String::new();
    if rows > 0 {
        text += &format!(
            " The ledger history of {} {verb} removed, as `keep_rows` says. If such a row comes back into its query, \
             it is sent again.",
            counted(rows, "row")
        );
    }
    if kept > 0 {
        text += &format!(" The ledger keeps {} that a query may still return.", counted(kept, "older key"));
    }
    text
}

async fn expired(session: &mut OwnerSession, what: Expiring, age: Option<Duration>) -> anyhow::Result<u64> {
    let (Some(age), mut all) = (age, 0) else { return Ok(0) };
    loop {
        let rows = purge_expired(session, what, age, ROWS).await?;
        session.end_batch(true).await?;
        all += rows;
        if rows < ROWS.into() {
            return Ok(all);
        }
    }
}

/// The lines are on disk when this returns.
fn append(path: &Path, lines: &[String]) -> std::io::Result<()> {
    let directory = path.with_file_name(".");
    std::fs::create_dir_all(path.with_file_name(""))?;
    let mut file = std::fs::File::options().append(true).create(true).mode(0o600).open(path)?;
    writeln!(file, "{}", lines.join("\n"))?;
    file.sync_all()?;
    std::fs::File::open(directory)?.sync_all()
}
