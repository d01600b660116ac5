//! Remembers the values that a builder recently received, and removes them from a plugin's texts.
//!
//! A builder may quote a value that it could not write, and its message goes into the log and the job's events, where
//! personal data does not belong. This does not stop a malicious plugin: a part of a value, a re-encoded value and a
//! value that was received long ago are not recognised.

use std::collections::{BTreeSet, VecDeque};
use std::ops::Range;

use waybill_rules::job::evidence::A_VALUE;
use waybill_source::{Batch, Value};

/// How many bytes of the newest values are remembered. A batch of a thousand rows has about a quarter of this.
const MOST_BYTES: usize = 1 << 20;
/// Shorter values, such as country codes, are not redacted.
const SHORTEST_CHARACTERS: usize = 4;

/// A longer value is searched for in pieces of this many characters, so that a text that quotes only its beginning is
/// still redacted.
pub(super) const PIECE: usize = 256;

/// The values that a builder recently received. They can be removed from a text, but not read.
#[derive(Clone, Default)]
pub struct RedactionSet {
    /// The values of rows that the builder read unpacked.
    latest: Values,
    /// The latest packed batches, each with flags for its JSON columns. They are unpacked only when needed.
    packed: VecDeque<(Vec<bool>, Batch)>,
    packed_bytes: usize,
    /// One entry for each batch, so that each can reuse the memory that the previous one freed.
    unpacked: Vec<Values>,
}

#[derive(Clone, Default)]
struct Values {
    /// The values, concatenated. Every value of an export passes through here, so none gets its own allocation.
    text: String,
    /// The lengths of the values that are still remembered. They occupy the last `bytes` bytes of `text`.
    lengths: VecDeque<usize>,
    bytes: usize,
}

impl RedactionSet {
    pub(super) fn remember_packed(&mut self, json: Vec<bool>, batch: Batch) {
        self.packed_bytes += batch.bytes();
        self.packed.push_back((json, batch));
        while let Some((_, oldest)) =
            self.packed.pop_front_if(|(_, oldest)| self.packed_bytes - oldest.bytes() >= MOST_BYTES)
        {
            self.packed_bytes -= oldest.bytes();
        }
    }

    pub(super) fn unpack(&mut self) {
        self.packed_bytes = 0;
        for (json, batch) in std::mem::take(&mut self.packed) {
            let mut values = Values { text: String::with_capacity(batch.text.len()), ..Values::default() };
            values.remember(&json, &batch.rows(json.len()));
            self.unpacked.push(values);
        }
    }

    /// `json` marks the columns that hold JSON documents. The values inside those are remembered too.
    pub(super) fn remember(&mut self, json: &[bool], batch: &[Vec<Value>]) {
        self.latest.remember(json, batch);
    }

    fn values(&self) -> impl Iterator<Item = &str> {
        self.unpacked.iter().chain([&self.latest]).flat_map(Values::iter)
    }

    /// Removes the remembered values from a text. A value inside one of the host's own names (`own`) stays, because it
    /// reveals nothing new and the host compares those names.
    pub(super) fn without(&self, text: &str, own: &[String]) -> String {
        if !self.packed.is_empty() {
            let mut whole = self.clone();
            whole.unpack();
            return whole.without(text, own);
        }
        let own: Vec<Range<usize>> = own.iter().flat_map(|name| occurrences(text, name)).collect();
        let is_own = |place: &Range<usize>| own.iter().any(|own| own.start <= place.start && place.end <= own.end);
        // What a plugin prints arrives line by line, so each line of a value is searched for too.
        let lines = self.values().filter(|value| value.contains('\n')).flat_map(str::lines).map(str::trim);
        let lines = lines.filter(|line| line.chars().count() >= SHORTEST_CHARACTERS);
        // A set, so that a column with the same value in every row is searched for only once.
        let values: BTreeSet<&str> = self.values().chain(lines).filter(|value| text.contains(value)).collect();
        let of = |value| occurrences(text, value).filter(move |place| !is_in_a_number(text, value, place));
        let mut found: Vec<Range<usize>> = values.into_iter().flat_map(of).filter(|place| !is_own(place)).collect();
        found.sort_by_key(|place| place.start);
        let mut kept = String::with_capacity(text.len());
        // Overlapping or adjacent values are replaced as one.
        let mut end = None;
        for place in found {
            if end.is_none_or(|end| end < place.start) {
                kept.push_str(text.get(end.unwrap_or(0)..place.start).unwrap_or_default());
                kept.push_str(A_VALUE);
            }
            end = end.max(Some(place.end));
        }
        kept + text.get(end.unwrap_or(0)..).unwrap_or_default()
    }
}

