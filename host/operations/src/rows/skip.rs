//! Skips rows: records what a query returns now as sent, without sending it.

use std::collections::{BTreeMap, HashSet};
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;
use waybill_plugin::Destination;
use waybill_rows::{NamedKeys, RowsError, Skip, SkipError};
use waybill_rules::ids::{DestinationId, TenantId};
use waybill_rules::rows::{RowsWait, SendRule};
use waybill_spool::Spool;
use waybill_store::Pool;
use waybill_store::rows::{change, ledgers};

use super::keys::{SPELLING, named_rows, quoted};
use super::ledgers::{active_ledger, held, unanswered};
use crate::actions::action::Input;
use crate::actions::message::Message;
use crate::error::{OperationError, RefusalKind};
use crate::jobs::job_parameters::require_parameters;
use crate::partners::{Trial, TrialRequest};
use crate::text::titles::of_query;
use crate::text::words::{counted, grouped};

pub struct SkipRequest {
    pub query: Option<String>,
    /// These override the parameters of the next scheduled run.
    pub scope: BTreeMap<String, String>,
    /// The digests of the keys that the person has named.
    pub only: Option<NamedKeys>,
    /// Who decides, and why. A dry run has none, and writes nothing.
    pub decision: Option<(String, String)>,
    pub within: Duration,
    /// The person's confirmation that every row which the query returns was already sent.
    pub all: bool,
    /// The person states that the unknown keys are right.
    pub anyway: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct SkippedRows {
    pub destination: Uuid,
    pub query: String,
    pub send: SendRule,
    pub dry_run: bool,
    /// The parameters with which the query ran.
    pub scope: BTreeMap<String, String>,
    /// How many rows were recorded as sent, or would be.
    pub skipped: u64,
    /// How many more these are than the first build of a new ledger has found.
    #[serde(default)]
    pub beyond_first_build: u64,
    /// How many of the skipped rows are in files that are not settled.
    pub unsettled: u64,
    /// How many rows the ledger already had as sent.
    pub already_sent: u64,
    /// How many of the named keys the query did not return. They count as sent all the same. Null without named keys.
    pub not_returned: Option<u64>,
    /// The destination's jobs wait until a person confirms its ledger, or would wait after this skip.
    pub awaits_confirmation: bool,
    /// What the destination's jobs wait for after this skip.
    #[serde(default)]
    pub rows_wait: Option<RowsWait>,
    /// The named keys that neither the query nor the ledger has, each with the values of its columns.
    #[serde(default)]
    pub unknown_keys: Vec<Vec<String>>,
    /// The unknown keys that make jobs wait, because they may be misspelled. It is empty with `anyway`.
    #[serde(default)]
    pub misspelt_keys: Vec<Vec<String>>,
    /// What a worker returns in place of those two lists, because it gets only digests.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(skip)]
    pub key_digests: Option<[Vec<Uuid>; 2]>,
}

impl SkippedRows {
    /// Replaces the digests with the keys, from the file that the person has given.
    pub async fn name_keys(&mut self, pool: &Pool, ledger: &ledgers::Ledger, file: &str) -> Result<(), OperationError> {
        let named = named_rows(pool, ledger, &[], Some(file)).await?;
        [self.unknown_keys, self.misspelt_keys] = self.key_digests.take().unwrap_or_default().map(|digests| {
            let digests: HashSet<_> = digests.into_iter().collect();
            named.iter().filter(|(_, digest)| digests.contains(digest)).map(|(key, _)| key.clone()).collect()
        });
        Ok(())
    }

