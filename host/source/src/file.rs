//! Rows from a file, for rehearsals and tests: JSON lines, the columns first, then one array a row.
//!
//! ```text
//! [{"name": "number", "of": "integer"}, {"name": "name", "of": "text"}, {"name": "photo", "of": "bytes"}]
//! [1, "Ada", "AP8="]
//! [2, null, null]
//! ```
//!
//! `of` is a column's type in the plugin interface. Bytes are base64. Exact numerics, dates, times and timestamps are
//! text. In a `json` column, a string is the JSON text itself, and any other value is serialised. Empty lines are ignored.
//!
//! Batches vary in size like a database's, so a builder that takes a short batch for the end loses rows here too.

use std::path::Path;
use std::sync::Arc;

use futures::future::BoxFuture;
use serde::Deserialize;
use serde_json::Value as Json;

use super::typed_rows::{RowsFault, checked_columns, typed_row};
use super::{Column, Rows, SourceError, Value};

/// The sizes of the first batches, however many rows are requested.
const FIRST_BATCHES: [usize; 2] = [1, 2];
/// The most rows in each further batch.
const BATCH_ROWS: usize = 256;

/// The rows of one file. Clones share them.
#[derive(Debug, Clone)]
pub struct FileRows {
    columns: Arc<[Column]>,
    rows: Arc<[Vec<Value>]>,
    given: usize,
    batches: usize,
}

impl FileRows {
    /// Reads CSV if the name ends in `.csv`, and JSON lines otherwise.
    pub fn read(path: &Path) -> Result<Self, RowsFault> {
        let bytes =
            std::fs::read(path).map_err(|error| RowsFault { line: 0, what: format!("it cannot be read ({error})") })?;
        let text = waybill_rules::text::decode(&bytes)
            .map_err(|fault| RowsFault { line: fault.line, what: fault.what.to_owned() })?;
        if !path.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("csv")) {
            return Self::parse(&text);
        }
        let (columns, rows) = super::csv_rows::parse(&text)?;
        Ok(Self { columns: columns.into(), rows: rows.into(), given: 0, batches: 0 })
    }

    pub fn parse(text: &str) -> Result<Self, RowsFault> {
        let mut lines =
            text.lines().enumerate().map(|(at, line)| (at + 1, line)).filter(|(_, line)| !line.trim().is_empty());
        let Some((at, first)) = lines.next() else {
            return Err(RowsFault {
                line: 1,
                what: "it is empty; the first line must list the columns, such as [{\"name\": \"number\", \"of\": \"integer\"}]".to_owned(),
            });
        };
        let columns = columns(first).map_err(|what| RowsFault { line: at, what })?;
        let rows = lines
            .map(|(at, line)| row(line, &columns).map_err(|what| RowsFault { line: at, what }))
            .collect::<Result<Vec<_>, _>>()?;
        Ok(Self { columns: columns.into(), rows: rows.into(), given: 0, batches: 0 })
    }

    /// Each row so many times in succession, which keeps sorted rows sorted.
    #[doc(hidden)]
    #[must_use]
    pub fn repeated(&self, times: usize) -> Self {
        let rows = self.rows.iter().flat_map(|row| std::iter::repeat_n(row.clone(), times));
        Self { rows: rows.collect(), ..self.clone() }
    }

    #[doc(hidden)]
    pub fn values(&self) -> &[Vec<Value>] {
        &self.rows
    }

    /// Other rows with the same columns.
    #[doc(hidden)]
    #[must_use]
    pub fn with_values(&self, rows: Vec<Vec<Value>>) -> Self {
        Self { rows: rows.into(), ..self.clone() }
    }

    pub fn count(&self) -> usize {
        self.rows.len()
    }
}

impl Rows for FileRows {
    fn columns(&self) -> &[Column] {
        &self.columns
    }

