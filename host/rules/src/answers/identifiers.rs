//! Finds our identifiers in a partner's text when the partner has not repeated them exactly.

use std::collections::BTreeSet;

use uuid::Uuid;

use super::MOST_WORD_BYTES;

/// Shorter words and numbers, such as codes, amounts and dates, could equal one of our identifiers by chance.
pub(super) const SHORTEST_WORD: usize = 4;
pub(super) const SHORTEST_NUMBER: usize = 9;
/// What banks write around an identifier, as in `EREF+INV-7`.
const SEPARATORS: &str = "+:;,=#()'\"";

/// The tags that German banks write directly after the previous value, as in `EREF+INV-7SVWZ+Return`.
const TAGS: &str = "EREF KREF MREF CRED DEBT COAM OAMT SVWZ ABWA ABWE PURP IBAN BIC";

/// True if a word is unlikely to equal one of our identifiers by chance.
pub fn is_distinctive(word: &str) -> bool {
    let shortest = if word.bytes().all(|byte| byte.is_ascii_digit()) { SHORTEST_NUMBER } else { SHORTEST_WORD };
    (shortest..=MOST_WORD_BYTES).contains(&word.len())
}

/// Restores a UUID whose hyphens were removed so that it fits a field.
pub fn with_hyphens(word: &str) -> Option<String> {
    let uuid = Some(word).filter(|word| word.len() == 32).and_then(|word| Uuid::try_parse(word).ok())?;
    let text = uuid.hyphenated().to_string();
    Some(if word.bytes().any(|byte| byte.is_ascii_uppercase()) { text.to_ascii_uppercase() } else { text })
}

/// What someone may have meant by a word: the same in another case, with other leading zeros, or without the blanks or
/// decimals that a spreadsheet adds. None of these counts as the word itself.
pub fn likely_spellings(word: &str) -> BTreeSet<String> {
    const LONGEST_NUMBER: usize = 20;
    let bare = word.trim().trim_start_matches('\'');
    let bare = bare
        .split_once('.')
        .filter(|(_, decimals)| decimals.bytes().all(|byte| byte == b'0'))
        .map_or(bare, |(whole, _)| whole);
    let mut all = BTreeSet::new();
    for cased in [bare.to_owned(), bare.to_lowercase(), bare.to_uppercase()] {
        all.extend(with_hyphens(&cased));
        all.insert(cased);
    }
    if bare.bytes().all(|byte| byte.is_ascii_digit()) {
        let digits = bare.trim_start_matches('0');
        all.extend((digits.len()..=LONGEST_NUMBER).map(|width| format!("{digits:0>width$}")));
    }
    all.retain(|other| other != word && !other.is_empty());
    all
}

/// The identifiers that the lines of a bank's free text may quote. Each has a digit. The bank may have written it in
/// capitals, or across two lines.
pub fn mentioned_in(lines: &[String]) -> BTreeSet<String> {
    let joined = lines.iter().cloned().chain(lines.windows(2).map(<[String]>::concat)).collect::<Vec<_>>().join(" ");
    let tags = TAGS.split(' ').flat_map(|tag| [format!("{tag}+"), format!("{tag}:")]);
    let text = tags.fold(joined, |text, tag| text.replace(&tag, " "));
    let words = text.split_whitespace().flat_map(|word| word.split(|one| SEPARATORS.contains(one)).chain([word]));
    words
        .flat_map(|word| word.split('/').chain([word]))
        .map(|word| word.trim_matches(|one: char| !one.is_alphanumeric()))
        .filter(|word| word.len() <= MOST_WORD_BYTES && word.bytes().any(|byte| byte.is_ascii_digit()))
        .flat_map(|word| [word.to_owned(), word.to_lowercase()])
        .flat_map(|word| with_hyphens(&word).into_iter().chain([word]))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_likely_spelling_differs_only_in_case_zeros_or_blanks() {
        for (typed, meant) in
            [("417", "000417"), ("0417", "417"), ("417.0", "417"), ("inv-7 ", "INV-7"), ("R-A1", "r-a1")]
        {
            assert!(likely_spellings(typed).contains(meant), "{typed}");
        }
        assert!(!likely_spellings("417.5").contains("417") && !likely_spellings("417").contains("417"));
    }

    #[test]
    fn an_identifier_is_found_between_a_banks_marks() {
        let mentioned = |text: &str| mentioned_in(&text.lines().map(str::to_owned).collect::<Vec<_>>());
        for (text, id) in [
            ("RUECKUEBERWEISUNG EREF+INV-2027-0002 AC04", "INV-2027-0002"),
            ("/EREF/INV-7/REMI/closed", "INV-7"),
            ("Return of INV/2027/7.", "INV/2027/7"),
            ("RETURN (EMP-77A)", "emp-77a"),
            ("Return EREF+GS-2027\n-703 Goods", "GS-2027-703"),
            ("EREF+GS-2027-703SVWZ+Retoure", "GS-2027-703"),
            ("EREF:0B6E6A526D3F4A8E9D0C3F6D1C9A00F1", "0b6e6a52-6d3f-4a8e-9d0c-3f6d1c9a00f1"),
        ] {
            assert!(mentioned(text).contains(id), "{text}");
        }
        assert!(mentioned("Thank you").is_empty());
        assert!(!mentioned("INV-70").contains("INV-7"));
    }
}
