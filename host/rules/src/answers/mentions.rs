//! Searches an answer for row keys about which the reader plugin has reported nothing. Such a key is a "mention", and
//! suggests that the reader has overlooked a result.
//!
//! A word such as `INV-2027-0004` is unlikely to equal a key by chance, so it counts anywhere in the text. A short
//! number could just as well be a count, an amount or a line number, so it counts only in the field where the reported
//! keys appear. A record (a line, JSON object or XML element) about a reported row may repeat that row's columns, so
//! another key in it, such as that of a parent row, does not count.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher as _};

use super::MOST_WORD_BYTES;
use super::identifiers::{SHORTEST_NUMBER, is_distinctive};
use super::open_records::OpenRecords;

/// An answer is not searched if the reader has reported more words than this. The limit bounds the memory.
const MOST_REPORTED_WORDS: usize = 100_000;
/// The search ends once it has found this many different words that the reader has not reported, to bound the memory.
const MOST_UNREPORTED_WORDS: usize = 50_000;
/// The search also ends after this many bytes, so that it adds little to the time for reading a large answer.
const MOST_BYTES: usize = 16 << 20;
/// The number of reported keys that are sampled to learn where keys appear. Each has a bit in a `u64`.
const SAMPLE_KEYS: usize = 64;
const MOST_PLACES_OF_A_WORD: usize = 8;
const MOST_PLACES_OF_KEYS: usize = 4096;
/// How much of the text before a word is used to determine its [`Place`].
const CONTEXT_BYTES: usize = 256;
const NAME_BYTES: usize = 64;

/// The result code of a row that an answer mentions without a finding. It is stored, and SQL has it too.
pub const MENTIONED: &str = "mentioned without a result";

/// The words that a reader has accounted for, in findings of any kind.
#[derive(Default)]
pub struct ReportedWords {
    /// The hash of each word, and whether that word names a row.
    all: HashMap<u64, bool>,
    /// The first keys or labels that are not distinctive.
    short_keys: Vec<String>,
    has_short_numbers: bool,
    has_short_words: bool,
}

impl ReportedWords {
    pub fn add_row(&mut self, key: &[String]) {
        if let [word] = key
            && self.short_keys.len() < SAMPLE_KEYS
            && !stands_out(word.trim())
            && !self.short_keys.iter().any(|known| known == word.trim())
        {
            self.short_keys.push(word.trim().to_owned());
            self.has_short_numbers |= is_number(word);
            self.has_short_words |= !is_number(word);
        }
        if !self.is_full() {
            self.all.extend(key.iter().map(|word| (hash(word.trim()), true)));
        }
    }

    /// Adds the words of a reason, in which a refusal may name another row, as in "duplicate of INV-7". A short number
    /// in a reason may be a line number, so it does not account for the row with that key.
    pub fn add_remark(&mut self, text: &str) {
        if !self.is_full() {
            visit_words(text, |_, word| {
                if stands_out(word) {
                    self.all.entry(hash(word)).or_default();
                }
            });
        }
    }

    pub fn is_full(&self) -> bool {
        self.all.len() > MOST_REPORTED_WORDS
    }
}

/// A word of the answer that may be a key or a label.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Mention {
    pub word: String,
    /// If the word equals a key, it refers to that row. Other mentions only help to recognize an answer that lists all
    /// rows.
    pub is_certain: bool,
}

/// Where a word appears in its record.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Place {
    /// The field's name, or its position in the line.
    field: u64,
    /// The shape of the line, which distinguishes a record from a header or trailer.
    line: u64,
}

pub struct MentionSearch {
    reported: ReportedWords,
    /// For each place, a bit mask of the reported short keys that appear there.
    places_of_keys: HashMap<Place, u64>,
    unreported: HashMap<String, Vec<Place>>,
    records: OpenRecords,
    /// The end of the previous block, which may be half a line.
    rest: Vec<u8>,
    searched_bytes: usize,
}

impl MentionSearch {
    pub fn new(reported: ReportedWords) -> Self {
        Self {
            reported,
            places_of_keys: HashMap::new(),
            unreported: HashMap::new(),
            records: OpenRecords::default(),
            rest: Vec::new(),
            searched_bytes: 0,
        }
    }

    pub fn is_full(&self) -> bool {
        self.unreported.len() >= MOST_UNREPORTED_WORDS || self.searched_bytes >= MOST_BYTES
    }

