//! A builder that writes records of fixed width, as mainframes and their heirs read them.
//!
//! It writes the rows of one query, one record each, and is told the rest by settings (`options.rs` has the list): which columns stand
//! at which width, on which side and filled with what, and a first and a last record with the number of rows. A value that does
//! not fit fails the build with its row and column; only a column that says so is cut.
//!
//! The way of a row: `waybill_guest::table` picks its columns and writes each value as text, `record` fits and encodes it.

mod layout;
mod options;
mod record;

use waybill_guest::table::{Compression, RowNumbers, write};
use waybill_guest::{Builder, Built, Declaration, Failure, Job, Output};

use crate::options::Options;
use crate::record::Records;

struct FixedWidthBuilder;

impl Builder for FixedWidthBuilder {
    fn settings() -> Option<Vec<Declaration>> {
        Some([Options::declared(), vec![Declaration::text("reference"), RowNumbers::declared(true)]].concat())
    }

    fn check(job: &Job) -> Result<(), Failure> {
        job.reference()?;
        Options::read(job)?
            .columns
            .iter()
            .try_for_each(|one| layout::Field::parse("columns", &one.column, &one.header).map(drop))
    }

    fn build(job: &Job, output: &mut Output<'_>) -> Result<Built, Failure> {
        let options = Options::read(job)?;
        output.reference_of(job)?;
        let mut rows = options.query.open()?;
        let columns = rows.pick(&options.columns, &options.query.name)?;
        let rows = write(Records::new(&options, columns)?, rows, Compression::None, output)?;
        RowNumbers::read(job)?.report(output, &options.query.name, !options.header.is_empty(), rows)?;
        Ok(Built { rows })
    }
}

waybill_guest::export_builder!(FixedWidthBuilder);
