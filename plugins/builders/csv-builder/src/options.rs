//! The settings that this builder knows.
//!
//! | setting | meaning | default |
//! | --- | --- | --- |
//! | `query` | name of the query | `rows` |
//! | `parameters` | names of the scope's entries that are the query's parameters, separated by commas | all of the scope |
//! | `columns` | `column=Header text` or `column`, one per line or separated by commas; quote what contains a comma: `"city=City, country"` | all columns, in the query's order |
//! | `header` | `yes` or `no`: a first line with the headers | `yes` |
//! | `delimiter` | one ASCII character, or `tab` | `,` |
//! | `quote` | `necessary`; `always`, which leaves missing values bare; `all`, which quotes those too; or `never`, where a value with the delimiter or a line break fails the build | `necessary` |
//! | `line_breaks` | inside values: `keep`, `space` (each becomes a space) or `refuse` | `keep` |
//! | `formulas` | values that a spreadsheet would run, because they begin with `=`, `+`, `-` or `@` and are not numbers: `keep`, or `escape`, which puts an apostrophe before them | `keep` |
//! | `decimal_comma` | the columns whose numbers use a decimal comma, separated by commas | none |
//! | `line_ending` | `crlf` or `lf` | `crlf` |
//! | `encoding` | `utf-8`, `utf-16le`, `utf-16be`, `us-ascii`, `iso-8859-1`, `windows-1252`, or another (see Encodings in the guide to settings) | `utf-8` |
//! | `compose` | when a letter and its separate accent become one character (NFC): `always`, or `necessary`, which is for a value that the encoding cannot hold otherwise, and with `replace` | `necessary` |
//! | `replace` | characters to replace in values: `ä=ae, ß=ss, €=EUR`. Write a space, comma, quote or equals sign as its code: `U+00A0=U+0020` | none |
//! | `bom` | `yes` or `no`: a byte order mark first (only for UTF-8 and UTF-16) | `no` |
//! | `null` | the text of a missing value | empty |
//! | `true`, `false` | the texts of booleans | `true`, `false` |

use waybill_guest::table::{Charset, Query, Spelling, Wanted, Words, columns};
use waybill_guest::{Declaration, Failure, Job};

#[derive(Debug)]
pub struct Options {
    pub query: Query,
    /// Empty: all columns, as they come.
    pub columns: Vec<Wanted>,
    pub header: bool,
    pub delimiter: u8,
    pub quote: Quote,
    pub line_breaks: LineBreaks,
    pub escapes_formulas: bool,
    pub decimal_comma: Vec<String>,
    pub spelling: Spelling,
    pub line_ending: &'static str,
    pub charset: Charset,
    pub bom: bool,
    pub words: Words,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Quote {
    Necessary,
    Always,
    All,
    Never,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LineBreaks {
    Keep,
    Space,
    Refuse,
}

impl Options {
    pub fn declared() -> Vec<Declaration> {
        let mut all = Vec::from(
            [
                "query",
                "parameters",
                "columns",
                "delimiter",
                "decimal_comma",
                "encoding",
                "replace",
                "null",
                "true",
                "false",
            ]
            .map(Declaration::text),
        );
        all.extend([
            Declaration::flag("header"),
            Declaration::flag("bom"),
            Declaration::choice("formulas", &["keep", "escape"]),
            Declaration::choice("quote", &["necessary", "always", "all", "never"]),
            Declaration::choice("line_breaks", &["keep", "space", "refuse"]),
            Declaration::choice("line_ending", &["crlf", "lf"]),
            Declaration::choice("compose", &["necessary", "always"]),
        ]);
        all
    }

    pub fn read(job: &Job) -> Result<Self, Failure> {
        let charset = Charset::named(job.setting_or("encoding", "utf-8"))?;
        let bom = job.yes_or_no("bom", false)?;
        if bom && !charset.has_byte_order_mark() {
            return Err(Failure::Invalid(
                "the setting \"bom\" is \"yes\", but this encoding has no byte order mark: only utf-8 and utf-16 have one"
                    .to_owned(),
            ));
        }
        Ok(Self {
            query: Query::read(job)?,
            columns: columns("columns", job.setting_or("columns", ""), "column=Header text")?,
            header: job.yes_or_no("header", true)?,
            delimiter: delimiter(job.setting_or("delimiter", ","))?,
            quote: job.one_of(
                "quote",
                &[
                    ("necessary", Quote::Necessary),
                    ("always", Quote::Always),
                    ("all", Quote::All),
                    ("never", Quote::Never),
                ],
            )?,
            line_breaks: job.one_of(
                "line_breaks",
                &[("keep", LineBreaks::Keep), ("space", LineBreaks::Space), ("refuse", LineBreaks::Refuse)],
            )?,
            escapes_formulas: job.one_of("formulas", &[("keep", false), ("escape", true)])?,
            decimal_comma: columns("decimal_comma", job.setting_or("decimal_comma", ""), "a column's name")?
                .into_iter()
                .map(|wanted| wanted.column)
                .collect(),
            spelling: Spelling::read(job, charset)?,
            line_ending: job.one_of("line_ending", &[("crlf", "\r\n"), ("lf", "\n")])?,
            charset,
            bom,
            words: Words::read(job),
        })
    }
}

fn delimiter(text: &str) -> Result<u8, Failure> {
    match text.as_bytes() {
        b"tab" | b"\\t" => Ok(b'\t'),
        [byte] if byte.is_ascii() && !matches!(byte, b'"' | b'\r' | b'\n') => Ok(*byte),
        _ => Err(Failure::Invalid(format!(
            "the setting \"delimiter\" is {text:?}: use one ASCII character (not a quote or a line break), or the word tab"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use waybill_guest::testing::{self, job};

    use super::*;

    fn refusal(settings: &[(&str, &str)]) -> String {
        testing::refusal(Options::read(&job(settings)))
    }

    #[test]
    fn without_settings_it_is_rfc_4180_in_utf_8() {
        let options = Options::read(&job(&[])).unwrap();
        assert_eq!((options.query.name.as_str(), options.delimiter, options.header), ("rows", b',', true));
        assert!(options.line_ending == "\r\n" && options.columns.is_empty() && !options.bom);
    }

    #[test]
    fn settings_that_make_no_sense_are_refused_by_name() {
        assert!(refusal(&[("delimiter", ";;")]).contains("\"delimiter\" is \";;\""));
        assert!(refusal(&[("delimiter", "\"")]).contains("\"delimiter\""));
        assert!(refusal(&[("encoding", "utf-7")]).contains("\"encoding\" is \"utf-7\""));
        assert!(refusal(&[("encoding", "windows-1252"), ("bom", "yes")]).contains("\"bom\""));
        assert!(refusal(&[("line_ending", "cr")]).contains("use one of: crlf, lf"));
    }
}
