//! Reads the rows of a CSV file that came with a job. Its first line names the columns, as in test rows.
//!
//! Rows without any value are skipped, because spreadsheets leave lines of bare delimiters behind.

use std::io::{BufRead, BufReader, Read, Take};

use futures::future::BoxFuture;

use crate::csv_rows::{columns_of, reader, row_of};
use crate::{Column, Rows, SourceError, Value};

/// The size limit of one batch. It keeps an unclosed quote from filling the memory.
const MOST_BYTES: u64 = 16 << 20;
const BATCH_BYTES: u64 = 256 << 10;

type Reader = csv::Reader<Take<Box<dyn Read + Send>>>;

pub struct UploadedRows {
    columns: Vec<Column>,
    reader: Reader,
}

impl UploadedRows {
    /// The file must be local, because it is read on the async runtime, a short piece at a time.
    pub fn open(file: impl Read + Send + 'static) -> Result<Self, SourceError> {
        let mut file = BufReader::new(file);
        let start =
            String::from_utf8_lossy(file.fill_buf().map_err(|error| fault(1, &error.to_string()))?).into_owned();
        if start.contains('\0') {
            return Err(fault(1, NOT_UTF8));
        }
        let mut reader = reader(&start, (Box::new(file) as Box<dyn Read + Send>).take(MOST_BYTES));
        let columns =
            columns_of(reader.headers().map_err(|error| unreadable(&error))?).map_err(|why| fault(1, &why))?;
        Ok(Self { columns, reader })
    }

    /// Reads a short piece of the file.
    /// If that piece has only empty rows, the result is empty although the file goes on.
    fn read(&mut self, most: u32) -> Result<Vec<Vec<Value>>, SourceError> {
        let (mut rows, mut record) = (Vec::new(), csv::StringRecord::new());
        self.reader.get_mut().set_limit(MOST_BYTES);
        while rows.len() < most.max(1) as usize && self.reader.get_ref().limit() > MOST_BYTES - BATCH_BYTES {
            let number = self.reader.position().record() + 1;
            let found = self.reader.read_record(&mut record).map_err(|error| unreadable(&error))?;
            if self.reader.get_ref().limit() == 0 {
                return Err(fault(number, "it has more than 16 MiB; look for a quote that is not closed"));
            } else if !found {
                break;
            } else if record.as_slice().trim().is_empty() {
                continue;
            }
            rows.extend(row_of(&record, &self.columns).map_err(|why| fault(number, &why))?);
        }
        Ok(rows)
    }
}

impl Rows for UploadedRows {
    fn columns(&self) -> &[Column] {
        &self.columns
    }

    fn next(&mut self, most: u32) -> BoxFuture<'_, Result<Vec<Vec<Value>>, SourceError>> {
        Box::pin(async move {
            loop {
                let rows = self.read(most)?;
                if !rows.is_empty() || self.reader.is_done() {
                    return Ok(rows);
                }
                tokio::task::yield_now().await;
            }
        })
    }
}

const NOT_UTF8: &str = "it is not UTF-8; save the file as CSV in that encoding";

fn unreadable(error: &csv::Error) -> SourceError {
    let why = if error.is_io_error() { error.to_string() } else { NOT_UTF8.to_owned() };
    fault(error.position().map_or(0, csv::Position::record) + 1, &why)
}

fn fault(record: u64, why: &str) -> SourceError {
    SourceError::Upload { record, why: why.to_owned() }
}
