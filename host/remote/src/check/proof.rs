//! Tries each way of publishing on scratch files, before the server is trusted with a delivery.
//!
//! Neither the specification nor a server's announced extensions can be relied on. RENAME refuses an existing name on
//! some servers and replaces it on others, and some servers confirm a hard link without creating it. So each request is
//! made on scratch files, and only what can be observed afterwards counts. The results, called the proof, are stored
//! with [`crate::ServerFacts::fingerprint`], and the trials are repeated when that changes. The proof shows what the
//! server did once, not that the server is free of races.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;
use waybill_rules::job::facts::{Entry, Found};
use waybill_rules::job::names::{NameError, NamePattern, Parts};

use crate::error::{Refusal, RemoteError};
use crate::session::Session;
use crate::transport::capabilities::Support;

/// How [`TrialResult::seen`] begins if the server confirmed the request. Proofs are stored, so it must not change.
const CONFIRMED: &str = "answered yes";

/// Which requests a server was observed to carry out correctly.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerProof {
    /// The fingerprint of the server that was tested.
    pub fingerprint: String,
    /// After a close the size and the content are those that were written.
    pub size_after_close: TrialResult,
    /// Exclusive create refuses an existing name and leaves its file alone.
    pub create_refuses: TrialResult,
    /// A new file appears complete or not at all. This follows from the transport, and is not tested. Older stored
    /// proofs lack it.
    #[serde(default)]
    pub creates_whole: bool,
    /// A hard link makes the new name.
    pub link_creates: TrialResult,
    /// A hard link refuses an existing name and leaves its file alone.
    pub link_refuses: TrialResult,
    /// RENAME gives a file a name that is free.
    pub rename_moves: TrialResult,
    /// RENAME refuses an existing name and leaves both files alone.
    pub rename_refuses: TrialResult,
    /// RENAME replaces the file of an existing name.
    pub rename_replaces: TrialResult,
    /// A POSIX rename (over SFTP `posix-rename@openssh.com`) replaces the file of an existing name.
    pub posix_rename_replaces: TrialResult,
    /// Scratch names that could not be removed again.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub left_behind: Vec<String>,
}

/// The result of trying one request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrialResult {
    /// The server behaved as the field that holds this result says.
    pub shown: bool,
    /// The server's reply and what was observed afterwards, for people.
    pub seen: String,
    /// The raw status code of a refusal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub code: Option<u32>,
}

/// What a proof stores in place of an exclusive create, for a transport without [`crate::Capabilities::reliable_create`].
/// Stored proofs are recognised by it.
const NO_RELIABLE_CREATE: &str = "FTP cannot ask for that";

/// What a proof stores in place of each trial at an API. Stored proofs are recognised by it.
const NO_SCRATCH_FILES: &str = "an API takes no scratch files";

impl ServerProof {
    /// The proof of an API, where every request that could be tried would be a delivery.
    pub(crate) fn of_api(session: &Session) -> Self {
        let untried = || TrialResult::not_tried(NO_SCRATCH_FILES);
        Self {
            fingerprint: session.server().fingerprint(),
            size_after_close: untried(),
            create_refuses: untried(),
            creates_whole: true,
            link_creates: untried(),
            link_refuses: untried(),
            rename_moves: untried(),
            rename_refuses: untried(),
            rename_replaces: untried(),
            posix_rename_replaces: untried(),
            left_behind: Vec::new(),
        }
    }

    pub(crate) fn is_of_api(&self) -> bool {
        self.create_refuses.seen == NO_SCRATCH_FILES
    }

    /// False if a file must never be written under its final name, nor be published without its size read back.
    pub(crate) fn has_reliable_create(&self) -> bool {
        self.create_refuses.seen != NO_RELIABLE_CREATE
    }
}

impl TrialResult {
    /// True if the server confirmed the request, whatever was observed afterwards.
    pub(crate) fn was_confirmed(&self) -> bool {
        self.seen.starts_with(CONFIRMED)
    }

    pub(crate) fn refusal(&self) -> Option<Refusal> {
        Refusal::of_code(self.code)
    }

