//! The stored form of a recording: the server, the requests and their replies.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};
use waybill_rules::job::facts::{Entry, Sha256};

use crate::error::RemoteError;
use crate::transport::server_facts::MissingFeature;

/// The server's identity and features at the time of the recording.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RecordedServer {
    pub banner: String,
    pub extensions: BTreeMap<String, String>,
    pub directory: String,
    pub lacks: BTreeSet<MissingFeature>,
    /// A new file appears complete or not at all.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub creates_whole: bool,
    /// The size limit of a file, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub largest_bytes: Option<u64>,
}

/// A request and the reply to it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RecordedStep {
    pub request: RecordedRequest,
    pub answer: RecordedReply,
}

/// A request. Names are relative to the destination's directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum RecordedRequest {
    Stat { name: String },
    List { directory: String, prefix: String, most: usize },
    MakeDirectory { name: String },
    Remove { name: String },
    Rename { from: String, to: String },
    Hardlink { from: String, to: String },
    PosixRename { from: String, to: String },
    Create { name: String, content: RecordedContent },
    Read { name: String, offset: u64, most: u32 },
    Digest { name: String, most: RecordedSize },
    FreeBytes,
}

/// A file's content, reduced to what a replay compares.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum RecordedContent {
    /// The file that the attempt built.
    Built,
    Other {
        bytes: u64,
        sha256: Sha256,
    },
}

/// A file's length.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum RecordedSize {
    /// The length of the file that the attempt built.
    Built,
    Bytes(u64),
}

/// A file that a stat or a listing showed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RecordedEntry {
    pub name: String,
    pub kind: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size: Option<RecordedSize>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub modified: Option<u64>,
}

/// Bytes that were read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum RecordedBytes {
    /// The bytes of the built file at the requested offset.
    Built,
    Text(String),
    Base64(String),
}

/// The server's reply to a request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum RecordedReply {
    Done,
    Absent,
    Present(RecordedEntry),
    NotVisible {
        why: String,
    },
    Unknown {
        why: String,
    },
    Entries(Vec<RecordedEntry>),
    Read(RecordedBytes),
    Digest(RecordedContent),
    FreeBytes(Option<u64>),
    Refused {
        #[serde(default, skip_serializing_if = "Option::is_none")]
        code: Option<u32>,
        text: String,
        /// The refused request may still have created a file.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        may_exist: bool,
    },
    NotSent {
        why: String,
    },
}

impl RecordedStep {
    /// False if a request of this kind cannot have this reply.
    fn reply_fits_request(&self) -> bool {
        match (&self.request, &self.answer) {
            (_, RecordedReply::Refused { .. } | RecordedReply::NotSent { .. }) => true,
            (RecordedRequest::Stat { .. }, answer) => matches!(
                answer,
                RecordedReply::Absent
                    | RecordedReply::Present(_)
                    | RecordedReply::NotVisible { .. }
                    | RecordedReply::Unknown { .. }
            ),
            (RecordedRequest::List { .. }, answer) => matches!(answer, RecordedReply::Entries(_)),
            (RecordedRequest::Read { .. }, answer) => matches!(answer, RecordedReply::Read(_)),
            (RecordedRequest::Digest { .. }, answer) => matches!(answer, RecordedReply::Digest(_)),
            (RecordedRequest::FreeBytes, answer) => matches!(answer, RecordedReply::FreeBytes(_)),
            (
                RecordedRequest::MakeDirectory { .. }
                | RecordedRequest::Remove { .. }
                | RecordedRequest::Rename { .. }
                | RecordedRequest::Hardlink { .. }
                | RecordedRequest::PosixRename { .. }
                | RecordedRequest::Create { .. },
                answer,
            ) => matches!(answer, RecordedReply::Done),
        }
    }

    fn sends_built_file(&self) -> bool {
        matches!(self.request, RecordedRequest::Create { content: RecordedContent::Built, .. })
    }

    fn mentions_built_file(&self) -> bool {
        let request = matches!(self.request, RecordedRequest::Digest { most: RecordedSize::Built, .. });
        let built = |entry: &RecordedEntry| entry.size == Some(RecordedSize::Built);
        request
            || match &self.answer {
                RecordedReply::Present(entry) => built(entry),
                RecordedReply::Entries(entries) => entries.iter().any(built),
                RecordedReply::Read(kept) => *kept == RecordedBytes::Built,
                RecordedReply::Digest(content) => *content == RecordedContent::Built,
                RecordedReply::Done
                | RecordedReply::Absent
                | RecordedReply::NotVisible { .. }
                | RecordedReply::Unknown { .. }
                | RecordedReply::FreeBytes(_)
                | RecordedReply::Refused { .. }
                | RecordedReply::NotSent { .. } => false,
            }
    }
}

/// Finds the first step that no real session could have produced, as in a recording that was edited by hand. Returns
/// its position and the reason.
pub fn first_invalid_step(steps: &[RecordedStep]) -> Option<(usize, &'static str)> {
    let mut sent = false;
    for (at, step) in steps.iter().enumerate() {
        if !step.reply_fits_request() {
            return Some((at, "a request of this kind has no such answer"));
        }
        sent |= step.sends_built_file();
        if step.mentions_built_file() && !sent {
            return Some((at, "it refers to the built file, which no earlier request has sent"));
        }
        if let RecordedReply::Read(RecordedBytes::Base64(text)) = &step.answer
            && data_encoding::BASE64.decode(text.as_bytes()).is_err()
        {
            return Some((at, "what was read is not base64"));
        }
    }
    None
}

