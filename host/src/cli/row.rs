//! `waybill row`: which file carried a row, and a person's decisions about the ledger.

use std::io::Read as _;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use waybill_api::Operation as _;
use waybill_api::requests::fields::Words;
use waybill_api::requests::job_reads::ShowJob;
use waybill_api::requests::owed_rows::LookUpRows;
use waybill_api::requests::rows::{FindRow, ReleaseRows, SkipRows};
use waybill_operations::rows::{FoundRow, MOST_KEY_BYTES, NextStep, StoryKind};
use waybill_operations::text::row_words::{LOOKED_UP_COLUMNS, looked_up_cells};
use waybill_operations::text::words::{at, counted};

use super::arguments::{By, Tenant, UsageError, job_name, pair, words};
use super::backend::Backend;
use super::output::{Ended, Output, table};
use super::owed_rows::Owed;
use super::row_table;

#[derive(Debug, clap::Subcommand)]
pub(super) enum RowCommand {
    /// Show a row's files, the partner's answers, people's decisions and the next step.
    ///
    /// Name the row by its key, by a column in the query's `find_by`, or by a label such as its trace number. A partner's reason is shown only to the role
    /// downloader, and that is recorded in the audit log.
    #[command(
        after_help = "Examples:\n  waybill row find 4711\n  waybill row find invoice=2026-17 line=3 --destination acme\n  \
waybill row find --csv partner:bank state:returned month:last --as ada@example.com"
    )]
    Find {
        /// One value for each column of the row's key, as the query returns it. Each can also be written as COLUMN=VALUE.
        #[arg(required_unless_present = "key_file", allow_negative_numbers = true)]
        key: Vec<String>,
        /// Show the status of each row listed in this file: one key per line, up to 10,000.
        #[arg(long = "keys", value_name = "FILE", requires = "destination")]
        key_file: Option<PathBuf>,
        /// Print all rows that match as CSV. The words can then include the filters of the console's table of rows.
        #[arg(long, conflicts_with_all = ["key_file", "query"])]
        csv: bool,
        /// The destination's name or id [default: all].
        #[arg(long)]
        destination: Option<String>,
        /// The query's name [default: all].
        #[arg(long, value_name = "NAME")]
        query: Option<String>,
        #[command(flatten)]
        tenant: Tenant,
        #[command(flatten)]
        by: By,
    },
    /// List the rows that are still owed to a destination, and why.
    ///
    /// Requires the downloader role, and is recorded in the audit log.
    #[command(after_help = "Example:\n  waybill row owed acme --as ada@example.com")]
    Owed(Owed),
    /// Record the rows that a query returns now as sent, without sending them.
    #[command(after_help = "Examples:\n  waybill row skip acme --reason 'the old tool has sent them' --dry-run\n  \
waybill row skip acme --keys received.csv --reason 'the partner has listed them'")]
    Skip {
        /// The destination's name or id.
        destination: String,
        #[command(flatten)]
        decision: RowDecision,
        /// A parameter of the query. It overrides that of the next scheduled run. Repeat for several.
        #[arg(long, value_name = "NAME=VALUE", value_parser = pair)]
        scope: Vec<(String, String)>,
        /// Confirm that every row the query returns was already sent. While jobs wait for the ledger to be confirmed,
        /// this or --keys is required.
        #[arg(long, conflicts_with = "key_file")]
        all: bool,
        /// Confirm that keys which neither the query nor the ledger has are correct, as for a row that is on hold in
        /// your database. Without it, jobs wait after such a skip.
        #[arg(long, requires = "key_file")]
        anyway: bool,
    },
    /// Send rows again, in the next file whose query returns them.
    ///
    /// To send only the rows that a partner has refused, use `waybill job retry`.
    #[command(after_help = "Examples:\n  waybill row resend acme 4711 4712 --reason 'the bank has returned them'\n  \
