//! A `[[member]]` table of the manifest: one file of a set, or the parts into which that file is split.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{ComponentFile, WrittenBuilder};
use crate::document::{Document, DocumentError};
use crate::text_template::TextTemplate;

/// The most files in one set, counting each part. Each is a job, and all are held open while the set is built.
pub const MOST_FILES: usize = 200;

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Member {
    pub name: TextTemplate,
    #[serde(flatten)]
    pub content: MemberContent,
    /// Settings for this member only. They override `[options]` and the destination's settings.
    pub options: BTreeMap<String, String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum MemberContent {
    Data(DataMember),
    List(FileList),
}

/// A member that a builder makes from the rows of a query.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct DataMember {
    pub query: String,
    /// The member's own builder, or else the bundle's.
    pub builder: ComponentFile,
    pub reads_all: bool,
    pub split: Option<Split>,
}

/// The most that one part may have.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Split {
    Rows(u64),
    /// Counted as the part leaves, after compression and encryption.
    Bytes(u64),
}

/// A member that the host writes, with a line for each data file. Without any text it is an empty trigger.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct FileList {
    pub header: Option<TextTemplate>,
    pub line: Option<TextTemplate>,
    pub footer: Option<TextTemplate>,
    pub line_ending: &'static str,
}

impl Member {
    pub fn data(&self) -> Option<&DataMember> {
        match &self.content {
            MemberContent::Data(data) => Some(data),
            MemberContent::List(_) => None,
        }
    }

    /// Its name, and the texts of a list.
    pub fn templates(&self) -> impl Iterator<Item = &TextTemplate> {
        let texts = match &self.content {
            MemberContent::Data(_) => [&None; 3],
            MemberContent::List(list) => [&list.header, &list.line, &list.footer],
        };
        [&self.name].into_iter().chain(texts.into_iter().flatten())
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct WrittenMember {
    name: String,
    query: Option<String>,
    builder: Option<WrittenBuilder>,
    #[serde(default)]
    options: BTreeMap<String, String>,
    /// Read by `option_files`.
    #[serde(default, rename = "files")]
    _files: BTreeMap<String, String>,
    split: Option<WrittenSplit>,
    list: Option<WrittenList>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct WrittenSplit {
    rows: Option<u64>,
    bytes: Option<u64>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct WrittenList {
    header: Option<String>,
    line: Option<String>,
    footer: Option<String>,
    line_ending: Option<String>,
}

/// A key of a member's table, and what is wrong with it.
type KeyFault = (&'static str, String);

/// Checks each member, and their order. `builder` and `reads_all` are those of `[builder]`.
pub(crate) fn checked(
    written: Vec<WrittenMember>,
    builder: &ComponentFile,
    reads_all: bool,
    document: &Document<'_>,
) -> Result<Vec<Member>, DocumentError> {
    let mut members = Vec::new();
    for (index, mut one) in written.into_iter().enumerate() {
        let at = index.to_string();
        if index == MOST_FILES {
            return Err(document.fault(&["member", &at], format!("a set can have at most {MOST_FILES} files")));
        }
        let own = one.builder.take().map(|own| own.check(&["member", &at, "builder"], document)).transpose()?;
        let has_own_builder = own.is_some();
        let (builder, reads_all) = own.unwrap_or_else(|| (builder.clone(), reads_all));
        let member = one.check(builder, reads_all, has_own_builder);
        members.push(member.map_err(|(key, what)| document.fault(&["member", &at, key], what))?);
    }
    let is_data = |member: &Member| member.data().is_some();
    let Some((first, last)) = members.iter().position(is_data).zip(members.iter().rposition(is_data)) else {
        let what = "the set has only lists; add a [[member]] with a `query`";
        return if members.is_empty() { Ok(members) } else { Err(document.fault(&["member", "0"], what)) };
    };
    match (first..last).find(|index| !members.get(*index).is_some_and(is_data)) {
        Some(index) => Err(document.fault(
            &["member", &index.to_string(), "list"],
            "a list must leave before all data files or after them; move this [[member]] to the beginning or the end",
        )),
        None => Ok(members),
    }
}

impl WrittenMember {
    fn check(self, builder: ComponentFile, reads_all: bool, has_own_builder: bool) -> Result<Member, KeyFault> {
        let fault = |key, what: &str| Err((key, what.to_owned()));
        let name = template("name", &self.name, &["part"])?;
        let split = match self.split.map(|split| (split.rows, split.bytes)) {
            None => None,
            Some((Some(rows @ 1..), None)) => Some(Split::Rows(rows)),
            Some((None, Some(bytes @ 1..))) => Some(Split::Bytes(bytes)),
            Some(_) => return fault("split", "`split` needs either `rows` or `bytes`, with a number from 1 on"),
        };
        let content = match (self.query, self.list) {
            (Some(_), Some(_)) => return fault("list", "a member has either a `query` or a `list`; remove one"),
            (None, None) => {
                return fault(
                    "name",
                    "this member has no content: add `query`, with the name of a query in destinations.toml, or `list`",
                );
            }
            (None, Some(_)) if has_own_builder => {
                return fault("builder", "the host writes a list itself; remove `builder`");
            }
            (None, Some(_)) if split.is_some() => return fault("split", "a list cannot be split; remove `split`"),
            (None, Some(list)) => MemberContent::List(list.check()?),
            (Some(_), None) if builder.builtin().is_some_and(|builtin| builtin.name == "file") => {
                return fault(
                    "builder",
                    "the builder `file` sends a finished file, and a member is built from its query; choose another builder",
                );
            }
            (Some(query), None) => MemberContent::Data(DataMember { query, builder, reads_all, split }),
        };
        match (split.is_some(), name.has("part")) {
            (true, false) => fault("name", "all parts of this member would have the same name; add {part} to it"),
            (false, true) => fault("name", "{part} is only for a member that is split; add `split`, or remove {part}"),
            _ if self.options.contains_key("query") => {
                fault("options", "write `query` directly below [[member]], and not in its `options`")
            }
            _ => Ok(Member { name, content, options: self.options }),
        }
    }
}

impl WrittenList {
    fn check(self) -> Result<FileList, KeyFault> {
        const OF_A_FILE: [&str; 7] = ["name", "base_name", "rows", "bytes", "sha256", "md5", "part"];
        const OF_THE_SET: [&str; 3] = ["files", "rows", "bytes"];
        let parsed = |text: Option<String>, own: &[&str]| text.map(|text| template("list", &text, own)).transpose();
        Ok(FileList {
            header: parsed(self.header, &OF_THE_SET)?,
            line: parsed(self.line, &OF_A_FILE)?,
            footer: parsed(self.footer, &OF_THE_SET)?,
            line_ending: match self.line_ending.as_deref() {
                None | Some("lf") => "\n",
                Some("crlf") => "\r\n",
                Some(_) => return Err(("list", "`line_ending` must be \"lf\" or \"crlf\"".to_owned())),
            },
        })
    }
}

fn template(key: &'static str, text: &str, own: &[&str]) -> Result<TextTemplate, KeyFault> {
    TextTemplate::parse(text, own).map_err(|why| (key, format!("in {text:?}, {why}")))
}
