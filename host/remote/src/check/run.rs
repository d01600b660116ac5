//! Runs the server check. `waybill partner check` and an attempt run the same check.
//!
//! The check writes only scratch files, under temporary names with ids of their own, and removes them again.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;
use waybill_rules::job::facts::{Entry, Found};

use crate::check::folders::CheckFolders;
use crate::check::proof::{
    CompareBy, ScratchNames, ServerProof, TrialResult, check_stop, prove_until, remove_scratch_file,
};
use crate::error::{Refusal, RemoteError};
use crate::session::Session;
use crate::transport::api::{made_up_ids, made_up_key};

/// The text that the check stores for a server that removes or moves a file once it is read. Stored checks are
/// recognised by it.
pub(crate) const TAKEN_BY_READING: &str = "the server removes or moves a file once it is read";
/// The text for a server that leaves the file in place.
const STAYS_AFTER_READING: &str = "the bytes are those that were written, and the file stays";
/// What version 0.2.0 stored for both kinds of server, because it did not observe the name after its read.
const NOT_OBSERVED_AFTER_READING: &str = "the bytes are those that were written";
/// More entries than this are not counted.
const MAX_ENTRIES: usize = 10_000;
/// How long a check that was asked to stop may take to remove its scratch files.
const CLEAN_UP_TIMEOUT: Duration = Duration::from_secs(10);
const CONTENT: &[u8] = b"a scratch file, removed again by the host that wrote it\n";

/// The result of a server check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CheckResult {
    pub proof: ServerProof,
    pub seen: ServerVisibility,
}

/// What a server lets the host see of its folders and of a file that the host wrote.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerVisibility {
    /// The destination's own directory can be listed.
    pub lists: TrialResult,
    /// The folders of the partner's acknowledgments can be listed. `None` if there are none, or if their names depend
    /// on the delivery.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lists_answers: Option<TrialResult>,
    /// A file that we wrote is shown under its name.
    pub shows: TrialResult,
    /// The server reports the file's size.
    pub tells_size: bool,
    /// The server reports the file's modification time.
    pub tells_time: bool,
    /// The file can be read back.
    pub reads_back: TrialResult,
    /// How many bytes this account may still write, if the server reports that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub free_bytes: Option<u64>,
}

impl ServerVisibility {
    /// True if the check saw a scratch file vanish when it was read.
    pub fn reading_takes_files(&self) -> bool {
        self.reads_back.seen == TAKEN_BY_READING
    }

    /// True for a stored check of version 0.2.0 whose own reads may have removed its scratch files and so falsified
    /// `proof`. If an existing name was refused, a file had survived a read, and the check is sound.
    pub fn is_outdated(&self, proof: &ServerProof) -> bool {
        self.reads_back.seen == NOT_OBSERVED_AFTER_READING && !proof.create_refuses.shown
    }
}

/// What a bundle's settings add to a check.
#[derive(Debug, Default)]
pub struct CheckPlan {
    pub acknowledgment_folders: BTreeSet<String>,
    pub folders: CheckFolders,
    pub wait_before_publish: Duration,
}

/// Observes what the server shows of a scratch file, and then proves how it publishes.
///
/// An error means that the session was lost or that a scratch file could not be written. Scratch files may then remain,
/// under temporary names. When `stop` fires, the check ends between two requests and removes its files, unless the
/// server is too slow.
pub async fn check_server(
    session: &Session,
    scratch: &ScratchNames,
    plan: &CheckPlan,
    stop: &CancellationToken,
) -> Result<CheckResult, RemoteError> {
    let checking = observe_and_prove(session, scratch, plan, stop);
    tokio::pin!(checking);
    tokio::select! {
        biased;
        checked = &mut checking => checked,
        () = stop.cancelled() => {
            tokio::time::timeout(CLEAN_UP_TIMEOUT, checking).await.unwrap_or(Err(RemoteError::Stopped))
        }
    }
}