    /// True if the server refused the request, for another reason than `except`.
    pub(crate) fn was_refused_unless(&self, except: Refusal) -> bool {
        self.code.is_some() && self.refusal() != Some(except)
    }

    fn new(shown: bool, reply: &Result<(), RemoteError>, seen: impl Into<String>) -> Self {
        let (code, words) = match reply {
            Ok(()) => (None, CONFIRMED.to_owned()),
            Err(RemoteError::Refused { code, text }) => (*code, format!("answered no, {text:?}")),
            Err(other) => (None, format!("answered {other}")),
        };
        Self { shown, code, seen: format!("{words}; {}", seen.into()) }
    }

    fn not_tried(why: &str) -> Self {
        Self { shown: false, code: None, seen: why.to_owned() }
    }
}

/// The names of a check's scratch files. They follow the manifest's temporary pattern, so that the partner ignores
/// them, and each has a unique id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScratchNames {
    /// The last name is a spare, for an account that cannot remove the first file.
    trial: [String; 6],
    /// The file on which [`crate::ServerVisibility`] is observed before the proof.
    pub(crate) visibility: String,
    /// The file of [`crate::check_parts`].
    pub(crate) parts: String,
}

impl ScratchNames {
    /// Generates names with random ids. `final_name` is any name in the right folder, for patterns that contain
    /// `{final}`.
    pub fn mint(temporary: &NamePattern, final_name: &str) -> Result<Self, NameError> {
        Self::with_ids(temporary, final_name, std::array::from_fn(|_| Uuid::new_v4()))
    }

    /// Generates names with the given ids, for a session that is recorded or replayed.
    pub fn with_ids(temporary: &NamePattern, final_name: &str, ids: [Uuid; 5]) -> Result<Self, NameError> {
        if !temporary.names_the_attempt() {
            let pattern = String::from(temporary.clone());
            return Err(NameError::Unusable { name: pattern, why: "temporary names must carry {attempt}" });
        }
        let mint = |id: Uuid| {
            let id = id.to_string();
            temporary.mint(Parts { key: &id, attempt: &id, final_name })
        };
        let [first, second, third, fourth, fifth] = ids;
        let another = |id: Uuid| mint(Uuid::from_u128(!id.as_u128()));
        Ok(Self {
            trial: [mint(first)?, mint(second)?, mint(third)?, mint(fourth)?, mint(fifth)?, another(first)?],
            visibility: another(second)?,
            parts: another(third)?,
        })
    }
}

/// Tries every request that a delivery may need. An error means that the session was lost or that a basic request was
/// refused. Scratch files may then remain, under temporary names.
pub async fn prove(session: &Session, scratch: &ScratchNames) -> Result<ServerProof, RemoteError> {
    if session.capabilities().is_api {
        return Ok(ServerProof::of_api(session));
    }
    prove_until(session, scratch, Duration::ZERO, CompareBy::Contents, &CancellationToken::new()).await
}

/// How a trial tells its scratch files apart.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CompareBy {
    Contents,
    /// For a server that removes a file once it is read.
    Sizes,
}

/// Makes the proof, unless `stop` ends it between two requests. The scratch files are removed in either case.
pub(crate) async fn prove_until(
    session: &Session,
    scratch: &ScratchNames,
    wait: Duration,
    compare: CompareBy,
    stop: &CancellationToken,
) -> Result<ServerProof, RemoteError> {
    let mut trial = Trial { session, scratch, wait, compare, stop, used_spare: false };
    let (tried, mut left_behind) = (trial.run().await, Vec::new());
    for name in scratch.trial.iter().take(5 + usize::from(trial.used_spare)) {
        left_behind.extend(remove_scratch_file(session, name).await);
    }
    tried.map(|proof| ServerProof { left_behind, ..proof })
}

/// Removes a scratch file, and returns its name if it may still be there.
pub(crate) async fn remove_scratch_file(session: &Session, name: &str) -> Option<String> {
    let error = session.remove(name).await.err().filter(|error| !error.says_absent())?;
    tracing::debug!(name, %error, "a scratch file was not removed");
    (session.stat(name).await != Ok(Found::Absent)).then(|| name.to_owned())
}

