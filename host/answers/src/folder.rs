//! The first step of a round (one poll of a destination): lists the partner's answer folders, and stores each new file.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::Instant;
use uuid::Uuid;
use waybill_remote::{Session, SessionCache};
use waybill_rules::job::facts::{Entry, Found};
use waybill_spool::{Draft, SpoolFile};
use waybill_store as store;
use waybill_store::answers::fetching::{self, StoredContent};

use crate::error::RoundError;
use crate::memory::FolderMemory;
use crate::round_session::{LONGEST_ROUND, RoundSession};
use crate::visit::Visit;

/// The most answers that one listing takes.
const MOST_LISTED: usize = 100_000;
/// By default, a new file is fetched only after it has been unchanged for this long, because the partner may still be
/// writing it. A round never sleeps longer than this. If the bundle asks for a longer time, a later round fetches the
/// file.
const UNCHANGED_FOR: Duration = Duration::from_secs(1);

/// Fetches and stores the new files. Returns true if every answer that the partner had at the start of the round is
/// stored.
pub(crate) async fn fetch_new(
    visit: &Visit<'_>,
    sessions: &SessionCache,
    memory: &mut FolderMemory,
) -> Result<bool, RoundError> {
    let opened = RoundSession::open(visit, sessions).await?;
    let fetched = fetch_over(visit, &opened.session, memory).await;
    opened.release(visit, sessions).await;
    fetched
}

/// Lists the files of all readers except those in `old`, ordered by modification time and then by reader. A folder that
/// cannot be listed must not hide the others, so its error is returned together with their files.
async fn list(
    visit: &Visit<'_>,
    session: &Session,
    old: &Arc<HashSet<String>>,
) -> Result<(Vec<Entry>, Result<(), RoundError>), RoundError> {
    let (mut files, mut listed_patterns, mut result) = (Vec::new(), Vec::new(), Ok(()));
    for rules in visit.served.destination.answer_rules() {
        if listed_patterns.contains(&&rules.name) {
            continue;
        }
        let (pattern, folder, old) = (rules.name.clone(), rules.name.folder(), Arc::clone(old));
        let is_wanted = move |name: &str| pattern.matches(name) && !old.contains(name);
        match session.list(folder, rules.name.prefix(), MOST_LISTED, is_wanted).await {
            Ok(mut listed) => {
                if listed.len() >= MOST_LISTED {
                    result = result.and(Err(RoundError::TooMany(MOST_LISTED)));
                }
                listed.retain(|file| {
                    file.kind != "directory" && !listed_patterns.iter().any(|one| one.matches(&file.name))
                });
                listed.sort_by(|one, other| one.name.cmp(&other.name));
                files.append(&mut listed);
                listed_patterns.push(&rules.name);
            }
            Err(error) => result = result.and(Err(RoundError::Listing { folder: folder.to_owned(), error })),
        }
    }
    files.sort_by_key(|file| file.modified);
    match result {
        Err(error) if listed_patterns.is_empty() => Err(error),
        result => Ok((files, result)),
    }
}

fn unchanged_for(visit: &Visit<'_>, file: &Entry) -> Duration {
    let readers = visit.served.bundle.manifest.answers().iter().filter(|terms| terms.name.matches(&file.name));
    readers.filter_map(|terms| terms.unchanged_seconds).max().map_or(UNCHANGED_FOR, Duration::from_secs)
}

