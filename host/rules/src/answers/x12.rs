//! X12's functional groups. Two kinds of document may have the same control number, so an acknowledgment names the kind
//! too, such as `SH` for ship notices and `IN` for invoices.

use std::collections::BTreeSet;

/// True for the code of a functional group (`GS01`).
pub fn is_functional_group(code: &str) -> bool {
    code.len() == 2 && code.bytes().all(|byte| byte.is_ascii_uppercase() || byte.is_ascii_digit())
}

/// The functional group that a template writes, if all its GS segments spell out the same one.
pub fn functional_group_in(template: &str) -> Option<&str> {
    let ends_segment = |one: char| one == '~' || one == '}' || one.is_control();
    let codes = template.match_indices("GS").filter_map(|(at, _)| {
        let (before, segment) = template.split_at(at);
        let code = segment.get(2..)?.strip_prefix(|one: char| one.is_ascii_punctuation() || one.is_ascii_control())?;
        let is_segment = before.trim_end_matches(' ').chars().next_back().is_none_or(ends_segment);
        is_segment.then(|| code.split(|one: char| !one.is_ascii_alphanumeric()).next().unwrap_or_default())
    });
    let mut codes: BTreeSet<_> = codes.collect();
    codes.pop_first().filter(|code| codes.is_empty() && is_functional_group(code))
}

/// Splits what the built-in reader reports of an AK1 segment, such as `SH*0017`, into the functional group and the
/// control number without its leading zeros.
pub fn split_functional_group(identifier: &str) -> Option<(String, String)> {
    let (code, rest) = identifier.split_at_checked(2)?;
    let number = rest.trim_start_matches(|one: char| !one.is_alphanumeric());
    // A separator that is a control character has been removed by now.
    let is_code = code.starts_with(|first: char| first.is_ascii_alphabetic());
    let is_number = !number.is_empty() && number.bytes().all(|byte| byte.is_ascii_digit());
    let significant = Some(number.trim_start_matches('0')).filter(|digits| !digits.is_empty()).unwrap_or("0");
    (is_code && is_number).then(|| (code.to_ascii_uppercase(), significant.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_template_has_a_functional_group_only_if_it_always_writes_the_same() {
        for (template, group) in [
            ("ISA*00~\nGS*SH*{{ sender }}~\nNTE*BAGS*12~", Some("SH")),
            ("ISA|00~GS|IN|A", Some("IN")),
            ("{% if a %}GS*SH*{% else %}GS*IN*{% endif %}", None),
            ("GS*{{ kind }}*A", None),
        ] {
            assert_eq!(functional_group_in(template), group, "{template}");
        }
    }

    #[test]
    fn an_acknowledged_group_is_split_from_its_number() {
        for identifier in ["SH*0017", "SH17"] {
            assert_eq!(split_functional_group(identifier), Some(("SH".to_owned(), "17".to_owned())));
        }
        assert_eq!([split_functional_group("1017"), split_functional_group("SH*A1")], [None, None]);
    }
}