async fn observe_and_prove(
    session: &Session,
    scratch: &ScratchNames,
    plan: &CheckPlan,
    stop: &CancellationToken,
) -> Result<CheckResult, RemoteError> {
    if session.capabilities().is_api {
        return check_api(session).await;
    }
    plan.folders.check(session).await?;
    let lists = list(session, ".", Needed::Part).await?;
    let lists_answers = list_all(session, &plan.acknowledgment_folders).await?;
    let free_bytes = session.free_bytes().await?;
    check_stop(stop)?;
    let name = &scratch.visibility;
    if let Err(failed) = session.create(name, CONTENT.to_vec()).await {
        if failed.may_exist {
            remove_scratch_file(session, name).await;
        }
        return Err(with_create_hint(session, failed.error));
    }
    let tried = async {
        let (shows, entry, reads_back) = observe_scratch_file(session, name).await?;
        check_stop(stop)?;
        let (reads_back, proof) = prove_after_read(session, scratch, plan, shows.shown, reads_back, stop).await?;
        Ok::<_, RemoteError>(((shows, entry, reads_back), proof))
    };
    let (tried, left) = (tried.await, remove_scratch_file(session, name).await);
    let ((shows, entry, reads_back), mut proof) = tried?;
    proof.left_behind.extend(left);
    let tells_size = entry.as_ref().is_some_and(|entry| entry.bytes == Some(CONTENT.len() as u64));
    let tells_time = entry.as_ref().is_some_and(|entry| entry.modified.is_some());
    let seen = ServerVisibility { lists, lists_answers, shows, tells_size, tells_time, reads_back, free_bytes };
    Ok(CheckResult { proof, seen })
}

/// Asks the status route, if there is one, about a delivery that does not exist.
async fn check_api(session: &Session) -> Result<CheckResult, RemoteError> {
    let key = made_up_key();
    let ids = session.transport.routes().map_or_default(|terms| made_up_ids(terms, &key));
    let shows = match session.clone().for_delivery(&key).with_fields(ids).stat(&key).await? {
        Found::Absent => trial_result(true, "it does not know a made-up delivery"),
        Found::Present(_) => trial_result(false, "it claims to have a made-up delivery"),
        Found::NotVisible { why } | Found::Unknown { why } => trial_result(false, why),
    };
    let none = || trial_result(false, "none: an API has no folder");
    let seen = ServerVisibility {
        lists: none(),
        lists_answers: None,
        shows,
        tells_size: false,
        tells_time: false,
        reads_back: none(),
        free_bytes: None,
    };
    Ok(CheckResult { proof: ServerProof::of_api(session), seen })
}

/// Makes the proof after the first scratch file has been read, and returns it with the final result of the read-back.
///
/// If that read removed the file, a trial that reads would mistake its own effects for those of links and renames. The
/// trial then compares only sizes.
async fn prove_after_read(
    session: &Session,
    scratch: &ScratchNames,
    plan: &CheckPlan,
    was_shown: bool,
    reads_back: TrialResult,
    stop: &CancellationToken,
) -> Result<(TrialResult, ServerProof), RemoteError> {
    let prove = |compare| prove_until(session, scratch, plan.wait_before_publish, compare, stop);
    if !(was_shown && reads_back.shown) {
        return Ok((reads_back, prove(CompareBy::Contents).await?));
    }
    if is_shown(session, &scratch.visibility).await? {
        let proof = prove(CompareBy::Contents).await;
        // A server may remove the file a moment after the read, so the name is observed once more.
        if proof.as_ref().is_err_and(|error| !error.is_refusal()) || is_shown(session, &scratch.visibility).await? {
            return Ok((reads_back, proof?));
        }
    }
    let proof = prove(CompareBy::Sizes).await?;
    // Where files vanish that nobody has read, the partner takes them, and our read was not the cause.
    let unread_files_stay = proof.size_after_close.shown && proof.rename_moves.refusal() != Some(Refusal::Absent);
    Ok((if unread_files_stay { trial_result(false, TAKEN_BY_READING) } else { reads_back }, proof))
}