    /// Searches the next bytes of a report.
    pub fn add(&mut self, block: &[u8]) {
        // Dropping the zero bytes makes letters and digits in UTF-16 read as they do in UTF-8.
        self.rest.extend(block.iter().filter(|byte| **byte != 0));
        let last = |marks: &[u8]| self.rest.iter().rposition(|byte| marks.contains(byte));
        let end = last(b"\n\r~{<").filter(|end| *end > 0).or_else(|| last(b" ,;|\t").filter(|end| *end > 0));
        let rest = self.rest.split_off(end.unwrap_or(self.rest.len()));
        let whole = std::mem::replace(&mut self.rest, rest);
        self.search(&String::from_utf8_lossy(&whole));
    }

    pub fn end_report(&mut self) {
        let rest = std::mem::take(&mut self.rest);
        self.search(&String::from_utf8_lossy(&rest));
        self.records.end_report();
        self.take_closed_records();
    }

    fn search(&mut self, text: &str) {
        self.searched_bytes += text.len();
        let mut passed = 0;
        visit_words(text, |at, word| {
            if at >= passed {
                self.records.pass(text.as_bytes(), passed..at);
                passed = at;
            }
            let (before, rest) = text.split_at(at);
            self.note(word, before, rest.get(word.len()..).unwrap_or_default());
        });
        self.records.pass(text.as_bytes(), passed..text.len());
        self.take_closed_records();
    }

    fn take_closed_records(&mut self) {
        self.unreported.extend(self.records.take_words().map(|word| (word, Vec::new())));
    }

    fn note(&mut self, word: &str, before: &str, after: &str) {
        let is_short = !stands_out(word);
        let needs_place = is_short && !self.reported.short_keys.is_empty();
        // A short word is unlikely to be a key if all reported keys are distinctive, or if none was reported.
        if is_short && !needs_place && (is_number(word) || !word.contains(|one: char| one.is_ascii_digit())) {
            return;
        }
        let depth = self.records.depth();
        let place = || place_of(before, after, depth);
        if let Some(names_row) = self.reported.all.get(&hash(word)) {
            // A short number may equal a reported key by chance. That hides only the other words of the same record.
            if *names_row {
                self.records.note_reported_row(before);
            }
            if let Some(bit) = self.reported.short_keys.iter().position(|key| key == word)
                && self.places_of_keys.len() < MOST_PLACES_OF_KEYS
                && let Some(place) = place()
            {
                *self.places_of_keys.entry(place).or_default() |= 1 << bit;
            }
            return;
        }
        if !is_short {
            // A report may give the first and the last key that it has read. Those bounds are not mentions of rows.
            let name = before.get(before.ceil_char_boundary(before.len().saturating_sub(NAME_BYTES))..);
            let name = name.and_then(name_before).unwrap_or_default();
            if !is_bound(name) && !self.unreported.contains_key(word) {
                self.records.add_word(word);
            }
            return;
        }
        // Numbers are compared only with numbers, and words with words.
        let is_comparable = needs_place
            && (if is_number(word) { self.reported.has_short_numbers } else { self.reported.has_short_words });
        let place = if is_comparable { place() } else { None };
        match self.unreported.get_mut(word) {
            Some(places) if places.len() < MOST_PLACES_OF_A_WORD => {
                places.extend(place.filter(|place| !places.contains(place)));
            }
            Some(_) => {}
            None => drop(self.unreported.insert(word.to_owned(), Vec::from_iter(place))),
        }
    }

    pub fn finish(self) -> Vec<Mention> {
        // A line number can equal a reported key by chance. If two places are equally likely to hold the keys, a word
        // must appear in both.
        let most = self.places_of_keys.values().map(|keys| keys.count_ones()).max().unwrap_or_default();
        let is_known = 2 * most as usize > self.reported.short_keys.len();
        let usual = self.places_of_keys.iter().filter(|(_, keys)| is_known && keys.count_ones() == most);
        let usual: Vec<_> = usual.map(|(place, _)| *place).collect();
        let mentions = self.unreported.into_iter().filter_map(|(word, places)| {
            let is_certain = stands_out(&word) || (is_known && usual.iter().all(|place| places.contains(place)));
            let is_in_field = places.iter().any(|place| usual.iter().any(|usual| usual.field == place.field));
            (is_certain || is_in_field || !is_number(&word)).then_some(Mention { word, is_certain })
        });
        mentions.collect()
    }
}

/// True if a word cannot be mistaken for a date, a time, an amount or a count.
fn stands_out(word: &str) -> bool {
    is_distinctive(word) && (!is_number(word) || word.bytes().filter(u8::is_ascii_digit).count() >= SHORTEST_NUMBER)
}

