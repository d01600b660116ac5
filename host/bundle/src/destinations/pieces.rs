//! Checks a destination against the manifest's `pieces`. Pieces are sent independently, so rules such as `in_order` and
//! `approval` are refused.

use waybill_rules::counting::Counting;
use waybill_rules::keeping::KeepingRules;
use waybill_rules::policy::DestinationRules;
use waybill_rules::rows::RowRules;

use crate::destinations::written::Position;
use crate::document::DocumentError;
use crate::manifest::Manifest;

/// Checks the destination. It also marks the query that is divided, so that only hosts whose bundle has `pieces` build from
/// it.
pub(super) fn apply(
    manifest: &Manifest,
    rules: &DestinationRules,
    keeping: KeepingRules,
    counting: Counting,
    rows: &mut RowRules,
    at: &Position<'_>,
) -> Result<(), DocumentError> {
    let Some((query, split)) = manifest.pieces() else { return Ok(()) };
    let fault = |path: &[&str], what: &str| Err(at.fault(path, format!("partner.toml has `pieces`, {what}")));
    let unordered = "which are sent in any order and do not block each other";
    let unapproved = "which cannot be approved as a group";
    for (is_set, key, why) in [
        (rules.in_order, "in_order", unordered),
        (keeping.approval, "approval", unapproved),
        (keeping.same_content_waits, "same_content", unapproved),
    ] {
        if is_set {
            return fault(&["rules", key], &format!("{why}; remove `{key}`, or send a set with `split`"));
        }
    }
    if counting != Counting::default() {
        return fault(&["rules", "serial"], "whose serial numbers cannot be reset; remove `last` and `reset`");
    }
    if let Some(other) = rows.queries.keys().find(|name| *name != query) {
        let what = format!("so only the query {query:?} can have a `row_key`; remove this one, or join the queries");
        return fault(&["queries", other, "row_key"], &what);
    }
    let Some(keyed) = rows.queries.get_mut(query).filter(|keyed| keyed.withholds()) else {
        let what = format!(
            "so the query {query:?} needs a `row_key`, with `send = \"once\"` or \"changes\". Waybill needs the \
             ledger to know which rows are still owed when a piece fails"
        );
        return fault(&["queries", query], &what);
    };
    if let Some(column) = split.by.as_ref().filter(|column| keyed.row_key != [column.as_str()])
        && (keyed.max_rows.is_some() || keyed.holds_bad_rows)
    {
        let key = if keyed.holds_bad_rows { "bad_rows" } else { "max_rows" };
        let what = format!(
            "and `{key}` could leave a piece without some of its rows; remove it, or select one row for each value, \
             with `row_key = [{column:?}]`"
        );
        return fault(&["queries", query, key], &what);
    }
    keyed.in_pieces = true;
    Ok(())
}
