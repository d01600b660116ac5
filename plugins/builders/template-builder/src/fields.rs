//! Filters for fields of a limited or fixed width. Only `cut` shortens.

use std::sync::LazyLock;

use minijinja::value::{Rest, ValueOrKwargs};
use minijinja::{Environment, Error, State, Value};
use regex_lite::Regex;
use waybill_guest::table::Widths;

use crate::builtins;
use crate::error::wrong;
use crate::escape::{Format, text};
use crate::filters::units;

/// Finds a `%s` with a width.
static PADDING: LazyLock<Option<Regex>> = LazyLock::new(|| Regex::new(r"%(\([^)]*\))?[-+ #0]*[1-9][0-9.]*s").ok());

pub fn add(environment: &mut Environment<'_>, widths: Widths, format: &Format) {
    // Nobody finds a value of XML or JSON by its position.
    let has_positions = !matches!(format, Format::Xml | Format::Json);
    let padded = move |value: &Value, width: usize| {
        let text = fit(widths, value, width)?;
        if has_positions {
            widths.check(&text).map_err(wrong)?;
        }
        let spaces = " ".repeat(width - widths.of_text(&text));
        Ok::<_, Error>((text, spaces))
    };
    environment.add_filter("left", move |value: &Value, width: usize| {
        padded(value, width).map(|(text, spaces)| text + &spaces)
    });
    environment.add_filter("right", move |value: &Value, width: usize| {
        padded(value, width).map(|(text, spaces)| spaces + &text)
    });
    environment.add_filter("fit", move |value: &Value, width: usize| fit(widths, value, width));
    environment.add_filter("cut", move |value: &Value, width: usize| {
        text(value).map(|text| widths.cut(&text, width).to_owned())
    });
    environment.add_filter("zeros", move |value: &Value, width: usize| match units(value, 0)? {
        ..0 => Err(wrong("the number is negative: write its sign by itself, and use `abs`")),
        number => Ok(format!("{:0>width$}", fit(widths, &number.into(), width)?)),
    });
    if has_positions {
        environment.add_filter(builtins::exact_name("format"), move |state: &mut State, all: Rest<ValueOrKwargs>| {
            padding_format(state, widths, &all.into_values())
        });
    }
}

fn fit(widths: Widths, value: &Value, width: usize) -> Result<String, Error> {
    let text = text(value)?;
    match widths.of_text(&text) {
        _ if width > u16::MAX.into() => Err(wrong("a field can have at most 65535 characters")),
        length if length > width => {
            Err(wrong(format!("the value has {length} {}, but the field is {width} wide", widths.unit())))
        }
        _ => Ok(text),
    }
}

/// Jinja's `format` pads by bytes of UTF-8, but cuts by characters. It fails where that may not be what the partner counts.
fn padding_format(state: &mut State<'_, '_>, widths: Widths, arguments: &[Value]) -> Result<Value, Error> {
    let formatted = builtins::format(state, "format", arguments)?;
    let pattern = arguments.first().and_then(Value::as_str).unwrap_or_default();
    let miscounts = |field: regex_lite::Match<'_>| field.as_str().contains('.') || !widths.keeps_bytes_of_utf8();
    if formatted.as_str().is_some_and(|written| !written.is_ascii())
        && PADDING.as_ref().is_none_or(|padding| padding.find_iter(pattern).any(miscounts))
    {
        return Err(wrong(
            "`format` would miscount a character outside ASCII: use `cut`, and pad with `left` or `right`",
        ));
    }
    Ok(formatted)
}
