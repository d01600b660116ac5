//! Finds the delimiter of a CSV file. The host compiles this file too, for uploads, test rows and lists of keys.

/// Of equally frequent ones the last wins, because a comma is the likeliest to be part of a text.
pub const DELIMITERS: [u8; 4] = *b",|;\t";

/// The most frequent of the usual delimiters outside of quotes, in the first line that is not blank. It is a comma if
/// that line has none.
pub fn delimiter_of(start: &[u8]) -> u8 {
    let outside_quotes = start.trim_ascii_start().split(|byte| *byte == b'"').step_by(2).flatten();
    let line = outside_quotes.take_while(|byte| !b"\r\n".contains(byte));
    let counted = DELIMITERS.map(|delimiter| (line.clone().filter(|byte| **byte == delimiter).count(), delimiter));
    counted.into_iter().filter(|(count, _)| *count > 0).max_by_key(|(count, _)| *count).map_or(b',', |(_, one)| one)
}
