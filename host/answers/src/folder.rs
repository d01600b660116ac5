//! Lists a destination's folder of answers, and stores each file that is new.

use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::Instant;
use uuid::Uuid;
use waybill_remote::{ConnectError, Session, SessionCache};
use waybill_rules::job::facts::{Entry, Found};
use waybill_spool::{Draft, SpoolFile};
use waybill_store::answers::fetching::{self, StoredContent};
use waybill_store::{self as store, SessionSlot};

use crate::error::RoundError;
use crate::memory::FolderMemory;
use crate::visit::Visit;

/// The most answers that one listing takes.
const MOST_LISTED: usize = 100_000;
/// A new file is fetched only if it stays unchanged for this long, because the partner may still be writing it.
/// A round waits no longer than this, also where the bundle asks for a longer time.
const UNCHANGED_FOR: Duration = Duration::from_secs(1);
/// After this time a round gives its session back, and leaves the other files to the next one.
const LONGEST_ROUND: Duration = Duration::from_secs(10);
const SESSION_WITHIN: Duration = Duration::from_mins(1);

pub(crate) async fn fetch_new(
    visit: &Visit<'_>,
    sessions: &SessionCache,
    memory: &mut FolderMemory,
) -> Result<(), RoundError> {
    let (destination, account) = (visit.round.destination, visit.served.destination.account());
    let slot = SessionSlot::wait(visit.pool, destination, SESSION_WITHIN).await?.ok_or(RoundError::NoFreeSession)?;
    let login = store::RefusedLogin { destination, attempt: None, began: Instant::now(), idle: sessions.idle_time() };
    let session = match sessions.checkout(destination, &account).await {
        Ok(session) => session,
        Err(error) => {
            let is_crowded = matches!(error, ConnectError::Credential { .. })
                && store::blame_other_session(visit.pool, &login).await?;
            // Further logins could get the account locked.
            if error.needs_attention() && !is_crowded {
                store::mark_attention(visit.pool, destination, &error.to_string()).await?;
            }
            return Err(error.into());
        }
    };
    let fetched = fetch_over(visit, &session, memory).await;
    if slot.is_limited() {
        session.close().await;
    } else {
        sessions.put_back(destination, session).await;
    }
    drop(slot);
    fetched
}

async fn fetch_over(visit: &Visit<'_>, session: &Session, memory: &mut FolderMemory) -> Result<(), RoundError> {
    let (pattern, folder) = (visit.rules.name.clone(), visit.rules.name.folder());
    let old = memory.old_names(visit.round.was_requested);
    let listed = session
        .list(folder, visit.rules.name.prefix(), MOST_LISTED, move |name| pattern.matches(name) && !old.contains(name))
        .await;
    let mut files = listed.map_err(|error| RoundError::Listing { folder: folder.to_owned(), error })?;
    let mut result = if files.len() < MOST_LISTED { Ok(()) } else { Err(RoundError::TooMany(MOST_LISTED)) };
    files.retain(|file| file.kind != "directory");
    files.sort_by(|one, other| (one.modified, &one.name).cmp(&(other.modified, &other.name)));
    let new = fetching::note_listing(visit.pool, visit.round, &visit.rules.digest, &files).await?;
    let new_files: Vec<_> = new.places.iter().filter_map(|place| files.get(usize::try_from(*place).ok()?)).collect();
    memory.note_new(&new_files);
    if session.asks_about_each_listed_file() {
        memory.note_old(&files);
    }
    let unchanged_for = visit
        .served
        .bundle
        .manifest
        .answers()
        .and_then(|terms| terms.unchanged_seconds)
        .map_or(UNCHANGED_FOR, Duration::from_secs);
    let (began, mut has_fetched) = (Instant::now(), false);
    // The answers of one listing follow each other in the order of the partner's own times.
    for (file, order) in new_files.into_iter().zip(0..) {
        let wait = unchanged_for.saturating_sub(memory.unchanged_since(file).elapsed());
        if wait > UNCHANGED_FOR || (has_fetched && began.elapsed() > LONGEST_ROUND) {
            fetching::go_on_after(visit.pool, visit.round, wait).await?;
            break;
        }
        if !wait.is_zero() {
            tokio::time::sleep(wait).await;
        }
        let content = match download(visit, session, file).await {
            Ok(Download::Changing) => continue,
            Ok(Download::TooLarge) => None,
            Ok(Download::Whole(fetched)) => {
                let content =
                    StoredContent { upload: Uuid::new_v4(), bytes: fetched.bytes(), sha256: fetched.sha256() };
                visit.uploads.store(visit.pool, content.upload, &fetched).await?;
                Some(content)
            }
            // One file that we may not read does not hide the others.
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
    result
}

enum Download {
    Whole(SpoolFile),
    TooLarge,
    /// It is no longer as it was listed, so a later round fetches it.
    Changing,
}

async fn download(visit: &Visit<'_>, session: &Session, file: &Entry) -> Result<Download, RoundError> {
    let failed = |error| RoundError::Download { name: file.name.clone(), error };
    let is_as_listed = |found: &Entry| (found.bytes, found.modified) == (file.bytes, file.modified);
    let before = session.stat(&file.name).await.map_err(failed)?;
    match &before {
        Found::Absent => return Ok(Download::Changing),
        // The listing shows a link, and this shows the file behind it.
        Found::Present(found) if found.kind == file.kind && !is_as_listed(found) => return Ok(Download::Changing),
        Found::Present(_) | Found::NotVisible { .. } | Found::Unknown { .. } => {}
    }
    if file.bytes > Some(visit.rules.most_bytes) {
        return Ok(Download::TooLarge);
    }
    let (blocks, arriving) = mpsc::channel(2);
    let sending = session.download(&file.name, file.bytes.unwrap_or_default(), blocks);
    let (sent, written) = tokio::join!(sending, write_blocks(visit, arriving));
    let Some(draft) = written? else { return Ok(Download::TooLarge) };
    sent.map_err(failed)?;
    // Some servers remove a file once it has been read. Then this copy is the only one, whatever the server says next.
    if matches!(session.stat(&file.name).await, Ok(after @ Found::Present(_)) if after != before) {
        return Ok(Download::Changing);
    }
    Ok(Download::Whole(draft.finish().await?))
}

/// Returns `None` as soon as the file is too large, which ends its download.
async fn write_blocks(visit: &Visit<'_>, mut blocks: mpsc::Receiver<Vec<u8>>) -> Result<Option<Draft>, RoundError> {
    let mut draft = visit.spool.create(u64::MAX)?;
    while let Some(block) = blocks.recv().await {
        draft.write(&block).await?;
        if draft.bytes() > visit.rules.most_bytes {
            return Ok(None);
        }
    }
    Ok(Some(draft))
}