async fn is_shown(session: &Session, name: &str) -> Result<bool, RemoteError> {
    match session.stat(name).await {
        Ok(found) => Ok(matches!(found, Found::Present(_))),
        Err(error) => refusal_as_result(error).map(|refusal| refusal.shown),
    }
}

/// Returns the result for the first folder that cannot be listed, or else for the last folder.
async fn list_all(session: &Session, folders: &BTreeSet<String>) -> Result<Option<TrialResult>, RemoteError> {
    let mut listed = None;
    for folder in folders {
        let shown = list(session, folder, Needed::Whole).await?;
        let ends = !shown.shown;
        listed = Some(TrialResult { seen: format!("{folder}: {}", shown.seen), ..shown });
        if ends {
            break;
        }
    }
    Ok(listed)
}

/// How much of a folder the server has to list.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Needed {
    /// A delivery looks up only its own names, so a truncated listing must not stop it.
    Part,
    /// The listing must be complete, because an answer may be among the entries that are cut off.
    Whole,
}

async fn list(session: &Session, folder: &str, needed: Needed) -> Result<TrialResult, RemoteError> {
    // Only the entry that reaches the limit is wanted, because some servers need a request for the facts of each.
    let seen = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&seen);
    match session.list(folder, "", 1, move |_| counter.fetch_add(1, Ordering::Relaxed) + 1 >= MAX_ENTRIES).await {
        Ok(_) => {
            let count = seen.load(Ordering::Relaxed).min(MAX_ENTRIES);
            Ok(trial_result(true, format!("{count} {}", if count == 1 { "entry" } else { "entries" })))
        }
        Err(error) if needed == Needed::Part && error.is_refusal() && seen.load(Ordering::Relaxed) > 0 => {
            Ok(trial_result(true, error.to_string()))
        }
        Err(error) => refusal_as_result(error),
    }
}

/// Returns whether the file is shown, its entry, and whether it can be read back.
async fn observe_scratch_file(
    session: &Session,
    name: &str,
) -> Result<(TrialResult, Option<Entry>, TrialResult), RemoteError> {
    let (shows, entry) = match session.stat(name).await {
        Ok(Found::Present(entry)) => (trial_result(true, "it is there"), Some(entry)),
        Ok(Found::Absent) => (trial_result(false, "it is not there"), None),
        Ok(Found::NotVisible { why } | Found::Unknown { why }) => (trial_result(false, why), None),
        Err(error) => (refusal_as_result(error)?, None),
    };
    let reads_back = match session.read(name, 0, 1024).await {
        Ok(read) if read == CONTENT => trial_result(true, STAYS_AFTER_READING),
        Ok(read) => {
            trial_result(false, format!("{} bytes came back of {} that were written", read.len(), CONTENT.len()))
        }
        Err(error) => refusal_as_result(error)?,
    };
    Ok((shows, entry, reads_back))
}

fn trial_result(shown: bool, seen: impl Into<String>) -> TrialResult {
    TrialResult { shown, seen: seen.into(), code: None }
}

/// A refusal is a result of the check. Any other error ends the check.
fn refusal_as_result(error: RemoteError) -> Result<TrialResult, RemoteError> {
    match error {
        RemoteError::Refused { code, text } => Ok(TrialResult { shown: false, seen: text, code }),
        error => Err(error),
    }
}

fn with_create_hint(session: &Session, error: RemoteError) -> RemoteError {
    let RemoteError::Refused { code: code @ Some(_), text } = error else { return error };
    let hint = session.capabilities().create_advice.map_or_else(String::new, |advice| format!("; {advice}"));
    RemoteError::Refused { code, text: format!("{text} (asked to create a file{hint})") }
}
