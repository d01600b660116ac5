//! The tenant's table, and the query that reads it with a lookback of one day.

use std::collections::BTreeMap;

use futures::future::BoxFuture;
use time::format_description::well_known::Rfc3339;
use time::{Duration, OffsetDateTime};
use waybill_plugin::OpenQuery;
use waybill_source::{Column, Origin, Rows, SourceError, Value};

#[derive(Debug, Clone, Copy)]
pub struct Payment {
    pub version: u32,
    pub at: OffsetDateTime,
    /// The builder fails on it.
    pub is_bad: bool,
    /// The query does not return it for now.
    pub is_on_hold: bool,
}

pub type Table = BTreeMap<u32, Payment>;

/// What one connection sees.
pub struct Source {
    pub table: Table,
    pub origin: Origin,
}

impl OpenQuery for Source {
    fn open<'a>(
        &'a self,
        _: &'a str,
        parameters: &'a [(String, String)],
    ) -> BoxFuture<'a, Result<Box<dyn Rows>, SourceError>> {
        let (_, until) = parameters.iter().find(|(name, _)| name == "delivered_until").unwrap();
        let since = OffsetDateTime::parse(until, &Rfc3339).unwrap() - Duration::DAY;
        let due = self.table.iter().filter(|(_, row)| row.at >= since && !row.is_on_hold);
        let rows = due
            .map(|(id, row)| [*id, row.version, row.is_bad.into()].map(|value| Value::Integer(value.into())).into())
            .collect();
        let columns =
            ["id", "version", "is_bad"].map(|name| Column { name: name.to_owned(), of: "integer".to_owned() });
        Box::pin(async move { Ok(Box::new(Selected { columns, rows, origin: self.origin.clone() }) as Box<dyn Rows>) })
    }
}

struct Selected {
    columns: [Column; 3],
    rows: Vec<Vec<Value>>,
    origin: Origin,
}

impl Rows for Selected {
    fn columns(&self) -> &[Column] {
        &self.columns
    }

    fn origin(&self) -> Option<&Origin> {
        Some(&self.origin)
    }

    fn next(&mut self, _: u32) -> BoxFuture<'_, Result<Vec<Vec<Value>>, SourceError>> {
        Box::pin(async { Ok(std::mem::take(&mut self.rows)) })
    }
}
