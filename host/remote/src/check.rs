//! A check of a partner's server before it is trusted: what it announces, shows and offers, and the [`Proof`] on scratch
//! names of how it publishes. What it means for a contract is [`super::findings`]'s. A person's command and an attempt make
//! the same one.
//!
//! Nothing is written but scratch files under temporary names, each with an id of its own, and they are removed again.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;
use waybill_rules::job::facts::{Entry, Found};

use super::error::RemoteError;
use super::prove::{Compare, Proof, ScratchNames, Shown, go_on, prove_until};
use super::session::Session;
use crate::folders::Folders;
use crate::prove::clear;

/// What the check saw at a server that removes or moves a file once it is read.
pub(crate) const TAKEN_BY_READING: &str = "the server removes or moves a file once it is read";
/// What it saw at a server that leaves the file.
const STAYS_AFTER_READING: &str = "the bytes are those that were written, and the file stays";
/// More entries than this are not counted.
const MOST_ENTRIES: usize = 10_000;
/// How long a check that was asked to stop may take to remove its scratch files.
const TO_CLEAN_UP: Duration = Duration::from_secs(10);
const CONTENT: &[u8] = b"a scratch file, removed again by the host that wrote it\n";

/// What was seen of a server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Check {
    pub proof: Proof,
    pub seen: ServerVisibility,
}

/// What a server shows of a file that we wrote, beside what the proof tells.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerVisibility {
    /// The destination's own directory can be listed.
    pub lists: Shown,
    /// The folders of the partner's answers can be listed. `None`: there are none, or their names depend on the delivery.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lists_answers: Option<Shown>,
    /// A file that we wrote is shown under its name.
    pub shows: Shown,
    /// Its size is told.
    pub tells_size: bool,
    /// Its modification time is told.
    pub tells_time: bool,
    /// Its bytes can be read back.
    pub reads_back: Shown,
    /// Bytes that this account may still write, where the server tells.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub free_bytes: Option<u64>,
}

/// Looks, then proves. An error means that the session was lost or that a scratch file could not be written; scratch files
/// may then be left, under names that only temporary files have. Asked to stop, it ends between two requests and removes
/// what it wrote; a server that is too slow for that keeps it.
pub async fn check(
    session: &Session,
    scratch: &ScratchNames,
    answers: &BTreeSet<String>,
    stop: &CancellationToken,
) -> Result<Check, RemoteError> {
    check_as_planned(session, scratch, &CheckPlan { answers: answers.clone(), ..CheckPlan::default() }, stop).await
}

/// What a bundle adds to a check.
#[derive(Debug, Default)]
pub struct CheckPlan {
    /// The folders of the partner's answers.
    pub answers: BTreeSet<String>,
    pub folders: Folders,
    pub wait_before_publish: Duration,
}

pub async fn check_as_planned(
    session: &Session,
    scratch: &ScratchNames,
    plan: &CheckPlan,
    stop: &CancellationToken,
) -> Result<Check, RemoteError> {
    let checking = look_and_prove(session, scratch, plan, stop);
    tokio::pin!(checking);
    tokio::select! {
        biased;
        checked = &mut checking => checked,
        () = stop.cancelled() => {
            tokio::time::timeout(TO_CLEAN_UP, checking).await.unwrap_or(Err(RemoteError::Stopped))
        }
    }
}

async fn look_and_prove(
    session: &Session,
    scratch: &ScratchNames,
    plan: &CheckPlan,
    stop: &CancellationToken,
) -> Result<Check, RemoteError> {
    plan.folders.check(session).await?;
    let lists = list(session, ".").await?;
    let lists_answers = list_all(session, &plan.answers).await?;
    let free_bytes = session.free_bytes().await?;
    go_on(stop)?;
    let name = &scratch.look;
    if let Err(failed) = session.create(name, CONTENT.to_vec()).await {
        if failed.may_exist {
            clear(session, name).await;
        }
        return Err(while_creating(session, failed.error));
    }
    let tried = async {
        let (shows, entry, reads_back) = look(session, name).await?;
        go_on(stop)?;
        let (reads_back, proof) = prove_after_read(session, scratch, plan, shows.shown, reads_back, stop).await?;
        Ok::<_, RemoteError>(((shows, entry, reads_back), proof))
    };
    let (tried, left) = (tried.await, clear(session, name).await);
    let ((shows, entry, reads_back), mut proof) = tried?;
    proof.left_behind.extend(left);
    let tells_size = entry.as_ref().is_some_and(|entry| entry.bytes == Some(CONTENT.len() as u64));
    let tells_time = entry.as_ref().is_some_and(|entry| entry.modified.is_some());
    let seen = ServerVisibility { lists, lists_answers, shows, tells_size, tells_time, reads_back, free_bytes };
    Ok(Check { proof, seen })
}

