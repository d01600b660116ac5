//! The balance: compares a destination's ledger with its source, on request or each day.

use std::collections::BTreeMap;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;
use waybill_plugin::{Destination, Registry};
use waybill_rows::{Balance, BalancedQuery};
use waybill_rules::ids::{DestinationId, TenantId};
use waybill_rules::rows::{FULL_BALANCE, SendRule};
use waybill_spool::Spool;
use waybill_store::Pool;
use waybill_store::rows::owed::{self, BalanceFigures, BalanceShare, RowStanding, WhyOwed};
use waybill_store::rows::{balance as stored, ledgers};

use super::ledgers::{active_ledgers_of, unanswered};
use crate::actions::message::Message;
use crate::error::OperationError;
use crate::text::row_words::{self, money};
use crate::text::titles::DEFAULT_QUERY;
use crate::text::words::{bounded, counted, grouped};

/// The text of a balance lists at most this many sets of parameters.
const MOST_LISTED_SCOPES: usize = 100;
const DAILY_WITHIN: Duration = Duration::from_mins(30);

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct BalancedRows {
    pub destination: Uuid,
    pub queries: Vec<BalancedQuery>,
    /// All rows that the destination owes now, also those that the query no longer returns.
    pub owed: BTreeMap<WhyOwed, u64>,
    /// Some of them are not sent until a person acts.
    pub needs_person: bool,
    /// The status lists sent rows whose amounts have changed, or whose keys were reused.
    #[serde(default)]
    pub has_keys_in_doubt: bool,
}

impl BalancedRows {
    fn counts_in_words(&self) -> String {
        let more = self.queries.len().saturating_sub(MOST_LISTED_SCOPES) as u64;
        let more = (more > 0).then(|| format!("The list leaves out {} of parameters.", counted(more, "set")));
        self.queries.iter().take(MOST_LISTED_SCOPES).map(query_in_words).chain(more).collect::<Vec<_>>().join("\n")
    }

    fn advice_on_changes(&self) -> String {
        let is_listed = self.queries.iter().any(|one| one.changed_amounts.count + one.reused_keys.count > 0);
        let older = if is_listed {
            ""
        } else {
            "An earlier balance found changed rows. They are older (see `--back`), purged or deleted by now. "
        };
        format!(
            "{older}Use `waybill row resend` only for a new row under an old key, because the partner gets its full \
             amount. Settle other differences with the partner, then accept them with `waybill doctor snooze \
             balance_failed --matching {}/changed_rows --reason WORDS`. Later changes are still reported.",
            self.destination
        )
    }

    /// `destination` is how a command names it.
    pub fn in_words(&self, destination: &str) -> String {
        let of_late_rows = format!(
            "Send the older rows with `waybill partner balance {destination} --send`, or write them off with `--write-off`."
        );
        let advice = [
            (WhyOwed::Late, of_late_rows.as_str()),
            (
                WhyOwed::Unsure,
                "Ask the partner about the rows that were possibly already sent. Send the missing ones with \
                 `waybill row resend`, then write off the rest.",
            ),
        ];
        let mut lines = vec![self.counts_in_words()];
        lines.extend(self.queries.iter().flat_map(changed_amounts));
        lines.extend(self.queries.iter().flat_map(reused_keys));
        lines.extend(self.has_keys_in_doubt.then(|| self.advice_on_changes()));
        lines.extend(row_words::owed(&self.owed));
        lines.extend(self.needs_person.then(|| "`waybill row owed` lists them.".to_owned()));
        lines
            .extend(advice.into_iter().filter(|(why, _)| self.owed.contains_key(why)).map(|(_, text)| text.to_owned()));
        lines.join("\n") + "\nNothing was sent."
    }
}

/// These lines have keys, so they are not stored with the balance.
fn changed_amounts(balanced: &BalancedQuery) -> impl Iterator<Item = String> {
    let changed = &balanced.changed_amounts;
    let lines = changed.rows.iter().map(|row| {
        let now = row.now.as_ref().map_or_else(|| "no amount".to_owned(), |now| money(now, &row.currency));
        format!(
            "  The row with the key {} was sent with the amount {}, and the source now has {now}.",
            bounded(&row.key.join(", "), 200),
            money(&row.sent, &row.sent_currency)
        )
    });
    let more = changed.count - changed.rows.len() as u64;
    lines.chain((more > 0).then(|| format!("  The list leaves out {}.", counted(more, "row"))))
}

