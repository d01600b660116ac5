//! Predicts what a change of settings does to the ledger, and how many rows would be sent a second time.

use std::time::Duration;

use serde_json::Value;
use waybill_rows::{RepeatSearch, Repeats};
use waybill_rules::rows::{KeyedQuery, RowRules, RowsWait, SendRule};
use waybill_spool::Spool;
use waybill_store::Pool;

use super::Change;
use super::dry_run::DryRun;
use super::report::{DestinationPlan, Level};
use crate::error::OperationError;
use crate::rows::ledger_change;
use crate::text::words::{counted, stopped};

const COUNTED_WITHIN: Duration = Duration::from_mins(2);

/// Says what the database alone can tell.
pub(super) fn compare(change: &Change<'_>, tried: &DryRun, plan: &mut DestinationPlan) -> Result<(), OperationError> {
    if let Some(wait) = new_wait(change, tried) {
        let facts = tried.destinations.get(&plan.destination).and_then(|after| after.what_has_changed.as_deref());
        let facts = facts.and_then(ledger_change::sentence).map_or_default(|facts| format!(" {facts}"));
        plan.say(Level::Warning, "rows_wait", format!("{}{facts}", wait.sentence()));
    } else if change.before.is_none() && change.new.destination.version().rows.withholds() {
        let sentence = "This destination starts with an empty ledger. If its query returns rows, scheduled jobs wait \
             until you send those with `waybill partner run`, or record them as sent with `waybill row skip`.";
        plan.say(Level::Warning, "new_ledger", sentence.to_owned());
    }
    for (name, _) in withholding(change)? {
        if let Some((query, None)) = successor(change, &name) {
            let sentence = format!("The query {query:?} would no longer exclude rows that were already sent.");
            plan.say(Level::Warning, "rows_not_withheld", sentence);
        }
    }
    Ok(())
}

/// Runs each query whose rows the change concerns, and compares them with the active ledger.
pub(super) async fn count(
    pool: &Pool,
    change: &Change<'_>,
    tried: &DryRun,
    scope: &Value,
    plan: &mut DestinationPlan,
) -> Result<(), OperationError> {
    let wait = new_wait(change, tried);
    let concerns_rows = |key: &str| key.starts_with("queries.") || key.ends_with("time_zone");
    if wait.is_none() && !plan.differences.iter().any(|one| concerns_rows(&one.key)) {
        return Ok(());
    }
    for (name, old) in withholding(change)? {
        let Some((query, new)) = successor(change, &name) else { continue };
        let keyed = change.new.destination.version().rows.queries.get(query);
        let keeps_record = keyed.is_some_and(|new| new.row_key == old.row_key) && (query == name || wait.is_none());
        let search = RepeatSearch {
            destination: &change.new.destination,
            query,
            scope,
            recorded_as: (&name, &old),
            from_the_start: !keeps_record || wait == Some(RowsWait::OtherReceiver),
        };
        if let Err(why) = count_query(pool, change, search, new, wait, plan).await {
            // With another `row_key`, the query need not return the columns of the former key.
            let level = if keeps_record { Level::Unchecked } else { Level::Note };
            plan.say(
                level,
                "rows_not_counted",
                stopped(&format!("The rows that would be sent again were not counted: {why}")),
            );
        }
    }
    Ok(())
}

async fn count_query(
    pool: &Pool,
    change: &Change<'_>,
    search: RepeatSearch<'_>,
    new: Option<&KeyedQuery>,
    wait: Option<RowsWait>,
    plan: &mut DestinationPlan,
) -> Result<(), String> {
    let (found, query) = (bounded(pool, search).await?, search.query);
    let after_no = "if the answer is no".to_owned();
    let (count, why) = match (new, found.question) {
        (None, _) => (found.recorded, format!("because the query {query:?} would no longer exclude sent rows")),
        _ if wait == Some(RowsWait::OtherReceiver) => (found.recorded, after_no),
        _ if search.from_the_start => (found.recorded, "unless you skip them before resuming the jobs".to_owned()),
        (Some(_), Some(question)) => {
            plan.say(Level::Warning, "rows_wait", question.sentence());
            (bounded(pool, RepeatSearch { from_the_start: true, ..search }).await?.recorded, after_no)
        }
        (Some(new), None) => {
            let mut present = Repeats::default();
            if let Some(old) = change.old {
                // The active query may be the broken one. Then every changed row is attributed to the change.
                present =
                    bounded(pool, RepeatSearch { destination: &old.destination, ..search }).await.unwrap_or(present);
            }
            if let count @ 1.. = respelt(found, present) {
                let sentence = format!(
                    "The query {query:?} would return {} under new keys, in place of rows already sent. If these \
                     are the same rows, they would be sent again.",
                    counted(count, "row")
                );
                plan.say_of(count, Level::Warning, "rows_leave_again", sentence);
            }
            let due = |rule: &KeyedQuery, rows: Repeats| if rule.send == SendRule::Changes { rows.changed } else { 0 };
            let why = format!("because the query {query:?} returns values that differ from those sent");
            (due(new, found).saturating_sub(due(search.recorded_as.1, present)), why)
        }
    };
    if count > 0 {
        plan.say_of(
            count,
            Level::Warning,
            "rows_leave_again",
            format!("{} would be sent again, {why}.", counted(count, "row")),
        );
    }
    Ok(())
}

/// Estimates how many keys have changed their spelling: the rows known to the ledger that the new query replaces with
/// unknown ones.
fn respelt(found: Repeats, present: Repeats) -> u64 {
    let unknown = |rows: Repeats| rows.returned - rows.recorded;
    present.recorded.saturating_sub(found.recorded).min(unknown(found).saturating_sub(unknown(present)))
}

async fn bounded(pool: &Pool, search: RepeatSearch<'_>) -> Result<Repeats, String> {
    let spool = Spool::open(&std::env::temp_dir()).map_err(|error| error.to_string())?;
    let counted = tokio::time::timeout(COUNTED_WITHIN, Box::pin(search.count(pool, &spool))).await;
    counted.map_err(|_| format!("the query timed out after {} s", COUNTED_WITHIN.as_secs()))?
}

fn new_wait(change: &Change<'_>, tried: &DryRun) -> Option<RowsWait> {
    let after = tried.destinations.get(&change.new.destination.id)?.rows_wait?;
    (change.before.and_then(|known| known.rows_wait) != Some(after)).then_some(after.0)
}

/// The active queries for which the ledger filters out rows that were already sent.
fn withholding(change: &Change<'_>) -> serde_json::Result<Vec<(String, KeyedQuery)>> {
    let rules = change.before.map(|known| RowRules::from_stored(&known.rules)).transpose()?.unwrap_or_default();
    Ok(rules.queries.into_iter().filter(|(_, rule)| rule.withholds()).collect())
}

/// The query that takes the place of this one, with its rule if it filters out already sent rows. A destination's only
/// query may have been renamed.
fn successor<'a>(change: &Change<'a>, name: &str) -> Option<(&'a str, Option<&'a KeyedQuery>)> {
    let new = &change.new.destination;
    let query = new.queries.iter().find(|query| *query == name || new.queries.len() == 1)?;
    Some((query, new.version().rows.queries.get(query).filter(|rule| rule.withholds())))
}
