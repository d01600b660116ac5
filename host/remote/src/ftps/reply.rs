//! A reply of an FTP server, and what it says about the effect of its command.

use std::fmt;

use crate::error::Refusal;
use crate::transport::readable::excerpt;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Reply {
    pub code: u16,
    /// The lines as they came, without the code before the first and the last.
    pub lines: Vec<String>,
}

/// The words by which servers tell refusals apart that have the same code. They are those of `strerror`, and of servers
/// for Windows.
const WORDS: [(Refusal, &[&str]); 5] = [
    (Refusal::Absent, &["no such file", "not found", "cannot find", "doesn't exist", "does not exist"]),
    (Refusal::Denied, &["denied", "not permitted", "not allowed", "not enough privileges", "read-only"]),
    (Refusal::Exists, &["file exists", "already exists"]),
    (Refusal::DiskFull, &["no space", "disk full", "not enough space"]),
    (Refusal::QuotaExceeded, &["quota"]),
];

impl Reply {
    /// The kind of refusal, or `None` unless the code guarantees that nothing was done. `argument` is the command's.
    pub(super) fn refusal(&self, argument: &str) -> Option<Refusal> {
        let in_words = self.in_words(argument);
        Some(match self.code {
            450 | 550 => in_words.unwrap_or(Refusal::Other),
            530 | 532 => Refusal::Denied,
            553 => in_words.unwrap_or(Refusal::Denied),
            452 => Refusal::DiskFull,
            552 => in_words.filter(|kind| *kind == Refusal::DiskFull).unwrap_or(Refusal::QuotaExceeded),
            500 | 502 | 504 => Refusal::Unsupported,
            501 | 503 | 554 => Refusal::Other,
            _ => return None,
        })
    }

    /// The one kind of refusal that the text names. Words count only if they cannot be an echo of `argument`.
    pub(super) fn in_words(&self, argument: &str) -> Option<Refusal> {
        let argument = argument.to_lowercase();
        let says = |phrase: &&str| self.mentions(phrase) && !argument.contains(phrase);
        let mut named = WORDS.iter().filter(|(_, phrases)| phrases.iter().any(says));
        let (kind, _) = named.next()?;
        named.next().is_none().then_some(*kind)
    }

    /// `phrase` must be in lower case.
    pub(super) fn mentions(&self, phrase: &str) -> bool {
        self.lines.iter().any(|line| line.to_lowercase().contains(phrase))
    }

    /// The text of its last line.
    pub(super) fn text(&self) -> &str {
        self.lines.last().map_or("", |line| line.trim())
    }

    /// The directory that a reply to PWD quotes, if it is an absolute path that can be sent back.
    pub(super) fn directory(&self) -> Option<String> {
        let (_, quoted) = self.lines.iter().find_map(|line| line.split_once('"'))?;
        let path = quoted.replace("\"\"", "\0").split_once('"')?.0.replace('\0', "\"");
        let is_odd = |c: char| c.is_control() || c == char::REPLACEMENT_CHARACTER;
        (path.starts_with('/') && !path.contains(is_odd)).then_some(path)
    }

    /// The port in a reply to EPSV or PASV. The address beside it is ignored: it is often one of the partner's inner
    /// network, and no server may send us to another host.
    pub(super) fn passive_port(&self) -> Option<u16> {
        let numbers: Vec<&str> =
            self.text().split(|c: char| !c.is_ascii_digit()).filter(|one| !one.is_empty()).collect();
        let port = match (self.code, numbers.as_slice()) {
            (229, [.., port]) => port.parse().ok()?,
            (227, [.., _, _, _, _, high, low]) => u16::from_be_bytes([high.parse().ok()?, low.parse().ok()?]),
            _ => return None,
        };
        (port != 0).then_some(port)
    }
}

impl fmt::Display for Reply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let lines: Vec<&str> = self.lines.iter().map(|line| line.trim()).collect();
        write!(f, "{} {}", self.code, excerpt(&lines.join(" ")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reply(line: &str) -> Reply {
        Reply { code: line[..3].parse().unwrap(), lines: vec![line[4..].to_owned()] }
    }

    #[test]
    fn only_an_explicit_message_proves_absence_and_only_some_codes_a_refusal() {
        for (line, argument, kind) in [
            ("550 /in/a: No such file or directory", "/in/a", Some(Refusal::Absent)),
            ("550 The system cannot find the file specified.", "/in/a", Some(Refusal::Absent)),
            ("550 Could not get file size.", "/in/a", Some(Refusal::Other)),
            ("550 File not found, or access denied", "/in/a", Some(Refusal::Other)),
            ("550 /Not Found: not a regular file", "/Not Found", Some(Refusal::Other)),
            ("550 Permission denied.", "/in/a", Some(Refusal::Denied)),
            ("553 Could not create file.", "/in/a", Some(Refusal::Denied)),
            ("452 Transfer aborted. No space left on device", "/in/a", Some(Refusal::DiskFull)),
            ("451 Rename/move failure: No such file or directory", "/in/a", None),
            ("421 Timeout.", "/in/a", None),
            ("226 Transfer complete.", "/in/a", None),
        ] {
            assert_eq!(reply(line).refusal(argument), kind, "{line}");
        }
    }

    #[test]
    fn directories_and_ports_are_read_from_their_replies() {
        assert_eq!(reply("257 \"/a \"\"b\"\"\" is \"your\" location").directory().as_deref(), Some("/a \"b\""));
        assert_eq!(reply("257 \"'USER.DATA.'\" is the working directory").directory(), None);
        for (line, port) in [
            ("229 Entering Extended Passive Mode (|||6446|)", Some(6446)),
            ("227 Entering Passive Mode (10,0,0,1,25,46).", Some(6446)),
            ("227 Entering Passive Mode (10,0,0,1,256,46).", None),
            ("229 (|||0|)", None),
        ] {
            assert_eq!(reply(line).passive_port(), port, "{line}");
        }
    }
}
