//! Reads the first rows of a query, without filtering out those that were already sent.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use waybill_plugin::Destination;
use waybill_rows::PreviewedRows;
use waybill_rules::rows::{DELIVERED_UNTIL, KeyedQuery};
use waybill_source::{SourceError, Value};

use super::trial::{Trial, bounded};
use crate::actions::message::Message;
use crate::error::OperationError;

const LONGEST_VALUE: usize = 200;

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Sample {
    pub columns: Vec<String>,
    /// Each value as text, cut after 200 characters.
    pub rows: Vec<Vec<Option<String>>>,
    /// The query has a `row_key`, so a file would lack those of these rows that were already sent.
    #[serde(default)]
    pub may_be_withheld: bool,
}

pub async fn sample(
    destination: &Destination,
    query: Option<&str>,
    trial: Trial,
    most: usize,
) -> Result<Sample, OperationError> {
    let query = match (query, destination.queries.as_slice()) {
        (Some(query), _) => query,
        (None, [only]) => only,
        (None, all) => return Err(OperationError::invalid(format!("name one of the destination's queries: {all:?}"))),
    };
    let keyed = PreviewedRows::read(trial.pool.as_ref(), destination, &trial.job(destination).scope).await?;
    let mut scope = Vec::from_iter(trial.scope);
    // The first of two values counts, so a person can give another.
    scope.extend(keyed.delivered_until(query).map(|time| (DELIVERED_UNTIL.to_owned(), time.to_owned())));
    let may_be_withheld = destination.version().rows.queries.get(query).is_some_and(KeyedQuery::withholds);
    let read = async {
        let mut open = destination.open_query(query, &scope).await?;
        let mut sample = Sample {
            columns: open.columns().iter().map(|column| column.name.clone()).collect(),
            rows: Vec::new(),
            may_be_withheld,
        };
        while sample.rows.len() < most
            && let Some(row) = open.next(1).await?.pop()
        {
            sample.rows.push(row.into_iter().map(text).collect());
        }
        Ok::<_, SourceError>(sample)
    };
    bounded("the query gave no rows", read)
        .await?
        .map_err(|error| OperationError::conflict("QueryRefused", Message::new(error.to_string())))
}

fn text(value: Value) -> Option<String> {
    Some(match value {
        Value::Null => return None,
        Value::Boolean(value) => value.to_string(),
        Value::Integer(value) => value.to_string(),
        Value::Float(value) => value.to_string(),
        Value::Text(text) => crate::text::words::bounded(&text, LONGEST_VALUE),
        Value::Bytes(bytes) => format!("({} bytes)", bytes.len()),
    })
}
