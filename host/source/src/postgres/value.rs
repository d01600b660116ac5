//! Converts PostgreSQL's binary values for plugins. A column of an unsupported type is refused before any row is read.

use time::macros::datetime;
use time::{Duration, PrimitiveDateTime, UtcOffset};
use tokio_postgres::types::{FromSql, Kind, Type};

use crate::Value;
use crate::batch::{Batch, Case};
use crate::notation::{clock, date, instant, padded, widened};

/// How a column's values are read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Decoder {
    Boolean,
    Int2,
    Int4,
    Int8,
    Oid,
    Float4,
    Float8,
    Numeric,
    Text,
    Bytes,
    Json,
    Jsonb,
    Uuid,
    Date,
    Time,
    TimeTz,
    Timestamp,
    TimestampTz,
}

impl Decoder {
    /// Returns `None` for an unsupported type.
    pub fn of(info: &Type) -> Option<Self> {
        match info.kind() {
            Kind::Enum(_) => return Some(Self::Text),
            Kind::Domain(inner) => return Self::of(inner),
            _ => {}
        }
        Some(match info.name().to_uppercase().as_str() {
            "BOOL" => Self::Boolean,
            "INT2" => Self::Int2,
            "INT4" => Self::Int4,
            "INT8" => Self::Int8,
            "OID" => Self::Oid,
            "FLOAT4" => Self::Float4,
            "FLOAT8" => Self::Float8,
            "NUMERIC" => Self::Numeric,
            "TEXT" | "VARCHAR" | "CHAR" | "NAME" | "BPCHAR" | "UNKNOWN" | "CITEXT" => Self::Text,
            "BYTEA" => Self::Bytes,
            "JSON" => Self::Json,
            "JSONB" => Self::Jsonb,
            "UUID" => Self::Uuid,
            "DATE" => Self::Date,
            "TIME" => Self::Time,
            "TIMETZ" => Self::TimeTz,
            "TIMESTAMP" => Self::Timestamp,
            "TIMESTAMPTZ" => Self::TimestampTz,
            _ => return None,
        })
    }

    /// The name of the type in the plugin interface.
    pub fn word(self) -> &'static str {
        match self {
            Self::Boolean => "boolean",
            Self::Int2 | Self::Int4 | Self::Int8 | Self::Oid => "integer",
            Self::Float4 | Self::Float8 => "float",
            Self::Numeric | Self::Text | Self::Uuid | Self::Date | Self::Time | Self::TimeTz => "text",
            Self::Bytes => "bytes",
            Self::Json | Self::Jsonb => "json",
            Self::Timestamp | Self::TimestampTz => "timestamp",
        }
    }

    /// See [`crate::Rows::exact_type`].
    pub fn exact_type(self) -> &'static str {
        match self {
            Self::Numeric => "decimal",
            Self::Date => "date",
            _ => "string",
        }
    }

    pub fn read(self, raw: &[u8], batch: &mut Batch) -> Result<(), String> {
        match self {
            Self::Boolean => batch.push(&Value::Boolean(fixed(raw)? != [0])),
            Self::Int2 => batch.push(&Value::Integer(i16::from_be_bytes(fixed(raw)?).into())),
            Self::Int4 => batch.push(&Value::Integer(i32::from_be_bytes(fixed(raw)?).into())),
            Self::Int8 => batch.push(&Value::Integer(i64::from_be_bytes(fixed(raw)?))),
            Self::Oid => batch.push(&Value::Integer(u32::from_be_bytes(fixed(raw)?).into())),
            Self::Float4 => batch.push(&Value::Float(widened(f32::from_be_bytes(fixed(raw)?)))),
            Self::Float8 => batch.push(&Value::Float(f64::from_be_bytes(fixed(raw)?))),
            Self::Numeric => {
                numeric(raw, &mut batch.text)?;
                batch.end(Case::Text);
            }
            Self::Text | Self::Json => batch.add(Case::Text, text(raw)?),
            // The first byte is the format's version.
            Self::Jsonb => batch.add(Case::Text, text(raw.strip_prefix(&[1]).ok_or(UNKNOWN_FORMAT)?)?),
            Self::Bytes => batch.push(&Value::Bytes(raw.to_vec())),
            Self::Uuid => {
                batch.add(Case::Text, uuid::Uuid::from_bytes(fixed(raw)?).hyphenated().encode_lower(&mut [0; 36]));
            }
            Self::Time => batch.add(Case::Text, &clock(i64::from_be_bytes(fixed(raw)?))?),
            Self::TimeTz => batch.add(Case::Text, &clock_with_offset(raw)?),
            Self::Date => {
                date(moment(Duration::days(i32::from_be_bytes(fixed(raw)?).into()))?, &mut batch.text);
                batch.end(Case::Text);
            }
            Self::Timestamp | Self::TimestampTz => {
                instant(moment(Duration::microseconds(i64::from_be_bytes(fixed(raw)?)))?, &mut batch.text);
                batch.add(Case::Text, if matches!(self, Self::TimestampTz) { "Z" } else { "" });
            }
        }
        Ok(())
    }
}

