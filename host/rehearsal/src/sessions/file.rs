//! The file of a recorded session: a header line, then one line for each request and its reply.

use std::path::Path;

use serde::{Deserialize, Serialize};
use uuid::Uuid;
use waybill_remote::Account;
use waybill_remote::recorded::{RecordedServer, RecordedStep, first_invalid_step};

use crate::case::CaseFault;

/// The folder of sessions, below `tests/`.
pub(super) const FOLDER: &str = "sessions";
const ENDING: &str = "jsonl";
/// The version of the file format.
const FORM: u32 = 1;

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Session {
    pub name: String,
    pub header: Header,
    pub steps: Vec<RecordedStep>,
}

/// The first line of the file.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Header {
    /// The version of the file format.
    pub session: u32,
    pub case: String,
    pub attempt: Uuid,
    pub server: RecordedServer,
    /// What the host concluded at once, and after a later check if it made one.
    pub concluded: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub later: Option<String>,
}

/// The ids that differ from one session to the next.
#[derive(Debug, Clone)]
pub(super) struct Ids {
    pub attempt: Uuid,
    pub scratch: [Uuid; 5],
}

impl Ids {
    /// Random ids, for recording.
    pub fn fresh() -> Self {
        Self { attempt: Uuid::new_v4(), scratch: std::array::from_fn(|_| Uuid::new_v4()) }
    }

    /// Ids for a replay. The file refers to scratch names by number, so their ids are arbitrary.
    pub fn again(attempt: Uuid) -> Self {
        Self { attempt, scratch: std::array::from_fn(|at| Uuid::from_u128(0x5c4a_7c40 + at as u128)) }
    }

    fn stand_ins(&self) -> impl Iterator<Item = (String, String)> {
        let scratch = self.scratch.into_iter().enumerate();
        let scratch = scratch.map(|(at, id)| (id.to_string(), format!("{{scratch-{}}}", at + 1)));
        std::iter::once((self.attempt.to_string(), "{attempt}".to_owned())).chain(scratch)
    }

    /// Replaces each id by its placeholder.
    pub fn hide(&self, text: &str) -> String {
        self.stand_ins().fold(text.to_owned(), |text, (id, stand_in)| text.replace(&id, &stand_in))
    }

    fn show(&self, text: &str) -> String {
        self.stand_ins().fold(text.to_owned(), |text, (id, stand_in)| text.replace(&stand_in, &id))
    }
}

impl Session {
    /// Serialises the session, with the account and host removed from the server's replies.
    pub(super) fn to_text(&self, ids: &Ids, account: &Account) -> Result<String, serde_json::Error> {
        let mut header = self.header.clone();
        for words in [&mut header.server.banner, &mut header.server.directory] {
            *words = without_account(words, account);
        }
        let mut text = format!("{}\n", serde_json::to_string(&header)?);
        for step in &self.steps {
            let mut step = step.clone();
            if let Some(words) = step.answer.words_mut() {
                *words = without_account(words, account);
            }
            text.push_str(&ids.hide(&serde_json::to_string(&step)?));
            text.push('\n');
        }
        Ok(text)
    }

    pub fn read(name: &str, text: &str) -> Result<Self, CaseFault> {
        let fault = |line: usize, what: String| CaseFault { file: file_name(name), line, what };
        let broken = |line: usize, error: &serde_json::Error| {
            let error = error.to_string();
            let what = error.split(" at line ").next().unwrap_or(&error);
            fault(line, format!("{what}; restore the line, or record the session again"))
        };
        let mut lines = text.lines();
        let first = lines.next().unwrap_or_default();
        let header: Header = serde_json::from_str(first).map_err(|error| broken(1, &error))?;
        if header.session != FORM {
            let what = format!(
                "the file has format {}, but this program reads format {FORM}; record the session again",
                header.session
            );
            return Err(fault(1, what));
        }
        let ids = Ids::again(header.attempt);
        let mut steps = Vec::new();
        for (at, line) in lines.enumerate() {
            steps.push(serde_json::from_str(&ids.show(line)).map_err(|error| broken(at + 2, &error))?);
        }
        match first_invalid_step(&steps) {
            Some((at, why)) => Err(fault(at + 2, format!("{why}; restore the line, or record the session again"))),
            None => Ok(Self { name: name.to_owned(), header, steps }),
        }
    }
}

impl Header {
    pub fn new(case: &str, attempt: Uuid, server: RecordedServer, concluded: String, later: Option<String>) -> Self {
        Self { session: FORM, case: case.to_owned(), attempt, server, concluded, later }
    }
}

/// Reads every session below `tests/sessions/`, sorted by name. Each must belong to one of `cases`.
pub(crate) fn all(tests: &Path, cases: &[String]) -> Result<Vec<Session>, CaseFault> {
    let folder = tests.join(FOLDER);
    let unreadable = |error: std::io::Error| CaseFault {
        file: FOLDER.to_owned(),
        line: 0,
        what: format!("cannot be read ({error})"),
    };
    let mut sessions = Vec::new();
    let entries = match std::fs::read_dir(&folder) {
        Ok(entries) => entries,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(sessions),
        Err(error) => return Err(unreadable(error)),
    };
    for entry in entries {
        let path = entry.map_err(unreadable)?.path();
        if path.extension().is_none_or(|ending| ending != ENDING) {
            continue;
        }
        let name = path.file_stem().unwrap_or_default().to_string_lossy().into_owned();
        let fault = |line, what| CaseFault { file: file_name(&name), line, what };
        let text = std::fs::read(&path)
            .and_then(waybill_rules::text::from_file)
            .map_err(|error| fault(0, format!("cannot be read ({error})")))?;
        let session = Session::read(&name, &text)?;
        if !cases.contains(&session.header.case) {
            let case = &session.header.case;
            let what = format!(
                "it was recorded for the case {case:?}, which no longer exists; restore that name, record the session for another case, or remove this file"
            );
            return Err(fault(1, what));
        }
        sessions.push(session);
    }
    sessions.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(sessions)
}

