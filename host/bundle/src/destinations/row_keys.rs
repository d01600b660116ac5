//! Checks `row_key` and `send`, and refuses anything else in a bundle that could break the guarantee that they give.

use std::collections::BTreeSet;
use std::num::NonZeroU32;

use waybill_rules::keeping::KeepingRules;
use waybill_rules::policy::DestinationRules;
use waybill_rules::rows::{DELIVERED_UNTIL, KeyedQuery, MOST_SEARCH_COLUMNS, RowRules, SendRule};

use crate::destinations::written::{BadRows, Position, WrittenDestination, WrittenQuery};
use crate::document::DocumentError;
use crate::manifest::Manifest;

/// Reads what a destination says about its rows, and adds the rules that follow from it.
pub(super) fn read(
    written: &WrittenDestination,
    manifest: &Manifest,
    rules: &mut DestinationRules,
    at: &Position<'_>,
) -> Result<RowRules, DocumentError> {
    let mut rows = RowRules::default();
    for (name, query) in &written.queries {
        let fault = |(key, what): (&str, &str)| at.fault(&["queries", name, key], format!("query {name:?}: {what}"));
        check_options(query, written.queries.len()).map_err(fault)?;
        rows.queries.extend(keyed(query).map_err(fault)?.map(|keyed| (name.clone(), keyed)));
    }
    if let Some(text) = &written.rules.keep_rows {
        let fault = |what: &str| at.fault(&["rules", "keep_rows"], what);
        if rows.queries.is_empty() {
            return Err(fault("`keep_rows` needs a query with a `row_key`, because no rows are recorded without one"));
        }
        let wrong = "`keep_rows` must be a duration of up to ten years, such as \"400d\"; to keep the ledger forever, \
            leave it out";
        rows.keep_seconds = Some(KeepingRules::seconds_of(text).map_err(|_| fault(wrong))?);
    }
    if let Some(text) = &written.rules.balance {
        let wrong = "`balance` is the lookback of the daily balance, and must be a duration of up to ten years, such \
            as \"90d\", or \"off\"";
        let seconds = if text == "off" { Ok(0) } else { KeepingRules::seconds_of(text) };
        rows.balance_seconds = Some(seconds.map_err(|_| at.fault(&["rules", "balance"], wrong))?);
    }
    if rows.queries.is_empty() {
        return Ok(rows);
    }
    let withholding = rows.queries.iter().find(|(_, keyed)| keyed.withholds()).map(|(name, _)| name);
    for (name, query) in &written.queries {
        let own = rows.queries.get(name);
        if own.is_none() && query.dialect().parameters(&query.sql).any(|one| one == DELIVERED_UNTIL) {
            let what = format!("query {name:?} uses :{DELIVERED_UNTIL}, which only a query with a `row_key` can use");
            return Err(at.fault(&["queries", name, "sql"], what));
        }
        if let Some(other) = withholding
            && !own.is_some_and(KeyedQuery::withholds)
            && query.counts_withheld_rows != Some(false)
        {
            let what = format!(
                "query {other:?} skips rows that were already sent, but query {name:?} does not, so its counts or \
                 sums would be wrong. Compute totals in the template instead; if this query has none, add \
                 `counts_withheld_rows = false` to it"
            );
            return Err(at.fault(&["queries", name], what));
        }
    }
    let mut members = manifest.members().iter().filter_map(|member| member.data());
    if !(manifest.reads_all && members.all(|data| data.reads_all)) {
        let what = "a query has a `row_key`, and partner.toml says `reads_all = false`; rows that the builder does not read would be recorded as sent, so remove one of the two";
        return Err(at.fault(&["queries"], what));
    }
    if let Some(name) = withholding {
        if manifest.contract.overwrites_last.is_some() {
            let what = "each file overwrites the last (`overwrites_last` in partner.toml), so the rows of a file that \
                the partner has not collected yet would be lost; remove `overwrites_last`, or use `send = \"all\"`";
            return Err(at.fault(&["queries", name, "send"], what));
        }
        imply(rules, manifest).map_err(|(key, what)| at.fault(&["rules", key], what))?;
    }
    Ok(rows)
}

