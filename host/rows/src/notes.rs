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
const OFFLINE_MEMBER: &str = "It reads an offline member of a cluster, so its jobs wait. Let the member rejoin. If the \
    server has left for good, turn off its Group Replication plugin or `wsrep_on`.";

/// The text of each note, by its kind. Kinds with nothing to report are left out.
pub fn source_notes(seen: &SeenSources, filter: Option<&RowFilter>) -> BTreeMap<AttentionKind, String> {
    let mut notes = BTreeMap::<_, Vec<_>>::new();
    let mut note =
        |check, query: &str, text: &str| notes.entry(check).or_default().push(format!("The query {query}: {text}"));
    if let Some(query) = &seen.offline_member {
        note(AttentionKind::SourceBehind, query, OFFLINE_MEMBER);
    }
    for (query, origin) in &seen.origins {
        for doubt in origin.late_rows.iter().chain(&origin.doubts) {
            note(AttentionKind::SourceInDoubt, query, doubt);
        }
        let ledger = filter.filter(|filter| filter.withholds(query));
        let lag = if origin.stalled.is_some() { Duration::MAX } else { origin.now - origin.complete_until() };
        match lag_in_words(origin) {
            Some(words) if lag > LONGEST_LAG => note(AttentionKind::SourceBehind, query, &words),
            // With a ledger, a later run sends what the replica lacks.
            Some(words) if seen.is_behind || (lag > ORDINARY_LAG && ledger.is_none()) => {
                note(AttentionKind::SourceInDoubt, query, &words);
            }
            Some(_) | None => {}
        }
        if ledger.is_some_and(|filter| filter.progress(query).is_cut_short()) {
            let text = "It returned as many rows as its LIMIT allows, so others may never be selected.";
            note(AttentionKind::RowsLimited, query, text);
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
