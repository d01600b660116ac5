//! A reader of CSV files that give a result in each line.
//!
//! `options.rs` has the settings, `records` cuts the file into fields that know their place, and `table` makes a finding
//! of each line. `summary` reads the lines before and after the table.

mod delimiter;
#[cfg(test)]
mod fuzz;
mod options;
mod records;
mod summary;
mod table;
#[cfg(test)]
mod tests;

use waybill_guest::answers::{
    Answer, AnswerReader, Count, FileKind, Findings, Meaning, Place, RowNumber, Settings, Statement,
};
use waybill_guest::{Declaration, Failure};

use crate::options::Options;
use crate::records::{Record, Records};
use crate::summary::Summary;
use crate::table::{Table, WITHOUT_LINE_BREAK};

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
        let mut place = Place { row: 0, of: 0 };
        if options.by_position {
            each_line(&mut answer.reopen(), settings, &options, &mut |_, _| {
                place.of += 1;
                Ok(())
            })?;
        }
        let (mut delivery, mut names_several) = (None, false);
        let (mut has_statements, mut first_failure) = (false, None);
        let counts = each_line(answer, settings, &options, &mut |table, record| {
            let in_line = |why: Failure| why.about(&format!("line {}", record.line));
            table.check_end(record).map_err(in_line)?;
            place.row += 1;
            let statement = match table.statement(record) {
                Ok(statement) => statement,
                // An odd line may have moved all later results to other positions.
                Err(why) if options.by_position => return Err(in_line(why)),
                Err(why) => {
                    first_failure.get_or_insert_with(|| in_line(why));
                    return findings
                        .report_unclear(record.fields.first().map_or(0, |word| word.span().at), &record.fields);
                }
            };
            has_statements = true;
            if let Some(named) = table.delivery(record) {
                names_several |= delivery.get_or_insert_with(|| named.clone()).bytes() != named.bytes();
            }
            let row = statement.row.or(options.by_position.then_some(RowNumber::Position(place)));
            findings.report_statement(Statement { row, ..statement })
        })?;
        // If no line can be understood, the settings are wrong or the file is an error message.
        if let Some(failure) = first_failure.filter(|_| !has_statements) {
            return Err(failure);
        }
        // Counts over several of our files say nothing of any one.
        for count in counts.into_iter().filter(|_| !names_several) {
            findings.count(delivery.iter().fold(count, Count::of))?;
        }
        Ok(FileKind::Answer)
    }
}

/// Hands over the table's lines, and returns the counts that stand around it.
fn each_line(
    answer: &mut Answer,
    settings: &Settings,
    options: &Options,
    take: &mut dyn FnMut(&mut Table, &Record) -> Result<(), Failure>,
) -> Result<Vec<Count>, Failure> {
    let (mut summary, mut table, mut is_empty) = (Summary::new(settings, &options.trailers), None, true);
    for _ in 0..options.skip_lines {
        let Some(line) = answer.next_line()? else { break };
        summary.take_skipped(&line);
        is_empty = false;
    }
    let mut records = Records::new(answer, options)?;
    while let Some(record) = records.next_record()? {
        is_empty = false;
        if summary.take_trailer(&record)? {
            if options.ends_with_line_break && !record.has_line_break {
                return Err(format!("the file seems to be cut off in its trailer: {WITHOUT_LINE_BREAK}").into());
            }
            continue;
        }
        if options.other_records.iter().any(|other| record.fields.first().is_some_and(|first| first.is(other))) {
            // A single field may be the beginning of a line of the table.
            if !record.has_line_break && (options.ends_with_line_break || record.fields.len() == 1) {
                let line = record.line;
                return Err(
                    format!("the file seems to be cut off in line {line}: ask the partner for all of it").into()
                );
            }
            continue;
        }
        match &mut table {
            Some(table) => take(table, &record)?,
            None if options.header => table = Some(Table::new(options, &record)?),
            None => take(table.insert(Table::new(options, &record)?), &record)?,
        }
    }
    if is_empty {
        return Err("the file is empty: ask the partner what that means".into());
    }
    summary.finish(table.is_some())
}

waybill_guest::export_answers!(CsvAnswers);
