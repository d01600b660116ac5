//! What Jinja's operators do with exact numbers. `program` makes a template ask here before each of them.

use std::collections::BTreeSet;

use minijinja::value::{Rest, ValueKind};
use minijinja::{Environment, Error, State, Value};
use waybill_guest::table::Decimal;

use crate::compare::{contains, find, holds};
use crate::error::wrong;
use crate::number::{
    Number, as_text, exact, is_number, is_zero, number_or_text, operand, refuse_zero, required, zero_as_condition,
};

// The names of these filters cannot be written after a `|`.

/// Takes the operands and the operator. Returns whether it has the result, then the operands from the last to the first.
/// The result stands in the place of the first operand.
pub const OPERATE: &str = "$operate";
/// Takes `a, b` and returns `b, a, b`, for a chain like `a < b < c`.
pub const KEEP_RIGHT: &str = "$keep_right";
/// Passes on a value whose truth is about to be asked.
pub const CONDITION: &str = "$condition";
/// Pass on the left side of an `and`, and its result. Each also takes a number that tells this `and` from others.
pub const BEFORE_AND: &str = "$before_and";
pub const AFTER_AND: &str = "$after_and";

/// The `and`s under way whose left side was zero. That is no fault if their right side is false too.
#[derive(Default)]
struct ZeroAnds(BTreeSet<u32>);

pub fn add(environment: &mut Environment<'_>) {
    environment.add_filter(OPERATE, operate);
    environment.add_filter(KEEP_RIGHT, |left: Value, right: Value| vec![right.clone(), left, right]);
    environment.add_filter(CONDITION, |value: Value| refuse_zero(&value).map(|()| value));
    environment.add_filter(BEFORE_AND, |state: &mut State, left: Value, and: u32| {
        if is_zero(&left) {
            state.get_or_insert_extension_with(ZeroAnds::default).0.insert(and);
        }
        left
    });
    environment.add_filter(AFTER_AND, |state: &mut State, result: Value, and: u32| {
        let was_zero = state.get_extension_mut::<ZeroAnds>().is_some_and(|ands| ands.0.remove(&and));
        if was_zero && result.is_true() { Err(zero_as_condition()) } else { Ok(result) }
    });
}

fn operate(arguments: Rest<Value>) -> Result<Vec<Value>, Error> {
    let mut operands = arguments.0;
    let operator = operands.pop().unwrap_or_default();
    let result = match (operator.as_str().unwrap_or_default(), operands.as_slice()) {
        // The engine's own message names what is undefined.
        (_, operands) if operands.iter().any(Value::is_undefined) => None,
        (operator @ ("==" | "!=" | "<" | "<=" | ">" | ">="), [left, right]) => {
            Some(holds(left, operator, right)?.into())
        }
        ("in", [item, container]) => contains(container, item)?.map(Value::from),
        ("[]", [container, key]) if Number::of(key).is_some() => item(container, key)?,
        ("-", [value]) if Number::of(value).is_some() => Some(computed(required(value)?.checked_neg(), TOO_LONG)?),
        (operator, [left, right]) => arithmetic(left, operator, right)?,
        _ => None,
    };
    let is_done = result.is_some();
    let mut operands: Vec<Value> = operands.iter().map(|value| as_text(value).clone()).collect();
    if let (Some(first), Some(result)) = (operands.first_mut(), result) {
        *first = result;
    }
    operands.push(is_done.into());
    operands.reverse();
    Ok(operands)
}

/// The value under the key of a map that equals the number, or at that place of a list.
fn item(container: &Value, number: &Value) -> Result<Option<Value>, Error> {
    let key = if container.kind() == ValueKind::Map {
        find(container, number)?
    } else {
        Some(required(number)?.units_at(0).ok_or_else(|| wrong("a list index must be a whole number"))?.into())
    };
    key.map(|key| as_text(container).get_item(&key)).transpose()
}

const TOO_LONG: &str = "the result has more than 38 digits: compute it in the query";
const NO_QUOTIENT: &str = "the divisor is zero, or the quotient has more than 38 digits and would have to be rounded: divide and round in the query, or divide whole `units` with //";

/// None if no exact number takes part, or if texts are joined.
fn arithmetic(left: &Value, operator: &str, right: &Value) -> Result<Option<Value>, Error> {
    let (operation, why): (fn(Decimal, Decimal) -> Option<Decimal>, _) = match operator {
        _ if Number::of(left).or(Number::of(right)).is_none() => return Ok(None),
        "+" => (Decimal::checked_add, TOO_LONG),
        "-" => (Decimal::checked_sub, TOO_LONG),
        "*" => (Decimal::checked_mul, TOO_LONG),
        "/" => (Decimal::checked_div, NO_QUOTIENT),
        "//" => (Decimal::checked_div_floor, NO_QUOTIENT),
        "%" => (Decimal::checked_rem, NO_QUOTIENT),
        "**" => {
            (Decimal::checked_pow, "the exponent must be whole and not negative, and the result may have 38 digits")
        }
        _ => return Ok(None),
    };
    if operator == "+" {
        let texts = || [left, right].into_iter().filter(|side| side.kind() == ValueKind::String);
        if texts().any(|text| exact(text).is_none()) {
            return Ok(None);
        } else if !is_number(left) && !is_number(right) {
            return Err(number_or_text());
        } else if texts().next().is_some() {
            return Err(wrong(
                "a number is added to a string of digits: write `~` to join them, or `| decimal` after the text to add them",
            ));
        }
    }
    computed(operation(operand(left)?, operand(right)?), why).map(Some)
}

fn computed(result: Option<Decimal>, why: &str) -> Result<Value, Error> {
    result.map(Number::computed).ok_or_else(|| wrong(why))
}