/// Fails once the attempt was asked to stop, so that no further request is sent.
pub(crate) fn check_stop(stop: &CancellationToken) -> Result<(), RemoteError> {
    if stop.is_cancelled() { Err(RemoteError::Stopped) } else { Ok(()) }
}

// The lengths differ, so that the files can be told apart on a server that lets nothing be read.
const FIRST: &[u8] = b"scratch 1\n";
const SECOND: &[u8] = b"scratch file 2\n";
const THIRD: &[u8] = b"the third scratch file\n";

struct Trial<'a> {
    session: &'a Session,
    scratch: &'a ScratchNames,
    /// The pause between writing a file and giving it another name.
    wait: Duration,
    compare: CompareBy,
    stop: &'a CancellationToken,
    used_spare: bool,
}

impl Trial<'_> {
    async fn run(&mut self) -> Result<ServerProof, RemoteError> {
        let [first, second, linked, moved, third, spare] = &self.scratch.trial;
        self.create(first, FIRST).await?;
        let is_whole = self.has_content(first, FIRST).await?;
        let size_after_close =
            TrialResult::new(is_whole, &Ok(()), if is_whole { "the file is whole" } else { "the file is not whole" });

        check_stop(self.stop)?;
        let create_refuses = if self.session.capabilities().reliable_create {
            let again = keep_refusal(self.create(first, SECOND).await)?;
            self.refusal_result(&again, &[(first, FIRST)]).await?
        } else {
            TrialResult::not_tried(NO_RELIABLE_CREATE)
        };
        let mut first = first;
        if !self.has_content(first, FIRST).await? {
            // The server replaced the file or does not show it, so the remaining trials start from a new one.
            if keep_refusal(self.session.remove(first).await)?.is_err() {
                (first, self.used_spare) = (spare, true);
            }
            self.create(first, FIRST).await?;
        }
        self.create(second, SECOND).await?;
        self.pause().await?;
        let (link_creates, link_refuses) = self.link(first, second, linked).await?;

        check_stop(self.stop)?;
        let [rename_refuses, rename_replaces, rename_moves] = self.rename(first, second, moved).await?;
        check_stop(self.stop)?;
        let posix_rename_replaces = if let Support::Lacking(why) = self.session.capabilities().posix_renames {
            TrialResult::not_tried(why)
        } else {
            self.create(third, THIRD).await?;
            self.pause().await?;
            let target = if rename_moves.shown { moved } else { first };
            let over = keep_refusal(self.session.posix_rename(third, target).await)?;
            let replaced = over.is_ok() && self.has_content(target, THIRD).await? && self.is_absent(third).await?;
            TrialResult::new(replaced, &over, if replaced { "the file was replaced" } else { "nothing was replaced" })
        };
        Ok(ServerProof {
            fingerprint: self.session.server().fingerprint(),
            size_after_close,
            create_refuses,
            creates_whole: self.session.capabilities().creates_whole,
            link_creates,
            link_refuses,
            rename_moves,
            rename_refuses,
            rename_replaces,
            posix_rename_replaces,
            left_behind: Vec::new(),
        })
    }

    /// Tries whether a link creates a free name, and whether it refuses an existing one.
    async fn link(&self, first: &str, second: &str, linked: &str) -> Result<(TrialResult, TrialResult), RemoteError> {
        if let Support::Lacking(why) = self.session.capabilities().hard_links {
            let not_offered = TrialResult::not_tried(why);
            return Ok((not_offered.clone(), not_offered));
        }
        let free = keep_refusal(self.session.hardlink(first, linked).await)?;
        let made = free.is_ok() && self.has_content(linked, FIRST).await? && self.has_content(first, FIRST).await?;
        let creates =
            TrialResult::new(made, &free, if made { "both names are there" } else { "the new name is not there" });
        if !made {
            return Ok((creates, TrialResult::not_tried("a link to a free name was not made")));
        }
        let over = keep_refusal(self.session.hardlink(second, linked).await)?;
        let refuses = self.refusal_result(&over, &[(linked, FIRST), (second, SECOND)]).await?;
        Ok((creates, refuses))
    }

    /// Tries whether a rename refuses an existing name, whether it replaces that file, and whether it works for a free
    /// name.
    async fn rename(&self, first: &str, second: &str, moved: &str) -> Result<[TrialResult; 3], RemoteError> {
        if let Support::Lacking(why) = self.session.capabilities().renames {
            return Ok([(); 3].map(|()| TrialResult::not_tried(why)));
        }
        let over = keep_refusal(self.session.rename(second, first).await)?;
        let refuses = self.refusal_result(&over, &[(first, FIRST), (second, SECOND)]).await?;
        let replaced = over.is_ok() && self.has_content(first, SECOND).await? && self.is_absent(second).await?;
        let replaces =
            TrialResult::new(replaced, &over, if replaced { "the file was replaced" } else { "nothing was replaced" });

        // Whichever file is now under `first` is moved to a free name.
        let content = if replaced { SECOND } else { FIRST };
        let free = keep_refusal(self.session.rename(first, moved).await)?;
        let there = free.is_ok() && self.has_content(moved, content).await? && self.is_absent(first).await?;
        let moves =
            TrialResult::new(there, &free, if there { "the file has its new name" } else { "the file was not moved" });
        Ok([refuses, replaces, moves])
    }

    /// A request counts as refused only if the server refused it and every file is unchanged.
    async fn refusal_result(
        &self,
        reply: &Result<(), RemoteError>,
        files: &[(&str, &[u8])],
    ) -> Result<TrialResult, RemoteError> {
        for (name, content) in files {
            if !self.has_content(name, content).await? {
                return Ok(TrialResult::new(false, reply, "a file has changed"));
            }
        }
        let refused = reply.as_ref().is_err_and(RemoteError::is_refusal);
        Ok(TrialResult::new(refused, reply, "the files are unchanged"))
    }

    /// True if the file has this content. Where it cannot be read, its size decides.
    async fn has_content(&self, name: &str, content: &[u8]) -> Result<bool, RemoteError> {
        let length = content.len() as u64;
        match self.stat(name).await? {
            Found::Present(Entry { bytes, .. }) if bytes.is_none_or(|bytes| bytes == length) => {}
            Found::Present(_) | Found::Absent | Found::NotVisible { .. } | Found::Unknown { .. } => return Ok(false),
        }
        if self.compare == CompareBy::Sizes {
            return Ok(true);
        }
        match self.session.read(name, 0, 64).await {
            Ok(read) => Ok(read == content),
            Err(error) if matches!(error.refusal(), Some(Refusal::Denied | Refusal::Other | Refusal::Unsupported)) => {
                Ok(true)
            }
            Err(RemoteError::Refused { .. }) => Ok(false),
            Err(error) => Err(error),
        }
    }

    async fn create(&self, name: &str, content: &[u8]) -> Result<(), RemoteError> {
        self.session.create(name, content.to_vec()).await.map_err(|failed| failed.error)
    }

    async fn pause(&self) -> Result<(), RemoteError> {
        self.stop.run_until_cancelled(tokio::time::sleep(self.wait)).await;
        check_stop(self.stop)
    }

    async fn stat(&self, name: &str) -> Result<Found, RemoteError> {
        self.session.stat(name).await.or_else(|error| {
            if error.is_refusal() { Ok(Found::NotVisible { why: error.to_string() }) } else { Err(error) }
        })
    }

    async fn is_absent(&self, name: &str) -> Result<bool, RemoteError> {
        Ok(self.stat(name).await? == Found::Absent)
    }
}

