//! `source`: rows of the tenant's data, by queries that the operator named.

use std::sync::Arc;

use wasmtime::component::Resource;
use waybill_source::{self as source, SourceError};

use super::{QUERIES, State};
use crate::sandbox::bindings::source::{Batch, Column, Host, HostRows, Value};
use crate::sandbox::bindings::types::{Failure, Setting};
use crate::sandbox::call_error::{HostCallFault, HostTrap, LimitKind};
use crate::sandbox::resources::OpenRows;

/// The most rows in one batch. Larger batches are no faster, and each batch is in memory twice.
const MOST_ROWS: u32 = 1000;

impl Host for State {
    async fn open(
        &mut self,
        query: String,
        parameters: Vec<Setting>,
    ) -> wasmtime::Result<Result<Resource<OpenRows>, Failure>> {
        let Some(source) = self.source.clone() else {
            return Err(HostTrap::Host("a call without data was given a source".to_owned()).into());
        };
        self.usage.host_call("source.open");
        if self.queries >= QUERIES
            && let Some(mut dropped_early) = self.dropped_early.pop()
        {
            self.queries -= 1;
            self.check_for_unread(&mut dropped_early).await;
        }
        if self.queries >= QUERIES {
            let detail =
                format!("more than {QUERIES} queries were open at the same time; close one before opening the next");
            return Err(HostTrap::Limit { limit: LimitKind::Handles, detail }.into());
        }
        let parameters: Vec<(String, String)> =
            parameters.into_iter().map(|setting| (setting.name, setting.value)).collect();
        match self.source_wait.during(source.open(&query, &parameters)).await {
            Ok(rows) => {
                self.queries += 1;
                self.push(OpenRows { query, rows, ended: false }).map(Ok)
            }
            Err(error) => Ok(Err(self.failure(&error))),
        }
    }
}

impl HostRows for State {
    async fn next_batch(&mut self, rows: Resource<OpenRows>) -> wasmtime::Result<Result<Batch, Failure>> {
        self.usage.host_call("rows.next");
        let open = self.table.get_mut(&rows)?;
        let batch = self.source_wait.during(open.rows.next_batch()).await;
        open.ended = batch.as_ref().map_or(true, |batch| batch.cells.is_empty());
        let json = open.rows.columns().iter().map(|column| column.of == "json").collect();
        Ok(batch.map_err(|error| self.failure(&error)).map(|batch| {
            if !batch.cells.is_empty() {
                self.redact_last_error();
                Arc::make_mut(&mut self.redaction).remember_packed(json, batch.clone());
            }
            Batch { text: batch.text, cells: batch.cells }
        }))
    }

    async fn columns(&mut self, rows: Resource<OpenRows>) -> wasmtime::Result<Vec<Column>> {
        let rows = &self.table.get(&rows)?.rows;
        let columns = rows.columns().iter().enumerate().map(|(index, column)| {
            let exact = rows.exact_type(index).filter(|_| column.of == "text").unwrap_or(&column.of);
            let of = match (exact, self.builtin_builder) {
                ("date", Some("template")) => "string",
                (_, Some("template" | "xlsx")) => exact,
                ("decimal" | "date" | "string", _) => "text",
                _ => exact,
            };
            Column { name: column.name.clone(), of: of.to_owned() }
        });
        Ok(columns.collect())
    }

    async fn next(
        &mut self,
        rows: Resource<OpenRows>,
        most: u32,
    ) -> wasmtime::Result<Result<Vec<Vec<Value>>, Failure>> {
        self.usage.host_call("rows.next");
        if most == 0 {
            return Ok(Err(Failure::Invalid(
                "a batch of 0 rows would look like the end; request 100 to 1000".to_owned(),
            )));
        }
        let open = self.table.get_mut(&rows)?;
        let batch = self.source_wait.during(open.rows.next(most.min(MOST_ROWS))).await;
        open.ended = batch.as_ref().map_or(true, Vec::is_empty);
        Ok(match batch {
            Ok(batch) => {
                let json: Vec<bool> = open.rows.columns().iter().map(|column| column.of == "json").collect();
                // The last error must be redacted before these values displace older ones.
                self.redact_last_error();
                Arc::make_mut(&mut self.redaction).remember(&json, &batch);
                Ok(batch.into_iter().map(|row| row.into_iter().map(value).collect()).collect())
            }
            Err(error) => Err(self.failure(&error)),
        })
    }

