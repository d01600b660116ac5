//! The partner's answers: the findings that a reader plugin can report, and what the host concludes from them.
//!
//! The database matches findings to deliveries. [`returns`] decides whether an entry on a bank account is the return of
//! one of our payments, and [`verdict`] combines all answers to a file into one result.

mod choice;
pub mod codes;
pub mod identifiers;
pub mod mentions;
mod open_records;
mod pattern;
pub mod returns;
pub mod verdict;
pub mod x12;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use self::choice::{ReaderChoice, readers_to_try};
pub use self::pattern::{AnswerPattern, PatternError};

/// The maximum size of an identifier of a delivery or row, or of a result code. A longer one makes the answer
/// unreadable.
pub const MOST_WORD_BYTES: usize = 1024;
/// A reason is shortened to this many characters.
pub const MOST_REASON_CHARACTERS: usize = 400;

/// What a partner says of a file, or of a row in it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum AnswerResult {
    /// It has arrived, and the partner has not decided yet.
    Received,
    Accepted,
    /// Some rows were accepted, and others were not.
    PartlyAccepted,
    Refused,
}

impl AnswerResult {
    pub const ALL: [Self; 4] = [Self::Received, Self::Accepted, Self::PartlyAccepted, Self::Refused];

    /// Its name in the database, in JSON and in `partner.toml`.
    pub const fn code(self) -> &'static str {
        match self {
            Self::Received => "received",
            Self::Accepted => "accepted",
            Self::PartlyAccepted => "partly_accepted",
            Self::Refused => "refused",
        }
    }

    pub fn from_code(code: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|result| result.code() == code)
    }
}

/// What a finding is about.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Subject {
    File,
    /// One row, with a value for each column of its key.
    Row(Vec<String>),
    /// One row, by the partner's number for its line in our file.
    Line(u64),
    /// One row, by its position (from 1) in a list that has a result for each of the file's rows.
    Position {
        row: u64,
        of: u64,
    },
    /// Several rows that the answer names only together, such as a block of payments or a transaction set.
    Group(String),
    /// A number of rows that have this result, by the partner's own count.
    Count(u64),
    /// The number of rows that the partner found in the file. Such a finding has no result code.
    Total(u64),
}

/// One statement in an answer, as the reader has reported it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    /// The identifier of the delivery. Without it, the answer's file name or the row's key must identify the delivery.
    pub delivery: Option<String>,
    /// The kind of document that an X12 acknowledgment names beside the delivery's number.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub functional_group: Option<String>,
    pub subject: Subject,
    /// The partner's code for the result.
    pub code: String,
    /// What that code means.
    pub result: AnswerResult,
    /// A person should read the reason, although nothing is refused.
    pub is_notice: bool,
    pub reason: Option<String>,
    pub kind: RecordKind,
}

/// What must still be checked before a finding counts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RecordKind {
    /// It needs no further check.
    Statement,
    /// An entry on a bank account, which may be somebody else's.
    Entry(Box<returns::BankEntry>),
    /// The reader's settings skip the record, and nothing says that this is harmless. If the only problem is an unknown
    /// result code, its result is `Accepted`.
    Skipped,
    /// The text near this place, such as `line 7`, may be a refusal, but does not say of what.
    Unclear { at: String },
}

impl Finding {
    /// Makes a finding that the answer implies without a result code of its own.
    pub const fn implied(delivery: Option<String>, subject: Subject, result: AnswerResult) -> Self {
        Self {
            delivery,
            functional_group: None,
            subject,
            code: String::new(),
            result,
            is_notice: false,
            reason: None,
            kind: RecordKind::Statement,
        }
    }

    pub fn unclear(at: String, reason: Option<String>) -> Self {
        Self { reason, kind: RecordKind::Unclear { at }, ..Self::implied(None, Subject::File, AnswerResult::Received) }
    }

    /// True if this acceptance is only a warning. If the same answer also refuses the row, the refusal overrides a
    /// warning, whereas it would contradict any other acceptance.
    pub fn is_warning(&self) -> bool {
        self.result == AnswerResult::Accepted && (self.is_notice || means_warning(&self.code))
    }
}

