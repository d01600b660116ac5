//! Filters that format dates and times, and add days or the working days of the destination's calendar to them.

use std::sync::Arc;

use minijinja::value::Kwargs;
use minijinja::{Environment, Error, Value};
use waybill_guest::{Calendar, add_days, format_time};

use crate::error::wrong;
use crate::escape::text;
use crate::number::operand;
use crate::zones::Zones;

pub fn add(environment: &mut Environment<'_>, calendar: Calendar, zones: Zones) {
    let shared = Arc::new((calendar, zones));
    let own = Arc::clone(&shared);
    environment.add_filter("date", move |value: &Value, format: &str, named: Kwargs| {
        own.1.apply(&text(value)?, zone(&named)?, Some(format), |time| format_time(time, format))
    });
    let own = Arc::clone(&shared);
    environment.add_filter("add_days", move |value: &Value, days: &Value, named: Kwargs| {
        let days = whole(days)?;
        own.1.apply(&text(value)?, zone(&named)?, None, |time| add_days(time, days))
    });
    let own = Arc::clone(&shared);
    environment.add_test("working_day", move |value: &Value, named: Kwargs| {
        let (calendar, zones) = &*own;
        zones.apply(&text(value)?, zone(&named)?, None, |time| calendar.is_working_day(time))
    });
    environment.add_filter("add_working_days", move |value: &Value, days: &Value, named: Kwargs| {
        let ((calendar, zones), days) = (&*shared, whole(days)?);
        zones.apply(&text(value)?, zone(&named)?, None, |time| calendar.add_working_days(time, days))
    });
}

/// The argument `zone`, which is the only named one.
fn zone(named: &Kwargs) -> Result<Option<&str>, Error> {
    let zone = named.get("zone")?;
    named.assert_all_used().map(|()| zone)
}

/// The number of days may come from a column of any numeric type.
fn whole(days: &Value) -> Result<i16, Error> {
    let days = operand(days)?.units_at(0).and_then(|days| i16::try_from(days).ok());
    days.ok_or_else(|| wrong("the number of days must be a whole number of at most 32767"))
}
