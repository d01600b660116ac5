//! Finds out what is under a name, and what is in a folder.
//!
//! Absence counts as evidence, and many servers give one reply for a missing file, a closed folder and a directory. Such
//! a reply is therefore followed by a listing of the folder.

use waybill_rules::job::facts::Entry;

use super::client::{Client, DONE};
use super::listing;
use crate::error::{Refusal, RemoteError};

impl Client {
    /// Describes a name. The error is a refusal of the kind `Absent` only if the name is missing.
    pub(super) async fn describe(&mut self, name: &str) -> Result<Entry, RemoteError> {
        let vague = match self.ask_about(name).await {
            Err(error) if matches!(error.refusal(), Some(Refusal::Other | Refusal::Unsupported)) => error,
            clear => return clear,
        };
        let is_listed = self.is_listed(name).await?;
        if is_listed != Some(false) && self.can_enter(name).await? {
            return Ok(bare(name, "directory"));
        }
        match is_listed {
            // The file may have appeared since the first question.
            Some(true) => self.ask_about(name).await.or_else(|error| unless_lost(error, bare(name, "unknown"))),
            None if vague.refusal() == Some(Refusal::Unsupported) => Err(as_kind(vague, Refusal::Denied)),
            None if is_busy(&vague) => Err(vague),
            Some(false) | None => Err(as_kind(vague, Refusal::Absent)),
        }
    }

    /// Gives a vague refusal of a command about `name` the kind `Absent`, if the name is missing.
    pub(super) async fn explain(&mut self, name: &str, error: RemoteError) -> RemoteError {
        if error.refusal() == Some(Refusal::Other) && self.describe(name).await.is_err_and(|why| why.says_absent()) {
            return as_kind(error, Refusal::Absent);
        }
        error
    }

    /// Asks for the facts of one name, in the form that listings have if the server offers that.
    async fn ask_about(&mut self, name: &str) -> Result<Entry, RemoteError> {
        if self.offers("MLST") {
            match self.ask("MLST", &self.path(name), &[250]).await {
                Ok(reply) => {
                    let facts = reply.lines.get(1).and_then(|line| listing::described(line.trim_start().as_bytes()));
                    // For a link, SIZE describes the file behind it.
                    if let Some(entry) = facts.filter(|entry| entry.kind != "other") {
                        return Ok(Entry { name: name.to_owned(), ..entry });
                    }
                }
                Err(error) if error.says_absent() || !error.is_refusal() => return Err(error),
                Err(_) => {}
            }
        }
        self.size_and_time(name).await
    }

    async fn size_and_time(&mut self, name: &str) -> Result<Entry, RemoteError> {
        let bytes = self.size(name).await?;
        let modified = match self.ask("MDTM", &self.path(name), &[213]).await {
            Ok(reply) => listing::time(reply.text()),
            Err(error) => unless_lost(error, None)?,
        };
        Ok(Entry { bytes, modified, ..bare(name, "file") })
    }

    pub(super) async fn size(&mut self, name: &str) -> Result<Option<u64>, RemoteError> {
        Ok(self.ask("SIZE", &self.path(name), &[213]).await?.text().parse().ok())
    }

    /// Whether the name's folder lists it, or `None` if that folder can be entered but not listed. A folder that cannot
    /// be entered is an error, unless a folder above it shows that it is missing.
    async fn is_listed(&mut self, name: &str) -> Result<Option<bool>, RemoteError> {
        let (mut folder, mut last) = name.rsplit_once('/').unwrap_or(("", name));
        let mut closed = None;
        while !self.can_enter(folder).await? {
            let why = format!("the folder {:?} cannot be entered", self.path(folder));
            let refusal = RemoteError::refused(Refusal::Denied, why);
            if folder.is_empty() {
                return Err(refusal);
            }
            closed = Some(refusal);
            (folder, last) = folder.rsplit_once('/').unwrap_or(("", folder));
        }
        let (wanted, mut is_there) = (last.to_lowercase(), false);
        let listed = self.each_entry(folder, |entry| is_there |= entry.name.to_lowercase() == wanted).await;
        if let Err(error) = &listed
            && is_busy(error)
        {
            return Err(error.clone());
        }
        let is_listed = listed.map(|()| Some(is_there)).or_else(|error| unless_lost(error, None))?;
        closed.filter(|_| is_listed != Some(false)).map_or(Ok(is_listed), Err)
    }

