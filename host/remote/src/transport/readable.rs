//! Turns a server's file names and replies into text that can be recorded.

use std::borrow::Cow;

use percent_encoding::percent_decode;

/// Begins a part of a name that is escaped, and that a transport must send as the bytes that it stands for. No real name has
/// this character.
pub(crate) const RAW: char = '\0';

/// The name itself, or an escaped spelling of a name that is not UTF-8.
pub(crate) fn readable(name: &[u8]) -> Cow<'_, str> {
    if let Ok(text) = std::str::from_utf8(name) {
        return Cow::Borrowed(text);
    }
    let mut text = String::new();
    for chunk in name.utf8_chunks() {
        text.push_str(&chunk.valid().replace('%', "%25"));
        for byte in chunk.invalid() {
            text.push_str(&format!("%{byte:02X}"));
        }
    }
    Cow::Owned(text)
}

/// Marks each part of a name that [`readable`] may have escaped with [`RAW`]. Returns `None` if there is none.
pub(crate) fn raw_name(listed: &str) -> Option<String> {
    let mark = |part: &str| {
        let bytes: Vec<_> = percent_decode(part.as_bytes()).collect();
        let is_escaped = matches!(readable(&bytes), Cow::Owned(escaped) if escaped == part);
        is_escaped.then_some(RAW).into_iter().chain(part.chars()).collect::<String>()
    };
    Some(listed.split('/').map(mark).collect::<Vec<_>>().join("/")).filter(|marked| marked != listed)
}

/// The bytes that a name or path has on the server.
pub(crate) fn on_the_wire(path: &str) -> Cow<'_, [u8]> {
    if !path.contains(RAW) {
        return Cow::Borrowed(path.as_bytes());
    }
    let bytes = |part: &str| -> Vec<u8> {
        part.strip_prefix(RAW).map_or_else(|| part.into(), |escaped| percent_decode(escaped.as_bytes()).collect())
    };
    Cow::Owned(path.split('/').map(bytes).collect::<Vec<_>>().join(&b'/'))
}

/// Shortens a text from the server and puts it on one line, for an error message.
pub(crate) fn excerpt(text: &str) -> String {
    const MAX_CHARS: usize = 300;
    text.chars().take(MAX_CHARS).map(|c| if c.is_control() { ' ' } else { c }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_that_is_not_utf_8_is_escaped_and_no_other() {
        assert_eq!(readable("größe 100%.csv".as_bytes()), "größe 100%.csv");
        assert_eq!(readable(b"100% gr\xf6\xdfe.csv"), "100%25 gr%F6%DFe.csv");
        assert_eq!(*on_the_wire(&raw_name("5%41/100%25 gr%F6%DFe.csv").unwrap()), *b"5%41/100% gr\xf6\xdfe.csv");
        assert_eq!([raw_name("out/a%20b 100%.csv"), raw_name("..%2F%FF")], [None, None]);
    }
}
