//! Jinja's own filters and tests, for exact numbers.
//!
//! A filter keeps its name, and `program` sends its calls to a wrapper of another name, which can then call the original.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use minijinja::value::{Rest, ValueKind, ValueOrKwargs};
use minijinja::{Environment, Error, State, Value, tests};
use waybill_guest::table::Decimal;

use crate::compare::{contains, holds};
use crate::error::wrong;
use crate::number::{Number, as_text, exact, is_number, refuse_zero, required};
use crate::sorting;

/// Gets the original filter's name, and the arguments with the filtered value first.
type Wrapper = fn(&mut State<'_, '_>, &str, &[Value]) -> Result<Value, Error>;

const WRAPPERS: [(&str, Wrapper); 8] = [
    (
        "batch capitalize e escape first indent last lines list lower replace reverse slice split string trim upper",
        on_text,
    ),
    ("join", join),
    ("format", format),
    ("abs", absolute),
    ("bool d default", on_truth),
    ("reject rejectattr select selectattr", select),
    ("map", map),
    ("dictsort groupby max min sort unique", sorting::by_value),
];

const COMPARISONS: [(&str, &str); 6] = [
    ("==", "== eq equalto"),
    ("!=", "!= ne"),
    ("<", "< lt lessthan"),
    ("<=", "<= le"),
    (">", "> gt greaterthan"),
    (">=", ">= ge"),
];

/// The test that `select` and its like apply if they are given none.
const IS_TRUE: &str = "$true";

/// The name of a filter's wrapper, or its own if it needs none.
pub fn exact_name(filter: &str) -> &str {
    static NAMES: LazyLock<BTreeMap<&str, String>> = LazyLock::new(|| {
        WRAPPERS.iter().flat_map(|(names, _)| names.split(' ')).map(|name| (name, format!("${name}"))).collect()
    });
    NAMES.get(filter).map_or(filter, String::as_str)
}

pub fn add(environment: &mut Environment<'_>) {
    for (names, wrapper) in WRAPPERS {
        for name in names.split(' ') {
            environment.add_filter(exact_name(name), move |state: &mut State, arguments: Rest<ValueOrKwargs>| {
                wrapper(state, name, &arguments.into_values())
            });
        }
    }
    for (operator, names) in COMPARISONS {
        for name in names.split(' ') {
            environment.add_test(name, move |left: &Value, right: &Value| holds(left, operator, right));
        }
    }
    environment.add_test("in", |state: &State, item: &Value, container: &Value| {
        contains(container, item)?.map_or_else(|| tests::is_in(state, as_text(item), as_text(container)), Ok)
    });
    environment.add_test(IS_TRUE, |value: &Value| refuse_zero(value).map(|()| value.is_true()));
    environment.add_test("number", |value: &Value| is_number(value) || tests::is_number(value));
    environment.add_test("string", |value: &Value| !is_number(value) && tests::is_string(as_text(value)));
    for name in ["integer", "int"] {
        environment.add_test(name, |value: &Value| match Number::of(value) {
            Some(_) => exact(value).is_some_and(|number| !number.has_decimals()),
            None => value.is_integer(),
        });
    }
    for name in ["safe", "escaped"] {
        environment.add_test(name, |value: &Value| as_text(value).is_safe());
    }
    environment.add_test("sameas", |left: &Value, right: &Value| tests::is_sameas(as_text(left), as_text(right)));
    environment.add_test("even", |value: &Value| leaves(value, &2.into(), 0, || Ok(tests::is_even(value.clone()))));
    environment.add_test("odd", |value: &Value| leaves(value, &2.into(), 1, || Ok(tests::is_odd(value.clone()))));
    environment.add_test("divisibleby", |value: &Value, divisor: &Value| {
        leaves(value, divisor, 0, || Ok(tests::is_divisibleby(value, divisor)))
    });
}

/// Whether a division leaves this remainder. `otherwise` answers for what is no number.
fn leaves(
    value: &Value,
    divisor: &Value,
    remainder: i128,
    otherwise: impl FnOnce() -> Result<bool, Error>,
) -> Result<bool, Error> {
    if Number::of(value).is_none() && exact(value).is_none() {
        return otherwise();
    }
    let left = required(value)?.checked_rem(required(divisor)?);
    let left = left.ok_or_else(|| wrong("the divisor is zero, or the numbers need more than 38 digits"))?;
    Ok(left.compare(Decimal::new(remainder, 0)).is_eq())
}

fn texts(values: impl IntoIterator<Item = Value>) -> Vec<Value> {
    values.into_iter().map(|value| as_text(&value).clone()).collect()
}

fn on_text(state: &mut State<'_, '_>, name: &str, arguments: &[Value]) -> Result<Value, Error> {
    state.apply_filter(name, &texts(arguments.to_vec()))
}

fn join(state: &mut State<'_, '_>, name: &str, arguments: &[Value]) -> Result<Value, Error> {
    let mut arguments = arguments.to_vec();
    if let Some(items) = arguments.first_mut().filter(|items| items.kind() == ValueKind::Seq) {
        *items = texts(items.try_iter()?).into();
    }
    on_text(state, name, &arguments)
}

/// `%s` takes the number's text. `%d` and `%f` refuse a text, and would go by way of floating point.
pub fn format(state: &mut State<'_, '_>, name: &str, arguments: &[Value]) -> Result<Value, Error> {
    let has_number = arguments.iter().any(|argument| Number::of(argument).is_some());
    on_text(state, name, arguments).map_err(|error| {
        if has_number {
            wrong("this format does not fit an exact number: write `%s` for it, and shape it with `decimal(2)`, `units(2)` or `zeros(10)`")
        } else {
            error
        }
    })
}

fn absolute(state: &mut State<'_, '_>, name: &str, arguments: &[Value]) -> Result<Value, Error> {
    match arguments {
        [value] if value.kind() != ValueKind::Number => required(value)?
            .checked_abs()
            .map(Number::computed)
            .ok_or_else(|| wrong("the result has more than 38 digits")),
        _ => state.apply_filter(name, arguments),
    }
}

/// `bool` asks a value's truth, and so does `default` if its second argument is true.
fn on_truth(state: &mut State<'_, '_>, name: &str, arguments: &[Value]) -> Result<Value, Error> {
    match arguments {
        [value] if name == "bool" => refuse_zero(value)?,
        [value, default, lax] if lax.is_true() && !exact(default).is_some_and(Decimal::is_zero) => refuse_zero(value)?,
        _ => {}
    }
    state.apply_filter(name, arguments)
}

fn select(state: &mut State<'_, '_>, name: &str, arguments: &[Value]) -> Result<Value, Error> {
    let mut arguments = arguments.to_vec();
    if arguments.len() == 1 + usize::from(name.ends_with("attr")) {
        arguments.push(IS_TRUE.into());
    }
    state.apply_filter(name, &arguments)
}

fn map(state: &mut State<'_, '_>, name: &str, arguments: &[Value]) -> Result<Value, Error> {
    let mut arguments = arguments.to_vec();
    if let Some(filter) = arguments.get_mut(1)
        && let Some(exact) = filter.as_str().map(|filter| Value::from(exact_name(filter)))
    {
        *filter = exact;
    }
    state.apply_filter(name, &arguments)
}
