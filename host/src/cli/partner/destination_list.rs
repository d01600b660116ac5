//! `waybill partner list --tenant`: the destinations of one tenant, without their bundles.

use comfy_table::Table;
use comfy_table::presets::UTF8_HORIZONTAL_ONLY;
use waybill_api::requests::destinations;
use waybill_operations::destinations::{DestinationSummary, status_word};
use waybill_operations::text::words::bounded;
use waybill_rules::job::status::Role;

use crate::cli::arguments::Tenant;
use crate::cli::backend::Backend;
use crate::cli::output::{Ended, Output};
use crate::cli::tenant::TenantNames;

/// Most characters of a reason in the table, so that its lines fit on a wide terminal.
const WHY: usize = 90;
/// Most characters of a reason below the table; `--json` has all of it.
const BELOW: usize = 2_000;

pub(super) async fn run(backend: &Backend, tenant: &Tenant, retired: bool, output: Output) -> anyhow::Result<Ended> {
    let session = backend.open(Role::Reader, tenant, None).await?;
    let mut rows = session.call(destinations::ListDestinations { retired }).await?;
    TenantNames::read(&session, output).await?.add_to(rows.iter_mut().map(|row| (row.tenant, &mut row.name)));
    output.answer(&rows, || {
        if rows.is_empty() {
            return "no destinations; start a host with the partner's bundle first".to_owned();
        }
        let mut table = Table::new();
        table.load_style(UTF8_HORIZONTAL_ONLY).set_header(["destination", "partner", "name", "status", "reason"]);
        for row in &rows {
            let why = bounded(row.why.as_deref().unwrap_or_default(), WHY);
            table.add_row([
                row.destination.to_string(),
                row.partner.clone(),
                row.name.clone(),
                status_word(&row.status).to_owned(),
                why,
            ]);
        }
        let below: Vec<String> =
            rows.iter().flat_map(|row| whole_reason(row).into_iter().chain(resumed_by(row))).collect();
        format!("{table}\n{}", below.join("\n"))
    })?;
    Ok(Ended::Done)
}

/// The full reason, for a line below the table, if it did not fit into its cell.
fn whole_reason(row: &DestinationSummary) -> Option<String> {
    let why = row.why.as_deref().filter(|why| why.chars().nth(WHY).is_some())?;
    Some(format!("{} {}, {}", row.name, status_word(&row.status), bounded(why, BELOW)))
}

/// The command that resumes the destination, for a line below the table.
fn resumed_by(row: &DestinationSummary) -> Option<String> {
    row.next.as_deref().map(|command| format!("After fixing {}: {command}", row.name))
}
