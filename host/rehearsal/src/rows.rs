//! The queries of a case: rows from files, under the rules that hold for the operator's queries too.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use futures::future::BoxFuture;
use serde::Deserialize;
use waybill_plugin::OpenQuery;
use waybill_rules::rows::DELIVERED_UNTIL;
use waybill_source::{Dialect, FileRows, Rows, SourceError, Value};

use super::RehearsalError;

/// The example that the operator copies. It shows which queries the bundle's author expects.
const EXAMPLE: &str = "destinations.example.toml";

/// The parameter that only the host binds.
const TENANT: &str = "tenant";

/// Parameters that the operator's queries will need, by the name of the query.
pub(super) type RequiredParameters = BTreeMap<String, BTreeSet<String>>;

/// A case's rows, by query name. Parameters are checked, but do not filter the rows.
pub(super) struct RowFiles {
    pub rows: BTreeMap<String, FileRows>,
    pub needed: Arc<RequiredParameters>,
}

impl OpenQuery for RowFiles {
    fn open<'a>(
        &'a self,
        query: &'a str,
        parameters: &'a [(String, String)],
    ) -> BoxFuture<'a, Result<Box<dyn Rows>, SourceError>> {
        Box::pin(async move {
            let Some(rows) = self.rows.get(query) else {
                let known: Vec<&str> = self.rows.keys().map(String::as_str).collect();
                let known = if known.is_empty() { "none".to_owned() } else { known.join(", ") };
                let known = format!("the case has {known} under [rows]");
                return Err(SourceError::UnknownQuery { name: query.chars().take(64).collect(), known });
            };
            if parameters.iter().any(|(parameter, _)| parameter == TENANT) {
                return Err(SourceError::TenantIsBound { query: query.to_owned() });
            }
            if !self.needed.is_empty() && !self.needed.contains_key(query) {
                let known = self.needed.keys().map(String::as_str).collect::<Vec<_>>().join(", ");
                let known = format!("{EXAMPLE}, which the operator copies, has {known}: add the query there");
                return Err(SourceError::UnknownQuery { name: query.chars().take(64).collect(), known });
            }
            let given = |needed: &&String| parameters.iter().any(|(parameter, _)| parameter == *needed);
            if let Some(missing) = self.needed.get(query).and_then(|needed| needed.iter().find(|one| !given(one))) {
                return Err(SourceError::MissingParameter { query: query.to_owned(), parameter: missing.clone() });
            }
            Ok(Box::new(rows.clone()) as Box<dyn Rows>)
        })
    }
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Example {
    destination: Vec<ExampleDestination>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ExampleDestination {
    queries: BTreeMap<String, ExampleQuery>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ExampleQuery {
    sql: String,
    url: Option<String>,
    dialect: Option<Dialect>,
    row_key: Option<toml::Value>,
}

/// A bundle without an example has one without destinations.
fn example(bundle: &Path) -> Result<Example, RehearsalError> {
    let path = bundle.join(EXAMPLE);
    let text = match std::fs::read(&path).and_then(waybill_rules::text::from_file) {
        Ok(text) => text,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Example::default()),
        Err(source) => return Err(RehearsalError::File { path, source }),
    };
    toml::from_str(&text).map_err(|error| RehearsalError::Example { why: error.to_string().trim_end().to_owned() })
}

/// The columns of the `row_key` that the example gives this query.
pub(super) fn row_key(bundle: &Path, query: &str) -> Result<Option<Vec<String>>, RehearsalError> {
    let key = example(bundle)?.destination.into_iter().find_map(|mut one| one.queries.remove(query)?.row_key);
    Ok(key.map(|columns| columns.try_into().unwrap_or_default()))
}

/// Reads the parameters that the example's queries need.
pub(super) fn needed(bundle: &Path) -> Result<RequiredParameters, RehearsalError> {
    let example = example(bundle)?;
    let mut needed = RequiredParameters::new();
    for (query, ExampleQuery { sql, url, dialect, .. }) in
        example.destination.into_iter().flat_map(|destination| destination.queries)
    {
        let dialect = Dialect::of_written(dialect, url.as_deref());
        // The host binds this one itself.
        let of_builder = dialect.parameters(&sql).filter(|name| *name != DELIVERED_UNTIL);
        needed.entry(query).or_default().extend(of_builder.map(str::to_owned));
    }
    Ok(needed)
}

/// `row 2 (id "E-1002")`. The first column stands in for a key that is not known.
pub(super) fn row_in_words(row: Option<usize>, rows: Option<&FileRows>, key: Option<&[String]>) -> String {
    let Some(row) = row else { return "no row".to_owned() };
    let Some(rows) = rows else { return format!("row {}", row + 1) };
    let values = rows.columns().iter().zip(rows.values().get(row).into_iter().flatten()).enumerate();
    let shown: Vec<_> = values
        .filter(|(index, (column, _))| key.map_or(*index == 0, |key| key.contains(&column.name)))
        .map(|(_, (column, value))| format!("{} {:?}", column.name, text_of(value)))
        .collect();
    format!("row {} ({})", row + 1, shown.join(", "))
}

pub(super) fn text_of(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::Boolean(value) => value.to_string(),
        Value::Integer(number) => number.to_string(),
        Value::Float(number) => number.to_string(),
        Value::Text(text) => text.clone(),
        Value::Bytes(bytes) => data_encoding::BASE64.encode(bytes),
    }
}
