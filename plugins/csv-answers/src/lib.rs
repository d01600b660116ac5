//! A reader of CSV files that give a result in each line.
//!
//! `options.rs` has the settings, `records` cuts the file into fields that know their place, and `table` makes a finding
//! of each line.

#[cfg(test)]
mod fuzz;
mod options;
mod records;
mod table;
#[cfg(test)]
mod tests;

use waybill_guest::answers::{Answer, AnswerReader, FileKind, Findings, Meaning, Settings};
use waybill_guest::{Declaration, Failure};

use crate::options::Options;
use crate::records::Records;
use crate::table::Table;

struct CsvAnswers;

impl AnswerReader for CsvAnswers {
    fn settings() -> Option<Vec<Declaration>> {
        Some(Options::declared())
    }

    fn meanings(settings: &Settings) -> Result<Vec<Meaning>, Failure> {
        Ok(Options::read(settings)?.meanings())
    }

    fn read(answer: &mut Answer, settings: &Settings, findings: &mut Findings) -> Result<FileKind, Failure> {
        let options = Options::read(settings)?;
        let mut records = Records::new(answer, &options)?;
        let first = records.next_record()?.ok_or("the file is empty: ask the partner what that means")?;
        let mut table = Table::new(&options, &first)?;
        let mut next = if options.header { records.next_record()? } else { Some(first) };
        while let Some(record) = next {
            findings.report(table.finding(&record).map_err(|why| why.about(&format!("line {}", record.line)))?)?;
            next = records.next_record()?;
        }
        Ok(FileKind::Answer)
    }
}

waybill_guest::export_answers!(CsvAnswers);
