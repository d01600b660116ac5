//! The `[answers]` table of the manifest: which files are the partner's answers, and how they are opened and read.

use std::collections::{BTreeMap, BTreeSet};

use encoding_rs::{Encoding, UTF_8, WINDOWS_1252};
use serde::{Deserialize, Serialize};
use waybill_rules::answers::x12::is_functional_group;
use waybill_rules::answers::{AnswerPattern, AnswerResult, TieBy};
use waybill_rules::job::facts::Sha256;
use waybill_rules::keeping::KeepingRules;

use super::{ComponentFile, WrittenComponent};
use crate::document::{Document, DocumentError};
use crate::world::World;

/// In a list of the partner's result codes, this stands for every code that has no other meaning.
pub const EVERY_OTHER_WORD: &str = "*";

const DAY_SECONDS: u64 = 86_400;

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[expect(clippy::struct_excessive_bools, reason = "each is a term that is agreed by itself")]
pub struct AnswerTerms {
    pub reader: ComponentFile,
    pub name: AnswerPattern,
    /// The route of an API that gives the answers. Their names then begin with it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub route: Option<String>,
    pub period_seconds: u64,
    pub every_seconds: u64,
    /// How long a file must stay unchanged before it is fetched. It is in the digest only if it is set.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unchanged_seconds: Option<u64>,
    pub keep_seconds: u64,
    pub most_mib: u64,
    pub read_seconds: u64,
    /// The allowed ways to match an answer to a delivery. `None` allows all of them.
    pub tie_by: Option<Vec<TieBy>>,
    pub query: Option<String>,
    /// The X12 functional group that the bundle sends, if its template does not show that.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub functional_group: Option<String>,
    pub accepts_unnamed_rows: bool,
    /// The partner's result codes in upper case, with their meanings. They add to the reader's, and take precedence.
    pub meanings: BTreeMap<String, AnswerResult>,
    /// The result codes that mean acceptance but also need a person's attention.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub notices: BTreeSet<String>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub accepts_by_silence: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub quotes_labels: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub reads_returns: bool,
    pub unpack: Option<Packing>,
    /// The standard name of the answers' encoding, if it is set.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub encoding: Option<&'static str>,
    /// The name of the file with the partner's public keys.
    pub signed_by: Option<String>,
    /// The content of that file, once the manifest has been read with its files.
    #[serde(skip)]
    pub public_keys: Option<String>,
    /// The reader's settings.
    pub options: BTreeMap<String, String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Packing {
    Gzip,
    Zip,
}

impl AnswerTerms {
    pub const fn most_bytes(&self) -> u64 {
        self.most_mib << 20
    }

    /// The name of the built-in reader, or of the component's file.
    pub fn reader_name(&self) -> &str {
        self.reader.builtin().map_or(self.reader.file.as_str(), |builtin| builtin.name)
    }

    /// Refuses settings that describe a bank's returns to a general reader, which knows neither direction nor amount.
    fn require_bank_reader(self) -> Result<Self, KeyFault> {
        let builtin = self.reader.builtin().map(|builtin| builtin.name);
        let (reader, own) = match builtin.zip(self.options.get("refused_records")) {
            Some(("xml", records)) if records.contains("/NtryDtls/") => ("camt054", "account"),
            Some(("fixed-width", records)) if records.trim() == "799" => ("nacha", "company_id"),
            _ => return Ok(self),
        };
        let what = format!(
            "these settings cannot tell your returns from other people's; write builtin = \"{reader}\", replace the \
             options with your `{own}`, and add payments = \"debits\" if your files collect money"
        );
        Err(("builtin", what))
    }

    /// True if a row that an answer does not name can count as accepted.
    pub const fn accepts_by_default(&self) -> bool {
        self.accepts_unnamed_rows || self.accepts_by_silence
    }

    /// The reader's settings, for an answer that was converted from this encoding. A built-in reader is also told if a
    /// blank result means "received", and if each character was one of the bytes that the partner counts.
    pub fn reader_options(&self, converted_from: Option<&'static Encoding>) -> BTreeMap<String, String> {
        let mut options = self.options.clone();
        if self.meanings.contains_key("") && self.reader.builtin().is_some() {
            options.insert("blank_results".to_owned(), "yes".to_owned());
        }
        if self.reads_by_position() && converted_from.is_some_and(Encoding::is_single_byte) {
            options.insert("positions".to_owned(), "characters".to_owned());
        }
        options
    }

