//! Changes one value of a sample row. The new value keeps the old one's form, so that a builder is likely to accept it.

use std::ops::RangeInclusive;

use waybill_source::Value;

/// A marker replaces at most this many letters and digits, and a change is searched for by as many characters.
const MARKER_CHARACTERS: usize = 6;
/// A marker with fewer possible forms could be in a file by chance.
const FEWEST_MARKERS: usize = 2000;
/// Numbers that serve as markers begin here, above the counters of the largest test file.
const FIRST_NUMBER: usize = 70_000;

pub(super) struct Change {
    pub value: Value,
    /// The text, in lower case, that a file contains if it includes the new value.
    pub trace: String,
}

impl Change {
    /// A number may go into a control total, which then changes whether or not its row is written.
    pub fn may_be_summed(&self) -> bool {
        !matches!(&self.value, Value::Text(text) if text.chars().any(char::is_alphabetic))
    }
}

/// A value that only the row with this index has, among `rows` rows. Markers leave gaps for [`neighbours`].
pub(super) fn marker(value: &Value, index: usize, rows: usize) -> Option<Change> {
    let number = FIRST_NUMBER + 2 * index;
    let text = match value {
        Value::Integer(_) => {
            return Some(Change { value: Value::Integer(i64::try_from(number).ok()?), trace: number.to_string() });
        }
        // A builder may treat an empty text as it treats a null.
        Value::Text(text) if !text.trim().is_empty() => text,
        _ => return None,
    };
    let mut characters: Vec<char> = text.chars().collect();
    let places = characters.iter().enumerate().filter(|(_, one)| one.is_alphanumeric());
    let places: Vec<_> = places.map(|(at, one)| (at, alphabet(*one))).take(MARKER_CHARACTERS).collect();
    let forms: usize = places.iter().map(|(_, alphabet)| alphabet.clone().count()).product();
    if forms < FEWEST_MARKERS.max(6 * rows) {
        return Some(Change { value: Value::Text(format!("{text}{number}")), trace: number.to_string() });
    }
    // The first forms look like padding, as 000000 does.
    let mut rest = 2 * (forms * 2 / 7 + index);
    for (at, alphabet) in places.iter().rev() {
        let size = alphabet.clone().count();
        *characters.get_mut(*at)? = alphabet.clone().nth(rest % size)?;
        rest /= size;
    }
    let trace = characters.get(places.first()?.0..=places.last()?.0)?;
    Some(Change { trace: lower_case(trace), value: Value::Text(characters.iter().collect()) })
}

/// An amount whose digits a total is unlikely to repeat. A decimal keeps its fraction.
pub(super) fn large_amount(value: &Value) -> Option<Change> {
    const AMOUNT: i64 = 73_946;
    let value = match value {
        Value::Integer(_) => Value::Integer(AMOUNT),
        Value::Text(text) => Value::Text(format!("{AMOUNT}{}", text.trim_start_matches(|one| one != '.'))),
        _ => return None,
    };
    Some(Change { value, trace: AMOUNT.to_string() })
}

/// The smallest changes to the value's end and to its start, because a builder may cut off either. Neither gives a value
/// that `is_taken`, which a builder could merge with another row's.
pub(super) fn neighbours(value: &Value, is_taken: impl Fn(&Value) -> bool) -> Vec<Change> {
    match value {
        Value::Integer(number) => {
            // The steps grow, because a large sample may have every number of a long range.
            let steps = std::iter::successors(Some(1_i64), |step| step.checked_mul(2));
            let mut above = steps.map_while(|step| number.checked_add(step));
            let free = above.find(|one| !is_taken(&Value::Integer(*one)));
            Vec::from_iter(free.map(|free| Change { value: Value::Integer(free), trace: free.to_string() }))
        }
        Value::Text(text) => {
            let characters: Vec<char> = text.chars().collect();
            let is_changeable = |one: &char| one.is_alphanumeric();
            let mut places =
                vec![characters.iter().rposition(is_changeable), characters.iter().position(is_changeable)];
            places.dedup();
            places.into_iter().filter_map(|at| with_other_character(&characters, at?, &is_taken)).collect()
        }
        Value::Null | Value::Boolean(_) | Value::Float(_) | Value::Bytes(_) => Vec::new(),
    }
}

fn with_other_character(characters: &[char], at: usize, is_taken: impl Fn(&Value) -> bool) -> Option<Change> {
    let old = *characters.get(at)?;
    let later = alphabet(old).filter(|one| *one > old);
    let others = later.chain(alphabet(old).filter(|one| *one < old));
    let mut changes = others.filter_map(|new| {
        let mut changed = characters.to_vec();
        *changed.get_mut(at)? = new;
        let start = (at + 1).saturating_sub(MARKER_CHARACTERS);
        let trace = lower_case(changed.get(start..changed.len().min(start + MARKER_CHARACTERS))?);
        Some(Change { value: Value::Text(changed.into_iter().collect()), trace })
    });
    changes.find(|change| !is_taken(&change.value))
}

/// The characters that can replace this one. A hexadecimal digit stays one, so that a UUID stays valid.
const fn alphabet(character: char) -> RangeInclusive<char> {
    match character {
        '0'..='9' => '0'..='9',
        'A'..='F' => 'A'..='F',
        'G'..='Z' => 'G'..='Z',
        'a'..='f' => 'a'..='f',
        _ => 'g'..='z',
    }
}

fn lower_case(characters: &[char]) -> String {
    characters.iter().map(char::to_ascii_lowercase).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn text(text: &str) -> Value {
        Value::Text(text.to_owned())
    }

    #[test]
    fn each_of_many_rows_gets_its_own_marker_and_a_free_neighbour() {
        for value in [Value::Integer(7), text("P-1"), text("INV-2027-0001"), text("00417"), text("日本語の名前")]
        {
            let markers: Vec<_> = (0..5000).map(|index| marker(&value, index, 5000).unwrap()).collect();
            assert_eq!(markers.iter().map(|one| &one.trace).collect::<BTreeSet<_>>().len(), 5000, "{value:?}");
            let free = neighbours(&markers[9].value, |value| markers.iter().any(|one| one.value == *value));
            assert!(!free.is_empty(), "{value:?}");
        }
    }

    #[test]
    fn a_uuid_stays_a_uuid() {
        let value = text("0b6e6a52-6d3f-4a8e-9d0c-3f6d1c9a00ff");
        let changes = neighbours(&value, |_| false).into_iter().chain(marker(&value, 3, 5000));
        let parsed = changes.map(|change| matches!(change.value, Value::Text(id) if id.parse::<uuid::Uuid>().is_ok()));
        assert_eq!(parsed.collect::<Vec<_>>(), [true; 3]);
    }

    #[test]
    fn a_missing_value_stays_missing() {
        for value in [Value::Null, text(""), text(" ")] {
            assert!(marker(&value, 0, 1).is_none() && neighbours(&value, |_| false).is_empty(), "{value:?}");
        }
    }
}
