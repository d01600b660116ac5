//! `waybill partner preview --rows`: the first rows of a query, as it returns them.

use comfy_table::Table;
use comfy_table::presets::UTF8_HORIZONTAL_ONLY;
use waybill_api::requests::partners;

use crate::cli::arguments::{By, Tenant, pair};
use crate::cli::backend::Backend;
use crate::cli::output::{Ended, Output};

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Sample {
    /// The destination's name or id.
    pub destination: String,
    /// The query's name. Not needed if there is only one.
    #[arg(long)]
    pub query: Option<String>,
    /// A parameter of the query. Repeat for several.
    #[arg(long, value_name = "NAME=VALUE", value_parser = pair)]
    pub scope: Vec<(String, String)>,
    /// How many rows, up to 100.
    #[arg(long, default_value_t = 5)]
    pub rows: u8,
    #[command(flatten)]
    pub tenant: Tenant,
    #[command(flatten)]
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
