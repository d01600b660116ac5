//! Lists the files in a destination's answer folders.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use waybill_remote::{Listing, Session, list_answers};
use waybill_rules::answers::AnswerRules;
use waybill_rules::job::facts::Entry;
use waybill_store::answers::fetching;

use crate::error::RoundError;
use crate::visit::Visit;

/// The most answers that one listing takes.
const MOST_LISTED: usize = 100_000;

/// Lists the files of all readers except those in `old`, ordered by modification time and then by reader. A folder that
/// cannot be listed must not hide the others, so its error is returned together with their files.
pub(crate) async fn list(
    visit: &Visit<'_>,
    session: &Session,
    old: &Arc<HashSet<String>>,
) -> Result<(Vec<Entry>, Result<(), RoundError>), RoundError> {
    let (mut files, mut listed_patterns, mut result) = (Vec::new(), Vec::new(), Ok(()));
    let readers = visit.served.destination.answer_rules();
    // A partner may name a folder after the day of our file, and write into it for a whole period.
    let period = Duration::from_secs(readers.iter().map(|rules| rules.period_seconds).max().unwrap_or_default());
    let has_dated_folders = readers.iter().any(|rules| rules.name.folder().contains('*'));
    let since =
        if has_dated_folders { Some(fetching::fetched_until(visit.pool, visit.round).await? - period) } else { None };
    for AnswerRules { name: pattern, .. } in readers {
        if listed_patterns.contains(&pattern) {
            continue;
        }
        let (old, unlisted) =
            (Arc::clone(old), |error| RoundError::Listing { folder: pattern.folder().to_owned(), error });
        match list_answers(session, pattern, since, MOST_LISTED, move |name| !old.contains(name)).await {
            Ok(Listing { entries: mut listed, failure }) => {
                result = result.and(failure.map(unlisted).map_or(Ok(()), Err));
                if listed.len() >= MOST_LISTED {
                    result = result.and(Err(RoundError::TooMany(MOST_LISTED)));
                }
                listed.retain(|file| {
                    file.kind != "directory" && !listed_patterns.iter().any(|one| one.matches(&file.name))
                });
                listed.sort_by(|one, other| one.name.cmp(&other.name));
                files.append(&mut listed);
                listed_patterns.push(pattern);
            }
            Err(error) => result = result.and(Err(unlisted(error))),
        }
    }
    files.sort_by_key(|file| file.modified);
    match result {
        Err(error) if listed_patterns.is_empty() => Err(error),
        result => Ok((files, result)),
    }
}
