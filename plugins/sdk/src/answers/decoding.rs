//! Makes text of the bytes that a reader points to.

use super::values::cleaned;
use super::{Escaping, Notation};

/// Unescapes a word. One with an escape that is unknown or cut off stays as it is written.
pub(super) fn text(bytes: &[u8], notation: Option<Notation>, escaping: Escaping) -> String {
    let written = String::from_utf8_lossy(bytes).into_owned();
    let word = match notation {
        Some(Notation::Json) if written.contains('\\') => {
            serde_json::from_str(&format!("\"{written}\"")).unwrap_or(written)
        }
        Some(Notation::Wrapped) => written.replace(['\r', '\n'], ""),
        Some(Notation::Json) | None => written,
    };
    cleaned(match escaping {
        Escaping::Xml if word.contains('&') => quick_xml::escape::unescape(&word).map(String::from).unwrap_or(word),
        Escaping::DoubledQuotes if word.contains('"') => word.replace("\"\"", "\""),
        Escaping::Plain | Escaping::Xml | Escaping::DoubledQuotes => word,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_word_is_unescaped_and_cleaned() {
        for (bytes, escaping, word) in [
            (&b" A&amp;lt;B &#228;&#xDF;"[..], Escaping::Xml, "A&lt;B äß"),
            (b"&own; &", Escaping::Xml, "&own; &"),
            (b"say \"\"no\"\"", Escaping::DoubledQuotes, "say \"no\""),
            ("für\0\x1b &amp;\r\nzwei\n".as_bytes(), Escaping::Plain, "für &amp; zwei"),
        ] {
            assert_eq!(text(bytes, None, escaping), word);
        }
        let json = br#"A\/1 \\n\"\u00e4\ud83d\ude00\r\n"#;
        assert_eq!(text(json, Some(Notation::Json), Escaping::Plain), "A/1 \\n\"ä😀");
        assert_eq!(text(br"cut \u00", Some(Notation::Json), Escaping::Plain), r"cut \u00");
        assert_eq!(text(b"1\r\n7", Some(Notation::Wrapped), Escaping::Plain), "17");
    }
}