/// An error has the invalid key, and the reason.
fn keyed(query: &WrittenQuery) -> Result<Option<KeyedQuery>, (&'static str, &'static str)> {
    match (&query.row_key, query.send) {
        (None, None) => Ok(None),
        (None, Some(_)) => Err(("send", "`send` needs the columns that identify a row, such as `row_key = [\"id\"]`")),
        (Some(_), None) => Err((
            "row_key",
            "`row_key` needs `send`: \"once\", \"changes\" (again when a row's values change) or \"all\" (rows are only recorded)",
        )),
        (Some(columns), Some(send)) => {
            let different: BTreeSet<_> = columns.iter().filter(|name| !name.is_empty()).collect();
            if columns.is_empty() || different.len() < columns.len() {
                return Err(("row_key", "`row_key` must name one or more different columns, such as [\"id\"]"));
            }
            Ok(Some(KeyedQuery {
                row_key: columns.clone(),
                send,
                max_rows: query.max_rows,
                holds_bad_rows: query.bad_rows == Some(BadRows::Hold),
                in_pieces: false,
                amount: query.amount.clone(),
                currency: query.currency.clone(),
                created: query.created.clone(),
                find_by: query.find_by.clone(),
            }))
        }
    }
}

/// Checks the keys that only a query with a `row_key` can have. `queries` is how many the destination has.
fn check_options(query: &WrittenQuery, queries: usize) -> Result<(), (&'static str, &'static str)> {
    let leaving_out = [("max_rows", query.max_rows.is_some()), ("bad_rows", query.bad_rows == Some(BadRows::Hold))];
    if let Some((key, _)) = leaving_out.into_iter().find(|(_, is_set)| *is_set) {
        if query.send.is_none_or(|send| send == SendRule::All) {
            return Err((
                key,
                "rows can be left for a later file only with a `row_key`, and `send = \"once\"` or \"changes\"",
            ));
        }
        if queries > 1 {
            return Err((
                key,
                "the destination has several queries, and leaving out rows of one could separate them from related \
                 rows in another; remove this key, or join the queries into one",
            ));
        }
    }
    if query.max_rows.is_some_and(|most| !(1..=1_000_000_000).contains(&most)) {
        return Err(("max_rows", "`max_rows` must be between 1 and 1000000000"));
    }
    if query.created.is_some() && query.row_key.is_none() {
        return Err(("created", "`created` needs a `row_key`, because it only serves to detect a reused key"));
    }
    if !query.find_by.is_empty() && query.row_key.is_none() {
        return Err(("find_by", "`find_by` needs a `row_key`, because only rows in the ledger can be found"));
    }
    if query.find_by.len() > MOST_SEARCH_COLUMNS || BTreeSet::from_iter(&query.find_by).len() < query.find_by.len() {
        return Err(("find_by", "`find_by` can name up to four different columns"));
    }
    match (&query.amount, &query.currency, &query.row_key) {
        (Some(_), _, None) => {
            Err(("amount", "`amount` needs a `row_key`, because amounts are recorded with their rows"))
        }
        (None, Some(_), _) => Err(("currency", "`currency` needs the column to sum, such as `amount = \"total\"`")),
        _ => Ok(()),
    }
}

fn imply(rules: &mut DestinationRules, manifest: &Manifest) -> Result<(), (&'static str, &'static str)> {
    if rules.files == Some(true) {
        return Err((
            "files",
            "a destination that sends each row once cannot accept uploaded files, because Waybill cannot remove \
             already sent rows from them; remove `files = true`",
        ));
    }
    // Pieces have their rows already, so several can be sent at once. Their runs still build one at a time
    // (`admit_build` in sql/pieces/creation.sql).
    if rules.sessions.is_some_and(|sessions| sessions > NonZeroU32::MIN) && manifest.pieces().is_none() {
        return Err((
            "sessions",
            "a destination that sends each row once runs one job at a time, because two would split the due rows \
             between their files; remove `sessions`, or divide the query into `pieces`, which can be sent in parallel",
        ));
    }
    (rules.files, rules.sessions) = (Some(false), rules.sessions.or(Some(NonZeroU32::MIN)));
    Ok(())
}
