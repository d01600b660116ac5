//! Filters that pass a value on if it is well formed, and fail the build if not. Each is also a test of the same name.
//!
//! No message quotes the value, because it is somebody's data. None says where to correct it either, because the value
//! can come from a row, a setting or the template itself.

use std::collections::BTreeMap;

use iban::{BaseIban, Iban, IbanLike as _, ParseIbanError};
use minijinja::value::ValueKind;
use minijinja::{Environment, Error, State, Value};
use regex_lite::Regex;

use crate::error::wrong;
use crate::escape::text;

/// Gives the value as it is to be written, or why it is wrong.
type Check = fn(&str) -> Result<String, &'static str>;

const CHECK_DIGITS: [(&str, Check); 4] = [("iban", iban), ("aba", aba), ("luhn", luhn), ("gs1", gs1)];

/// Gives why the value is wrong, if it is. An error is a fault of the template.
type Rule = fn(&mut State<'_, '_>, &str, &str) -> Result<Option<String>, Error>;

const RULES: [(&str, Rule); 2] = [("matches", matches), ("only", only)];

/// The patterns of a build, each compiled once.
#[derive(Default)]
struct Patterns(BTreeMap<String, Regex>);

pub fn add(environment: &mut Environment<'_>) {
    for (name, check) in CHECK_DIGITS {
        environment.add_filter(name, move |value: &Value| {
            let given = text(value)?;
            let checked = check(&given).map_err(|why| wrong(why.to_owned()))?;
            Ok::<_, Error>(if checked == given { value.clone() } else { checked.into() })
        });
        environment.add_test(name, move |value: &Value| text(value).map(|text| check(&text).is_ok()));
    }
    for (name, rule) in RULES {
        environment.add_filter(name, move |state: &mut State, value: &Value, argument: &str| {
            rule(state, &text(value)?, argument)?.map_or_else(|| Ok(value.clone()), |why| Err(wrong(why)))
        });
        environment.add_test(name, move |state: &mut State, value: &Value, argument: &str| {
            rule(state, &text(value)?, argument).map(|why| why.is_none() && value.kind() != ValueKind::None)
        });
    }
}

fn matches(state: &mut State<'_, '_>, text: &str, pattern: &str) -> Result<Option<String>, Error> {
    let is_match = with_pattern(state, format!(r"\A(?:{pattern})\z"), |whole| whole.is_match(text))?;
    Ok((!is_match).then(|| format!("the value does not match the pattern `{pattern}`")))
}

fn only(state: &mut State<'_, '_>, text: &str, characters: &str) -> Result<Option<String>, Error> {
    let other = with_pattern(state, format!("[^{characters}]"), |other| other.find(text))?;
    Ok(other.and_then(|found| found.as_str().chars().next()).map(|character| {
        format!(
            "the value has the character U+{:04X}, and only `{characters}` are allowed: take it out in the query, or with the setting \"replace\"",
            u32::from(character)
        )
    }))
}

fn with_pattern<T>(state: &mut State<'_, '_>, pattern: String, apply: impl FnOnce(&Regex) -> T) -> Result<T, Error> {
    let Patterns(patterns) = state.get_or_insert_extension_with(Patterns::default);
    if let Some(known) = patterns.get(&pattern) {
        return Ok(apply(known));
    }
    let compiled = Regex::new(&pattern).map_err(|error| wrong(format!("the pattern cannot be read: {error}")))?;
    Ok(apply(patterns.entry(pattern).or_insert(compiled)))
}

/// Takes the printed form too, with blanks and small letters, and gives the electronic one.
fn iban(text: &str) -> Result<String, &'static str> {
    let compact = text.replace(' ', "").to_ascii_uppercase();
    let base: BaseIban = compact.parse().map_err(|_| "the value is not an IBAN, or its check digits are wrong")?;
    match Iban::try_from(base) {
        Ok(iban) => Ok(iban.electronic_str().to_owned()),
        // A country can join the registry after this program was built.
        Err(ParseIbanError::UnknownCountry(_)) => Ok(compact),
        Err(_) => Err("the IBAN does not have the length and form of its country"),
    }
}

/// Zeros are never added: a number that lost its check digit can be another valid one after them.
fn aba(text: &str) -> Result<String, &'static str> {
    let digits =
        digits(text).filter(|digits| digits.len() == 9).ok_or("a routing number must have exactly 9 digits")?;
    let is_assigned =
        matches!(text.get(..2).and_then(|prefix| prefix.parse().ok()), Some(0..=12 | 21..=32 | 61..=72 | 80));
    if !is_assigned || digits.iter().all(|digit| *digit == 0) {
        return Err("no routing number begins with these digits");
    }
    checked(text, digits.iter().zip([1, 7, 3].iter().cycle()).map(|(digit, weight)| digit * weight).sum())
}

fn luhn(text: &str) -> Result<String, &'static str> {
    let digits = digits(text)
        .filter(|digits| digits.len() > 1)
        .ok_or("the value must have two or more digits, and nothing else")?;
    let weighted = digits.iter().zip([1, 2].iter().cycle()).map(|(digit, weight)| digit * weight);
    checked(text, weighted.map(|product| product / 10 + product % 10).sum())
}

/// GTIN, GLN, GSIN and SSCC.
fn gs1(text: &str) -> Result<String, &'static str> {
    let digits = digits(text).filter(|digits| matches!(digits.len(), 8 | 12..=14 | 17 | 18));
    let digits = digits.ok_or("a GS1 number must have 8, 12, 13, 14, 17 or 18 digits")?;
    checked(text, digits.iter().zip([1, 3].iter().cycle()).map(|(digit, weight)| digit * weight).sum())
}

/// From the check digit backwards. None if the text has anything but digits.
fn digits(text: &str) -> Option<Vec<u32>> {
    text.chars().rev().map(|character| character.to_digit(10)).collect()
}

fn checked(text: &str, sum: u32) -> Result<String, &'static str> {
    if sum.is_multiple_of(10) { Ok(text.to_owned()) } else { Err("the check digit is wrong") }
}
