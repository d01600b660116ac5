//! Tracks the records of an answer (its lines, JSON objects or XML elements) during the search for unreported row keys.
//!
//! The words of a record are buffered until it closes. If the record turns out to be about a row that the reader has
//! reported, they are dropped, because such a record may repeat other keys among the row's columns.

use std::ops::Range;

/// A record with more words is taken for a list of records.
const MOST_WORDS: usize = 256;
const MOST_DEPTH: usize = 64;

#[derive(Default)]
pub(super) struct OpenRecords {
    /// The report's first character shows whether its brackets nest, as in JSON and XML, or are only text.
    is_nested: Option<bool>,
    line: Record,
    nested: Vec<Record>,
    /// The words that may still be dropped: those of the open records, including closed records nested in them.
    open_words: Vec<String>,
    /// The words that can no longer be dropped, and are ready for `take_words`.
    closed_words: Vec<String>,
}

#[derive(Default)]
struct Record {
    /// The index in `open_words` at which this record's words begin.
    start: usize,
    is_array: bool,
    names_reported_row: bool,
}

impl OpenRecords {
    pub const fn depth(&self) -> usize {
        self.nested.len()
    }

    /// Scans this part of the text for the beginnings and ends of records.
    pub fn pass(&mut self, text: &[u8], part: Range<usize>) {
        for (at, byte) in part.clone().zip(text.get(part).unwrap_or_default()) {
            if self.is_nested.is_none() && byte.is_ascii_graphic() {
                self.is_nested = Some(matches!(byte, b'{' | b'[' | b'<'));
            }
            match (byte, text.get(at + 1)) {
                // `~` ends a segment in X12, as a line break ends a line.
                (b'\n' | b'\r' | b'~', _) if self.nested.is_empty() => self.end_line(),
                _ if self.is_nested != Some(true) => {}
                (b'}' | b']', _) | (b'<', Some(b'/')) | (b'/', Some(b'>')) => {
                    let closed = self.nested.pop().filter(|record| record.names_reported_row);
                    self.open_words.truncate(closed.map_or(usize::MAX, |record| record.start));
                }
                (b'<', Some(b'?' | b'!')) => {}
                (b'{' | b'[' | b'<', _) if self.nested.len() < MOST_DEPTH => {
                    self.nested.push(Record {
                        start: self.open_words.len(),
                        is_array: *byte == b'[',
                        ..Record::default()
                    });
                }
                _ => {}
            }
        }
    }

    /// Marks the current record as being about a reported row. `before` is the text up to the row's key. If the key is
    /// an XML element, its record is the enclosing element.
    pub fn note_reported_row(&mut self, before: &str) {
        let record = self.nested.iter_mut().rev().nth(usize::from(before.trim_end().ends_with('>')));
        let record = record.unwrap_or(&mut self.line);
        record.names_reported_row = !record.is_array;
    }

    pub fn add_word(&mut self, word: &str) {
        self.open_words.push(word.to_owned());
        if self.open_words.len() > MOST_WORDS {
            // The innermost record may have only just begun, and may yet turn out to be that of a reported row.
            let start = self.nested.last().map(|record| record.start).filter(|start| *start > MOST_WORDS / 2);
            let closed = start.unwrap_or(usize::MAX).min(self.open_words.len());
            self.closed_words.extend(self.open_words.drain(..closed));
            for record in &mut self.nested {
                record.start = record.start.saturating_sub(closed);
            }
        }
    }

    pub fn end_report(&mut self) {
        self.end_line();
        (self.is_nested, self.nested) = (None, Vec::new());
    }

    fn end_line(&mut self) {
        if std::mem::take(&mut self.line).names_reported_row {
            self.open_words.clear();
        }
        self.closed_words.append(&mut self.open_words);
    }

    /// Takes the words that are outside the records of reported rows.
    pub fn take_words(&mut self) -> impl Iterator<Item = String> {
        self.closed_words.drain(..)
    }
}
