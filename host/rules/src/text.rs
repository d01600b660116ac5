//! Decodes text files as editors save them, and points out characters that only look like plain ones.

use std::io;

/// The error for bytes that are not valid text.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {what}")]
pub struct NotText {
    /// Counted from 1.
    pub line: usize,
    /// It quotes nothing from the file, which may be a credential.
    pub what: &'static str,
}

/// UTF-8, or UTF-16 with its byte order mark. The mark stays in the text.
pub fn decode(bytes: Vec<u8>) -> Result<String, NotText> {
    let text = match bytes.as_slice() {
        [0xff, 0xfe, ..] => utf16(&bytes, u16::from_le_bytes)?,
        [0xfe, 0xff, ..] => utf16(&bytes, u16::from_be_bytes)?,
        _ => String::from_utf8(bytes).map_err(|error| {
            let before = error.as_bytes().utf8_chunks().next().map_or("", |chunk| chunk.valid());
            fault(
                before,
                "it has a byte that is not UTF-8, such as an accent in a Windows code page; save the file as UTF-8",
            )
        })?,
    };
    match text.split_once('\0') {
        Some((before, _)) => {
            Err(fault(before, "it has a NUL, as UTF-16 without a byte order mark does; save the file as UTF-8"))
        }
        None => Ok(text),
    }
}

/// As [`decode`], without the mark, for `fs::read(path).and_then(…)`.
pub fn from_file(bytes: Vec<u8>) -> io::Result<String> {
    let text = decode(bytes).map_err(|fault| io::Error::new(io::ErrorKind::InvalidData, fault))?;
    Ok(text.trim_start_matches('\u{feff}').to_owned())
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

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, NotText> {
    const BROKEN: &str = "it starts as UTF-16 but is not valid UTF-16; save the file as UTF-8";
    let ((pairs, rest), mut text) = (bytes.as_chunks(), String::new());
    for character in char::decode_utf16(pairs.iter().copied().map(unit)) {
        text.push(character.map_err(|_| fault(&text, BROKEN))?);
    }
    if rest.is_empty() { Ok(text) } else { Err(fault(&text, BROKEN)) }
}

fn fault(before: &str, what: &'static str) -> NotText {
    NotText { line: before.matches('\n').count() + 1, what }
}

/// A hint to add to a parser's error about the line at this offset. It is empty if the line has no look-alike
/// character.
pub fn look_alike_hint(text: &str, offset: usize) -> String {
    let number = text.get(..offset).unwrap_or_default().matches('\n').count();
    let line = text.strip_prefix('\u{feff}').unwrap_or(text).lines().nth(number).unwrap_or_default();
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