impl RecordedReply {
    /// The reply's free text, for redaction. It may name the account, a path or a host.
    pub fn words_mut(&mut self) -> Option<&mut String> {
        match self {
            Self::NotVisible { why } | Self::Unknown { why } | Self::NotSent { why } => Some(why),
            Self::Refused { text, .. } => Some(text),
            Self::Done
            | Self::Absent
            | Self::Present(_)
            | Self::Entries(_)
            | Self::Read(_)
            | Self::Digest(_)
            | Self::FreeBytes(_) => None,
        }
    }

    /// The reply to record for a failed request. An error says why this failure cannot be recorded.
    pub(super) fn failed(error: &RemoteError, may_exist: bool) -> Result<Self, String> {
        match error {
            RemoteError::Refused { code, text } => Ok(Self::Refused { code: *code, text: text.clone(), may_exist }),
            RemoteError::NotSent { why } if !may_exist => Ok(Self::NotSent { why: why.clone() }),
            RemoteError::NotSent { .. }
            | RemoteError::Stopped
            | RemoteError::Forbidden { .. }
            | RemoteError::Invalid { .. }
            | RemoteError::Unknown { .. } => Err(format!("a request had no clear answer: {error}")),
        }
    }

    /// The error that this reply stands for. [`first_invalid_step`] rejects recordings in which any other reply would
    /// get here.
    pub(super) fn into_error(self) -> RemoteError {
        match self {
            Self::Refused { code, text, .. } => RemoteError::Refused { code, text },
            Self::NotSent { why } => RemoteError::NotSent { why },
            other => RemoteError::Unknown { why: format!("the recording answers a request with {other:?}") },
        }
    }
}

impl RecordedEntry {
    pub(super) fn of(entry: Entry, size: impl FnOnce(&str, u64) -> RecordedSize) -> Self {
        let Entry { name, kind, bytes, modified } = entry;
        let size = bytes.map(|bytes| size(&name, bytes));
        Self { name, kind, size, modified }
    }

    pub(super) fn into_entry(self, built: Option<u64>) -> Entry {
        let bytes = self.size.and_then(|size| match size {
            RecordedSize::Built => built,
            RecordedSize::Bytes(bytes) => Some(bytes),
        });
        Entry { name: self.name, kind: self.kind, bytes, modified: self.modified }
    }
}

impl RecordedBytes {
    pub(super) fn of(bytes: &[u8]) -> Self {
        match std::str::from_utf8(bytes) {
            Ok(text) => Self::Text(text.to_owned()),
            Err(_) => Self::Base64(data_encoding::BASE64.encode(bytes)),
        }
    }
}

/// Describes the request in a message about a difference.
impl fmt::Display for RecordedRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Stat { name } => write!(f, "a check of {name:?}"),
            Self::List { directory, prefix, most } => {
                write!(f, "a listing of {directory:?}, names that begin with {prefix:?}, at most {most}")
            }
            Self::MakeDirectory { name } => write!(f, "making the directory {name:?}"),
            Self::Remove { name } => write!(f, "removing {name:?}"),
            Self::Rename { from, to } => write!(f, "renaming {from:?} to {to:?}"),
            Self::Hardlink { from, to } => write!(f, "linking {from:?} to {to:?}"),
            Self::PosixRename { from, to } => write!(f, "renaming {from:?} over {to:?}"),
            Self::Create { name, content: RecordedContent::Built } => write!(f, "sending the built file as {name:?}"),
            Self::Create { name, content: RecordedContent::Other { bytes, sha256 } } => {
                write!(f, "creating {name:?} with {bytes} bytes of SHA-256 {sha256}")
            }
            Self::Read { name, offset, most } => write!(f, "reading {name:?} from byte {offset}, at most {most}"),
            Self::Digest { name, .. } => write!(f, "reading {name:?} back"),
            Self::FreeBytes => write!(f, "asking for the free space"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn step(text: &str) -> RecordedStep {
        serde_json::from_str(text).unwrap()
    }

    #[test]
    fn plg_06_an_invalid_recording_is_detected() {
        let sent = r#"{"request":{"create":{"name":"t","content":"built"}},"answer":"done"}"#;
        let entry =
            r#"{"request":{"stat":{"name":"t"}},"answer":{"present":{"name":"t","kind":"file","size":"built"}}}"#;
        let odd = r#"{"request":{"remove":{"name":"t"}},"answer":"absent"}"#;
        let read = r#"{"request":{"read":{"name":"a","offset":0,"most":9}},"answer":{"read":{"base64":"%"}}}"#;
        assert_eq!(first_invalid_step(&[step(sent), step(entry)]), None);
        assert_eq!(first_invalid_step(&[step(entry), step(sent)]).map(|(at, _)| at), Some(0));
        assert_eq!(first_invalid_step(&[step(sent), step(odd)]).map(|(at, _)| at), Some(1));
        assert_eq!(first_invalid_step(&[step(read)]), Some((0, "what was read is not base64")));
        assert!(serde_json::from_str::<RecordedStep>(r#"{"request":"stat","answer":"done"}"#).is_err());
    }
}