/// Passes a confirmation or a refusal on in the inner result. Any other error ends the trial.
fn keep_refusal(result: Result<(), RemoteError>) -> Result<Result<(), RemoteError>, RemoteError> {
    match result {
        Ok(()) => Ok(Ok(())),
        Err(refusal) if refusal.is_refusal() => Ok(Err(refusal)),
        Err(other) => Err(other),
    }
}

#[cfg(test)]
mod tests {
    use waybill_rules::job::contract::Contract;
    use waybill_rules::job::evidence::PublishForm;

    use super::*;
    use crate::check::form::choose_form;

    fn proof(shown: &[&str]) -> ServerProof {
        let kept = |name: &str| shown.contains(&name);
        let shown = |name: &str| TrialResult { shown: shown.contains(&name), seen: String::new(), code: None };
        ServerProof {
            fingerprint: String::new(),
            size_after_close: shown("size"),
            create_refuses: shown("create_refuses"),
            creates_whole: kept("creates_whole"),
            link_creates: shown("link_creates"),
            link_refuses: shown("link_refuses"),
            rename_moves: shown("rename_moves"),
            rename_refuses: shown("rename_refuses"),
            rename_replaces: shown("rename_replaces"),
            posix_rename_replaces: shown("posix"),
            left_behind: Vec::new(),
        }
    }

