//! Filters that format dates and times, and add days or the working days of the destination's calendar to them.

use minijinja::{Environment, Error, Value};
use waybill_guest::{Calendar, add_days, format_time};

use crate::error::wrong;
use crate::escape::text;
use crate::number::operand;

pub fn add(environment: &mut Environment<'_>, calendar: Calendar) {
    environment.add_filter("date", |value: &Value, format: &str| format_time(&text(value)?, format).map_err(wrong));
    environment
        .add_filter("add_days", |value: &Value, days: &Value| add_days(&text(value)?, whole(days)?).map_err(wrong));
    let for_test = calendar.clone();
    environment.add_test("working_day", move |value: &Value| for_test.is_working_day(&text(value)?).map_err(wrong));
    environment.add_filter("add_working_days", move |value: &Value, days: &Value| {
        calendar.add_working_days(&text(value)?, whole(days)?).map_err(wrong)
    });
}

/// The number of days may come from a column of any numeric type.
fn whole(days: &Value) -> Result<i16, Error> {
    let days = operand(days)?.units_at(0).and_then(|days| i16::try_from(days).ok());
    days.ok_or_else(|| wrong("the number of days must be a whole number of at most 32767"))
}
