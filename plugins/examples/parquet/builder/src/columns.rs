//! Parquet's type for each type of column, and the conversion of its values.

use chrono::DateTime;
use parquet::basic::{LogicalType, Repetition, TimeUnit, Type as Stored};
use parquet::data_type::{BoolType, ByteArrayType, DataType, DoubleType, Int64Type};
use parquet::errors::ParquetError;
use parquet::file::writer::SerializedColumnWriter;
use parquet::schema::types::Type;
use waybill_guest::{Column, Failure, Value};

pub fn field(column: &Column) -> Result<Type, ParquetError> {
    let (stored, logical) = match column.of.as_str() {
        "boolean" => (Stored::BOOLEAN, None),
        "integer" => (Stored::INT64, None),
        "float" => (Stored::DOUBLE, None),
        "timestamp" => (Stored::INT64, Some(LogicalType::timestamp(true, TimeUnit::MICROS))),
        "bytes" => (Stored::BYTE_ARRAY, None),
        _ => (Stored::BYTE_ARRAY, Some(LogicalType::String)),
    };
    let field = Type::primitive_type_builder(&column.name, stored);
    field.with_logical_type(logical).with_repetition(Repetition::OPTIONAL).build()
}

pub fn write<'a>(
    chunk: &mut SerializedColumnWriter<'_>,
    column: &Column,
    values: impl Iterator<Item = &'a Value>,
) -> Result<(), Failure> {
    match column.of.as_str() {
        "boolean" => write_as::<BoolType>(chunk, values, |value| match value {
            Value::Boolean(boolean) => Ok(*boolean),
            _ => Err("a value is not a boolean"),
        }),
        "integer" => write_as::<Int64Type>(chunk, values, |value| match value {
            Value::Integer(integer) => Ok(*integer),
            _ => Err("a value is not an integer"),
        }),
        "float" => write_as::<DoubleType>(chunk, values, |value| match value {
            Value::Float(float) => Ok(*float),
            _ => Err("a value is not a float"),
        }),
        "timestamp" => write_as::<Int64Type>(chunk, values, |value| match value {
            Value::Text(text) if let Ok(time) = DateTime::parse_from_rfc3339(text) => Ok(time.timestamp_micros()),
            _ => Err("a value is not a time with a time zone; convert it in the query with AT TIME ZONE"),
        }),
        _ => write_as::<ByteArrayType>(chunk, values, |value| match value {
            Value::Text(text) => Ok(text.as_str().into()),
            Value::Bytes(bytes) => Ok(bytes.clone().into()),
            _ => Err("a value is neither text nor bytes"),
        }),
    }
}

/// Parquet stores only the values that are present, and a level for each row that says whether it has one.
fn write_as<'a, T: DataType>(
    chunk: &mut SerializedColumnWriter<'_>,
    values: impl Iterator<Item = &'a Value>,
    convert: impl Fn(&Value) -> Result<T::T, &'static str>,
) -> Result<(), Failure> {
    let (mut present, mut levels) = (Vec::new(), Vec::new());
    for value in values {
        let is_present = *value != Value::Null;
        levels.push(i16::from(is_present));
        if is_present {
            present.push(convert(value)?);
        }
    }
    chunk.typed::<T>().write_batch(&present, Some(&levels), None).map_err(|error| error.to_string())?;
    Ok(())
}
