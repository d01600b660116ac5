//! Writes text into XML so that a spreadsheet reads back the same characters.

/// Appends the text, for an element or an attribute.
///
/// A character that XML cannot hold is written as `_xHHHH_` (ECMA-376, `ST_Xstring`). So text that looks like such a code
/// gets its own underscore written that way.
pub fn escape(text: &str, xml: &mut String) {
    for (at, character) in text.char_indices() {
        match character {
            '&' => xml.push_str("&amp;"),
            '<' => xml.push_str("&lt;"),
            '>' => xml.push_str("&gt;"),
            '"' => xml.push_str("&quot;"),
            // An XML parser turns a bare carriage return into a line feed.
            '\r' => xml.push_str("&#13;"),
            '_' if text.get(at..).is_some_and(begins_with_code) => xml.push_str("_x005F_"),
            _ if needs_code(character) => xml.push_str(&format!("_x{:04X}_", u32::from(character))),
            _ => xml.push(character),
        }
    }
}

const fn needs_code(character: char) -> bool {
    matches!(character, '\0'..='\u{8}' | '\u{b}' | '\u{c}' | '\u{e}'..='\u{1f}' | '\u{fffe}' | '\u{ffff}')
}

/// The closing underscore can also be the first one of the next character's code.
fn begins_with_code(text: &str) -> bool {
    text.strip_prefix("_x").and_then(|rest| rest.split_at_checked(4)).is_some_and(|(digits, after)| {
        digits.bytes().all(|byte| byte.is_ascii_hexdigit()) && after.starts_with(|next| next == '_' || needs_code(next))
    })
}
