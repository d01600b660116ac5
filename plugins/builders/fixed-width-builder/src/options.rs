//! The settings that this builder knows.
//!
//! | setting | meaning | default |
//! | --- | --- | --- |
//! | `query` | name of the query | `rows` |
//! | `parameters` | names of the scope's entries that are the query's parameters, separated by commas | all of the scope |
//! | `columns` | the fields of a record, one per line or separated by commas: `column=WIDTH`, followed by any of `left` or `right` (alignment), `zero` (pad with zeros after the sign; needs `right`), `truncate` (shorten long values instead of failing), `unsigned` (a negative number fails the build), `implied:2` (implied decimals, so 12.5 is `1250`; more decimals fail the build), as in `number=10 right zero` | must be set |
//! | `header`, `trailer` | the fields of the first and last record, written like `columns` but with text instead of column names: `T=1, {rows}=9 right zero, {date}=8`. The text may have `{key}`, and `{date}`, `{time}` and `{serial}` as in the file's name, and in the trailer `{rows}` and `{records}` (the rows, and all records with header and trailer) and `{sum:column}`, the exact sum of one of `columns`. Quote text that contains a comma. A record that is shorter than those of the rows is filled with spaces | no such record |
//! | `count` | what a width counts: `characters` (Unicode code points) or `bytes` of the encoding | a character for which they differ, such as `ü` in UTF-8, fails the build |
//! | `line_ending` | `crlf`, `lf` or `none`, after each record | `crlf` |
//! | `encoding` | `utf-8`, `utf-16le`, `utf-16be`, `us-ascii`, `iso-8859-1`, `windows-1252`, or another (see Encodings in the guide to settings), but none with shift states | `utf-8` |
//! | `compose` | when a letter and its separate accent become one character (NFC): `always`, or `necessary`, which is for a value that the encoding cannot hold otherwise, and with `replace` | `necessary` |
//! | `replace` | characters to replace in values: `ä=ae, ß=ss, €=EUR`. Write a space, comma, quote or equals sign as its code: `U+00A0=U+0020` | none |
//! | `block`, `filler` | after the trailer, records filled with this character are added until the record count is a multiple of `block`; `{records}` does not count them | `1`, `9` |
//! | `end_byte` | the file's last byte, in hexadecimal: `1A` | none |
//! | `null` | the text of a missing value; its field is filled with spaces, never with zeros | empty |
//! | `true`, `false` | the texts of booleans | `true`, `false` |

use std::num::NonZeroU16;

use waybill_guest::table::{Charset, Query, Spelling, Wanted, Widths, Words, columns};
use waybill_guest::{Declaration, Failure, Job, Template};

use crate::layout::{FORM, Field};

#[derive(Debug)]
pub struct Options {
    pub query: Query,
    /// Their headers are the words of their fields.
    pub columns: Vec<Wanted>,
    pub header: Vec<(Template, Field)>,
    pub trailer: Vec<(Template, Field)>,
    pub widths: Widths,
    pub line_ending: &'static str,
    pub charset: Charset,
    pub words: Words,
    pub spelling: Spelling,
    pub block: NonZeroU16,
    pub filler: char,
    pub end_byte: Option<u8>,
    pub key: String,
}

impl Options {
    pub fn declared() -> Vec<Declaration> {
        let mut all = Vec::from(
            [
                "query",
                "parameters",
                "header",
                "trailer",
                "encoding",
                "replace",
                "filler",
                "end_byte",
                "null",
                "true",
                "false",
            ]
            .map(Declaration::text),
        );
        all.extend([
            Declaration::text("columns").required(),
            Declaration::number("block"),
            Widths::declared(),
            Declaration::choice("line_ending", &["crlf", "lf", "none"]),
            Declaration::choice("compose", &["necessary", "always"]),
        ]);
        all
    }

