//! Converts the binary values of MySQL and MariaDB to what plugins get from the corresponding types of PostgreSQL.

use time::{Date, Month, PrimitiveDateTime};

use super::statement::{ColumnDefinition, ZeroFill};
use super::wire::{Fields, Malformed};
use crate::Value;
use crate::batch::{Batch, Case};
use crate::notation::{clock, date, instant, widened};

/// How a column's values are read.
#[derive(Debug, Clone, Copy)]
pub(super) enum Decoder {
    /// `BOOLEAN`, which is another name for `TINYINT(1)`.
    Boolean,
    /// `BIT(1)`.
    Bit,
    Integer {
        bytes: u8,
        is_unsigned: bool,
    },
    /// An integer with `ZEROFILL`, which is a text of at least so many digits.
    Padded {
        bytes: u8,
        digits: u8,
    },
    Float,
    Double,
    Decimal,
    Text,
    Bytes,
    Json,
    Date,
    Time,
    DateTime,
    Timestamp,
}

/// Why a value cannot be read.
struct ValueFault(String);

impl From<Malformed> for ValueFault {
    fn from(error: Malformed) -> Self {
        Self(error.to_string())
    }
}

impl From<&str> for ValueFault {
    fn from(why: &str) -> Self {
        Self(why.to_owned())
    }
}

/// Appends a row's values. An error has the column's position, and the reason.
pub(super) fn read_row(payload: &[u8], decoders: &[Decoder], batch: &mut Batch) -> Result<(), (usize, String)> {
    // After one byte, a bit for each column says whether it is null. The first two bits are not used.
    let split = payload.split_at_checked(1 + (decoders.len() + 2).div_ceil(8));
    let (head, values) = split.ok_or_else(|| (0, Malformed.to_string()))?;
    let mut fields = Fields(values);
    for (at, decoder) in decoders.iter().enumerate() {
        if head.get(1 + (at + 2) / 8).is_some_and(|nulls| nulls & (1 << ((at + 2) % 8)) != 0) {
            batch.end(Case::Null);
        } else {
            decoder.read(&mut fields, batch).map_err(|ValueFault(why)| (at, why))?;
        }
    }
    Ok(())
}

impl Decoder {
    /// Chooses the decoder for a column. An error is the name of an unsupported type. A column of a `row_key` is never
    /// padded with zeros, because the ledger identifies the rows that were already sent by their unpadded numbers.
    pub fn of(column: &ColumnDefinition, is_key: bool) -> Result<Self, &'static str> {
        let integer = |bytes| match u8::try_from(column.width) {
            Ok(digits) if column.zero_fill == ZeroFill::Padded && !is_key => Self::Padded { bytes, digits },
            _ => Self::Integer { bytes, is_unsigned: column.is_unsigned },
        };
        Ok(match column.code {
            1 if column.width == 1 => Self::Boolean,
            1 => integer(1),
            // `SMALLINT` and `YEAR`; `INT` and `MEDIUMINT`.
            2 | 13 => integer(2),
            3 | 9 => integer(4),
            8 => integer(8),
            4 => Self::Float,
            5 => Self::Double,
            0 | 246 => Self::Decimal,
            7 => Self::Timestamp,
            10 => Self::Date,
            11 => Self::Time,
            12 => Self::DateTime,
            16 if column.width == 1 => Self::Bit,
            245 => Self::Json,
            15 | 247..=254 if column.is_json => Self::Json,
            15 | 247..=254 if column.is_binary => Self::Bytes,
            // A column that is always null is a text, as in PostgreSQL.
            6 | 15 | 247..=254 => Self::Text,
            16 => return Err("BIT with several bits (`column + 0` gives its number)"),
            242 => return Err("VECTOR"),
            255 => return Err("GEOMETRY"),
            _ => return Err("of a newer server"),
        })
    }

    /// The name of the type in the plugin interface.
    pub fn word(self) -> &'static str {
        match self {
            Self::Boolean | Self::Bit => "boolean",
            Self::Integer { .. } => "integer",
            Self::Float | Self::Double => "float",
            Self::Padded { .. } | Self::Decimal | Self::Text | Self::Date | Self::Time => "text",
            Self::Bytes => "bytes",
            Self::Json => "json",
            Self::DateTime | Self::Timestamp => "timestamp",
        }
    }

    /// See [`crate::Rows::exact_type`].
    pub fn exact_type(self) -> &'static str {
        match self {
            Self::Decimal => "decimal",
            Self::Date => "date",
            _ => "string",
        }
    }

    fn read(self, fields: &mut Fields<'_>, batch: &mut Batch) -> Result<(), ValueFault> {
        match self {
            Self::Boolean => match fields.u8()? {
                number @ (0 | 1) => batch.push(&Value::Boolean(number == 1)),
                _ => return Err(
                    "TINYINT(1) is read as a boolean, and it is neither 0 nor 1; select `column + 0` to get the number"
                        .into(),
                ),
            },
            // MariaDB sends a digit for the result of an expression.
            Self::Bit => batch.push(&Value::Boolean(matches!(fields.counted()?, [1 | b'1']))),
            Self::Integer { bytes, is_unsigned } => {
                batch.push(&Value::Integer(integer(fields.take(bytes.into())?, is_unsigned)?));
            }
            Self::Padded { bytes, digits } => {
                let number = u64::from_le_bytes(with_zeros(fields.take(bytes.into())?)?);
                batch.add(Case::Text, &format!("{number:0width$}", width = usize::from(digits)));
            }
            Self::Float => batch.push(&Value::Float(widened(f32::from_le_bytes(fields.array()?)))),
            Self::Double => batch.push(&Value::Float(f64::from_le_bytes(fields.array()?))),
            Self::Decimal => {
                // `ZEROFILL` adds zeros in front.
                let mut digits = fields.counted()?;
                while let [b'0', rest @ ..] = digits
                    && rest.first().is_some_and(u8::is_ascii_digit)
                {
                    digits = rest;
                }
                batch.add(Case::Text, text(digits)?);
            }
            Self::Text | Self::Json => batch.add(Case::Text, text(fields.counted()?)?),
            Self::Bytes => batch.push(&Value::Bytes(fields.counted()?.to_vec())),
            Self::Time => batch.add(Case::Text, &clock(microseconds(fields.counted()?)?).map_err(ValueFault)?),
            Self::Date => {
                date(moment(fields.counted()?)?, &mut batch.text);
                batch.end(Case::Text);
            }
            Self::DateTime | Self::Timestamp => {
                instant(moment(fields.counted()?)?, &mut batch.text);
                batch.add(Case::Text, if matches!(self, Self::Timestamp) { "Z" } else { "" });
            }
        }
        Ok(())
    }
}