impl Values {
    fn remember(&mut self, json: &[bool], batch: &[Vec<Value>]) {
        for row in batch {
            for (at, value) in row.iter().enumerate() {
                match value {
                    Value::Null | Value::Boolean(_) => {}
                    Value::Integer(number) => self.keep_number(&number.to_string()),
                    Value::Float(number) => self.keep_number(&number.to_string()),
                    Value::Bytes(bytes) => self.keep(std::str::from_utf8(bytes).unwrap_or_default()),
                    Value::Text(text) => {
                        self.keep(text);
                        if json.get(at).is_some_and(|json| *json) {
                            // A document that is nested too deeply to parse is matched only as a whole.
                            self.keep_within(&serde_json::from_str(text).unwrap_or_default());
                        }
                    }
                }
            }
        }
    }

    fn keep_within(&mut self, document: &serde_json::Value) {
        match document {
            serde_json::Value::Null | serde_json::Value::Bool(_) => {}
            serde_json::Value::Number(number) => self.keep_number(&number.to_string()),
            serde_json::Value::String(text) => self.keep(text),
            serde_json::Value::Array(items) => items.iter().for_each(|item| self.keep_within(item)),
            serde_json::Value::Object(fields) => fields.values().for_each(|value| self.keep_within(value)),
        }
    }

    /// Remembers a number with enough digits to be a telephone or account number.
    fn keep_number(&mut self, number: &str) {
        if number.chars().filter(char::is_ascii_digit).count() >= SHORTEST_CHARACTERS {
            self.keep(number.trim_start_matches('-'));
        }
    }

    fn keep(&mut self, text: &str) {
        let mut rest = text.trim();
        while rest.len() >= SHORTEST_CHARACTERS * char::MAX.len_utf8() || rest.chars().count() >= SHORTEST_CHARACTERS {
            let cut = if rest.len() > PIECE { rest.char_indices().nth(PIECE) } else { None };
            let (piece, later) = rest.split_at(cut.map_or(rest.len(), |(end, _)| end));
            self.bytes += piece.len();
            self.text.push_str(piece);
            self.lengths.push_back(piece.len());
            rest = later;
        }
        while self.bytes > MOST_BYTES
            && let Some(oldest) = self.lengths.pop_front()
        {
            self.bytes -= oldest;
        }
        if self.text.len() > 2 * MOST_BYTES {
            self.text.drain(..self.text.len() - self.bytes);
        }
    }

    fn iter(&self) -> impl Iterator<Item = &str> {
        self.lengths.iter().scan(self.text.len() - self.bytes, |end, length| {
            *end += length;
            self.text.get(*end - length..*end)
        })
    }
}

fn occurrences(text: &str, part: &str) -> impl Iterator<Item = Range<usize>> {
    text.match_indices(part).map(|(at, found)| at..at + found.len())
}

/// True if a match is only part of a longer number. Small ids must not make a file's size unreadable.
fn is_in_a_number(text: &str, value: &str, place: &Range<usize>) -> bool {
    let is_number = value.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
    let before = text.get(..place.start).and_then(|before| before.chars().next_back());
    let after = text.get(place.end..).and_then(|after| after.chars().next());
    is_number && [before, after].into_iter().flatten().any(|beside| beside.is_ascii_digit())
}

impl std::fmt::Debug for RedactionSet {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RedactionSet")
            .field("bytes", &self.values().map(str::len).sum::<usize>())
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn redaction(values: &[&str]) -> RedactionSet {
        let mut redaction = RedactionSet::default();
        redaction.remember(&[], &[values.iter().map(|value| Value::Text((*value).to_owned())).collect()]);
        redaction
    }

    /// If every occurrence were listed for every row, this test would need gigabytes.
    #[test]
    fn plg_03_redaction_cost_does_not_grow_with_repeats_of_a_value() {
        let mut redaction = RedactionSet::default();
        redaction.remember(&[], &vec![vec![Value::Text("----".to_owned())]; MOST_BYTES / 4]);
        assert_eq!(redaction.values().count(), MOST_BYTES / 4);
        assert_eq!(redaction.without(&"-".repeat(40_000), &[]), A_VALUE);
    }

