//! Finds the columns that the settings name, and makes a finding of each record.

use std::collections::BTreeSet;

use waybill_guest::Failure;
use waybill_guest::answers::{Escaping, Finding, RowNumber, Statement, Word};

use crate::options::{Options, column_index};
use crate::records::Record;

pub const WITHOUT_LINE_BREAK: &str =
    "ask the partner for all of it, or set ends_with_line_break = \"no\" if their files end without one";

/// So many different words for results are remembered, in order to tell whether the last one is cut off.
const MOST_RESULT_WORDS: usize = 256;

/// Where a line's result is.
enum Code {
    Column(usize),
    /// The header of the key's first column. A row's own words must not serve, because results are shown to everybody.
    Header(Word),
}

pub struct Table {
    key: Vec<usize>,
    line: Option<usize>,
    code: Code,
    reasons: Vec<usize>,
    delivery: Option<usize>,
    /// The number of headers.
    width: Option<usize>,
    /// The fewest fields of a line that has ended with a line break.
    fewest_fields: usize,
    /// In lower case.
    result_words: BTreeSet<String>,
    ends_with_line_break: bool,
    has_blank_results: bool,
}

impl Table {
    /// `first` is the file's first record, which is the header if there is one.
    pub fn new(options: &Options, first: &Record) -> Result<Self, Failure> {
        if options.ends_with_line_break && !first.has_line_break {
            return Err(format!("the file is cut off in its first line: {WITHOUT_LINE_BREAK}").into());
        }
        let headers = options.header.then_some(first.fields.as_slice());
        let all = |setting: &str, names: &[String]| {
            names.iter().map(|name| find(setting, name, headers)).collect::<Result<Vec<_>, _>>()
        };
        let key = all("row_columns", &options.row_columns)?;
        let line = all("line_column", options.line_column.as_slice())?.pop();
        let code = if let Some(name) = &options.result_column {
            Code::Column(find("result_column", name, headers)?)
        } else {
            let header = key
                .first()
                .or(line.as_ref())
                .and_then(|index| first.fields.get(*index))
                .filter(|word| !word.is_blank());
            Code::Header(header.ok_or("the first of \"row_columns\" has no header")?.clone())
        };
        Ok(Self {
            key,
            line,
            code,
            reasons: all("reason_columns", &options.reason_columns)?,
            delivery: all("delivery_column", options.delivery_column.as_slice())?.pop(),
            width: headers.map(<[Word]>::len),
            fewest_fields: first.fields.len(),
            result_words: options.meanings().into_iter().map(|meaning| meaning.code).collect(),
            ends_with_line_break: options.ends_with_line_break,
            has_blank_results: options.has_blank_results,
        })
    }

    pub fn delivery<'a>(&self, record: &'a Record) -> Option<&'a Word> {
        record.fields.get(self.delivery?)
    }

    pub fn statement(&mut self, record: &Record) -> Result<Statement, Failure> {
        let field = |index: usize, what: &str| {
            let word = record.fields.get(index).filter(|word| !word.is_blank());
            word.ok_or_else(|| Failure::from(format!("column {} is empty, but must have {what}", index + 1)))
        };
        // A delimiter without quotes moves all later columns. In a reason at the line's end it does no harm.
        let beyond = self.width.and_then(|width| record.fields.get(width..)).unwrap_or_default();
        let ends_with_reason = self.reasons.iter().any(|index| Some(index + 1) == self.width);
        if !ends_with_reason && !beyond.iter().all(Word::is_blank) {
            return Err(
                "it has more fields than the header: check the setting \"delimiter\", or ask the partner".into()
            );
        }
        let code = match &self.code {
            Code::Column(index) => match record.fields.get(*index) {
                Some(word) if self.has_blank_results => word,
                _ => field(*index, "the result")?,
            },
            Code::Header(word) => word,
        };
        let key = self.key.iter().map(|index| field(*index, "the row's key")).collect::<Result<Vec<_>, _>>();
        let (key, row) = match self.line {
            Some(index) if self.key.is_empty() || key.is_err() => {
                (Vec::new(), Some(RowNumber::Line(field(index, "the number of our line")?.span())))
            }
            _ => (key?, None),
        };
        let mut finding = if key.is_empty() { Finding::file(code) } else { Finding::row(key, code) };
        if let Some(index) = self.delivery {
            finding = finding.of(field(index, "the identifier of our file")?);
        }
        if self.result_words.len() < MOST_RESULT_WORDS {
            self.result_words.insert(code.text().to_lowercase());
        }
        let reasons = self.reasons.iter().filter_map(|index| record.fields.get(*index)).chain(beyond);
        let escaping = if record.has_doubled_quotes { Escaping::DoubledQuotes } else { Escaping::Plain };
        Ok(Statement { row, ..reasons.fold(finding, Finding::because).escaped(escaping).into() })
    }

    /// Fails on a last line that shows signs of being cut off.
    pub fn check_end(&mut self, record: &Record) -> Result<(), Failure> {
        if record.has_line_break {
            self.fewest_fields = self.fewest_fields.min(record.fields.len());
            return Ok(());
        }
        let ends_with_result = matches!(self.code, Code::Column(index) if index + 1 == record.fields.len());
        let last = record.fields.last().map_or_default(|word| word.text().to_lowercase());
        let is_start_of_result =
            !self.result_words.contains(&last) && self.result_words.iter().any(|word| word.starts_with(&last));
        if self.ends_with_line_break {
            return Err(format!("the file seems to be cut off here: {WITHOUT_LINE_BREAK}").into());
        }
        if record.fields.len() < self.fewest_fields || (ends_with_result && is_start_of_result) {
            return Err("the file seems to be cut off here: ask the partner for all of it".into());
        }
        Ok(())
    }
}

fn find(setting: &str, name: &str, headers: Option<&[Word]>) -> Result<usize, Failure> {
    let lower = name.to_lowercase();
    let all = headers.unwrap_or_default().iter().enumerate();
    let mut named = all.filter(|(_, header)| header.text().to_lowercase() == lower).map(|(index, _)| index);
    let numbered = column_index(name).filter(|index| headers.is_none_or(|headers| *index < headers.len()));
    let why = match (named.next().or(numbered), named.next()) {
        (Some(index), None) => return Ok(index),
        (Some(_), Some(_)) => "which the header has twice: write the column's number",
        (None, _) => "which the header does not have: check that setting, \"delimiter\" and \"skip_lines\"",
    };
    Err(format!("the setting {setting:?} names the column {name:?}, {why}").into())
}
