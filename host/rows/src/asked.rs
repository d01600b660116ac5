//! Works out from a query's parameters which watermark (`:delivered_until`) a run uses, and whether it can advance it.

use std::collections::BTreeMap;

use serde_json::Value;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use waybill_plugin::Destination;
use waybill_rules::covered_periods::Bound;
use waybill_rules::rows::DELIVERED_UNTIL;
use waybill_rules::schedule::PERIOD;
use waybill_rules::zone::Zone;
use waybill_store::rows::{AskedQuery, LowerBound};

/// Describes a run of a query with these `parameters` for a job with this `scope`. Each combination of values has its
/// own watermark, because a job for one country says nothing about the rows of another. Only the parameters that the
/// query uses count.
pub(crate) fn asked(parameters: &[String], scope: &Value) -> AskedQuery {
    let [start, end] = PERIOD;
    let uses = |name: &str| parameters.iter().any(|one| one == name);
    let text =
        |name: &str| scope.get(name).map(|value| value.as_str().map_or_else(|| value.to_string(), str::to_owned));
    let time = |name| text(name).filter(|_| uses(name)).and_then(|text| OffsetDateTime::parse(&text, &Rfc3339).ok());
    let period_end = time(end);
    let others: BTreeMap<_, _> = parameters
        .iter()
        .map(String::as_str)
        .filter(|name| *name != DELIVERED_UNTIL && !PERIOD.contains(name))
        .map(|name| (name, text(name)))
        .collect();
    let period = text(start).filter(|_| uses(start) && !uses(DELIVERED_UNTIL)).map(|first| (first, text(end)));
    AskedQuery {
        since: period.as_ref().map_or_else(|| time(DELIVERED_UNTIL), |(first, _)| Some(Bound::parse(first)?.at)),
        scope: serde_json::json!(others.into_iter().collect::<Vec<_>>()).to_string(),
        covers: uses(DELIVERED_UNTIL) && uses(end) == period_end.is_some(),
        lower_bound: match (uses(DELIVERED_UNTIL), uses(start)) {
            (true, _) => LowerBound::Watermark,
            (false, true) => LowerBound::Period,
            (false, false) => LowerBound::None,
        },
        period,
        period_end,
    }
}

/// The usual watermark, formatted as a parameter, if the query is going to read from the earlier time `since` to find
/// owed rows. The filter uses it to tell which rows are beyond the usual lookback.
pub(crate) fn passed_watermark(
    parameters: &[String],
    since: OffsetDateTime,
    watermark: OffsetDateTime,
) -> Option<String> {
    (since < watermark && parameters.iter().any(|name| name == DELIVERED_UNTIL))
        .then(|| Zone::default().rfc_3339(watermark))
}

/// The `:period_start` with which a query also returns the owed rows since `owed_since`, if that is before its own period.
/// As in the ledger, 1970 stands for an unknown start.
pub(crate) fn earlier_period_start(
    destination: &Destination,
    asked: &AskedQuery,
    owed_since: OffsetDateTime,
) -> Option<String> {
    let start = asked.since.filter(|_| asked.period.is_some())?;
    (OffsetDateTime::UNIX_EPOCH < owed_since && owed_since < start)
        .then(|| destination.rules.time_zone.clone().unwrap_or_default().rfc_3339(owed_since))
}