    #[test]
    fn plg_08_whole_values_are_redacted_from_a_plugins_text() {
        let redaction = redaction(&["Anna", "Anna Lindqvist", "anna@example.com", "SE"]);
        let text = "row 3: \"Anna Lindqvist\" <anna@example.com> of SE is not windows-1252";
        assert_eq!(redaction.without(text, &[]), "row 3: \"(a value)\" <(a value)> of SE is not windows-1252");
    }

    #[test]
    fn plg_08_numbers_bytes_and_what_documents_hold_are_taken_out_too() {
        let mut redaction = RedactionSet::default();
        let document = r#"{"name":"Anna \"Ann\" Lindqvist","at":[{"phone":46701234567,"no":7}],"member":true}"#;
        let row = [
            Value::Integer(-4_670_123),
            Value::Integer(123),
            Value::Integer(3355),
            Value::Float(52.520_008),
            Value::Float(1.5),
            Value::Bytes(b"anna@example.com".to_vec()),
            Value::Bytes(vec![0xff, 0xfe, 0xfd, 0xfc]),
            Value::Text(document.to_owned()),
            Value::Boolean(true),
            Value::Null,
        ];
        redaction.remember(&[false, false, false, false, false, false, false, true, false, false], &[row.to_vec()]);
        for (text, kept) in [
            ("number -4670123 of 123", "number -(a value) of 123"),
            ("row 3355 of 33554432, 13355 and 3355", "row (a value) of 33554432, 13355 and (a value)"),
            ("at 52.520008, 1.5 true", "at (a value), 1.5 true"),
            ("to anna@example.com", "to (a value)"),
            ("Anna \"Ann\" Lindqvist, 46701234567, 7", "(a value), (a value), 7"),
            (document, "(a value)"),
            ("name, phone, member: null", "name, phone, member: null"),
        ] {
            assert_eq!(redaction.without(text, &[]), kept);
        }
        redaction.remember(&[false], &[vec![Value::Text("{\"a\": \"kept as it stands\"}".to_owned())]]);
        assert_eq!(redaction.without("kept as it stands", &[]), "kept as it stands");
    }

    #[test]
    fn plg_08_a_value_within_a_name_of_the_hosts_own_stays_and_a_name_within_a_value_does_not() {
        let redaction = redaction(&["2026-03", "contacts", "accepted", "Ada1 Lovelace"]);
        let own = ["contacts-2026-03.csv", "2026-03", "accepted", "1"].map(str::to_owned);
        for (text, kept) in [
            ("contacts-2026-03.csv", "contacts-2026-03.csv"),
            ("contacts-2026-03.csv.done", "contacts-2026-03.csv.done"),
            ("answers/2026-03.txt", "answers/2026-03.txt"),
            ("accepted", "accepted"),
            ("contacts of 2026-03", "(a value) of 2026-03"),
            ("not Ada1 Lovelace, 1", "not (a value), 1"),
        ] {
            assert_eq!(redaction.without(text, &own), kept);
        }
    }

    #[test]
    fn plg_08_the_beginning_of_a_long_value_is_found_and_so_is_all_of_it() {
        let long = (0..PIECE).map(|number| format!("{number:03}-")).collect::<Vec<_>>().concat();
        let redaction = redaction(&[&long]);
        assert_eq!(redaction.without(&format!("it is {long}"), &[]), "it is (a value)");
        let beginning: String = long.chars().take(PIECE + 10).collect();
        assert_eq!(redaction.without(&beginning, &[]), format!("(a value){}", &beginning[PIECE..]));
    }

    #[test]
    fn plg_08_what_is_remembered_is_bounded_and_the_newest_stays() {
        let mut redaction = redaction(&["the first value"]);
        let row = vec![Value::Text("x".repeat(MOST_BYTES)), Value::Text("the last value".to_owned())];
        redaction.remember(&[], &[row]);
        assert_eq!(redaction.without("the first value, the last value", &[]), "the first value, (a value)");
        assert!(redaction.latest.bytes <= MOST_BYTES);
    }
}