const UNKNOWN_FORMAT: &str = "this version does not know its format";

/// A value's bytes as the database sent them.
pub(super) struct Raw<'a>(pub &'a [u8]);

impl<'a> FromSql<'a> for Raw<'a> {
    fn from_sql(_: &Type, raw: &'a [u8]) -> Result<Self, Box<dyn std::error::Error + Send + Sync>> {
        Ok(Self(raw))
    }

    fn accepts(_: &Type) -> bool {
        true
    }
}

pub(super) fn type_name(of: &Type) -> String {
    if let Kind::Array(item) = of.kind() { type_name(item) + "[]" } else { of.name().to_uppercase() }
}

/// An expression that keeps the name and the meaning of a column of an unsupported type, where `::text` would not.
///
/// As text, money would have the server's currency sign, an array PostgreSQL's own syntax, and a host address a `/32`.
pub(crate) fn conversion(quoted: &str, type_name: &str) -> Option<String> {
    match type_name {
        "MONEY" => Some(format!("{quoted}::numeric")),
        "MONEY[]" => Some(format!("to_json({quoted}::numeric[]) AS {quoted}")),
        "INET" => Some(format!("abbrev({quoted}) AS {quoted}")),
        _ => type_name.ends_with("[]").then(|| format!("to_json({quoted}) AS {quoted}")),
    }
}

fn fixed<const N: usize>(raw: &[u8]) -> Result<[u8; N], &'static str> {
    raw.try_into().map_err(|_| UNKNOWN_FORMAT)
}

/// Where PostgreSQL counts its dates and times from.
const EPOCH: PrimitiveDateTime = datetime!(2000-01-01 0:00);

/// PostgreSQL sends `infinity` as the largest number.
fn moment(since_epoch: Duration) -> Result<PrimitiveDateTime, String> {
    let at = EPOCH.checked_add(since_epoch).filter(|at| (0..=9999).contains(&at.year()));
    at.ok_or_else(|| {
        "infinity and dates outside the years 0 to 9999 are not supported; cast the column to text in the query"
            .to_owned()
    })
}

/// Formats a `timetz`: eight bytes of time, then four bytes of seconds west of Greenwich.
fn clock_with_offset(bytes: &[u8]) -> Result<String, String> {
    let Some((time, zone)) = bytes.split_first_chunk::<8>() else {
        return Err(UNKNOWN_FORMAT.to_owned());
    };
    let zone: [u8; 4] = zone.try_into().map_err(|_| UNKNOWN_FORMAT.to_owned())?;
    let offset = UtcOffset::from_whole_seconds(-i32::from_be_bytes(zone)).map_err(|error| error.to_string())?;
    let offset = offset.to_string();
    Ok(format!("{}{}", clock(i64::from_be_bytes(*time))?, offset.strip_suffix(":00").unwrap_or(&offset)))
}

/// Text must be UTF-8. A database with the encoding `SQL_ASCII` checks nothing and may hold anything.
fn text(bytes: &[u8]) -> Result<&str, String> {
    match std::str::from_utf8(bytes) {
        Ok(text) => Ok(text),
        Err(error) => Err(format!(
            "it is not valid UTF-8 from byte {} on; the database probably uses the encoding SQL_ASCII, so convert the column in the query, for example convert_from(column::bytea, 'LATIN1')",
            error.valid_up_to() + 1
        )),
    }
}

/// Formats a number as the database prints it: 12.5 in a `numeric(10, 2)` is `12.50`. The digits are in base 10,000,
/// and `weight` is the power of the first.
fn numeric(raw: &[u8], text: &mut String) -> Result<(), &'static str> {
    let ([_, weight, sign, scale, digits @ ..], []) = raw.as_chunks::<2>() else { return Err(UNKNOWN_FORMAT) };
    text.push_str(match sign {
        [0, 0] => "",
        [0x40, 0] => "-",
        _ => return Err("NaN and infinity are not supported: cast the column to text in the query"),
    });
    let (weight, scale) = (i32::from(i16::from_be_bytes(*weight)), u16::from_be_bytes(*scale));
    let (highest, below) = (weight.max(0), scale.div_ceil(4));
    for power in (-i32::from(below)..=highest).rev() {
        let digit = usize::try_from(weight - power)
            .ok()
            .and_then(|at| digits.get(at))
            .map_or(0, |digit| u16::from_be_bytes(*digit));
        if power == highest {
            text.push_str(itoa::Buffer::new().format(digit));
        } else {
            padded::<4>(if power == -1 { "." } else { "" }, digit.into(), text);
        }
    }
    text.truncate(text.len() + usize::from(scale) - 4 * usize::from(below));
    Ok(())
}