fn is_number(word: &str) -> bool {
    !word.chars().any(char::is_alphabetic)
}

/// Visits each word with its offset. A key may contain a space, a slash or a colon, so whole fields and words are visited
/// beside their parts.
fn visit_words<'a>(text: &'a str, mut visit: impl FnMut(usize, &'a str)) {
    let mut visit = |word: &'a str| {
        let bare = word.trim_matches(|one: char| !one.is_alphanumeric());
        let forms = [word].into_iter().chain((bare.len() < word.len()).then_some(bare));
        for form in forms.filter(|form| !bare.is_empty() && form.len() <= MOST_WORD_BYTES) {
            visit(form.as_ptr().addr() - text.as_ptr().addr(), form);
        }
    };
    let ends_field =
        |one: char| matches!(one, '\0'..' ' | '<' | '>' | '*' | '~' | '|' | ',' | ';' | '"' | '{' | '}' | '[' | ']');
    let ends_part = |one: char| matches!(one, '/' | ':' | '+' | '=' | '\'' | '(' | ')');
    // The name in an XML end tag is skipped.
    for field in text.split(ends_field).map(str::trim).filter(|field| !field.is_empty() && !is_end_tag(field, text)) {
        visit(field);
        for word in field.split(' ') {
            if word.len() < field.len() {
                visit(word);
            }
            word.split(ends_part).filter(|part| part.len() < word.len()).for_each(&mut visit);
        }
    }
}

fn is_end_tag(field: &str, text: &str) -> bool {
    let start = field.as_ptr().addr() - text.as_ptr().addr();
    field.starts_with('/') && text.get(..start).is_some_and(|before| before.ends_with('<'))
}

fn is_bound(name: &str) -> bool {
    ["first", "last"].iter().any(|bound| name.get(..bound.len()).is_some_and(|start| start.eq_ignore_ascii_case(bound)))
}

/// Determines a word's place. A number that is alone in its line has none, because a count would look the same.
fn place_of(before: &str, after: &str, depth: usize) -> Option<Place> {
    let near = before.get(before.ceil_char_boundary(before.len().saturating_sub(CONTEXT_BYTES))..)?;
    let line = near.rsplit(['\n', '\r', '~', '[']).next()?;
    if let Some(name) = name_before(line) {
        let field = hash((depth, form_of(name)));
        return Some(Place { field, line: field });
    }
    if line.len() == near.len() && near.len() < before.len() {
        return None;
    }
    let (mut fields, mut is_quoted) = (Vec::new(), false);
    fields.extend(line.split(|one| {
        is_quoted ^= one == '"';
        !is_quoted && ",;|*\t".contains(one)
    }));
    let (first, own) = (form_of(fields.first()?), form_of(fields.last()?));
    let next = form_after(after);
    let field = hash((fields.len(), &own));
    (fields.len() > 1 || !own.is_empty() || !next.is_empty()).then(|| Place { field, line: hash((field, first, next)) })
}

/// The name in `"id": `, `<Id>` or `id=`.
fn name_before(line: &str) -> Option<&str> {
    const BLANKS: [char; 3] = [' ', '"', '\''];
    let named = line.trim_end_matches(BLANKS).strip_suffix([':', '=', '>'])?.trim_end_matches(BLANKS);
    named.rsplit(|one: char| !one.is_alphanumeric() && one != '_').next().filter(|name| !is_number(name))
}

/// Reduces a text to its form: without spaces, and with one marker character for each number.
fn form_of(text: &str) -> String {
    let mut form: Vec<_> =
        text.chars().filter(|one| *one != ' ').map(|one| if one.is_ascii_digit() { '#' } else { one }).collect();
    form.dedup();
    form.into_iter().collect()
}

/// Describes what follows a word: its punctuation, and whether a number or a text comes next. In a sentence, only the
/// next word tells "17 refused" from "2500 read".
fn form_after(after: &str) -> String {
    let line = after.get(..after.floor_char_boundary(CONTEXT_BYTES)).unwrap_or_default();
    let line = line.split(['\n', '\r', '~']).next().unwrap_or_default().trim_end();
    let (marks, next) = line.split_at(line.find(char::is_alphanumeric).unwrap_or(line.len()));
    let next = match next.split(|one: char| !one.is_alphanumeric()).next().unwrap_or_default() {
        word if word.is_empty() || marks == " " => word,
        word if word.starts_with(|one: char| one.is_ascii_digit()) => "0",
        _ => "text",
    };
    form_of(&format!("{}{next}", marks.replace('"', "")))
}

fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The words with a digit that count as certain, if the reader has reported these keys.
    fn certain(text: &[u8], keys: &str, block_bytes: usize) -> String {
        let mut reported = ReportedWords::default();
        for key in keys.split_whitespace() {
            reported.add_row(&[key.to_owned()]);
        }
        reported.add_remark("duplicate of INV-9 in line 90");
        let mut search = MentionSearch::new(reported);
        for block in text.chunks(block_bytes) {
            search.add(block);
        }
        search.end_report();
        let mut found = search.finish();
        found.retain(|one| one.is_certain && one.word.ends_with(|last: char| last.is_ascii_digit()));
        found.retain(|one| !one.word.contains(' ') && (one.word.starts_with("INV") || is_number(&one.word)));
        found.sort();
        found.into_iter().map(|one| one.word).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn a_short_number_counts_only_where_the_reported_keys_appear() {
        for (text, keys, expected) in [
            ("K|17|NO|closed\nK|40|NO|late\n\nPage 2\nK|90|NO|late\nEND|2500|2497|3\n", "17 40", "90"),
            ("18,17,closed\n19,18,late\n501,500,late\n3,2500\n", "17 18 500", ""),
            ("\"a, b\",x\n\"17\",\"closed\"\n\n\"90\",\"late\"\n", "17", "90"),
            ("Report\n    17   closed\n\n  1900   late\n2500 records, 2 refused\n", "17", "1900"),
            ("Order 17 was refused.\nOrder 90 was refused.\nOrder count 2500\n", "17", "90"),
            ("1 refused\n2499 read\nERR|1|closed\n", "1", ""),
            ("17\n40\n2\n", "17 40", ""),
            (r#"{"id":5,"errors":[{"id":17,"line":18},{"why":"a, b","id":90,"line":91}],"n":2}"#, "17", "90"),
            ("<R><Id>5</Id><E><Id>17</Id><X/></E><E><Id>90</Id><At>91</At></E></R>", "17", "90"),
            (r#"{"account":{"id":7},"errors":[{"id":57}],"late":[{"id":90}]}"#, "57", "90"),
            ("K|17|NO|closed\n", "", ""),
        ] {
            for block_bytes in [64, 1 << 20] {
                assert_eq!(certain(text.as_bytes(), keys, block_bytes), expected, "{text}");
            }
        }
    }

    #[test]
    fn a_distinctive_word_counts_anywhere_unless_a_reason_quotes_it() {
        let text = "INV-1;duplicate of INV-9\nsee (INV-2), INV/2027/3. On 2027-01-04 101530 12.50 ref=123456789";
        assert_eq!(certain(text.as_bytes(), "INV-1", 1 << 20), "123456789 INV-2 INV/2027/3");
        assert_eq!(certain(b"INV-2;gel\xf6scht\n", "", 1 << 20), "INV-2");
        let utf16: Vec<_> = "\u{feff}id\nINV-2\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert_eq!(certain(&utf16, "", 1 << 20), "INV-2");
    }

    #[test]
    fn other_keys_in_the_record_of_a_reported_row_and_the_bounds_of_a_range_do_not_count() {
        for (text, expected) in [
            ("parent,id\nINV-2,INV-1,[bad\nINV-3,INV-4,late\n", "INV-3 INV-4"),
            (r#"{"errors":[{"row":{"parent":"INV-2"},"id":"INV-1"},{"id":"INV-4"}],"last_id":"INV-5"}"#, "INV-4"),
            (r#"{"errors":["INV-1","INV-2"],"late":["INV-4"]}"#, "INV-2 INV-4"),
            ("<R>\n<E>\n<Id>INV-1</Id>\n<Of>INV-2</Of>\n</E>\n<E><Id>INV-4</Id></E><First>INV-5</First></R>", "INV-4"),
            (r#"<R><E id="INV-1" of="INV-2"/><E id="INV-4"/></R>"#, "INV-4"),
        ] {
            assert_eq!(certain(text.as_bytes(), "INV-1", 1 << 20), expected, "{text}");
        }
    }

    #[test]
    fn the_search_keeps_a_bounded_number_of_words() {
        let mut search = MentionSearch::new(ReportedWords::default());
        let blocks = (0..).map(|block| (0..1000).map(|line| format!("A{block}-{line}\n")).collect::<Vec<_>>().concat());
        let searched = blocks.take_while(|block| {
            search.add(block.as_bytes());
            !search.is_full()
        });
        assert_eq!(searched.count(), MOST_UNREPORTED_WORDS / 1000);
    }
}