    fn next(&mut self, most: u32) -> BoxFuture<'_, Result<Vec<Vec<Value>>, SourceError>> {
        let rows = FIRST_BATCHES.get(self.batches).copied().unwrap_or(BATCH_ROWS);
        let most = usize::try_from(most).map_or(rows, |most| most.min(rows));
        let batch: Vec<Vec<Value>> = self.rows.iter().skip(self.given).take(most).cloned().collect();
        self.given += batch.len();
        self.batches += 1;
        Box::pin(async move { Ok(batch) })
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Written {
    name: String,
    of: String,
}

fn columns(line: &str) -> Result<Vec<Column>, String> {
    let written: Vec<Written> = serde_json::from_str(line).map_err(|error| {
        format!(
            "the first line must list the columns, such as [{{\"name\": \"number\", \"of\": \"integer\"}}]: {error}"
        )
    })?;
    checked_columns(written.into_iter().map(|Written { name, of }| Column { name, of }).collect())
}

fn row(line: &str, columns: &[Column]) -> Result<Vec<Value>, String> {
    let values: Vec<Json> = serde_json::from_str(line).map_err(|error| {
        format!("a row must be a JSON array: {error}{}", waybill_rules::text::look_alike_hint(line, 0))
    })?;
    typed_row(values, columns, "null")
}

#[cfg(test)]
mod tests {
    use super::*;

    const COLUMNS: &str =
        r#"[{"name":"n","of":"integer"},{"name":"t","of":"text"},{"name":"b","of":"bytes"},{"name":"j","of":"json"}]"#;

    #[tokio::test]
    async fn plg_06_rows_of_a_file_come_in_order_and_in_batches() {
        let text = format!("{COLUMNS}\r\n[1,\"a\",\"AP8=\",{{\"x\":1}}]\n\n[2,null,null,\"[1, 2]\"]\n");
        let mut rows = FileRows::parse(&text).unwrap();
        assert_eq!(rows.columns()[1].of, "text");
        let first = rows.next(1).await.unwrap();
        let values =
            [Value::Integer(1), Value::Text("a".into()), Value::Bytes(vec![0, 255]), Value::Text("{\"x\":1}".into())];
        assert_eq!(first, [values.to_vec()]);
        assert_eq!(rows.next(9).await.unwrap()[0][3], Value::Text("[1, 2]".into()));
        assert!(rows.next(9).await.unwrap().is_empty());
    }

    #[tokio::test]
    async fn plg_06_batches_of_a_file_are_as_ragged_as_a_databases() {
        let lines = (0..300).map(|number| format!("[{number}]\n")).collect::<Vec<_>>().concat();
        let mut rows = FileRows::parse(&format!("[{{\"name\":\"n\",\"of\":\"integer\"}}]\n{lines}")).unwrap();
        let mut batches = Vec::new();
        for most in [500, 500, 500, 9, 500, 500] {
            batches.push(rows.next(most).await.unwrap().len());
        }
        assert_eq!(batches, [1, 2, 256, 9, 32, 0], "only the empty one is the end");
    }

    #[test]
    fn plg_06_an_error_in_a_file_of_rows_is_reported_with_its_line() {
        for (text, line, what) in [
            (String::new(), 1, "it is empty"),
            ("{}".to_owned(), 1, "the first line must list the columns"),
            ("[{\"name\":\"n\",\"of\":\"number\"}]".to_owned(), 1, "the types are boolean, integer"),
            ("[]".to_owned(), 1, "there are no columns"),
            (format!("{COLUMNS}\n[1,\"a\",null]"), 2, "3 values, but there are 4 columns"),
            (
                format!("{COLUMNS}\n[1,\"a\",null,null]\n[\"1\",\"a\",null,null]"),
                3,
                "column \"n\" has the type integer: write a whole number",
            ),
            (format!("{COLUMNS}\n\n[1,\"a\",\"not base64\",null]"), 3, "base64"),
            (format!("{COLUMNS}\n[1,2,null,null]"), 2, "text in quotes"),
        ] {
            let fault = FileRows::parse(&text).unwrap_err();
            assert_eq!(fault.line, line, "{text}: {fault}");
            assert!(fault.what.contains(what), "{text}: {fault}");
        }
    }
}