    #[test]
    fn del_05_a_form_is_chosen_only_if_it_was_shown() {
        let plain = Contract::default();
        let exclusive = Contract { exclusive_create: true, ..Contract::default() };
        let hidden = Contract { listing_hidden: true, ..Contract::default() };
        use PublishForm::{CreateWhole, ExclusiveCreate, Link, PosixRename, Rename, RenameOver};
        let all = ["size", "create_refuses", "link_creates", "link_refuses", "rename_moves", "rename_refuses", "posix"];
        for (shown, contract, overwrite, form) in [
            (&all[..], &plain, false, Some(Link)),
            (&["size", "link_creates", "rename_moves", "rename_refuses"][..], &plain, false, Some(Rename)),
            (&["size", "link_refuses", "rename_moves", "rename_replaces"][..], &plain, false, None),
            (&["size", "create_refuses"][..], &plain, false, None),
            (&all[..], &hidden, false, Some(Rename)),
            (&["size", "link_creates", "link_refuses"][..], &hidden, false, Some(Link)),
            (&all[..], &hidden, true, Some(PosixRename)),
            (&["size", "create_refuses"][..], &exclusive, false, Some(ExclusiveCreate)),
            (&["create_refuses", "link_creates", "link_refuses"][..], &exclusive, false, None),
            (&["size", "creates_whole", "create_refuses"][..], &plain, false, Some(CreateWhole)),
            (&["size", "creates_whole", "create_refuses"][..], &hidden, false, Some(CreateWhole)),
            (&["size", "creates_whole", "create_refuses"][..], &exclusive, false, Some(CreateWhole)),
            (&["size", "creates_whole"][..], &exclusive, false, None),
            (&["creates_whole", "create_refuses"][..], &exclusive, false, None),
            (&["size", "creates_whole", "create_refuses"][..], &plain, true, None),
            (&all[..], &plain, true, Some(PosixRename)),
            (&["size", "rename_replaces"][..], &plain, true, Some(RenameOver)),
            (&["size", "link_creates", "link_refuses", "rename_refuses"][..], &exclusive, true, None),
        ] {
            assert_eq!(choose_form(&proof(shown), contract, overwrite), form, "{shown:?} {overwrite}");
        }
    }

    #[test]
    fn del_05_without_a_reliable_create_only_a_rename_of_a_visible_file_publishes() {
        let agreed = || Some(String::new());
        let all =
            Contract { sole_writer: agreed(), whole_at_close: agreed(), drop_box: agreed(), ..Contract::default() };
        for (shown, form) in [
            (&["size", "rename_moves"][..], Some(PublishForm::LookThenRename)),
            (&["size"], None),
            (&["rename_moves"], None),
        ] {
            let proof = ServerProof { create_refuses: TrialResult::not_tried(NO_RELIABLE_CREATE), ..proof(shown) };
            assert_eq!(choose_form(&proof, &all, false), form, "{shown:?}");
        }
    }

    #[test]
    fn scratch_names_differ_and_look_like_temporary_files() {
        let ScratchNames { trial: names, .. } =
            ScratchNames::mint(&NamePattern::parse("in/.{attempt}.part").unwrap(), "in/x.csv").unwrap();
        assert!(
            names.iter().all(|name| name.strip_prefix("in/.").and_then(|rest| rest.strip_suffix(".part")).is_some())
        );
        assert_eq!(names.iter().collect::<std::collections::BTreeSet<_>>().len(), names.len());
        assert!(ScratchNames::mint(&NamePattern::parse("in/{key}.part").unwrap(), "in/x.csv").is_err());
    }
}
