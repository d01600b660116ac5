//! `waybill partner show`: a destination and its bundle. A name usually stands for both.

use serde_json::json;
use waybill_api::requests::partners::ShowPartner;
use waybill_operations::bundles::DestinationStatus;
use waybill_rules::job::status::Role;

use super::details;
use crate::cli::arguments::Tenant;
use crate::cli::backend::{Backend, is_refusal};
use crate::cli::output::{Ended, Output};

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Show {
    /// The destination's name or id, the bundle's directory, or its partner's name.
    partner: String,
    /// How many coming runs of each schedule to list.
    #[arg(long, default_value_t = 1)]
    runs: u8,
    #[command(flatten)]
    tenant: Tenant,
}

impl Show {
    pub async fn run(self, backend: &Backend, output: Output) -> anyhow::Result<Ended> {
        let bundle = backend.ask(&Tenant::NONE, None, ShowPartner { partner: self.partner.clone() }).await;
        let session = backend.open(Role::Reader, &self.tenant, None).await?;
        let destination = details::read(&session, self.partner, self.runs).await;
        let (bundle, destination) = match (bundle, destination) {
            (Err(error), _) | (_, Err(error)) if !is_refusal(&error, |_| true) => return Err(error),
            (Err(error), Err(_)) => return Err(error),
            (bundle, destination) => (bundle.ok(), destination.ok()),
        };
        let mut document = bundle.as_ref().map_or(Ok(json!({})), serde_json::to_value)?;
        if let Some((document, (facts, _))) = document.as_object_mut().zip(destination.as_ref()) {
            document.insert("destination".to_owned(), facts.clone());
        }
        let changes = bundle.iter().flat_map(|bundle| &bundle.destinations).filter_map(|one| change(&one.stands));
        let changes = changes.reduce(|all, next| format!("{all}\n{next}"));
        let texts = [
            changes.as_deref(),
            destination.as_ref().map(|(_, text)| text.as_str()),
            bundle.as_ref().map(|one| one.text.as_str()),
        ];
        output.answer(&document, || texts.into_iter().flatten().collect::<Vec<_>>().join("\n\n"))?;
        Ok(if bundle.is_some_and(|bundle| bundle.refused) { Ended::Refused } else { Ended::Done })
    }
}

/// Says why the bundle's version of a destination is not in force.
fn change(status: &DestinationStatus) -> Option<String> {
    let why = status.why.as_ref().filter(|_| status.is_not_in_force())?;
    Some(format!(
        "A change of {} is {}: {why}",
        status.name,
        if status.is_refused() { "refused" } else { "not in force" }
    ))
}