fn reused_keys(balanced: &BalancedQuery) -> impl Iterator<Item = String> {
    let reused = &balanced.reused_keys;
    let lines = reused.keys.iter().map(|key| {
        format!(
            "  The row with the key {} has a later creation time than the one that was sent or skipped.",
            bounded(&key.join(", "), 200)
        )
    });
    let more = reused.count - reused.keys.len() as u64;
    lines.chain((more > 0).then(|| format!("  The list leaves out {}.", counted(more, "row"))))
}

fn query_in_words(balanced: &BalancedQuery) -> String {
    let BalanceFigures { subject, horizon, shares, notes, .. } = figures(balanced);
    let in_words = |share: &BalanceShare| {
        let amounts = if share.amounts.is_empty() { String::new() } else { format!(" (total {})", share.amounts) };
        format!("{} {}{amounts}", grouped(share.rows), row_words::standing(share.standing))
    };
    let query = if subject == DEFAULT_QUERY { String::new() } else { format!(" (query: {subject})") };
    let back_to = horizon.map_or_default(|horizon| format!(" since {horizon}"));
    let counts = shares.iter().map(in_words).collect::<Vec<_>>().join(", ");
    let counts = (!shares.is_empty()).then(|| format!("Balance{back_to}{query}: {counts}."));
    counts.into_iter().chain(notes).collect::<Vec<_>>().join(" ")
}

fn figures(balanced: &BalancedQuery) -> BalanceFigures {
    use RowStanding::{Delivered, InDoubt, OnItsWay, Owed, Refused, WrittenOff};
    let count = |standing| {
        let own = || balanced.tallies.iter().filter(|one| one.standing == standing);
        let rows: u64 = own().map(|one| one.rows).sum();
        let mut sums: Vec<_> = own().filter_map(|one| Some(money(one.sum.as_ref()?, one.currency.as_ref()?))).collect();
        let unpriced: u64 = own().filter(|one| one.sum.is_none()).map(|one| one.rows).sum();
        sums.extend(
            (unpriced > 0 && !sums.is_empty()).then(|| format!("{} without a recorded amount", grouped(unpriced))),
        );
        let is_listed = balanced.batch.is_some() && (rows > 0 || !matches!(standing, InDoubt | Refused));
        is_listed.then(|| BalanceShare { standing, rows, amounts: sums.join(", ") })
    };
    let shares = [Delivered, OnItsWay, InDoubt, Refused, Owed, WrittenOff].into_iter().filter_map(count).collect();
    let mut subject = vec![balanced.query.clone()];
    subject.extend(balanced.scope.iter().map(|(name, value)| format!("{name}={value}")));
    let mut sentences = Vec::new();
    let changed: u64 = balanced.tallies.iter().map(|one| one.with_other_values).sum();
    if let amounts @ 1.. = balanced.changed_amounts.count {
        sentences.push(format!("The amount of {} has changed since it was sent.", counted(amounts, "row")));
    }
    if let reused @ 1.. = balanced.reused_keys.count {
        sentences.push(format!(
            "The partner may lack {} with a reused key. If edits move the column that `created` names, remove that setting.",
            counted(reused, "new row")
        ));
    }
    if changed > 0 {
        let rows = counted(changed, "row");
        sentences.push(format!("Your database now has different values for {rows} that will not be sent again."));
    }
    if balanced.withdrawn > 0 {
        let rows = counted(balanced.withdrawn, "row");
        sentences.push(format!("{rows} left the query before being sent, and will be sent if found again."));
    }
    sentences.extend(
        balanced.not_checked.iter().map(|why| format!("The query \"{}\" was not fully checked: {why}", balanced.query)),
    );
    BalanceFigures {
        subject: subject.join(", "),
        horizon: balanced.horizon.filter(|horizon| horizon.0.unix_timestamp() > 0),
        shares,
        changed_rows: changed,
        notes: sentences,
    }
}

/// Runs a balance. `reach` is its lookback, which defaults to the one in the destination's rules, or else to a full
/// balance. `within` is its time limit.
pub async fn balance(
    pool: &Pool,
    destination: &Destination,
    reach: Option<Duration>,
    within: Duration,
) -> Result<BalancedRows, OperationError> {
    let (id, version) = (destination.id, destination.version());
    let reach = reach.or_else(|| version.rows.balance_lookback()).unwrap_or(FULL_BALANCE);
    match compare(pool, destination, reach, within).await? {
        Ok(queries) => record(pool, destination, reach, queries).await,
        Err(text) => {
            stored::record(pool, id, &version.query_digest, &text, None, &[], Some(&text)).await?;
            Err(OperationError::try_again("NotChecked", Message::new(text)))
        }
    }
}

