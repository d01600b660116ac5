//! Test rows as a spreadsheet or `psql --csv` saves them.
//!
//! The first line names the columns, each as `name` for text or as `name:type`. An empty field is a missing value.

use serde_json::Value as Json;
use waybill_rules::delimiter::delimiter_of;

use crate::Column;
use crate::typed_rows::{RowsFault, Table, checked_columns, typed_row};

pub(crate) fn parse(text: &str) -> Result<Table, RowsFault> {
    let mut reader = reader(text, text.as_bytes());
    let fault = |position: Option<&csv::Position>, what| RowsFault { line: line(text, position), what };
    let header = reader.headers().map_err(|error| fault(None, error.to_string()))?;
    let columns = columns_of(header).map_err(|what| fault(header.position(), what))?;
    let mut rows = Vec::new();
    for record in reader.records() {
        let record = record.map_err(|error| fault(error.position(), error.to_string()))?;
        rows.extend(row_of(&record, &columns).map_err(|what| fault(record.position(), what))?);
    }
    Ok((columns, rows))
}

/// `start` is the beginning of the file.
pub(crate) fn reader<R: std::io::Read>(start: &str, file: R) -> csv::Reader<R> {
    csv::ReaderBuilder::new().delimiter(delimiter_of(start.as_bytes())).flexible(true).from_reader(file)
}

pub(crate) fn columns_of(header: &csv::StringRecord) -> Result<Vec<Column>, String> {
    if header.as_slice().starts_with("sep=") || header.iter().any(|name| name.trim().is_empty()) {
        return Err(
            "it must name every column; remove a title or `sep=` above the names, or a delimiter after them".to_owned()
        );
    }
    if header.len() > MOST_COLUMNS {
        return Err(format!("it has more than {MOST_COLUMNS} columns"));
    }
    checked_columns(header.iter().map(column).collect())
}

/// PostgreSQL's limit.
const MOST_COLUMNS: usize = 1664;

/// Returns `None` for a blank line. A line with all its delimiters is a row of missing values.
pub(crate) fn row_of(record: &csv::StringRecord, columns: &[Column]) -> Result<Option<Vec<crate::Value>>, String> {
    if record.len() < columns.len() && record.as_slice().trim().is_empty() {
        return Ok(None);
    }
    let values =
        record.iter().take(MOST_COLUMNS + 1).enumerate().map(|(index, field)| value(field, columns.get(index)));
    typed_row(values.collect(), columns, "leave the field empty").map(Some)
}

/// A record's position lies before the line ends that the reader skips.
fn line(text: &str, position: Option<&csv::Position>) -> usize {
    let rest = position.and_then(|position| text.get(usize::try_from(position.byte()).ok()?..)).unwrap_or(text);
    text.strip_suffix(rest.trim_start_matches(['\r', '\n'])).unwrap_or_default().matches('\n').count() + 1
}

fn column(header: &str) -> Column {
    let (name, of) = header.rsplit_once(':').unwrap_or((header, "text"));
    Column { name: name.trim().to_owned(), of: of.trim().to_lowercase() }
}

fn value(field: &str, column: Option<&Column>) -> Json {
    match (column.map(|column| column.of.as_str()), field.trim().to_lowercase().as_str()) {
        _ if field.is_empty() => Json::Null,
        (Some("boolean"), "t" | "true") => true.into(),
        (Some("boolean"), "f" | "false") => false.into(),
        (Some("integer" | "float"), number) => number.parse().map_or_else(|_| field.into(), Json::Number),
        _ => field.into(),
    }
}