    pub fn read(job: &Job) -> Result<Self, Failure> {
        let encoding = job.setting_or("encoding", "utf-8");
        let charset = Charset::named(encoding)?;
        if charset.has_states() {
            return Err(Failure::Invalid(format!(
                "the setting \"encoding\" is {encoding:?}: its escape sequences have no place in a field of fixed width"
            )));
        }
        let columns = columns("columns", job.required("columns")?, FORM)?;
        if columns.is_empty() {
            return Err(Failure::Invalid(format!("the setting \"columns\" has no column: write {FORM}")));
        }
        let sums: Vec<String> = columns.iter().map(|wanted| format!("sum:{}", wanted.column)).collect();
        let in_trailer: Vec<&str> =
            ["key", "rows", "records"].into_iter().chain(sums.iter().map(String::as_str)).collect();
        Ok(Self {
            query: Query::read(job)?,
            columns,
            header: record(job, "header", &["key"])?,
            trailer: record(job, "trailer", &in_trailer)?,
            widths: Widths::read(job, charset)?,
            line_ending: job.one_of("line_ending", &[("crlf", "\r\n"), ("lf", "\n"), ("none", "")])?,
            charset,
            words: Words::read(job),

            spelling: Spelling::read(job, charset)?,
            block: job.parsed("block")?.unwrap_or(NonZeroU16::MIN),
            filler: filler(job.setting_or("filler", "9"))?,
            end_byte: job.setting("end_byte").map(end_byte).transpose()?,
            key: job.delivery_key.clone(),
        })
    }
}

fn filler(text: &str) -> Result<char, Failure> {
    let character = text.parse().ok().filter(|character| matches!(character, ' '..='~'));
    character.ok_or_else(|| {
        Failure::Invalid(format!("the setting \"filler\" is {text:?}: use one printable ASCII character"))
    })
}

fn end_byte(text: &str) -> Result<u8, Failure> {
    u8::from_str_radix(text.trim().trim_start_matches("0x"), 16).map_err(|_| {
        Failure::Invalid(format!("the setting \"end_byte\" is {text:?}: use two hexadecimal digits, such as 1A"))
    })
}

/// The fields of a record that is not a row's.
fn record(job: &Job, setting: &str, known: &[&str]) -> Result<Vec<(Template, Field)>, Failure> {
    columns(setting, job.setting_or(setting, ""), "text=WIDTH")?
        .iter()
        .map(|Wanted { column: text, header: words }| {
            let (template, field) =
                (Template::parse_for(job, setting, text, known)?, Field::parse(setting, text, words)?);
            if field.truncate && ["{sum:", "{serial", "{rows", "{records"].iter().any(|number| text.contains(number)) {
                return Err(Failure::Invalid(format!(
                    "the setting {setting:?} truncates {text:?}: truncating a number would change its value"
                )));
            }
            Ok((template, field))
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use waybill_guest::testing::{self, job};

    use super::*;

    fn refusal(settings: &[(&str, &str)]) -> String {
        testing::refusal(Options::read(&job(settings)))
    }

    #[test]
    fn settings_that_make_no_sense_are_refused_by_name() {
        let with = |setting, value| refusal(&[("columns", "id=5"), (setting, value)]);
        assert!(refusal(&[]).contains("\"columns\" is missing"));
        assert!(refusal(&[("columns", ",")]).contains("\"columns\" has no column"));
        assert!(with("count", "glyphs").contains("use one of: characters, bytes"));
        assert!(with("encoding", "iso-2022-jp").contains("escape sequences"));
        assert!(with("line_ending", "cr").contains("use one of: crlf, lf, none"));
        assert!(with("header", "{rows}=9").contains("\"header\" is \"{rows}\": there is no placeholder {rows}"));
        assert!(with("trailer", "T").contains("\"trailer\" says \"T\" for \"T\""));
        let both = [("columns", "id=5"), ("count", "bytes"), ("encoding", "utf-16le")];
        assert!(refusal(&both).contains("count characters"));
    }
}