/// The file of a session, relative to `tests/`.
pub(super) fn file_name(name: &str) -> String {
    format!("{FOLDER}/{name}.{ENDING}")
}

fn without_account(words: &str, account: &Account) -> String {
    let private = account.facts().private_words.iter();
    private.fold(words.to_owned(), |words, (word, stand_in)| replace_word(&words, word, stand_in))
}

/// Replaces a word, except where it is part of a longer one.
fn replace_word(text: &str, word: &str, stand_in: &str) -> String {
    if word.is_empty() {
        return text.to_owned();
    }
    let mut replaced = String::new();
    let mut rest = text;
    while let Some(at) = rest.find(word) {
        let (before, from) = rest.split_at(at);
        let after = from.get(word.len()..).unwrap_or_default();
        replaced.push_str(before);
        let joined =
            before.chars().next_back().or_else(|| replaced.chars().next_back()).is_some_and(char::is_alphanumeric)
                || after.starts_with(char::is_alphanumeric);
        replaced.push_str(if joined { word } else { stand_in });
        rest = after;
    }
    replaced + rest
}

#[cfg(test)]
mod tests {
    use waybill_remote::recorded::{MissingFeature, RecordedReply, RecordedRequest};
    use waybill_remote::{Endpoint, SecretRef, SftpEndpoint};

    use super::*;

    fn endpoint() -> Endpoint {
        Endpoint::Sftp(SftpEndpoint {
            host: "mft.acme.example".to_owned(),
            port: 22,
            user: "us".to_owned(),
            directory: "in".to_owned(),
            host_keys: Vec::new(),
            secret: SecretRef::KeyEnv("KEY".to_owned()),
        })
    }

    fn session(ids: &Ids) -> Session {
        let server = RecordedServer {
            banner: "SSH-2.0-mft.acme.example".to_owned(),
            extensions: [("fsync@openssh.com".to_owned(), "1".to_owned())].into(),
            directory: "/home/us/in".to_owned(),
            lacks: [MissingFeature::HardLinks].into(),
            creates_whole: false,
            largest_bytes: None,
        };
        let name = format!("{}-{}", ids.attempt, ids.scratch[1]);
        let answer =
            RecordedReply::Refused { code: Some(4), text: "us may not use /home/us/in".to_owned(), may_exist: false };
        let steps = vec![RecordedStep { request: RecordedRequest::Remove { name }, answer }];
        let header = Header::new("contacts", ids.attempt, server, "Completed(checksum)".to_owned(), None);
        Session { name: "first".to_owned(), header, steps }
    }

    #[test]
    fn plg_06_a_session_is_read_as_it_was_written_without_account_and_host() {
        let ids = Ids::fresh();
        let text = session(&ids).to_text(&ids, &Account::plain(&endpoint())).unwrap();
        for secret in ["mft.acme.example", "/us/", "us may", &ids.scratch[1].to_string()] {
            assert!(!text.contains(secret), "{secret} is in {text}");
        }
        assert!(text.contains("{user} may not use /home/{user}/in"), "server{{user}}: {text}");
        let read = Session::read("first", &text).unwrap();
        let again = Ids::again(ids.attempt);
        let RecordedRequest::Remove { name } = &read.steps[0].request else { panic!("{read:?}") };
        assert_eq!(*name, format!("{}-{}", ids.attempt, again.scratch[1]));
        assert_eq!(read.to_text(&again, &Account::plain(&endpoint())).unwrap(), text);
    }

    #[test]
    fn plg_06_a_broken_session_is_reported_with_its_line() {
        let ids = Ids::fresh();
        let text = session(&ids).to_text(&ids, &Account::plain(&endpoint())).unwrap();
        for (text, told) in [
            (String::new(), "tests/sessions/first.jsonl line 1: "),
            (
                text.replace("\"session\":1", "\"session\":9"),
                "tests/sessions/first.jsonl line 1: the file has format 9",
            ),
            (format!("{text}{{\n"), "tests/sessions/first.jsonl line 3: EOF while parsing"),
            (text.replace("\"remove\"", "\"shred\""), "tests/sessions/first.jsonl line 2: unknown variant `shred`"),
            (
                format!("{text}{{\"request\":\"free_bytes\",\"answer\":\"done\"}}\n"),
                "tests/sessions/first.jsonl line 3: a request of this kind has no such answer",
            ),
        ] {
            let fault = Session::read("first", &text).unwrap_err().to_string();
            assert!(fault.starts_with(told), "{fault}");
        }
    }

    #[test]
    fn only_a_whole_word_is_replaced() {
        assert_eq!(replace_word("us, bus, us/use us", "us", "{user}"), "{user}, bus, {user}/use {user}");
        assert_eq!(replace_word("usus", "us", "{user}"), "usus");
    }
}
