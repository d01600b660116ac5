//! The first step of a round (one poll of a destination): lists the partner's answer folders, and stores each new file
//! for every destination that reads it.

use std::time::Duration;

use time::OffsetDateTime;
use tokio::time::Instant;
use waybill_remote::{Session, SessionCache};
use waybill_rules::job::facts::Entry;
use waybill_store::answers::downloads::{self, Neighbor, NewFile};
use waybill_store::answers::fetching;

use crate::download::{self, Fetched};
use crate::error::RoundError;
use crate::listing;
use crate::memory::FolderMemory;
use crate::round_session::{LONGEST_ROUND, RoundSession};
use crate::visit::Visit;

/// By default, a new file is fetched only after it has been unchanged for this long, because the partner may still be
/// writing it. A round never sleeps longer than this. If the bundle asks for a longer time, a later round fetches the
/// file.
const UNCHANGED_FOR: Duration = Duration::from_secs(1);
/// A file with a name such as `result.part` is fetched only if the partner leaves it like that for this long.
const TEMPORARY_UNCHANGED_FOR: Duration = Duration::from_mins(10);

/// Fetches and stores the new files. Returns true if every answer that the partner had at the start of the round is
/// stored.
pub(crate) async fn fetch_new(
    visit: &Visit<'_>,
    sessions: &SessionCache,
    memory: &mut FolderMemory,
) -> Result<bool, RoundError> {
    // While storing fails, no further file is put at risk.
    download::store_download(visit, memory).await?;
    let opened = RoundSession::open(visit, sessions).await?;
    let fetched = fetch_over(visit, &opened.session, memory).await;
    opened.release(visit, sessions).await;
    fetched
}

async fn fetch_over(visit: &Visit<'_>, session: &Session, memory: &mut FolderMemory) -> Result<bool, RoundError> {
    let old = memory.old_names(visit.round.was_requested);
    let (files, mut result) = listing::list(visit, session, &old).await?;
    // A file that the listing skips as old may have been rewritten, so only a full listing proves that we have all.
    let mut has_all = old.is_empty();
    drop(old);
    result = result.and(download::report_lost(visit, session).await);
    let new = fetching::note_listing(visit.pool, visit.round, &visit.rules.digest, &files).await?;
    let new_files: Vec<_> = new.places.iter().filter_map(|place| files.get(usize::try_from(*place).ok()?)).collect();
    memory.note_new(&new_files);
    if session.asks_about_each_listed_file() {
        memory.note_old(&files);
    }
    let neighbors =
        if new_files.is_empty() { Vec::new() } else { downloads::neighbors(visit.pool, visit.round).await? };
    let (began, mut has_fetched) = (Instant::now(), false);
    // `order` gives each answer its own time, so that they keep the order of the partner's modification times.
    for (entry, order) in new_files.into_iter().zip(0..) {
        let unchanged = memory.unchanged_since(entry).elapsed();
        let is_temporary = visit.readers_of(&entry.name).iter().all(|one| one.rules.name.is_temporary(&entry.name));
        if is_temporary && unchanged < TEMPORARY_UNCHANGED_FOR {
            has_all = false;
            continue;
        }
        let (file, unchanged_for) =
            for_recipients(visit, &neighbors, entry, new.listed_at + Duration::from_micros(order));
        let wait = unchanged_for.saturating_sub(unchanged);
        if wait > UNCHANGED_FOR || (has_fetched && began.elapsed() > LONGEST_ROUND) {
            fetching::schedule_next_round(visit.pool, visit.round, wait).await?;
            has_all = false;
            break;
        }
        if !wait.is_zero() {
            tokio::time::sleep(wait).await;
        }
        match download::fetch(visit, session, memory, file).await {
            Ok(Fetched::Done) => has_fetched = true,
            Ok(Fetched::Later) => has_all = false,
            // One file that cannot be downloaded must not block the others.
            Err(error @ (RoundError::Download { .. } | RoundError::OnlyListed(_))) if session.is_usable() => {
                result = result.and(Err(error));
            }
            Err(error) => return Err(error),
        }
    }
    result.map(|()| has_all)
}

/// Finds the destinations that read a file, and how long the most patient of them wants it to be unchanged.
fn for_recipients(
    visit: &Visit<'_>,
    neighbors: &[Neighbor],
    entry: &Entry,
    listed_at: OffsetDateTime,
) -> (NewFile, Duration) {
    let (recipients, names) = (vec![visit.round.destination], vec![entry.name.clone()]);
    let mut file = NewFile { entry: entry.clone(), listed_at, recipients, names };
    let mut unchanged_seconds =
        visit.readers_of(&entry.name).iter().filter_map(|one| one.rules.unchanged_seconds).max();
    let path = visit.path_of(&entry.name);
    for neighbor in neighbors.iter().filter(|one| one.is_served || one.expects_answers) {
        let readers: Vec<_> =
            neighbor.readers_of(&path).filter(|(rules, _)| entry.bytes <= Some(rules.most_bytes)).collect();
        let Some((_, name)) = readers.first() else { continue };
        unchanged_seconds = readers.iter().map(|(rules, _)| rules.unchanged_seconds).fold(unchanged_seconds, Ord::max);
        file.recipients.push(neighbor.id);
        file.names.push((*name).to_owned());
    }
    (file, unchanged_seconds.map_or(UNCHANGED_FOR, Duration::from_secs))
}
