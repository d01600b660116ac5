//! The lines before and after the table: the partner's counts, and the trailer that shows that the file is whole.

use waybill_guest::Failure;
use waybill_guest::answers::{Count, Settings, Word};

use crate::options::{COUNTS, column_index};
use crate::records::Record;

/// What may stand around a label and its number.
const PADDING: &[u8] = b" \t,;|:=\"";

pub struct Summary<'a> {
    /// For each of [`COUNTS`], its label and the number that was found.
    counts: [(Option<&'a str>, Option<Word>); 3],
    trailers: &'a [String],
    last_trailer: Option<&'a String>,
}

impl<'a> Summary<'a> {
    pub fn new(settings: &'a Settings, trailers: &'a [String]) -> Self {
        Self { counts: COUNTS.map(|(setting, _)| (settings.setting(setting), None)), trailers, last_trailer: None }
    }

    pub fn take_skipped(&mut self, line: &Word) {
        let line = without_padding(line);
        for (label, found) in &mut self.counts {
            let Some(label) = label.filter(|label| line.slice(0..label.len()).is(label)) else { continue };
            let rest = without_padding(&line.slice(label.len()..usize::MAX));
            if number(&rest).is_some() {
                *found = Some(rest);
            }
        }
    }

    /// Returns false for a line of the table.
    pub fn take_trailer(&mut self, record: &Record) -> Result<bool, Failure> {
        let first = record.fields.iter().find(|field| !field.is_blank());
        let Some(trailer) = self.trailers.iter().find(|trailer| first.is_some_and(|first| first.is(trailer))) else {
            return match self.last_trailer {
                None => Ok(false),
                Some(_) => Err(format!("line {} follows a trailer: check the setting \"trailer\"", record.line).into()),
            };
        };
        self.last_trailer = Some(trailer);
        for (label, found) in &mut self.counts {
            let Some(column) = label.and_then(|label| label.strip_prefix(trailer.as_str())) else { continue };
            if column.is_empty() {
                *found = record.fields.iter().filter(|field| !field.is_blank()).nth(1).cloned();
            } else if let Some(index) = column.strip_prefix(':').and_then(column_index) {
                *found = record.fields.get(index).cloned();
            }
        }
        Ok(true)
    }

    /// Checks that nothing is missing, and returns the counts.
    pub fn finish(self, has_table: bool) -> Result<Vec<Count>, Failure> {
        if self.last_trailer != self.trailers.last() {
            return Err("the file is cut off before its trailer: ask the partner for all of it, or check the setting \"trailer\"".into());
        }
        let [total, accepted, refused] = self.counts.each_ref().map(|(_, found)| found.as_ref().and_then(number));
        let mut counts = Vec::new();
        for ((setting, verdict), (label, found)) in COUNTS.into_iter().zip(self.counts) {
            if label.is_some() && found.is_none() {
                return Err(format!("no skipped line and no trailer has the number for the setting {setting:?}: check it, and \"skip_lines\"").into());
            }
            counts.extend(found.map(|rows| Count { verdict, ..Count::total(&rows) }));
        }
        if has_table || refused.map_or(total.is_some() && total == accepted, |refused| refused == 0) {
            return Ok(counts);
        }
        Err("the file has no table, and no counts that show that nothing was refused: see whether it is cut off, and set \"refused_count\", or \"total_count\" and \"accepted_count\"".into())
    }
}

fn number(word: &Word) -> Option<u32> {
    word.text().parse().ok()
}

fn without_padding(word: &Word) -> Word {
    let is_content = |byte: &u8| !PADDING.contains(byte);
    let ends = word.bytes().iter().position(is_content).zip(word.bytes().iter().rposition(is_content));
    word.slice(ends.map_or(0..0, |(first, last)| first..last + 1))
}
