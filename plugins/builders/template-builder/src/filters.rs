//! Filters for exact numbers. None rounds.

use minijinja::value::{Kwargs, Rest, ValueOrKwargs};
use minijinja::{Environment, Error, Value};
use waybill_guest::table::Decimal;

use crate::error::wrong;
use crate::number::{Number, as_text, operand};

pub fn add(environment: &mut Environment<'_>) {
    for (name, why) in [
        ("float", "a float would lose digits: write `| decimal`, which is exact"),
        ("round", "a template does not round: round in the query, and write `| decimal(2)`"),
    ] {
        environment.add_filter(name, move |_: Rest<ValueOrKwargs>| Err::<Value, _>(wrong(why)));
    }
    environment.add_filter("int", |value: &Value| units(value, 0));
    environment.add_filter("units", units);
    environment.add_filter("from_units", |value: &Value, scale: u8| {
        Ok::<_, Error>(Number::computed(Decimal::new(units(value, 0)?, scale)))
    });
    environment.add_filter("decimal", decimal);
    environment.add_filter("sum", sum);
    environment.add_filter("count", count);
    environment.add_filter("length", count);
    environment.add_function("fail", |why: &str| Err::<Value, _>(wrong(why)));
}

pub fn units(value: &Value, scale: u8) -> Result<i128, Error> {
    operand(value)?
        .units_at(scale)
        .ok_or_else(|| wrong(format!("the value has more than {scale} decimals, or 38 digits: round it in the query")))
}

fn decimal(value: &Value, scale: Option<u8>) -> Result<Value, Error> {
    Ok(Number::computed(match scale {
        Some(scale) => Decimal::new(units(value, scale)?, scale),
        None => operand(value)?,
    }))
}

#[expect(clippy::needless_pass_by_value, reason = "the engine's signature")]
fn sum(items: &Value, column: Option<&str>, named: Kwargs) -> Result<Value, Error> {
    let (column, mut total) = (column.or(named.get("attribute")?), Decimal::default());
    named.assert_all_used()?;
    for item in each(items)? {
        let term = column.map_or(Ok(item.clone()), |column| item.get_attr(column))?;
        if !term.is_none() {
            total = total.checked_add(operand(&term)?).ok_or_else(|| wrong("the sum has more than 38 digits"))?;
        }
    }
    Ok(Number::computed(total))
}

fn count(items: &Value) -> Result<usize, Error> {
    Ok(each(items)?.count())
}

/// A misspelt name must not count as no rows.
fn each(items: &Value) -> Result<impl Iterator<Item = Value>, Error> {
    if items.is_undefined() { Err(wrong("there are no such rows: check the name")) } else { as_text(items).try_iter() }
}
