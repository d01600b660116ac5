//! Copies the first rows that builders read, so that an approver can see them whatever the file's format is.

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};

use waybill_rules::keeping::{RowTable, shown_value};
use waybill_source::Batch;
use waybill_spool::{Spool, SpoolFile};

use crate::destination::watched_rows::{Reading, RowWatcher};
use crate::sandbox::call_error::CallError;

/// The table of each query ends at this number of rows or of bytes.
const MOST_ROWS: usize = 5000;
const MOST_BYTES: usize = 1 << 20;

#[derive(Default)]
pub(crate) struct RowTables(Mutex<Vec<Copied>>);

struct Copied {
    table: RowTable,
    bytes: usize,
    /// How many rows were read with each list of parameters. It prevents counting a row twice, because a template reads the
    /// same rows again for each of its sums.
    read: HashMap<Vec<(String, String)>, u64>,
}

impl RowWatcher for RowTables {
    fn see(&self, reading: &Reading, batch: &Batch) {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if all.iter().all(|one| one.table.query != reading.query) {
            let columns = reading.columns.iter().map(|column| column.name.clone()).collect();
            let table = RowTable { query: reading.query.clone(), columns, rows: Vec::new(), total: 0 };
            all.push(Copied { table, bytes: 0, read: HashMap::new() });
        }
        let Some(Copied { table, bytes, read }) = all.iter_mut().find(|one| one.table.query == reading.query) else {
            return;
        };
        let (read, width) = (read.entry(reading.parameters.clone()).or_default(), reading.columns.len().max(1));
        let count = batch.cells.len() / width;
        let known = usize::try_from(read.saturating_sub(reading.position)).map_or(count, |known| known.min(count));
        *read += (count - known) as u64;
        table.total += (count - known) as u64;
        for row in known..count {
            if table.rows.len() >= MOST_ROWS || *bytes >= MOST_BYTES {
                break;
            }
            let values: Vec<_> = (0..width).map(|column| shown_value(batch.text_at(row * width + column))).collect();
            *bytes += width + values.iter().map(String::len).sum::<usize>();
            table.rows.push(values);
        }
    }
}

impl RowTables {
    /// The tables as JSON, or `None` if no query was read.
    pub async fn file(&self, spool: &Spool) -> Result<Option<SpoolFile>, CallError> {
        let tables = self.take();
        if tables.is_empty() {
            return Ok(None);
        }
        let json = serde_json::to_vec(&tables).map_err(|error| CallError::host(error.to_string()))?;
        let written = async {
            let mut draft = spool.create(u64::MAX)?;
            draft.write(&json).await?;
            draft.finish().await
        };
        written.await.map(Some).map_err(|error| CallError::host(error.to_string()))
    }

    fn take(&self) -> Vec<RowTable> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).drain(..).map(|one| one.table).collect()
    }
}

#[cfg(test)]
mod tests {
    use waybill_source::{Column, Value};

    use super::*;

    #[test]
    fn a_row_counts_once_however_often_it_is_read_and_only_the_first_are_copied() {
        let tables = RowTables::default();
        let read = |parameter: &str, rows: std::ops::Range<i64>| {
            let reading = Reading {
                query: "lines".to_owned(),
                parameters: vec![("order".to_owned(), parameter.to_owned())],
                columns: vec![Column { name: "n".to_owned(), of: "integer".to_owned() }],
                position: rows.start.unsigned_abs(),
            };
            tables.see(&reading, &Batch::of(&rows.map(|n| vec![Value::Integer(n)]).collect::<Vec<_>>()));
        };
        for (parameter, rows) in [("a", 0..2), ("a", 0..1), ("a", 1..3), ("b", 0..6000), ("b", 0..6000)] {
            read(parameter, rows);
        }
        let table = tables.take().remove(0);
        assert_eq!((table.total, table.rows.len()), (6003, MOST_ROWS));
        assert_eq!(table.rows[..5].concat(), ["0", "1", "2", "0", "1"]);
    }
}
