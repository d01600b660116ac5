//! Comparisons in which an exact number takes part, or a number meets a text.

use std::cmp::Ordering;

use minijinja::value::ValueKind;
use minijinja::{Error, Value};

use crate::error::wrong;
use crate::number::{Number, as_text, exact, is_float, is_number, number_or_text, required};

/// The result of `==`, `!=`, `<`, `<=`, `>` or `>=`.
pub fn holds(left: &Value, operator: &str, right: &Value) -> Result<bool, Error> {
    let accepts = match operator {
        "==" => return equal(left, right),
        "!=" => return equal(left, right).map(|equal| !equal),
        "<" => Ordering::is_lt,
        "<=" => Ordering::is_le,
        ">" => Ordering::is_gt,
        _ => Ordering::is_ge,
    };
    ordered(left, right, accepts)
}

/// The result of `item in container`. None if the container is no list or map.
pub fn contains(container: &Value, item: &Value) -> Result<Option<bool>, Error> {
    match container.kind() {
        ValueKind::Map if Number::of(item).is_none() => Ok(None),
        ValueKind::Seq | ValueKind::Iterable | ValueKind::Map => Ok(Some(find(container, item)?.is_some())),
        _ => Ok(None),
    }
}

/// The item of a list, or the key of a map, that equals this one.
pub fn find(container: &Value, wanted: &Value) -> Result<Option<Value>, Error> {
    for item in container.try_iter()? {
        if equal(&item, wanted)? {
            return Ok(Some(item));
        }
    }
    Ok(None)
}

fn equal(left: &Value, right: &Value) -> Result<bool, Error> {
    if let Some((left, right)) = lists(left, right)? {
        return Ok(left.len() == right.len() && first_difference(&left, &right)?.is_none());
    }
    if left.kind() == ValueKind::Map && right.kind() == ValueKind::Map {
        let [own, others] = [left, right].map(|map| map.try_iter().map(Iterator::count));
        let mut same = own? == others?;
        for key in left.try_iter()? {
            same = same && equal(&left.get_item(&key)?, &right.get_item(&key)?)?;
        }
        return Ok(same);
    }
    let is_rounded = [(left, right), (right, left)].iter().any(|(one, other)| is_float(one) && exact(other).is_some());
    if is_numeric(left, right) && (is_rounded || exact(left).and(exact(right)).is_some()) {
        return by_value(left, right, Ordering::is_eq);
    }
    Ok(as_text(left) == as_text(right))
}

fn ordered(left: &Value, right: &Value, accepts: fn(Ordering) -> bool) -> Result<bool, Error> {
    if let Some((left, right)) = lists(left, right)? {
        return match first_difference(&left, &right)? {
            Some((left, right)) => ordered(left, right, accepts),
            None => Ok(accepts(left.len().cmp(&right.len()))),
        };
    }
    let has_number = is_number(left) || is_number(right);
    if has_number && (left.is_none() || right.is_none()) {
        // Jinja puts a missing value below every number. "It is not above zero" is true of it, but "it is below" is not.
        let missing = "the value is missing, so it cannot be compared with a number: test it with `is not none` first, or write `(value or 0)`";
        return if accepts(left.cmp(right)) { Err(wrong(missing)) } else { Ok(false) };
    }
    if is_numeric(left, right) && (has_number || exact(left).and(exact(right)).is_some()) {
        return by_value(left, right, accepts);
    }
    Ok(accepts(as_text(left).cmp(as_text(right))))
}

/// True if Jinja would order the two by their kind or their spelling, although one of them is a number.
fn is_numeric(left: &Value, right: &Value) -> bool {
    let needs_care = |one: &Value, other: &Value| {
        Number::of(one).is_some() || (one.kind() == ValueKind::Number && other.kind() == ValueKind::String)
    };
    needs_care(left, right) || needs_care(right, left)
}

/// Where neither is known to be a number, the comparison as texts must give the same result.
fn by_value(left: &Value, right: &Value, accepts: fn(Ordering) -> bool) -> Result<bool, Error> {
    let result = accepts(required(left)?.compare(required(right)?));
    let is_certain = is_number(left) || is_number(right) || result == accepts(as_text(left).cmp(as_text(right)));
    if is_certain { Ok(result) } else { Err(number_or_text()) }
}

type Items = Vec<Value>;

fn lists(left: &Value, right: &Value) -> Result<Option<(Items, Items)>, Error> {
    let is_list = |value: &Value| matches!(value.kind(), ValueKind::Seq | ValueKind::Iterable);
    if !is_list(left) || !is_list(right) || left.is_tuple() != right.is_tuple() {
        return Ok(None);
    }
    Ok(Some((left.try_iter()?.collect(), right.try_iter()?.collect())))
}

fn first_difference<'a>(left: &'a [Value], right: &'a [Value]) -> Result<Option<(&'a Value, &'a Value)>, Error> {
    for (left, right) in left.iter().zip(right) {
        if !equal(left, right)? {
            return Ok(Some((left, right)));
        }
    }
    Ok(None)
}
