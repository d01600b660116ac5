//! An exact number as a template's value. Jinja has only whole numbers and floats, so it is an object of our own.
//!
//! It is written, joined and cut as the text that it came as. Whatever compares or computes takes its exact value.

use std::cmp::Ordering;
use std::fmt;
use std::sync::Arc;

use minijinja::value::{DynObject, Object, ObjectRepr, ValueKind};
use minijinja::{Error, Value};
use waybill_guest::table::Decimal;

use crate::error::wrong;

pub struct Number {
    /// A string. That of a computed number is marked safe, so that it gets no quotes in JSON.
    text: Value,
    /// None for infinity, NaN, and more than 38 digits.
    value: Option<Decimal>,
    /// It is a field like `12.50` in a file's column without a type, so it may be meant as text.
    pub may_be_text: bool,
}

impl Number {
    /// The value of a numeric column. `written` is `digits` after the setting `replace`.
    pub fn of_column(digits: &str, written: &str) -> Value {
        Value::from_object(Self { text: written.into(), value: Decimal::parse(digits), may_be_text: false })
    }

    /// The value of a column whose type is not known.
    pub fn or_text(field: &str, written: &str) -> Value {
        match field.contains('.').then(|| Decimal::parse(field)).flatten().filter(|value| value.has_decimals()) {
            None => written.into(),
            value => Value::from_object(Self { text: written.into(), value, may_be_text: true }),
        }
    }

    pub fn computed(value: Decimal) -> Value {
        let text = Value::from_safe_string(value.to_string());
        Value::from_object(Self { text, value: Some(value), may_be_text: false })
    }

    pub fn of(value: &Value) -> Option<&Self> {
        value.downcast_object_ref()
    }
}

impl Object for Number {
    fn repr(self: &Arc<Self>) -> ObjectRepr {
        ObjectRepr::Plain
    }

    /// A zero is refused before it gets here, wherever its truth would decide something.
    fn is_true(self: &Arc<Self>) -> bool {
        true
    }

    fn custom_cmp(self: &Arc<Self>, other: &DynObject) -> Option<Ordering> {
        let other = other.downcast_ref::<Self>()?;
        Some(match self.value.zip(other.value).filter(|_| !(self.may_be_text && other.may_be_text)) {
            Some((own, others)) => own.compare(others),
            None => self.text.cmp(&other.text),
        })
    }

    fn render(self: &Arc<Self>, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.text, formatter)
    }
}

impl fmt::Debug for Number {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.text.fmt(formatter)
    }
}

/// The value itself, or its text if it is an exact number.
pub fn as_text(value: &Value) -> &Value {
    Number::of(value).map_or(value, |number| &number.text)
}

/// True for every kind of number, but not for a field that may be meant as text.
pub fn is_number(value: &Value) -> bool {
    Number::of(value).map_or(value.kind() == ValueKind::Number, |number| !number.may_be_text)
}

/// What a number, or a text that reads as one, is worth.
pub fn exact(value: &Value) -> Option<Decimal> {
    match value.kind() {
        ValueKind::Number if value.is_integer() => Some(Decimal::new(value.clone().try_into().ok()?, 0)),
        ValueKind::Number => Decimal::of_float(value.clone().try_into().ok()?),
        ValueKind::String => Decimal::parse(value.as_str()?),
        _ => Number::of(value)?.value,
    }
}

pub fn required(value: &Value) -> Result<Decimal, Error> {
    exact(value).ok_or_else(|| match value.kind() {
        ValueKind::Undefined => wrong("there is no such value: check the name of the column or variable"),
        ValueKind::Number if is_float(value) => not_exact(),
        _ => wrong(
            "the value is missing, or is not a number of up to 38 digits: correct it in the query, or give a default with `(value or 0)`",
        ),
    })
}

/// As [`required`], for a number whose digits go into a result. A rounded float can have 15 digits by chance, so only a
/// short one, such as the `1.19` of a template, is trusted here.
pub fn operand(value: &Value) -> Result<Decimal, Error> {
    const MOST_DIGITS_OF_A_FLOAT: u32 = 8;
    let number = required(value)?;
    if is_float(value) && number.digits() > MOST_DIGITS_OF_A_FLOAT { Err(not_exact()) } else { Ok(number) }
}

pub fn is_float(value: &Value) -> bool {
    value.kind() == ValueKind::Number && !value.is_integer()
}

fn not_exact() -> Error {
    wrong("this number is not exact: write a long one as `\"1234567.89\" | decimal`, and `| decimal` before a division")
}

/// The failure where a field gives one result as a number, and another as text.
pub fn number_or_text() -> Error {
    wrong(
        "the result depends on whether this value is a number or a text, and its column has no type: write `| decimal` or `| string` after the value; to sort or group by the column, give it the type `decimal`",
    )
}

/// True for a zero that would count as true, only because it is an object.
pub fn is_zero(value: &Value) -> bool {
    Number::of(value).and_then(|number| number.value).is_some_and(Decimal::is_zero)
}

/// Fails for a zero. Templates ask `if row.amount` both for "it is there" and for "it is not zero", so either answer would
/// make somebody's file wrong.
pub fn refuse_zero(value: &Value) -> Result<(), Error> {
    if is_zero(value) { Err(zero_as_condition()) } else { Ok(()) }
}

pub fn zero_as_condition() -> Error {
    wrong("the number is zero, which could mean true or false here: write `!= 0` or `is not none` after it")
}