    async fn can_enter(&mut self, folder: &str) -> Result<bool, RemoteError> {
        self.ask("CWD", &self.path(folder), DONE).await.map(|_| true).or_else(|error| unless_lost(error, false))
    }

    /// Lists at most `most` entries that `wanted` accepts. It gets their names with the folder before them.
    pub(super) async fn list(
        &mut self,
        folder: &str,
        most: usize,
        mut wanted: impl FnMut(&str, &str) -> bool + Send,
    ) -> Result<Vec<Entry>, RemoteError> {
        let mut entries = Vec::new();
        let listed = self.each_entry(folder, |entry| {
            let name = if folder.is_empty() { entry.name.clone() } else { format!("{folder}/{}", entry.name) };
            if entries.len() < most && wanted(&entry.name, &name) {
                entries.push(Entry { name, ..entry });
            }
        });
        if let Err(error) = listed.await {
            return Err(if folder.is_empty() { error } else { self.explain(folder, error).await });
        }
        if !self.offers("MLST") {
            for entry in &mut entries {
                if entry.kind == "other" || !is_sendable(&entry.name) {
                    continue;
                }
                match self.size_and_time(&entry.name).await {
                    Ok(file) => *entry = file,
                    Err(error) if !error.is_refusal() => return Err(error),
                    Err(_) if self.can_enter(&entry.name).await? => "directory".clone_into(&mut entry.kind),
                    Err(_) => {}
                }
            }
        }
        Ok(entries)
    }

    /// Passes on each entry of a folder, under its own name. Without MLSD, only names are known.
    async fn each_entry(&mut self, folder: &str, mut take: impl FnMut(Entry) + Send) -> Result<(), RemoteError> {
        let path = self.path(folder);
        if self.offers("MLST") {
            let mut take = |line: &[u8]| listing::described(line).into_iter().for_each(&mut take);
            return self.list_lines(&path, ("MLSD", ""), &mut take).await.map(drop);
        }
        let mut take = |line: &[u8]| listing::named(line).into_iter().for_each(&mut take);
        // The option shows names that begin with a dot. A server that does not know it looks for a file of that name.
        if self.list_lines(&path, ("NLST", "-a"), &mut take).await.or_else(|error| unless_lost(error, 0))? == 0 {
            self.list_lines(&path, ("NLST", ""), &mut take).await?;
        }
        Ok(())
    }
}

/// False for a name that would not reach the server as it is. Servers drop a blank at the end of a command.
pub(super) fn is_sendable(name: &str) -> bool {
    !name.contains(char::is_control) && !name.ends_with(' ')
}

fn bare(name: &str, kind: &str) -> Entry {
    Entry { name: name.to_owned(), kind: kind.to_owned(), bytes: None, modified: None }
}

/// True for the code by which a server says that it cannot reply now. Unlike 550, it never stands for a missing file.
fn is_busy(error: &RemoteError) -> bool {
    error.refusal() == Some(Refusal::Other)
        && matches!(error, RemoteError::Refused { text, .. } if text.starts_with("450"))
}

/// Returns `instead` after a refusal, and any other error as it is.
fn unless_lost<T>(error: RemoteError, instead: T) -> Result<T, RemoteError> {
    if error.is_refusal() { Ok(instead) } else { Err(error) }
}

fn as_kind(error: RemoteError, kind: Refusal) -> RemoteError {
    match error {
        RemoteError::Refused { text, .. } => RemoteError::refused(kind, text),
        other => other,
    }
}
