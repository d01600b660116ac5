//! Downloads one file from an answer folder and stores it. Some servers remove a file once it is read, so the download
//! is recorded before it begins, and a copy that cannot be stored is kept for the next round.

use tokio::sync::mpsc;
use uuid::Uuid;
use waybill_remote::{RemoteError, Session, locate};
use waybill_rules::job::facts::{Entry, Found};
use waybill_spool::Draft;
use waybill_store as store;
use waybill_store::answers::downloads::{self, DownloadStart, NewFile};

use crate::error::RoundError;
use crate::memory::{Downloaded, FolderMemory};
use crate::visit::Visit;

const LOST: &str = "the file vanished from the server after its download began, and before it was stored; ask the \
    partner to send it again, and then dismiss this answer";

/// What became of a listed file.
#[derive(PartialEq, Eq)]
pub(crate) enum Fetched {
    /// It is recorded as an answer, or has turned out to be a folder.
    Done,
    /// It is changing or has vanished, or another destination is downloading it. A later round looks again.
    Later,
}

pub(crate) async fn fetch(
    visit: &Visit<'_>,
    session: &Session,
    memory: &mut FolderMemory,
    mut file: NewFile,
) -> Result<Fetched, RoundError> {
    let entry = file.entry.clone();
    let failed = |error| RoundError::Download { name: entry.name.clone(), error };
    let is_as_listed = |found: &Entry| (found.bytes, found.modified) == (entry.bytes, entry.modified);
    let (name, before) = locate(session, &entry.name).await.map_err(failed)?;
    match &before {
        Found::Absent => return absent(memory, &entry.name),
        Found::Present(found) if found.kind == "directory" => return Ok(Fetched::Done),
        // If the kinds differ, the listing showed a link and `stat` shows its target, so they cannot be compared.
        Found::Present(found) if found.kind == entry.kind && !is_as_listed(found) => return Ok(Fetched::Later),
        Found::Present(_) | Found::NotVisible { .. } | Found::Unknown { .. } => {}
    }
    let most_bytes = visit.most_bytes(&entry.name);
    if entry.bytes <= Some(most_bytes) {
        match downloads::begin(visit.pool, visit.round, &file).await? {
            DownloadStart::Begun => {}
            DownloadStart::Stored => return Ok(Fetched::Done),
            DownloadStart::Busy => return Ok(Fetched::Later),
        }
        let (blocks, arriving) = mpsc::channel(2);
        let sending = session.download(&name, entry.bytes.unwrap_or_default(), blocks);
        let (sent, written) = tokio::join!(sending, write_blocks(visit, most_bytes, arriving));
        if let Some(draft) = written? {
            // The partner has renamed or removed the file before it could be opened.
            if draft.bytes() == 0 && sent.as_ref().is_err_and(RemoteError::says_absent) {
                downloads::abandon(visit.pool, &file).await?;
                return absent(memory, &entry.name);
            }
            sent.map_err(failed)?;
            // Discard the copy only if the file is still there and has changed. Otherwise it may be the only one.
            let after = session.stat(&name).await;
            if matches!(&after, Ok(after @ Found::Present(_)) if *after != before) {
                downloads::abandon(visit.pool, &file).await?;
                return Ok(Fetched::Later);
            }
            let has_vanished = matches!(after, Ok(Found::Absent));
            memory.unstored = Some(Downloaded { file, content: draft.finish().await?, has_vanished });
            return store_download(visit, memory).await.map(|()| Fetched::Done);
        }
    }
    // The file is too large for this destination. The others may have higher limits.
    file.recipients.truncate(1);
    file.names.truncate(1);
    downloads::add_answer(visit.pool, &file, None, false).await?;
    Ok(Fetched::Done)
}

/// A listed file may be gone because the partner has renamed it. If the next listing still has it, that is an error.
fn absent(memory: &mut FolderMemory, name: &str) -> Result<Fetched, RoundError> {
    if memory.note_absent(name) { Err(RoundError::OnlyListed(name.to_owned())) } else { Ok(Fetched::Later) }
}

/// Stores the file that was downloaded last, unless it is stored already.
pub(crate) async fn store_download(visit: &Visit<'_>, memory: &mut FolderMemory) -> Result<(), RoundError> {
    let Some(Downloaded { file, content, has_vanished }) = &memory.unstored else { return Ok(()) };
    let upload = Uuid::new_v4();
    visit.uploads.store(visit.pool, upload, content).await?;
    downloads::add_answer(visit.pool, file, Some(upload), *has_vanished).await?;
    memory.last_download = memory.unstored.take().map(|stored| (upload, stored.content));
    Ok(store::uploads::hand_over(visit.pool, &[upload]).await?)
}

/// Reports each file that vanished after an earlier round had begun to download it.
pub(crate) async fn report_lost(visit: &Visit<'_>, session: &Session) -> Result<(), RoundError> {
    for download in downloads::unfinished(visit.pool, visit.round).await? {
        let found = locate(session, &download.name).await;
        if found.map_err(|error| RoundError::Download { name: download.name.clone(), error })?.1 == Found::Absent {
            downloads::report_lost(visit.pool, visit.round, &download, LOST).await?;
        }
    }
    Ok(())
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