waybill row resend --job payments-0612 --reason 'the bank has discarded the file' --dry-run")]
    Resend {
        /// The destination's name or id. Not needed with --job.
        #[arg(required_unless_present = "job")]
        destination: Option<String>,
        #[command(flatten)]
        decision: RowDecision,
        /// The row keys. For a key with several columns, give one value per column.
        #[arg(allow_negative_numbers = true, required_unless_present_any = ["key_file", "job"])]
        key: Vec<String>,
        /// Send all rows of this job's file again.
        #[arg(long, value_parser = job_name, conflicts_with_all = ["key", "key_file"])]
        job: Option<String>,
        /// Send all rows again even though the partner refused only part of the file, or has another copy. Use this
        /// only if the partner confirms that they processed none of the rows.
        #[arg(long, requires = "job")]
        anyway: bool,
    },
}

#[derive(Debug, clap::Args)]
pub(super) struct RowDecision {
    /// The query's name. Not needed if only one has a key for its rows.
    #[arg(long, value_name = "NAME")]
    query: Option<String>,
    /// Only the rows in this file, which has one key per line. It can also be a CSV file whose first line names the
    /// key's columns. It can have 200,000 keys and 8 MiB.
    #[arg(long = "keys", value_name = "FILE")]
    key_file: Option<PathBuf>,
    /// The reason, for the audit log.
    #[arg(long, value_name = "WORDS", value_parser = words, required_unless_present = "dry_run")]
    reason: Option<String>,
    /// Only count the rows.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    tenant: Tenant,
    #[command(flatten)]
    by: By,
}

impl RowCommand {
    pub async fn run(self, backend: &Backend, output: Output) -> anyhow::Result<Ended> {
        let why = |reason: Option<String>| Words(reason.unwrap_or_else(|| "a dry run".to_owned()));
        match self {
            Self::Owed(command) => Box::pin(command.run(backend, output)).await,
            Self::Find { key: keys, key_file: Some(path), destination, query, tenant, by, .. } => {
                let request = LookUpRows {
                    destination: destination.unwrap_or_default(),
                    query,
                    keys,
                    key_file: Some(read_keys(&path)?),
                };
                let found = backend.ask(&tenant, by.name.is_some().then_some(&by), request).await?;
                output
                    .answer(&found, || table(LOOKED_UP_COLUMNS, found.rows.iter().map(looked_up_cells)).to_string())?;
                Ok(Ended::Done)
            }
            Self::Find { key, csv: true, destination, tenant, by, .. } => {
                let words = key.into_iter().chain(destination.map(|name| format!("destination:\"{name}\"")));
                let search = words.collect::<Vec<_>>().join(" ");
                row_table::print_csv(backend, output, (&tenant, Some(&by)), search, |_| true).await
            }
            Self::Find { key, key_file: None, destination, query, tenant, by, .. } => {
                let request = FindRow { key, destination, query, ..FindRow::default() };
                let found = backend.ask(&tenant, by.name.is_some().then_some(&by), request).await?;
                let rows = found.about.rows.iter().chain(&found.about.unsent_rows);
                let further = Some(found.about.further_rows).filter(|rows| *rows > 0).map(|rows| {
                    format!("The search also finds {}. Add --csv to list them all.", counted(rows, "more row"))
                });
                output.answer(&found, || rows.map(story).chain(further).collect::<Vec<_>>().join("\n\n"))?;
                Ok(Ended::Done)
            }
            Self::Skip { destination, decision, scope, all, anyway } => {
                let RowDecision { query, key_file, reason, dry_run, tenant, by } = decision;
                let (key_file, scope) = (key_file.as_deref().map(read_keys).transpose()?, scope.into_iter().collect());
                let request = SkipRows {
                    destination,
                    query,
                    scope,
                    key_file,
                    key_digests: None,
                    all,
                    anyway,
                    reason: why(reason),
                    dry_run,
                };
                output.done(&backend.ask(&tenant, (!dry_run).then_some(&by), request).await?, "")
            }
            Self::Resend { destination, decision, key: keys, job, anyway } => {
                let RowDecision { query, key_file, reason, dry_run, tenant, by } = decision;
                let key_file = key_file.as_deref().map(read_keys).transpose()?;
                let session = backend.open(ReleaseRows::ROUTE.login, &tenant, (!dry_run).then_some(&by)).await?;
                let destination = match (destination, job.clone()) {
                    (None, Some(job)) => session.call(ShowJob { job }).await?.job.destination.to_string(),
                    (named, _) => named.unwrap_or_default(),
                };
                let reason = why(reason);
                let request = ReleaseRows {
                    destination,
                    query,
                    keys,
                    key_file,
                    job,
                    refused: false,
                    only_own_file: false,
                    selected: None,
                    anyway,
                    reason,
                    dry_run,
                };
                output.done(&session.call(request).await?, "")
            }
        }
    }
}

