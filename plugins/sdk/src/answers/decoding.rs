//! Makes text of the bytes that a reader points to.

use std::borrow::Cow;

use super::values::cleaned;
use super::{Escaping, Notation};

/// The characters of Windows-1252 from 0x80 to 0x9f. All its others are those of Unicode with the same number.
const WINDOWS_1252: &str = "€\u{81}‚ƒ„…†‡ˆ‰Š‹Œ\u{8d}Ž\u{8f}\u{90}‘’“”•–—˜™š›œ\u{9d}žŸ";

/// Decodes and unescapes a word.
pub(super) fn text(bytes: &[u8], notation: Option<Notation>, escaping: Escaping) -> String {
    let decoded =
        std::str::from_utf8(bytes).map_or_else(|_| bytes.iter().map(|byte| legacy(*byte)).collect(), Cow::Borrowed);
    let decoded = match notation {
        Some(Notation::Json) if decoded.contains('\\') => Cow::Owned(without_backslashes(&decoded)),
        Some(Notation::Wrapped) => Cow::Owned(decoded.replace(['\r', '\n'], "")),
        Some(Notation::Json) | None => decoded,
    };
    cleaned(match escaping {
        Escaping::Xml if decoded.contains('&') => without_entities(&decoded),
        Escaping::DoubledQuotes if decoded.contains('"') => decoded.replace("\"\"", "\""),
        Escaping::Plain | Escaping::Xml | Escaping::DoubledQuotes => decoded.into_owned(),
    })
}

fn legacy(byte: u8) -> char {
    byte.checked_sub(0x80).and_then(|index| WINDOWS_1252.chars().nth(index.into())).unwrap_or(byte.into())
}

/// Resolves JSON's escapes. A long reason may be cut within one, which then becomes U+FFFD.
fn without_backslashes(text: &str) -> String {
    let (mut characters, mut units) = (text.chars(), Vec::new());
    while let Some(mut character) = characters.next() {
        if character == '\\' {
            character = match characters.next() {
                Some('u') => {
                    let digits: String = characters.by_ref().take(4).collect();
                    units.push(u16::from_str_radix(&digits, 16).ok().filter(|_| digits.len() == 4).unwrap_or(0xfffd));
                    continue;
                }
                Some('b') => '\x08',
                Some('f') => '\x0c',
                Some('n') => '\n',
                Some('r') => '\r',
                Some('t') => '\t',
                other => other.unwrap_or(char::REPLACEMENT_CHARACTER),
            };
        }
        units.extend_from_slice(character.encode_utf16(&mut [0; 2]));
    }
    String::from_utf16_lossy(&units)
}

/// An entity that XML itself does not define stays as it is.
fn without_entities(text: &str) -> String {
    let mut pieces = text.split('&');
    let mut plain = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        let known = piece.split_once(';').and_then(|(name, rest)| Some((entity(name)?, rest)));
        let (character, rest) = known.unwrap_or(('&', piece));
        plain.push(character);
        plain.push_str(rest);
    }
    plain
}

fn entity(name: &str) -> Option<char> {
    let number = match name {
        "amp" => return Some('&'),
        "lt" => return Some('<'),
        "gt" => return Some('>'),
        "quot" => return Some('"'),
        "apos" => return Some('\''),
        _ => name.strip_prefix('#')?,
    };
    char::from_u32(number.strip_prefix('x').map_or_else(|| number.parse(), |hex| u32::from_str_radix(hex, 16)).ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_word_is_decoded_unescaped_and_cleaned() {
        for (bytes, escaping, word) in [
            (&b" A&amp;lt;B &#228;&#xDF; &own; &#0;& "[..], Escaping::Xml, "A&lt;B äß &own; &"),
            (b"say \"\"no\"\"", Escaping::DoubledQuotes, "say \"no\""),
            (b"\x80 5 f\xfcr \x9f", Escaping::Plain, "€ 5 für Ÿ"),
            ("für\0\x1b &amp;\r\nzwei\n".as_bytes(), Escaping::Plain, "für &amp; zwei"),
        ] {
            assert_eq!(text(bytes, None, escaping), word);
        }
        let json = br#"A\/1 \\n\"\u00e4\ud83d\ude00\r\n\u00"#;
        assert_eq!(text(json, Some(Notation::Json), Escaping::Plain), "A/1 \\n\"ä😀 \u{fffd}");
        assert_eq!(text(b"1\r\n7", Some(Notation::Wrapped), Escaping::Plain), "17");
    }
}
