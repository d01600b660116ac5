//! A `[[member]]` table of the manifest: one file of a set, or the parts into which that file is split.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::split::Split;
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

/// A member that the host writes, with a line for each data file. Without any text it is an empty trigger.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct FileList {
    pub header: Option<TextTemplate>,
    pub line: Option<TextTemplate>,
    pub footer: Option<TextTemplate>,
    pub line_ending: &'static str,
    /// The builder that writes it in place of the host. Its query has a row for each data file.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub written_by: Option<Box<DataMember>>,
}

impl Member {
    pub fn data(&self) -> Option<&DataMember> {
        match &self.content {
            MemberContent::Data(data) => Some(data),
            MemberContent::List(_) => None,
        }
    }

    /// How a builder makes it, from a query or from the list of the data files.
    pub fn built(&self) -> Option<&DataMember> {
        match &self.content {
            MemberContent::Data(data) => Some(data),
            MemberContent::List(list) => list.written_by.as_deref(),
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
    split: Option<Split>,
    pieces: Option<Split>,
    list: Option<WrittenList>,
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
            "a list must be sent before all data files or after them; move this [[member]] to the beginning or the end",
        )),
        None => Ok(members),
    }
}

impl WrittenMember {
    fn check(self, builder: ComponentFile, reads_all: bool, has_own_builder: bool) -> Result<Member, KeyFault> {
        let fault = |key, what: &str| Err((key, what.to_owned()));
        let name = template("name", &self.name, &["part", "value"])?;
        let split = Split::checked(self.split, self.pieces, &name)?;
        let (is_split, makes_pieces) = (split.is_some(), split.as_ref().is_some_and(|split| split.makes_pieces));
        let content = match (self.query, self.list) {
            (Some(_), Some(_)) => return fault("list", "a member has either a `query` or a `list`; remove one"),
            (None, None) => {
                return fault(
                    "name",
                    "this member has no content: add `query`, with the name of a query in destinations.toml, or `list`",
                );
            }
            (None, Some(_)) if split.is_some() => return fault("split", "a list cannot be split; remove `split`"),
            (None, Some(list)) => MemberContent::List(list.check(has_own_builder.then_some(builder))?),
            (Some(_), None) if builder.builtin().is_some_and(|builtin| builtin.name == "file") => {
                return fault(
                    "builder",
                    "the builder `file` sends an uploaded file, and a member is built from its query; choose another \
                     builder",
                );
            }
            (Some(query), None) => MemberContent::Data(DataMember { query, builder, reads_all, split }),
        };
        match (is_split, name.has("part")) {
            (true, false) if !makes_pieces && !self.name.contains("{day_serial") => {
                fault("name", "all parts of this member would have the same name; add {part} to it")
            }
            (false, true) => fault("name", "{part} is only for a member that is split; add `split`, or remove {part}"),
            _ if self.options.contains_key("query") => {
                fault("options", "write `query` directly below [[member]], and not in its `options`")
            }
            _ => Ok(Member { name, content, options: self.options }),
        }
    }
}

impl WrittenList {
    fn check(self, builder: Option<ComponentFile>) -> Result<FileList, KeyFault> {
        const OF_A_FILE: [&str; 7] = ["name", "base_name", "rows", "bytes", "sha256", "md5", "part"];
        const OF_THE_SET: [&str; 3] = ["files", "rows", "bytes"];
        let parsed = |text: Option<String>, own: &[&str]| text.map(|text| template("list", &text, own)).transpose();
        if builder.is_some()
            && [&self.header, &self.line, &self.footer, &self.line_ending].iter().any(|one| one.is_some())
        {
            return Err((
                "list",
                "the builder writes all of this list; write `list = {}`, or remove `builder`".to_owned(),
            ));
        }
        let of_files = |builder| DataMember { query: "files".to_owned(), builder, reads_all: false, split: None };
        Ok(FileList {
            written_by: builder.map(of_files).map(Box::new),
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
