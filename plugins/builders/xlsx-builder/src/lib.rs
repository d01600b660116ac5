//! A builder that writes an Excel workbook (Office Open XML, ECMA-376) with one sheet.
//!
//! It writes the rows of one query, and is told the rest by settings (`options.rs` has the list). No value changes on the way:
//! what a spreadsheet would round or misread is written as text, and what a sheet cannot hold fails the build.
//!
//! The way of a row: `waybill_guest::table` picks its columns, `cell` decides what each value becomes, `sheet` writes the
//! row as XML, and `workbook` compresses it into the file. Each cell holds its own text, so no row stays in memory.

mod archive;
mod cell;
mod escape;
mod options;
mod sheet;
mod styles;
mod workbook;

use waybill_guest::table::RowNumbers;
use waybill_guest::{Builder, Built, Declaration, Failure, Job, Output};

use crate::options::Options;
use crate::sheet::Sheet;
use crate::workbook::Workbook;

/// Bytes of XML that are compressed at a time.
const CHUNK: usize = 64 << 10;

struct XlsxBuilder;

impl Builder for XlsxBuilder {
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
        let sheet = Sheet::new(&options, source.pick(&options.columns, &options.query.name)?)?;
        let mut workbook = Workbook::begin(&options.sheet, &mut *output)?;
        let (mut xml, mut rows, width) = (String::new(), 0, source.columns().len());
        sheet.begin(&mut xml)?;
        while let Some(batch) = source.next_batch()? {
            for first in (0..batch.cells.len()).step_by(width) {
                rows += 1;
                sheet.row(rows, &batch, first, &mut xml)?;
                if xml.len() >= CHUNK {
                    workbook.append_to_sheet(&xml)?;
                    xml.clear();
                }
            }
        }
        xml.push_str(sheet::END);
        workbook.append_to_sheet(&xml)?;
        workbook.finish()?;
        RowNumbers::read(job)?.report(output, &options.query.name, options.header, rows)?;
        Ok(Built { rows })
    }
}

waybill_guest::export_builder!(XlsxBuilder);