    /// The encoding that is set, or else the reader's default. A reader of the bundle's own has no default, because it
    /// may read a binary format.
    pub fn encoding(&self) -> Option<&'static Encoding> {
        match (self.encoding, self.reader.builtin().map(|builtin| builtin.name)) {
            (Some(name), _) => Encoding::for_label(name.as_bytes()),
            // These formats have their ids in ASCII, and an accent in someone's name must not hide a returned payment.
            (None, Some("pain002" | "camt054" | "nacha" | "x12")) => Some(WINDOWS_1252),
            (None, builtin) => builtin.map(|_| UTF_8),
        }
    }

    fn reads_by_position(&self) -> bool {
        self.reader.builtin().is_some_and(|builtin| ["fixed-width", "nacha"].contains(&builtin.name))
    }

    /// Refuses an encoding whose conversion would move the fields that a reader finds by counting bytes.
    fn require_known_positions(self) -> Result<Self, KeyFault> {
        let moves_bytes = self.encoding().is_some_and(|encoding| encoding != UTF_8 && !encoding.is_single_byte());
        let counts_characters = self.options.get("positions").is_some_and(|unit| unit == "characters");
        if !self.reads_by_position() || !moves_bytes || counts_characters {
            return Ok(self);
        }
        let what = "this encoding has characters of several bytes, so the reader cannot count its bytes; if the partner \
            counts characters, set positions = \"characters\" for `fixed-width`, and otherwise write \
            encoding = \"windows-1252\", which reads keys and codes in ASCII correctly";
        Err(("encoding", what.to_owned()))
    }

    pub fn reads_x12(&self) -> bool {
        self.reader.builtin().is_some_and(|builtin| builtin.name == "x12")
    }

