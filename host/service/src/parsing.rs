//! Parses the configuration's TOML, and reports each error with its line.
//!
//! serde stops at the first error. To find the others, the offending key is removed, and the rest is parsed again.

use std::ops::Range;

use serde::de::DeserializeOwned;
use toml::Spanned;
use toml::de::{DeTable, DeValue, Deserializer, Error};

/// A file with more errors than this is probably the wrong file.
const MOST_FAULTS: usize = 100;

/// Returns the document without its invalid keys, and the errors in the order of their lines. For a document that is
/// not TOML, it returns only the first syntax error, because that usually causes the others.
pub(crate) fn readable_part<T: DeserializeOwned>(text: &str) -> (Option<T>, Vec<String>) {
    let mut tree = match DeTable::parse(text) {
        Ok(tree) => tree,
        Err(error) => return (None, vec![explain(text, &error)]),
    };
    let (mut errors, mut removed) = (Vec::new(), Vec::<RemovedKey>::new());
    let read = loop {
        let error = match T::deserialize(Deserializer::from(tree.clone())) {
            Ok(read) => break Some(read),
            Err(error) => error,
        };
        let (span, whole) = (error.span().unwrap_or_default(), tree.span());
        if !removed.iter().any(|key| key.table == span && error.message() == format!("missing field `{}`", key.name)) {
            errors.push(error);
        }
        if errors.len() == MOST_FAULTS || !remove_from_table(tree.get_mut(), &whole, &span, &mut removed) {
            break None;
        }
    };
    errors.sort_by_key(|error| error.span().map(|span| span.start));
    let mut faults: Vec<_> = errors.iter().map(|error| explain(text, error)).collect();
    faults.dedup();
    (read, faults)
}

/// Describes the error in a sentence that begins with its line number.
pub(crate) fn explain(text: &str, error: &Error) -> String {
    let at = error.span().map_or(0, |span| span.start);
    let line = text.get(..at).unwrap_or_default().matches('\n').count() + 1;
    // The message lists the known keys; it may have several lines, and a sentence has one.
    let message = error.message().split_whitespace().collect::<Vec<_>>().join(" ");
    let hint = match message.as_str() {
        "invalid type: map, expected a sequence" => "; write this table's name in double brackets".to_owned(),
        "invalid socket address syntax" => "; write an IP address and a port, such as 127.0.0.1:8470".to_owned(),
        _ => waybill_rules::text::look_alike_hint(text, at),
    };
    format!("line {line}: {message}{hint}")
}

/// A key that was taken out, and so must not be reported as missing.
struct RemovedKey {
    table: Range<usize>,
    name: String,
}

/// Removes the innermost key or value that has the span `fault`. Returns false if there is none. `own` is the table's span.
fn remove_from_table(
    table: &mut DeTable<'_>,
    own: &Range<usize>,
    fault: &Range<usize>,
    removed: &mut Vec<RemovedKey>,
) -> bool {
    if table.iter_mut().any(|(_, value)| remove_within(value, fault, removed)) {
        return true;
    }
    let found = table.iter().find(|(key, value)| key.span() == *fault || value.span() == *fault);
    let Some(key) = found.map(|(key, _)| key.clone()) else { return false };
    removed.push(RemovedKey { table: own.clone(), name: key.get_ref().to_string() });
    table.remove(&key).is_some()
}

fn remove_within(value: &mut Spanned<DeValue<'_>>, fault: &Range<usize>, removed: &mut Vec<RemovedKey>) -> bool {
    let own = value.span();
    match value.get_mut() {
        DeValue::Table(table) => remove_from_table(table, &own, fault, removed),
        DeValue::Array(items) => {
            if items.iter_mut().any(|item| remove_within(item, fault, removed)) {
                return true;
            }
            let before = items.len();
            *items = items.iter().filter(|item| item.span() != *fault).cloned().collect();
            items.len() < before
        }
        _ => false,
    }
}