/// True for the codes that partners commonly use for a remark that refuses nothing.
pub fn means_warning(word: &str) -> bool {
    ["warning", "warnings", "warn", "info", "information", "notice"]
        .iter()
        .any(|known| word.eq_ignore_ascii_case(known))
}

/// What a partner can quote in order to name a delivery.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum TieBy {
    Key,
    /// The name of our file, with or without its folders.
    Name,
    /// That name without its folders and its extensions.
    Stem,
    Serial,
    /// The reference that the builder has reported for the file.
    Reference,
    /// The key of each row, for findings that name no delivery.
    Rows,
}

impl TieBy {
    pub const ALL: [Self; 6] = [Self::Key, Self::Name, Self::Stem, Self::Serial, Self::Reference, Self::Rows];

    pub const fn code(self) -> &'static str {
        match self {
            Self::Key => "key",
            Self::Name => "name",
            Self::Stem => "stem",
            Self::Serial => "serial",
            Self::Reference => "reference",
            Self::Rows => "rows",
        }
    }
}

/// A destination's settings for one of its readers of answers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[expect(clippy::struct_excessive_bools, reason = "each is a term that is agreed by itself")]
pub struct AnswerRules {
    /// The files that are answers.
    pub name: AnswerPattern,
    /// The account and directory to which `name` is relative, with a slash at the end. Other destinations recognize a
    /// shared folder by it. An API has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub root: Option<String>,
    /// How long a file must stay unchanged before it is fetched.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unchanged_seconds: Option<u64>,
    /// The X12 functional group that the destination sends, if it is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub functional_group: Option<String>,
    /// How long after a delivery its answers are expected.
    pub period_seconds: u64,
    /// How often the folder is listed during that time.
    pub every_seconds: u64,
    /// How long an answer's content, and its texts about rows, are kept after it was fetched.
    pub keep_seconds: u64,
    /// The limit of an answer's size, before and after it is unpacked.
    pub most_bytes: u64,
    pub tie_by: Vec<TieBy>,
    /// The query whose `row_key` the partner quotes. It is `None` if no query has one.
    pub query: Option<String>,
    /// The partner lists only the rows that it has not accepted.
    pub accepts_unnamed_rows: bool,
    /// An API's states after which unnamed rows count as accepted, if there are several.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub finished_values: Vec<String>,
    /// The name of the built-in reader, or of the component's file.
    pub reader: String,
    /// Distinguishes readers that have the same component and the same `name`. It is `None` for the first of them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub twin: Option<std::num::NonZeroUsize>,
    /// What the partner has not refused within the period counts as accepted.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub accepts_by_silence: bool,
    /// The partner names rows by the labels that the builder gave them, and not by their keys.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub quotes_labels: bool,
    /// A refusal means that the partner had accepted the row and has reversed that, as with a returned payment.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub reads_returns: bool,
    /// The digest of everything in the bundle that decides how an answer is opened and read. All readers have the same.
    pub digest: String,
}

impl AnswerRules {
    /// Reads the settings of all readers from a destination's rules, as the database stores them.
    pub fn from_stored(rules: &serde_json::Value) -> serde_json::Result<Vec<Self>> {
        let others = rules.pointer("/answers/others").and_then(serde_json::Value::as_array);
        rules.get("answers").into_iter().chain(others.into_iter().flatten()).map(Self::deserialize).collect()
    }

    /// Builds the document that the database stores under `answers`: the first reader, with the rest nested in
    /// `others`.
    pub fn to_stored(readers: &[Self]) -> serde_json::Result<Option<serde_json::Value>> {
        let Some((first, others)) = readers.split_first() else { return Ok(None) };
        let mut stored = serde_json::to_value(first)?;
        if let Some(table) = stored.as_object_mut().filter(|_| !others.is_empty()) {
            table.insert("others".to_owned(), serde_json::to_value(others)?);
        }
        Ok(Some(stored))
    }
}