    pub fn ways_to_tie(&self) -> &[TieBy] {
        self.tie_by.as_deref().unwrap_or(&TieBy::ALL)
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct WrittenAnswers {
    builtin: Option<String>,
    file: Option<String>,
    sha256: Option<Sha256>,
    name: Option<String>,
    route: Option<String>,
    period_seconds: u64,
    every_seconds: Option<u64>,
    unchanged_seconds: Option<u64>,
    keep: Option<String>,
    most_mib: Option<u64>,
    read_seconds: Option<u64>,
    tie_by: Option<Vec<TieBy>>,
    query: Option<String>,
    functional_group: Option<String>,
    unnamed_rows: Option<String>,
    silence: Option<String>,
    rows_by: Option<RowsBy>,
    #[serde(default)]
    returns: bool,
    #[serde(default)]
    received: Vec<String>,
    #[serde(default)]
    accepted: Vec<String>,
    #[serde(default)]
    accepted_with_notice: Vec<String>,
    #[serde(default)]
    partly_accepted: Vec<String>,
    #[serde(default)]
    refused: Vec<String>,
    unpack: Option<Packing>,
    encoding: Option<String>,
    signed_by: Option<String>,
    #[serde(default)]
    options: BTreeMap<String, String>,
}

#[derive(Deserialize, PartialEq)]
#[serde(rename_all = "lowercase")]
enum RowsBy {
    Key,
    Label,
}

/// A key of the table, and what is wrong with it.
type KeyFault = (&'static str, String);

impl WrittenAnswers {
    /// `at` is its position among the readers.
    pub fn check(mut self, at: &str, document: &Document<'_>) -> Result<AnswerTerms, DocumentError> {
        let component = WrittenComponent { builtin: self.builtin.take(), file: self.file.take(), sha256: self.sha256 };
        let reader = component.check(World::Answers, &["answers", at], document)?;
        self.terms(reader)
            .and_then(AnswerTerms::require_bank_reader)
            .and_then(AnswerTerms::require_known_positions)
            .map_err(|(key, what)| document.fault(&["answers", at, key], what))
    }

    fn terms(self, reader: ComponentFile) -> Result<AnswerTerms, KeyFault> {
        let name = match (&self.name, &self.route) {
            (Some(name), None) => name.clone(),
            (None, Some(route)) => format!("{route}/*"),
            _ => {
                return Err((
                    "name",
                    "set either `name`, for files in a folder, or `route`, for the result of an API".to_owned(),
                ));
            }
        };
        let name = AnswerPattern::parse(&name)
            .map_err(|error| ("name", format!("the answers' name {name:?} cannot be used: {error}")))?;
        match (&self.tie_by, name.quotes()) {
            (Some(ways), _) if ways.is_empty() => {
                let what = "with an empty `tie_by`, no answer could be matched to a delivery; name what the partner \
                    quotes, or leave it out";
                return Err(("tie_by", what.to_owned()));
            }
            (Some(ways), Some(quoted)) if !ways.contains(&quoted) => {
                let word = quoted.code();
                return Err((
                    "tie_by",
                    format!("the answers' name contains the delivery's {word}; add {word:?} to `tie_by`"),
                ));
            }
            _ => {}
        }
        if self.unnamed_rows.as_ref().is_some_and(|word| word != "accepted") {
            let what = "`unnamed_rows` can only be \"accepted\", for a partner that lists nothing but its refusals; otherwise leave it out";
            return Err(("unnamed_rows", what.to_owned()));
        }
        if self.silence.as_ref().is_some_and(|word| word != "accepted") {
            let what = "`silence` can only be \"accepted\", for a partner that writes only when something is wrong; otherwise leave it out";
            return Err(("silence", what.to_owned()));
        }
        let is_x12 = reader.builtin().is_some_and(|builtin| builtin.name == "x12");
        if self.functional_group.as_ref().is_some_and(|code| !is_x12 || !is_functional_group(code)) {
            let what =
                "`functional_group` is for the reader x12, and is the code in GS01 of your files, such as \"IN\"";
            return Err(("functional_group", what.to_owned()));
        }
        let keep_seconds = KeepingRules::seconds_of(self.keep.as_deref().unwrap_or("90d"))
            .map_err(|_| ("keep", "`keep` must be a duration of up to ten years, such as \"90d\"".to_owned()))?;
        let reads_returns =
            self.returns || reader.builtin().is_some_and(|builtin| ["camt054", "nacha"].contains(&builtin.name));
        Ok(AnswerTerms {
            reader,
            name,
            period_seconds: within("period_seconds", self.period_seconds, 366 * DAY_SECONDS)?,
            every_seconds: within("every_seconds", self.every_seconds.unwrap_or(60), DAY_SECONDS)?,
            unchanged_seconds: self
                .unchanged_seconds
                .map(|seconds| within("unchanged_seconds", seconds, 3600))
                .transpose()?,
            keep_seconds,
            most_mib: within("most_mib", self.most_mib.unwrap_or(256), 4096)?,
            read_seconds: within("read_seconds", self.read_seconds.unwrap_or(600), 3600)?,
            meanings: self.meanings()?,
            notices: self.accepted_with_notice.iter().map(|word| word.trim().to_uppercase()).collect(),
            accepts_by_silence: self.silence.is_some(),
            quotes_labels: self.rows_by == Some(RowsBy::Label),
            reads_returns,
            route: self.route,
            tie_by: self.tie_by,
            query: self.query,
            functional_group: self.functional_group,
            accepts_unnamed_rows: self.unnamed_rows.is_some(),
            unpack: self.unpack,
            encoding: self.encoding.as_deref().map(standard_name).transpose()?,
            signed_by: self.signed_by,
            public_keys: None,
            options: self.options,
        })
    }

    fn meanings(&self) -> Result<BTreeMap<String, AnswerResult>, KeyFault> {
        let mut meanings = BTreeMap::new();
        for (key, result, words) in [
            ("received", AnswerResult::Received, &self.received),
            ("accepted", AnswerResult::Accepted, &self.accepted),
            ("accepted_with_notice", AnswerResult::Accepted, &self.accepted_with_notice),
            ("partly_accepted", AnswerResult::PartlyAccepted, &self.partly_accepted),
            ("refused", AnswerResult::Refused, &self.refused),
        ] {
            for word in words.iter().map(|word| word.trim()) {
                if word.is_empty() && result != AnswerResult::Received {
                    return Err((key, format!("`{key}` has an empty value; a blank result can only be `received`")));
                }
                if word == EVERY_OTHER_WORD && result == AnswerResult::Accepted {
                    let what = format!(
                        "with \"*\" under `{key}`, an unknown result code would count as an acceptance; list the \
                         codes one by one"
                    );
                    return Err((key, what));
                }
                if let Some((other, _)) = meanings.insert(word.to_uppercase(), (key, result))
                    && other != key
                {
                    return Err((
                        key,
                        format!("the result code {word:?} is under both `{other}` and `{key}`; keep one"),
                    ));
                }
            }
        }
        Ok(meanings.into_iter().map(|(word, (_, result))| (word, result)).collect())
    }
}

fn standard_name(encoding: &str) -> Result<&'static str, KeyFault> {
    Encoding::for_label_no_replacement(encoding.as_bytes()).map(Encoding::name).ok_or_else(|| {
        ("encoding", format!("the encoding {encoding:?} is not known; write one such as windows-1252 or iso-8859-2"))
    })
}

fn within(key: &'static str, value: u64, most: u64) -> Result<u64, KeyFault> {
    if (1..=most).contains(&value) {
        Ok(value)
    } else {
        Err((key, format!("{key} is {value}; it must be from 1 to {most}")))
    }
}