    async fn drop(&mut self, rows: Resource<OpenRows>) -> wasmtime::Result<()> {
        let open = self.table.delete(rows)?;
        if open.ended || !self.reads_all {
            self.queries -= 1;
        } else {
            self.dropped_early.push(open);
        }
        Ok(())
    }
}

impl State {
    /// Records a fault if a builder that reported success left rows of any query unread. It drops all handles.
    pub(crate) async fn end_reading(&mut self) {
        if !self.reads_all {
            return;
        }
        let mut held = std::mem::take(&mut self.table);
        let held = held.iter_mut().filter_map(|(_, entry)| entry.into_entry_mut().downcast_mut::<OpenRows>());
        for open in std::mem::take(&mut self.dropped_early).iter_mut().chain(held) {
            self.check_for_unread(open).await;
        }
    }

    /// Fetches one more row, to tell a plugin that read every row without asking for the end from one that stopped at a
    /// short batch. The call's timeout covers this fetch.
    async fn check_for_unread(&mut self, open: &mut OpenRows) {
        if open.ended {
            return;
        }
        match open.rows.next(1).await {
            Ok(batch) if batch.is_empty() => {}
            Ok(_) => self.note_fault(HostCallFault::Rows {
                what: format!(
                    "not all rows of {} were read; a batch may be shorter than requested, and only an empty one is the end. Keep reading until you get it, or set reads_all = false under [builder] in partner.toml if rows are skipped on purpose",
                    open.query
                ),
            }),
            Err(error) => drop(self.failure(&error)),
        }
    }

    /// Converts a source's error into the plugin's failure, and records a fault if rows are missing. A plugin is free
    /// to handle an unknown query or a missing parameter itself.
    fn failure(&mut self, error: &SourceError) -> Failure {
        let text = error.to_string();
        if let Some(remedy) = error.remedy() {
            self.note_fault(HostCallFault::Host { what: text, remedy });
            return Failure::Other("the host could not read the data".to_owned());
        }
        match error {
            SourceError::UnknownQuery { .. }
            | SourceError::NoTenant
            | SourceError::ManyStatements
            | SourceError::MissingParameter { .. }
            | SourceError::TenantIsBound { .. } => Failure::Invalid(text),
            SourceError::Refused { .. } | SourceError::UnsupportedType { .. } => {
                self.note_fault(HostCallFault::Rows { what: text.clone() });
                Failure::Refused(text)
            }
            SourceError::Upload { .. }
            | SourceError::Unreadable { .. }
            | SourceError::Address { .. }
            | SourceError::Login { .. }
            | SourceError::Forbidden { .. }
            | SourceError::Unreachable { .. }
            | SourceError::NotDescribed { .. }
            | SourceError::Lost { .. }
            | SourceError::BrokenOff { .. } => {
                self.note_fault(HostCallFault::Rows { what: text.clone() });
                Failure::Other(text)
            }
        }
    }
}

fn value(value: source::Value) -> Value {
    match value {
        source::Value::Null => Value::Null,
        source::Value::Boolean(boolean) => Value::Boolean(boolean),
        source::Value::Integer(integer) => Value::Integer(integer),
        source::Value::Float(float) => Value::Float(float),
        source::Value::Text(text) => Value::Text(text),
        source::Value::Bytes(bytes) => Value::Bytes(bytes),
    }
}