/// The inner error says why the source could not be compared with the ledger.
async fn compare(
    pool: &Pool,
    destination: &Destination,
    reach: Duration,
    within: Duration,
) -> Result<Result<Vec<BalancedQuery>, String>, OperationError> {
    let id = destination.id;
    let mut active = active_ledgers_of(pool, TenantId(destination.tenant), DestinationId(id), None).await?;
    active.retain(|record| record.send != SendRule::All);
    if active.is_empty() {
        return Err(OperationError::conflict(
            "SendsAll",
            Message::new("Under `send = \"all\"` no row is owed, so there is nothing to balance."),
        ));
    }
    let read = async {
        let spool = Spool::open(&std::env::temp_dir()).map_err(|error| error.to_string())?;
        let balance = Balance { pool, spool: &spool, destination, reach };
        Box::pin(balance.run(&active)).await.map_err(|error| error.to_string())
    };
    let late = |_| Err(format!("they were not read within {}", humantime::format_duration(within)));
    let queries = tokio::time::timeout(within, read).await.unwrap_or_else(late);
    if queries.is_err()
        && let Some(wait) = ledgers::wait_of(pool, id).await?
    {
        return Err(unanswered(pool, id, wait).await?);
    }
    Ok(queries.map_err(|why| format!("The rows were not checked, because {why}.")))
}

async fn record(
    pool: &Pool,
    destination: &Destination,
    reach: Duration,
    queries: Vec<BalancedQuery>,
) -> Result<BalancedRows, OperationError> {
    let (id, version) = (destination.id, destination.version());
    let owed = owed::summary(pool, id).await?.owed;
    let batches: Vec<_> = queries.iter().filter_map(|one| one.batch).collect();
    let not_run = queries.iter().find_map(|one| {
        Some(format!("The query \"{}\" was not fully checked. {}", one.query, one.why_incomplete.as_ref()?))
    });
    let found: Vec<_> = queries.iter().take(MOST_LISTED_SCOPES).map(figures).collect();
    let balanced = BalancedRows {
        destination: id,
        queries,
        needs_person: owed.keys().any(|why| why.needs_person()),
        has_keys_in_doubt: false,
        owed,
    };
    stored::record(
        pool,
        id,
        &version.query_digest,
        &balanced.counts_in_words(),
        Some(&found),
        &batches,
        not_run.as_deref(),
    )
    .await?;
    if reach >= FULL_BALANCE {
        stored::record_full(pool, id, None).await?;
    }
    Ok(balanced)
}

/// A worker's duty: it runs the daily balances, one at a time.
pub struct Balancer {
    pub pool: Pool,
    pub registry: Registry,
    pub stop: CancellationToken,
}

impl Balancer {
    pub async fn run_once(&self) -> Result<(), OperationError> {
        let (mut ids, mut digests) = (Vec::new(), Vec::new());
        for one in self.registry.bundles().iter().flat_map(|bundle| &bundle.destinations) {
            if one.version().rows.withholds() {
                ids.push(one.id);
                digests.push(one.version().query_digest.clone());
            }
        }
        if !ids.is_empty()
            && let Some(due) = stored::claim(&self.pool, &ids, &digests).await?
            && let Some(served) = self.registry.find(due.destination)
        {
            self.stop.run_until_cancelled(self.daily(&served.destination, due.is_full)).await.transpose()?;
        }
        Ok(())
    }

    /// If a full balance cannot finish, a shorter one still checks the recent rows.
    async fn daily(&self, destination: &Destination, is_full: bool) -> Result<(), OperationError> {
        let mut failure = None;
        if is_full {
            match compare(&self.pool, destination, FULL_BALANCE, DAILY_WITHIN).await? {
                Ok(queries) => return record(&self.pool, destination, FULL_BALANCE, queries).await.map(drop),
                Err(why) => failure = Some(why),
            }
        }
        balance(&self.pool, destination, Some(destination.version().rows.short_balance()), DAILY_WITHIN).await?;
        if let Some(why) = failure {
            stored::record_full(&self.pool, destination.id, Some(&why)).await?;
        }
        Ok(())
    }
}
