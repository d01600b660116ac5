//! A builder that writes CSV files as RFC 4180 describes them.
//!
//! It writes the rows of one query, and is told the rest by settings (`options.rs` has the list): which columns in which order
//! under which headers, delimiter, line ending, and the encoding. Text is quoted where it must be. What the encoding does not
//! have fails the build, with the row and the column: a partner's file never carries a silent question mark.
//!
//! The way of a row: `waybill_guest::table` picks its columns and writes each value as text, `table.rs` quotes it, and
//! what they made is encoded.

mod options;
mod table;

use waybill_guest::table::{Format as _, RowNumbers};
use waybill_guest::{Builder, Built, Declaration, Failure, Job, Output};

use crate::options::Options;
use crate::table::Csv;

/// Bytes that go to the host at a time.
const CHUNK: usize = 256 << 10;

struct CsvBuilder;

impl Builder for CsvBuilder {
    fn settings() -> Option<Vec<Declaration>> {
        Some([Options::declared(), vec![Declaration::text("reference"), RowNumbers::declared(true)]].concat())
    }

    fn check(job: &Job) -> Result<(), Failure> {
        job.reference()?;
        Options::read(job).map(drop)
    }

    fn build(job: &Job, output: &mut Output<'_>) -> Result<Built, Failure> {
        let options = Options::read(job)?;
        output.reference_of(job)?;
        let mut source = options.query.open()?;
        let columns = source.pick(&options.columns, &options.query.name)?;
        let (mut csv, width) = (Csv::new(&options, columns), source.columns().len());
        let (mut bytes, mut rows) = (Vec::new(), 0);
        // Partners count a row with a line break as one line or as several, so the lines after it are not certain.
        let (numbers, mut first_with_break) = (RowNumbers::read(job)?, None);
        csv.begin(&mut bytes)?;
        while let Some(batch) = source.next_batch()? {
            for first in (0..batch.cells.len()).step_by(width) {
                rows += 1;
                csv.packed_row(rows, &batch, first, &mut bytes)?;
                if numbers == RowNumbers::Line && first_with_break.is_none() && csv.has_line_break(&batch, first) {
                    first_with_break = Some(rows);
                }
                if bytes.len() >= CHUNK {
                    bytes.chunks(2 * CHUNK).try_for_each(|chunk| output.append_at_once(chunk))?;
                    bytes.clear();
                }
            }
        }
        csv.end(rows, &mut bytes)?;
        output.append(&bytes)?;
        numbers.report(output, &options.query.name, options.header, first_with_break.unwrap_or(rows))?;
        Ok(Built { rows })
    }
}

waybill_guest::export_builder!(CsvBuilder);
