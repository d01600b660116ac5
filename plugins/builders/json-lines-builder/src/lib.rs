//! A builder that writes JSON Lines: one object a row and one row a line, in UTF-8.
//!
//! It writes the rows of one query, and is told the rest by settings (`options.rs` has the list): which columns in which order under
//! which keys, what becomes of a missing value, and which columns are numbers. No digit is lost on the way: what the database keeps
//! as an exact number arrives as text, and leaves as text, or with the same digits as a number where the settings say so.
//!
//! The way of a row: `waybill_guest::table` picks its columns, `object` writes it.

mod object;
mod options;

use waybill_guest::table::{Compression, RowNumbers, named_once, write};
use waybill_guest::{Builder, Built, Declaration, Failure, Job, Output};

use crate::object::Objects;
use crate::options::Options;

struct JsonLinesBuilder;

impl Builder for JsonLinesBuilder {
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
        let mut rows = options.query.open()?;
        let columns = rows.pick(&options.columns, &options.query.name)?;
        named_once(&columns)?;
        let rows = write(Objects::new(&options, columns)?, rows, Compression::None, output)?;
        RowNumbers::read(job)?.report(output, &options.query.name, false, rows)?;
        Ok(Built { rows })
    }
}

waybill_guest::export_builder!(JsonLinesBuilder);
