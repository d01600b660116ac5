//! Texts with placeholders in a case: file names and the content of acknowledgments.
//!
//! The placeholders are those of a manifest ([`Placeholder`]), plus `{sha256}` for the digest of our file. A name may
//! have no other braces. In a text, other braces are literal, so that an acknowledgment can be JSON.

use std::fmt;

use waybill_remote::Names;
use waybill_rules::job::names::{Parts, Placeholder};

/// A parsed text whose placeholders are not yet filled in.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Template {
    text: String,
    pieces: Vec<Piece>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Piece {
    Text(String),
    Placeholder(Placeholder),
    Sha256,
}

impl Template {
    pub fn text(text: &str) -> Result<Self, String> {
        let mut pieces = Vec::new();
        let (mut literal, mut rest) = (String::new(), text);
        while let Some((before, after)) = rest.split_once('{') {
            literal.push_str(before);
            if let Some((word, behind)) = after.split_once('}').filter(|(word, _)| is_word(word)) {
                pieces.push(Piece::Text(std::mem::take(&mut literal)));
                pieces.push(Piece::named(word).ok_or_else(|| unknown(text, word))?);
                rest = behind;
            } else {
                literal.push('{');
                rest = after;
            }
        }
        literal.push_str(rest);
        pieces.push(Piece::Text(literal));
        Ok(Self { text: text.to_owned(), pieces })
    }

    /// Parses a text that must name exactly one file.
    pub fn name(text: &str) -> Result<Self, String> {
        let name = Self::text(text)?;
        let literal = |piece: &Piece| matches!(piece, Piece::Text(text) if text.contains(['*', '{', '}']));
        if name.pieces.iter().any(literal) {
            return Err(format!("{text:?} must name a single file, but has a `*` or a brace outside a placeholder"));
        }
        Ok(name)
    }

    /// Fills in the placeholders for one delivery.
    pub fn fill(&self, names: &Names, sha256: &str) -> String {
        let parts = Parts { key: &names.key, attempt: &names.attempt, final_name: &names.final_name };
        let filled = self.pieces.iter().map(|piece| match piece {
            Piece::Text(text) => text.as_str(),
            Piece::Placeholder(placeholder) => placeholder.stands_for(parts),
            Piece::Sha256 => sha256,
        });
        filled.collect()
    }
}

impl fmt::Display for Template {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl Piece {
    fn named(word: &str) -> Option<Self> {
        match word {
            "sha256" => Some(Self::Sha256),
            word => Placeholder::named(word).map(Self::Placeholder),
        }
    }
}

fn is_word(inside: &str) -> bool {
    !inside.is_empty() && inside.chars().all(|char| char.is_ascii_alphanumeric() || matches!(char, '.' | '_'))
}

fn unknown(text: &str, word: &str) -> String {
    format!(
        "{text:?} has an unknown placeholder {{{word}}}; the placeholders are {{key}}, {{attempt}}, {{final}}, {{final.stem}}, {{final.extension}}, {{final.name}}, {{final.name.stem}} and {{sha256}}"
    )
}

#[cfg(test)]
mod tests {
    use waybill_rules::job::contract::Contract;

    use super::*;

    fn filled(text: &str) -> String {
        let names = Names::mint(&Contract::default(), None, "out/a.csv", "k-1", "a-9").unwrap();
        Template::text(text).unwrap().fill(&names, "ab12")
    }

    #[test]
    fn plg_06_a_placeholder_means_what_it_means_in_a_manifest() {
        assert_eq!(filled("{key} {attempt} {sha256} {key}"), "k-1 a-9 ab12 k-1");
        assert_eq!(
            filled("{final} {final.stem}.ok {final.extension} {final.name} {final.name.stem}"),
            "out/a.csv out/a.ok csv a.csv a"
        );
    }

    #[test]
    fn plg_06_an_answer_in_json_keeps_its_braces() {
        assert_eq!(filled(r#"{"of": "{key}", "seen": {"at": {}}} * {"#), r#"{"of": "k-1", "seen": {"at": {}}} * {"#);
    }

    #[test]
    fn plg_06_what_no_placeholder_is_called_is_refused_and_a_name_is_one_file() {
        let why = Template::text("ok {kee}").unwrap_err();
        assert!(
            why.starts_with("\"ok {kee}\" has an unknown placeholder {kee}; the placeholders are {key}, "),
            "{why}"
        );
        for name in ["ack/*.txt", "ack/{key", "ack/{}.txt", "ack/key}.txt"] {
            assert!(Template::name(name).unwrap_err().contains("must name a single file"), "{name}");
        }
        assert_eq!(Template::name("ack/{final.name}.txt").unwrap().to_string(), "ack/{final.name}.txt");
    }
}
