//! `waybill partner preview --rows`: the first rows of a query, as it returns them.

use comfy_table::Table;
use comfy_table::presets::UTF8_HORIZONTAL_ONLY;
use waybill_api::requests::partners;

use crate::cli::arguments::{By, Tenant};
use crate::cli::backend::Backend;
use crate::cli::output::{Ended, Output};

pub(super) struct Sample {
    pub destination: String,
    pub query: Option<String>,
    pub scope: Vec<(String, String)>,
    pub rows: u8,
    pub tenant: Tenant,
    pub by: By,
}

impl Sample {
    pub async fn run(self, backend: &Backend, output: Output) -> anyhow::Result<Ended> {
        let request = partners::TryQuery {
            destination: self.destination,
            query: self.query,
            scope: self.scope.into_iter().collect(),
            rows: Some(self.rows),
        };
        let spinner = output.spinner("Running the query");
        let sample = backend.ask(&self.tenant, Some(&self.by), request).await?;
        spinner.finish_and_clear();
        let rows = sample.rows.iter().map(|row| row.iter().map(|value| value.as_deref().unwrap_or("NULL")));
        let note = if sample.may_be_withheld {
            "\nThis includes rows that were already sent. Without --rows, `waybill partner preview` shows \
             only those that are due."
        } else {
            ""
        };
        output.answer(&sample, || {
            Table::new().load_style(UTF8_HORIZONTAL_ONLY).set_header(&sample.columns).add_rows(rows).to_string() + note
        })?;
        Ok(Ended::Done)
    }
}