/// Makes the proof after the first scratch file has been read. If that file vanishes, a trial that reads would take its own
/// effects for the server's way of linking and renaming, so the trial goes by sizes. Answers with what reading back turned out to do.
async fn prove_after_read(
    session: &Session,
    scratch: &ScratchNames,
    plan: &CheckPlan,
    was_shown: bool,
    reads_back: Shown,
    stop: &CancellationToken,
) -> Result<(Shown, Proof), RemoteError> {
    let prove = |compare| prove_until(session, scratch, plan.wait_before_publish, compare, stop);
    if !(was_shown && reads_back.shown) {
        return Ok((reads_back, prove(Compare::Contents).await?));
    }
    if is_shown(session, &scratch.look).await? {
        let proof = prove(Compare::Contents).await;
        // A server may remove the file a moment after the read, so the name is looked at once more.
        if proof.as_ref().is_err_and(|error| !error.is_refusal()) || is_shown(session, &scratch.look).await? {
            return Ok((reads_back, proof?));
        }
    }
    let proof = prove(Compare::Sizes).await?;
    // Where files vanish that nobody has read, the partner takes them, and our read was not the cause.
    let unread_files_stay = proof.size_after_close.shown && proof.rename_moves.code != Some(crate::error::NO_SUCH_FILE);
    Ok((if unread_files_stay { shown(false, TAKEN_BY_READING) } else { reads_back }, proof))
}

async fn is_shown(session: &Session, name: &str) -> Result<bool, RemoteError> {
    match session.stat(name).await {
        Ok(found) => Ok(matches!(found, Found::Present(_))),
        Err(error) => refused(error).map(|refusal| refusal.shown),
    }
}

/// The first folder that cannot be listed, or what the last one showed.
async fn list_all(session: &Session, folders: &BTreeSet<String>) -> Result<Option<Shown>, RemoteError> {
    let mut listed = None;
    for folder in folders {
        let shown = list(session, folder).await?;
        let ends = !shown.shown;
        listed = Some(Shown { seen: format!("{folder}: {}", shown.seen), ..shown });
        if ends {
            break;
        }
    }
    Ok(listed)
}

async fn list(session: &Session, folder: &str) -> Result<Shown, RemoteError> {
    match session.list(folder, "", MOST_ENTRIES, |_| true).await {
        Ok(entries) => Ok(shown(true, format!("{} entries", entries.len()))),
        Err(error) => refused(error),
    }
}

async fn look(session: &Session, name: &str) -> Result<(Shown, Option<Entry>, Shown), RemoteError> {
    let (shows, entry) = match session.stat(name).await {
        Ok(Found::Present(entry)) => (shown(true, "it is there"), Some(entry)),
        Ok(Found::Absent) => (shown(false, "it is not there"), None),
        Ok(Found::NotVisible { why } | Found::Unknown { why }) => (shown(false, why), None),
        Err(error) => (refused(error)?, None),
    };
    let reads_back = match session.read(name, 0, 1024).await {
        Ok(read) if read == CONTENT => shown(true, STAYS_AFTER_READING),
        Ok(read) => shown(false, format!("{} bytes came back of {} that were written", read.len(), CONTENT.len())),
        Err(error) => refused(error)?,
    };
    Ok((shows, entry, reads_back))
}

fn shown(shown: bool, seen: impl Into<String>) -> Shown {
    Shown { shown, seen: seen.into(), code: None }
}

/// The server's no is something seen; anything else ends the check.
fn refused(error: RemoteError) -> Result<Shown, RemoteError> {
    match error {
        RemoteError::Refused { code, text } => Ok(Shown { shown: false, seen: text, code }),
        error => Err(error),
    }
}

fn while_creating(session: &Session, error: RemoteError) -> RemoteError {
    let RemoteError::Refused { code: code @ Some(_), text } = error else { return error };
    let hint =
        if session.creates_whole() { "; a bucket's rules may demand `acl`, `encryption` or `checksum`" } else { "" };
    RemoteError::Refused { code, text: format!("{text} (asked to create a file{hint})") }
}