fn story(row: &FoundRow) -> String {
    let amount = row.amount.as_ref().map_or_default(|amount| format!(" Its amount was {amount}."));
    let mut lines = vec![format!("{}{amount}\n\nIts history in the query {}:", row.sentence, row.query)];
    for entry in &row.story {
        let job = entry.job.filter(|_| entry.kind == StoryKind::File).map(|job| format!(" (job {job})"));
        lines.push(format!("  {}  {}{}", at(entry.at.0), entry.sentence, job.unwrap_or_default()));
        lines.extend(entry.details().map(|details| format!("{:24}{details}", "")));
    }
    if let Some(step) = &row.next_step {
        lines.push(format!("\nNext: {}", step.advice));
        lines.extend(commands(row, step).into_iter().map(|command| format!("  waybill {command}")));
    }
    lines.join("\n")
}

fn commands(row: &FoundRow, step: &NextStep) -> Vec<String> {
    // A key that a shell would change is left for the person to fill in.
    let is_plain = |word: &String| word.chars().all(|one| one.is_ascii_alphanumeric() || "-_.:/".contains(one));
    let key = row
        .key
        .as_ref()
        .filter(|key| key.iter().all(|word| is_plain(word) && !word.is_empty() && !word.starts_with('-')));
    let words = key.cloned().unwrap_or_else(|| row.row_key.iter().map(|column| column.to_uppercase()).collect());
    let only = words.iter().fold(String::new(), |options, word| options + " --only " + word);
    let verbs = [("retry", step.can_retry), ("give-up", step.can_give_up)];
    match (step.answer, step.job) {
        (Some(answer), _) => vec![format!("answer show {answer}")],
        (None, Some(job)) if step.can_give_up => {
            let possible = verbs.into_iter().filter(|(_, is_possible)| *is_possible);
            possible.map(|(verb, _)| format!("job {verb} {job}{only} --reason WHY")).collect()
        }
        (None, job) => job.iter().map(|job| format!("job explain {job}")).collect(),
    }
}

/// Reads a text in UTF-8, or in UTF-16 with a byte order mark.
pub(super) fn read_keys(path: &Path) -> anyhow::Result<String> {
    let mut bytes = Vec::new();
    let read = std::fs::File::open(path).and_then(|file| file.take(MOST_KEY_BYTES as u64 + 1).read_to_end(&mut bytes));
    read.with_context(|| format!("{} cannot be read", path.display()))?;
    let refuse = |why: &str| Err(UsageError(format!("{} {why}", path.display())).into());
    if bytes.len() > MOST_KEY_BYTES {
        return refuse(&format!("has more than {} MiB; split it", MOST_KEY_BYTES >> 20));
    }
    let (text, _, is_damaged) = encoding_rs::UTF_8.decode(&bytes);
    if is_damaged || text.contains('\0') {
        return refuse("is not text in UTF-8; save it as such, or as \"CSV UTF-8\" in a spreadsheet");
    }
    Ok(text.into_owned())
}
