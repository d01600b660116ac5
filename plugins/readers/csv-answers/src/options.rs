//! The settings. A column is named by its header, in any case, or by its number, from 1.
//!
//! | setting | meaning | default |
//! | --- | --- | --- |
//! | `row_columns` | the columns with the row's key, in the order of `row_key` and separated by commas | each line is about a whole file |
//! | `line_column` | the column with the number of our line, used when a line has no key | none |
//! | `by_position` | `yes` or `no`: the table has a line for each of our rows, in their order | `no` |
//! | `result_column` | the column with the partner's result code | the file lists only refused rows |
//! | `reason_columns` | the columns with the reason, separated by commas | none |
//! | `delivery_column` | the column that names our file | the file is identified by the answer's name or the row's key |
//! | `header` | `yes` or `no`: the first line has the headers | `yes` |
//! | `delimiter` | one ASCII character, or `tab` | the most frequent of comma, semicolon, tab and vertical bar in the first line |
//! | `quotes` | `yes` or `no`: a quotation mark at the start of a field begins a quoted field | `yes`, unless the field would then contain whole lines of the table |
//! | `skip_lines` | the number of lines before the table, without blank ones | `0` |
//! | `other_records` | the first fields of lines to ignore, separated by commas | none |
//! | `trailer` | the first fields of the lines after the table, separated by commas. The last one must end the file | none |
//! | `total_count`, `accepted_count`, `refused_count` | the text before the partner's count, in a skipped line or a trailer. `T:3` is the third field of the trailer `T` | none |
//! | `ends_with_line_break` | `yes` or `no`: a file whose last line has no line break counts as truncated | `yes` for a list of refused rows without a trailer, otherwise `no` |

use waybill_guest::answers::{Meaning, Settings, Verdict};
use waybill_guest::{Declaration, Failure};

/// The settings that locate the partner's counts, each with the verdict of the rows that it counts.
pub const COUNTS: [(&str, Option<Verdict>); 3] =
    [("total_count", None), ("accepted_count", Some(Verdict::Accepted)), ("refused_count", Some(Verdict::Refused))];

#[expect(clippy::struct_excessive_bools, reason = "independent options")]
pub struct Options {
    pub row_columns: Vec<String>,
    pub line_column: Option<String>,
    pub by_position: bool,
    pub trailers: Vec<String>,
    pub other_records: Vec<String>,
    pub result_column: Option<String>,
    pub reason_columns: Vec<String>,
    pub delivery_column: Option<String>,
    pub header: bool,
    pub delimiter: Option<u8>,
    pub quotes: Option<bool>,
    pub skip_lines: u32,
    pub ends_with_line_break: bool,
    /// The host sets it if the bundle gives a blank result a meaning.
    pub has_blank_results: bool,
}

impl Options {
    pub fn declared() -> Vec<Declaration> {
        let texts = [
            "row_columns",
            "result_column",
            "reason_columns",
            "delivery_column",
            "delimiter",
            "line_column",
            "trailer",
            "other_records",
        ];
        let mut all = Vec::from(texts.map(Declaration::text));
        all.extend(COUNTS.map(|(setting, _)| Declaration::text(setting)));
        all.extend(["by_position", "header", "quotes", "ends_with_line_break"].map(Declaration::flag));
        all.push(Declaration::number("skip_lines"));
        all
    }

    pub fn read(settings: &Settings) -> Result<Self, Failure> {
        let header = settings.yes_or_no("header", true)?;
        let columns = |setting: &str, separators: &[char]| {
            let names =
                settings.setting_or(setting, "").split(separators).map(str::trim).filter(|name| !name.is_empty());
            let names: Vec<String> = names.map(str::to_owned).collect();
            match names.iter().find(|name| !header && column_index(name).is_none()) {
                Some(name) => Err(Failure::Invalid(format!(
                    "the setting {setting:?} has {name:?}, but the file has no header: write the column's number, from 1"
                ))),
                None => Ok(names),
            }
        };
        let result_column = columns("result_column", &[])?.pop();
        let [trailers, other_records] = ["trailer", "other_records"].map(|setting| {
            let types = settings.setting_or(setting, "").split(',').map(str::trim).filter(|name| !name.is_empty());
            types.map(str::to_owned).collect::<Vec<_>>()
        });
        // In a list of refused rows, a key that is cut off would refuse another row.
        let ends_with_line_break =
            settings.yes_or_no("ends_with_line_break", result_column.is_none() && trailers.is_empty())?;
        let options = Self {
            row_columns: columns("row_columns", &[',', '\n'])?,
            line_column: columns("line_column", &[])?.pop(),
            by_position: settings.yes_or_no("by_position", false)?,
            trailers,
            other_records,
            result_column,
            reason_columns: columns("reason_columns", &[',', '\n'])?,
            delivery_column: columns("delivery_column", &[])?.pop(),
            header,
            delimiter: settings.setting("delimiter").map(delimiter).transpose()?,
            quotes: settings.setting("quotes").map(|_| settings.yes_or_no("quotes", true)).transpose()?,
            skip_lines: settings.parsed("skip_lines")?.unwrap_or(0),
            ends_with_line_break,
            has_blank_results: settings.yes_or_no("blank_results", false)?,
        };
        let quotes_rows = !options.row_columns.is_empty() || options.line_column.is_some();
        if options.by_position && quotes_rows {
            return Err(Failure::Invalid(
                "the setting \"by_position\" cannot be combined with `row_columns` or `line_column`".to_owned(),
            ));
        }
        if options.result_column.is_none() && (!quotes_rows || !header) {
            return Err(Failure::Invalid(
                "the setting \"result_column\" is missing: set it under [answers.options]. Only a list of refused rows, with a \
                 header and with `row_columns` or `line_column`, can do without"
                    .to_owned(),
            ));
        }
        Ok(options)
    }

    /// Without a result column, a header stands for the result, and only the bundle may say what it means.
    pub fn meanings(&self) -> Vec<Meaning> {
        if self.result_column.is_none() {
            return Vec::new();
        }
        Meaning::list(&[
            (Verdict::Received, &["received", "pending", "queued"]),
            (Verdict::Accepted, &["ok", "accepted", "success"]),
            (Verdict::PartlyAccepted, &["partial", "partly accepted", "partially accepted"]),
            (Verdict::Refused, &["rejected", "refused", "declined", "error", "failed", "invalid"]),
        ])
    }
}

/// The index of a column that is named by its number.
pub fn column_index(name: &str) -> Option<usize> {
    name.parse::<usize>().ok()?.checked_sub(1)
}

fn delimiter(value: &str) -> Result<u8, Failure> {
    match value.as_bytes() {
        _ if value.eq_ignore_ascii_case("tab") => Ok(b'\t'),
        [byte] if !b"\"\r\n".contains(byte) => Ok(*byte),
        _ => Err(Failure::Invalid(format!(
            "the setting \"delimiter\" is {value:?}: use one ASCII character other than a quote, or `tab`"
        ))),
    }
}
