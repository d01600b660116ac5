//! Turns what a build has noticed about its sources, such as a lagging replica, into notes for `waybill doctor`.

use std::collections::BTreeMap;

use time::{Duration, OffsetDateTime};
use waybill_plugin::{RowFilter, SeenSources};
use waybill_rules::attention::AttentionKind;
use waybill_source::Origin;
use waybill_store::Timestamp;

/// A replica's lag up to this is normal, and is not reported.
const ORDINARY_LAG: Duration = Duration::minutes(1);
/// A longer lag needs a person.
const LONGEST_LAG: Duration = Duration::hours(1);

/// The text of each note, by its kind. Kinds with nothing to report are left out.
pub fn source_notes(seen: &SeenSources, filter: Option<&RowFilter>) -> BTreeMap<AttentionKind, String> {
    let mut notes = BTreeMap::<_, Vec<_>>::new();
    for (query, origin) in &seen.origins {
        let mut note = |check, text: &str| notes.entry(check).or_default().push(format!("The query {query}: {text}"));
        for doubt in origin.doubts.iter().chain(&origin.row_security) {
            note(AttentionKind::SourceInDoubt, doubt);
        }
        let lag = if origin.stalled.is_some() { Duration::MAX } else { origin.now - origin.complete_until() };
        if let Some(words) = lag_in_words(origin).filter(|_| seen.lacks_period || lag > ORDINARY_LAG) {
            note(if lag > LONGEST_LAG { AttentionKind::SourceBehind } else { AttentionKind::SourceInDoubt }, &words);
        }
        if filter.is_some_and(|filter| filter.withholds(query) && filter.progress(query).is_cut_short()) {
            note(
                AttentionKind::RowsLimited,
                "It returned as many rows as its LIMIT allows, so others may never be selected.",
            );
        }
    }
    notes.into_iter().map(|(check, sentences)| (check, sentences.join(" "))).collect()
}

/// A sentence that describes the source's lag. `None` unless the source is known to lag.
pub fn lag_in_words(origin: &Origin) -> Option<String> {
    let lag = origin.replayed_until.map(|until| {
        if until == OffsetDateTime::UNIX_EPOCH {
            "It reads a replica that is stopped, not connected or still receiving, and lacks newer rows.".to_owned()
        } else {
            format!("It reads a replica that is only current as of {}.", Timestamp(until))
        }
    });
    origin.stalled.clone().or(lag)
}
