//! Makes text from servers and plugins storable. PostgreSQL's `text` and `jsonb` cannot contain a NUL character, so
//! each is replaced by the symbol U+2400.

use serde_json::Value;

pub(crate) fn text(text: &str) -> String {
    text.replace('\0', "\u{2400}")
}

pub(crate) fn document(value: Value) -> Value {
    match value {
        Value::String(string) => text(&string).into(),
        Value::Array(values) => values.into_iter().map(document).collect(),
        Value::Object(entries) => entries.into_iter().map(|(key, value)| (text(&key), document(value))).collect(),
        Value::Null | Value::Bool(_) | Value::Number(_) => value,
    }
}