    pub fn in_words(&self) -> String {
        let query = of_query(&self.query);
        let rows = format!("{}{query} as sent", counted(self.skipped, "row"));
        let mut sentences = vec![if self.dry_run {
            format!("This would record {rows}. Nothing was changed.")
        } else {
            format!("Recorded {rows}.")
        }];
        if self.beyond_first_build > 0 {
            let next =
                if self.dry_run { "list the others with `--keys`" } else { "send those with `waybill row resend`" };
            sentences.push(format!(
                "That is {} more than the waiting job has found. If the partner lacks the newer rows, {next}.",
                grouped(self.beyond_first_build)
            ));
        }
        if self.already_sent > 0 {
            sentences.push(format!(
                "The ledger already contained {}. Skipping does not change those: if the partner \
                 refused one, a retry still sends it, unless you write it off with `waybill job \
                 give-up`.",
                counted(self.already_sent, "other row")
            ));
        }
        if self.unsettled > 0 {
            sentences.push(format!(
                "Pending or unconfirmed files contain {} of the skipped rows. Any such file that has not been sent \
                 is stopped, and the skipped rows count as sent even if it never arrives.",
                grouped(self.unsettled)
            ));
        }
        if !self.unknown_keys.is_empty() {
            sentences.push(format!(
                "These keys are in neither the query's result nor the ledger, but count as sent too: {}.",
                quoted(&self.unknown_keys)
            ));
        }
        if !self.misspelt_keys.is_empty() {
            let next = if self.dry_run {
                "Correct them, or add `--anyway` if they are right, as for a row that the query does not return yet."
            } else {
                "If one is misspelled, the row that it means is not skipped, so skip that row too."
            };
            sentences.push(format!("{SPELLING} {next}"));
        }
        match self.send {
            SendRule::Changes if self.not_returned.is_some() => sentences.push(
                "Rows are recorded as sent with their current values. Do not skip rows that have changed since they \
                 were sent."
                    .to_owned(),
            ),
            SendRule::All => {
                sentences.push("The query has `send = \"all\"`, so skipped rows are still sent.".to_owned());
            }
            SendRule::Once | SendRule::Changes => {}
        }
        if !self.scope.is_empty() {
            let pairs: Vec<_> = self.scope.iter().map(|(name, value)| format!("{name}={value}")).collect();
            sentences.push(format!("The parameters were {}.", pairs.join(", ")));
        }
        match self.rows_wait {
            None => {}
            Some(RowsWait::FirstFile) => sentences.push(
                "The destination's jobs still wait, because another query has a new ledger. Skip its rows with `--query`, \
                 or send them with `waybill partner resume NAME --rows-complete`."
                    .to_owned(),
            ),
            Some(_) => sentences.push(format!(
                "The destination's jobs {} until you have run `waybill partner resume NAME --rows-complete`.",
                if self.dry_run { "would wait" } else { "wait" }
            )),
        }
        sentences.join(" ")
    }
}

pub async fn skip(pool: &Pool, destination: &Destination, request: SkipRequest) -> Result<SkippedRows, OperationError> {
    let SkipRequest { query, mut scope, only, decision, within, all, anyway } = request;
    let [start, end] = waybill_rules::schedule::PERIOD;
    let has_own_end = scope.contains_key(end);
    let ledger =
        active_ledger(pool, TenantId(destination.tenant), DestinationId(destination.id), query.as_deref()).await?;
    // The period of a first file that waits lies before that of the next run, and its rows are meant too.
    let change = change::read(pool, destination.id).await?;
    let first_rows = change.as_ref().filter(|change| change.query == ledger.query).and_then(|change| change.first_rows);
    if let Some(earlier) = change.and_then(|change| change.period_start)
        && destination
            .version()
            .query_parameters
            .get(&ledger.query)
            .is_some_and(|used| used.iter().any(|name| name == start))
    {
        scope.entry(start.to_owned()).or_insert(earlier);
    }
    let mut scope = Trial::read(pool, destination, TrialRequest { scope, ..TrialRequest::default() }).await?.scope;
    // The next run's period extends into the future, for which nothing can have been sent.
    if let Some(end) = scope.get_mut(end).filter(|_| !has_own_end && only.is_none()) {
        *end = destination.rules.time_zone.clone().unwrap_or_default().rfc_3339(waybill_store::clock(pool).await?);
    }
    let version = destination.version();
    let used: Vec<_> = version.query_parameters.get(&ledger.query).into_iter().flatten().map(String::as_str).collect();
    let required = version.required_parameters.iter().flatten().filter(|name| used.contains(&name.as_str()));
    let required: Vec<_> = required.cloned().collect();
    require_parameters(&scope.clone().into_iter().collect(), &required, &version.typed_parameters)?;
    scope.retain(|name, _| used.contains(&name.as_str()));

    let spool = Spool::open(&std::env::temp_dir()).map_err(|error| {
        OperationError::refused(RefusalKind::Unavailable, "Unavailable", Message::new(error.to_string()))
    })?;
    let wait = ledgers::wait_of(pool, destination.id).await?;
    if let Some(question) = wait.filter(|wait| wait.is_question()) {
        return Err(unanswered(pool, destination.id, question).await?);
    }
    if wait.is_some()
        && only.is_none()
        && !all
        && decision.is_some()
        && !waybill_store::installation_in_recovery_mode(pool).await?
    {
        let text = "Nothing was recorded. Without keys, this would also skip rows that became due since the last file, and \
             those would never be sent. List the rows that the partner has with `--keys`. If they have every \
             row that the query returns, use `--all`.";
        return Err(OperationError::conflict("KeysNeeded", Message::new(text)));
    }
    let (dry_run, has_keys) = (decision.is_none(), only.is_some());
    let skip = Skip { destination, ledger: &ledger, scope: &scope, only, decision, within, anyway };
    let counts = Box::pin(skip.run(pool, &spool)).await.map_err(|error| not_skipped(error, within))?;
    let misspelt = if anyway || ledger.send == SendRule::All { Vec::new() } else { counts.unknown.clone() };
    let rows_wait = if dry_run {
        let remaining = wait.filter(|wait| *wait != RowsWait::FirstFile);
        remaining.or((!misspelt.is_empty()).then_some(RowsWait::EarlierFiles))
    } else {
        ledgers::wait_of(pool, destination.id).await?
    };
    Ok(SkippedRows {
        destination: destination.id,
        query: ledger.query,
        send: ledger.send,
        dry_run,
        scope,
        skipped: counts.recorded,
        beyond_first_build: first_rows.filter(|_| !has_keys).map_or(0, |found| counts.recorded.saturating_sub(found)),
        unsettled: counts.unsettled,
        already_sent: u64::from(counts.offered).saturating_sub(counts.recorded),
        not_returned: has_keys.then_some(counts.not_returned),
        awaits_confirmation: rows_wait.is_some(),
        rows_wait,
        unknown_keys: Vec::new(),
        misspelt_keys: Vec::new(),
        key_digests: has_keys.then_some([counts.unknown, misspelt]),
    })
}

fn not_skipped(error: SkipError, within: Duration) -> OperationError {
    let message = |why: &str| Message::new(format!("Nothing was recorded, because {why}."));
    match error {
        SkipError::Rows(RowsError::Store(error)) => error.into(),
        SkipError::Rows(RowsError::Waits) => held(),
        SkipError::Rows(error) => OperationError::try_again("NotRecorded", message(&error.to_string())),
        SkipError::Query(error) => OperationError::conflict("QueryRefused", message(&error.to_string())),
        SkipError::NoMatch => {
            let advice = format!(" {SPELLING} If these are right, repeat this with ");
            OperationError::conflict(
                "NoSuchRow",
                message(&error.to_string()).text(advice).input(Input::Anyway).text("."),
            )
        }
        SkipError::Late => {
            let why = format!(
                "the rows were not read within {}. Choose parameters that select fewer rows. The timeout is longer \
                 when the command connects directly to the database instead of the API",
                humantime::format_duration(within)
            );
            OperationError::try_again("QueryNotAsked", message(&why))
        }
    }
}