async fn fetch_over(visit: &Visit<'_>, session: &Session, memory: &mut FolderMemory) -> Result<bool, RoundError> {
    let old = memory.old_names(visit.round.was_requested);
    let (files, mut result) = list(visit, session, &old).await?;
    // A file that the listing skips as old may have been rewritten, so only a full listing proves that we have all.
    let mut has_all = old.is_empty();
    drop(old);
    let new = fetching::note_listing(visit.pool, visit.round, &visit.rules.digest, &files).await?;
    let new_files: Vec<_> = new.places.iter().filter_map(|place| files.get(usize::try_from(*place).ok()?)).collect();
    memory.note_new(&new_files);
    if session.asks_about_each_listed_file() {
        memory.note_old(&files);
    }
    let (began, mut has_fetched) = (Instant::now(), false);
    // `order` gives each answer its own time, so that they keep the order of the partner's modification times.
    for (file, order) in new_files.into_iter().zip(0..) {
        let wait = unchanged_for(visit, file).saturating_sub(memory.unchanged_since(file).elapsed());
        if wait > UNCHANGED_FOR || (has_fetched && began.elapsed() > LONGEST_ROUND) {
            fetching::schedule_next_round(visit.pool, visit.round, wait).await?;
            has_all = false;
            break;
        }
        if !wait.is_zero() {
            tokio::time::sleep(wait).await;
        }
        let content = match download(visit, session, file).await {
            Ok(Download::Changing) => {
                has_all = false;
                continue;
            }
            Ok(Download::TooLarge) => None,
            Ok(Download::Whole(fetched)) => {
                let content =
                    StoredContent { upload: Uuid::new_v4(), bytes: fetched.bytes(), sha256: fetched.sha256() };
                visit.uploads.store(visit.pool, content.upload, &fetched).await?;
                memory.last_download = Some((content.upload, fetched));
                Some(content)
            }
            // One file that cannot be downloaded must not block the others.
            Err(error @ RoundError::Download { .. }) if session.is_usable() => {
                result = result.and(Err(error));
                continue;
            }
            Err(error) => return Err(error),
        };
        has_fetched = true;
        let listed_at = new.listed_at + Duration::from_micros(order);
        fetching::add_answer(visit.pool, visit.round, file, listed_at, content.as_ref()).await?;
        if let Some(content) = content {
            store::uploads::hand_over(visit.pool, &[content.upload]).await?;
        }
    }
    result.map(|()| has_all)
}

enum Download {
    Whole(SpoolFile),
    TooLarge,
    /// The file has changed or vanished since it was listed. A later round fetches it if it still exists.
    Changing,
}

async fn download(visit: &Visit<'_>, session: &Session, file: &Entry) -> Result<Download, RoundError> {
    let failed = |error| RoundError::Download { name: file.name.clone(), error };
    let is_as_listed = |found: &Entry| (found.bytes, found.modified) == (file.bytes, file.modified);
    let before = session.stat(&file.name).await.map_err(failed)?;
    match &before {
        Found::Absent => return Ok(Download::Changing),
        // If the kinds differ, the listing showed a link and `stat` shows its target, so they cannot be compared.
        Found::Present(found) if found.kind == file.kind && !is_as_listed(found) => return Ok(Download::Changing),
        Found::Present(_) | Found::NotVisible { .. } | Found::Unknown { .. } => {}
    }
    let most_bytes = visit.most_bytes(&file.name);
    if file.bytes > Some(most_bytes) {
        return Ok(Download::TooLarge);
    }
    let (blocks, arriving) = mpsc::channel(2);
    let sending = session.download(&file.name, file.bytes.unwrap_or_default(), blocks);
    let (sent, written) = tokio::join!(sending, write_blocks(visit, most_bytes, arriving));
    let Some(draft) = written? else { return Ok(Download::TooLarge) };
    sent.map_err(failed)?;
    // Discard the copy only if the file is still there and has changed. Some servers remove a file once it has been
    // read, and then this copy is the only one.
    if matches!(session.stat(&file.name).await, Ok(after @ Found::Present(_)) if after != before) {
        return Ok(Download::Changing);
    }
    Ok(Download::Whole(draft.finish().await?))
}

/// Returns `None` as soon as the file is too large, which ends its download.
async fn write_blocks(
    visit: &Visit<'_>,
    most_bytes: u64,
    mut blocks: mpsc::Receiver<Vec<u8>>,
) -> Result<Option<Draft>, RoundError> {
    let mut draft = visit.spool.create(u64::MAX)?;
    while let Some(block) = blocks.recv().await {
        draft.write(&block).await?;
        if draft.bytes() > most_bytes {
            return Ok(None);
        }
    }
    Ok(Some(draft))
}
