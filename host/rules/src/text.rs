//! Decodes text files as editors save them, and points out characters that only look like plain ones.

use std::borrow::Cow;
use std::io;
use std::time::Duration;

use encoding_rs::UTF_8;

/// The error for bytes that are not valid text.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {what}")]
pub struct NotText {
    /// Counted from 1.
    pub line: usize,
    /// It quotes nothing from the file, which may be a credential.
    pub what: &'static str,
}

/// Reads UTF-8, or UTF-16 with its byte order mark, and drops the mark. Any other byte becomes U+FFFD.
pub fn from_utf8_or_marked(bytes: &[u8]) -> Cow<'_, str> {
    UTF_8.decode(bytes).0
}

/// Like [`from_utf8_or_marked`], but it refuses other bytes, and a NUL.
pub fn decode(bytes: &[u8]) -> Result<String, NotText> {
    let (text, encoding, is_invalid) = UTF_8.decode(bytes);
    match text.split_once(char::REPLACEMENT_CHARACTER).filter(|_| is_invalid) {
        Some((before, _)) if encoding == UTF_8 => Err(fault(
            before,
            "it has a byte that is not UTF-8, such as an accent in a Windows code page; save the file as UTF-8",
        )),
        Some((before, _)) => Err(fault(before, "it starts as UTF-16 but is not valid UTF-16; save the file as UTF-8")),
        None => refuse_nul(&text).map(|()| text.into_owned()),
    }
}

pub(crate) fn refuse_nul(text: &str) -> Result<(), NotText> {
    const NUL: &str = "it has a NUL, as UTF-16 without a byte order mark does; save the file as UTF-8";
    text.split_once('\0').map_or(Ok(()), |(before, _)| Err(fault(before, NUL)))
}

/// As [`decode`], for `fs::read(path).and_then(…)`.
pub fn from_file(bytes: impl AsRef<[u8]>) -> io::Result<String> {
    decode(bytes.as_ref()).map_err(|fault| io::Error::new(io::ErrorKind::InvalidData, fault))
}

/// Reads a file of settings up to a size limit, for `File::open(path).and_then(…)`. A wrong path may lead to a huge or
/// endless file.
pub fn bounded(file: impl io::Read) -> io::Result<Vec<u8>> {
    const MOST_BYTES: u64 = 1 << 20;
    let (mut file, mut bytes) = (file.take(MOST_BYTES + 1), Vec::new());
    io::Read::read_to_end(&mut file, &mut bytes)?;
    if file.limit() == 0 {
        Err(io::Error::new(io::ErrorKind::FileTooLarge, "it has more than 1 MiB"))
    } else {
        Ok(bytes)
    }
}

fn fault(before: &str, what: &'static str) -> NotText {
    NotText { line: before.matches('\n').count() + 1, what }
}

/// A hint to add to a parser's error about the line at this offset. It is empty if the line has no look-alike
/// character.
pub fn look_alike_hint(text: &str, offset: usize) -> String {
    let number = text.get(..offset).unwrap_or_default().matches('\n').count();
    let line = text.lines().nth(number).unwrap_or_default();
    let found = line.chars().zip(1..).find_map(|(character, column)| Some((look_alike(character)?, column)));
    found.map_or_default(|(what, column)| format!("; column {column} has {what}"))
}

/// Names a character that word processors and web pages put in the place of a plain one.
pub fn look_alike(character: char) -> Option<String> {
    let (name, fix) = match character {
        '\u{2018}'..='\u{201f}' | '«' | '»' => ("a typographic quote", "type a straight one"),
        '\u{2010}'..='\u{2015}' | '\u{2212}' => ("a typographic dash", "type a hyphen"),
        '\u{a0}' | '\u{202f}' => ("a no-break space", "remove it, or type a plain one"),
        '\u{2000}'..='\u{200a}' | '\u{3000}' => ("a typographic space", "remove it, or type a plain one"),
        '\u{feff}' => ("a byte order mark", "remove it"),
        '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2060}' => {
            ("an invisible character", "remove it")
        }
        _ => return None,
    };
    Some(format!("{name} (U+{:04X}): {fix}", u32::from(character)))
}

/// Formats a number like `1,234,567`.
pub fn grouped(number: u64) -> String {
    if number < 1000 { number.to_string() } else { format!("{},{:03}", grouped(number / 1000), number % 1000) }
}

/// Formats a count like `1 time` or `2,000 times`.
pub fn counted(count: impl Into<u64>, one: &str) -> String {
    match count.into() {
        1 => format!("1 {one}"),
        count => format!("{} {one}s", grouped(count)),
    }
}

/// Formats a length of time in its largest whole unit, like `2 days` or `90 seconds`.
pub fn period(period: Duration) -> String {
    let seconds = period.as_secs();
    let units = [(86_400, "day"), (3_600, "hour"), (60, "minute")];
    let fitting = units.into_iter().find(|(length, _)| seconds >= *length && seconds.is_multiple_of(*length));
    let (length, unit) = fitting.unwrap_or((1, "second"));
    counted(seconds / length, unit)
}