fn integer(raw: &[u8], is_unsigned: bool) -> Result<i64, ValueFault> {
    let is_negative = !is_unsigned && raw.last().is_some_and(|highest| *highest >= 0x80);
    let number = raw.iter().rev().fold(-i64::from(is_negative), |number, byte| (number << 8) | i64::from(*byte));
    if is_unsigned && number < 0 {
        return Err("it is above the largest integer, 9223372036854775807; select CAST(column AS DECIMAL(20))".into());
    }
    Ok(number)
}

fn text(raw: &[u8]) -> Result<&str, ValueFault> {
    std::str::from_utf8(raw).map_err(|error| {
        let from = error.valid_up_to() + 1;
        ValueFault(format!("it is not valid UTF-8 from byte {from} on; correct the row, or select HEX(column)"))
    })
}

/// The server leaves out the last parts of a date or time if they are zero.
fn with_zeros<const N: usize>(raw: &[u8]) -> Result<[u8; N], Malformed> {
    let mut whole = [0; N];
    whole.get_mut(..raw.len()).ok_or(Malformed)?.copy_from_slice(raw);
    Ok(whole)
}

fn moment(raw: &[u8]) -> Result<PrimitiveDateTime, ValueFault> {
    let [low, high, month, day, hour, minute, second, fraction @ ..] = with_zeros::<11>(raw)?;
    let at = Month::try_from(month)
        .and_then(|month| Date::from_calendar_date(u16::from_le_bytes([low, high]).into(), month, day))
        .and_then(|day| day.with_hms_micro(hour, minute, second, u32::from_le_bytes(fraction)));
    at.map_err(|_| {
        "it is a zero date, such as 0000-00-00, or another day that does not exist. The row's number is its place in the result, not its key: find the row with WHERE TO_DAYS(day) IS NULL AND day + 0 IS NOT NULL and correct it, or select IF(MONTH(day) * DAY(day) = 0, NULL, day) AS day to send null".into()
    })
}

/// A `TIME`, which can be negative or longer than a day.
fn microseconds(raw: &[u8]) -> Result<i64, Malformed> {
    let whole = with_zeros::<12>(raw)?;
    let mut fields = Fields(&whole);
    let (sign, days) = (if fields.u8()? == 0 { 1 } else { -1 }, i64::from(fields.u32()?));
    let [hours, minutes, seconds] = fields.array::<3>()?.map(i64::from);
    let seconds = ((days * 24 + hours) * 60 + minutes) * 60 + seconds;
    Ok(sign * seconds.saturating_mul(1_000_000).saturating_add(fields.u32()?.into()))
}
