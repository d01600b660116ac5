//! Paths, as the settings write them.

use waybill_guest::Failure;

use crate::{Field, List, invalid};

pub const ANY_NAME: &str = "*";

/// One name of a path, such as `errors` or `errors[0]`.
#[derive(Clone, Copy)]
pub struct Step<'a> {
    pub name: &'a str,
    /// Which of the elements with that name is meant, from 0. Without it, each of them is.
    pub index: Option<u64>,
}

impl<'a> Step<'a> {
    fn parse(text: &'a str) -> Option<Self> {
        let (name, index) = match text.split_once('[') {
            Some((name, rest)) => (name, Some(rest.strip_suffix(']')?.parse().ok()?)),
            None => (text, None),
        };
        let is_name = !(["", "..", "$"].contains(&name) || name.starts_with("$.") || name.contains(','));
        is_name.then_some(Self { name, index })
    }
}

pub struct FieldPath<'a> {
    /// The depth of the element at which the steps begin: the record, one around it, or 0 for the whole answer.
    pub level: usize,
    pub steps: Vec<Step<'a>>,
    /// The field is that element's name, as in an object whose names are our keys.
    pub is_name: bool,
}

impl<'a> FieldPath<'a> {
    /// `level` is the depth of the record.
    pub fn parse(field: &'a Field, level: usize, is_xml: bool) -> Result<Self, Failure> {
        let mut place = field.place.as_str();
        let mut level = if place.starts_with('/') { 0 } else { level };
        while let Some(rest) = place.strip_prefix("../") {
            level = level
                .checked_sub(1)
                .ok_or_else(|| invalid(field.setting, "leads out of the answer: remove a `../`"))?;
            place = rest;
        }
        let is_name = place == "#name";
        let steps = if is_name { Vec::new() } else { steps(field.setting, place, level, is_xml)? };
        Ok(Self { level, steps, is_name })
    }
}

pub fn list_path(list: &List, is_xml: bool) -> Result<Vec<Step<'_>>, Failure> {
    steps(list.setting, &list.place, 0, is_xml)
}

pub fn is_match(step: &str, name: &[u8], is_xml: bool) -> bool {
    let is_attribute = is_xml && name.starts_with(b"@");
    step.as_bytes() == name || (step == ANY_NAME && !is_attribute)
}

/// True if they differ at most in case, in one letter, or in the order of two neighbours.
pub fn is_similar(step: &str, name: &[u8]) -> bool {
    if step.len() < 4 || step.len().abs_diff(name.len()) > 1 {
        return false;
    }
    let same = step.bytes().zip(name).take_while(|(ours, theirs)| ours.eq_ignore_ascii_case(theirs)).count();
    match (step.as_bytes().split_at(same).1, name.split_at(same).1) {
        ([one, two, ours @ ..], [first, second, theirs @ ..]) if (one, two, ours) == (second, first, theirs) => true,
        (ours @ [_, our_rest @ ..], theirs @ [_, their_rest @ ..]) => {
            our_rest == their_rest || ours == their_rest || our_rest == theirs
        }
        _ => true,
    }
}

fn steps<'a>(setting: &str, place: &'a str, level: usize, is_xml: bool) -> Result<Vec<Step<'a>>, Failure> {
    let steps = place.strip_prefix('/').unwrap_or(place).split('/').filter(|step| *step != ".");
    let mut steps: Vec<_> = steps.map(Step::parse).collect::<Option<_>>().ok_or_else(|| {
        invalid(setting, "has no path: write names with a `/` between them, as in `report/errors` or `places[0]/row`")
    })?;
    if is_xml && place.contains(':') {
        return Err(invalid(setting, "has a namespace prefix: leave it out"));
    }
    // JSON's outermost values have no name.
    if level == 0 && (!is_xml || steps.is_empty()) {
        steps.insert(0, Step { name: ANY_NAME, index: None });
    }
    Ok(steps)
}
