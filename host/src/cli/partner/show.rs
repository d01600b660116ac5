//! `waybill partner show`: a destination and its bundle. A name usually stands for both.

use serde_json::{Value, json};
use waybill_api::requests::partners::ShowPartner;
use waybill_operations::bundles::DestinationStatus;
use waybill_operations::destinations::status_word;
use waybill_operations::partners::PartnerDetails;
use waybill_rules::job::status::Role;

use super::details;
use crate::cli::arguments::Tenant;
use crate::cli::backend::Backend;
use crate::cli::output::{Ended, Output};
use crate::cli::tenant::TenantNames;

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Show {
    /// The destination's name or id, the bundle's directory, or its partner's name.
    partner: String,
    /// How many upcoming runs of each schedule to list.
    #[arg(long, default_value_t = 1)]
    runs: u8,
    /// Also show the contract, the plugins, the limits, all settings, and the findings of the last server check.
    #[arg(long)]
    full: bool,
    #[command(flatten)]
    tenant: Tenant,
}

impl Show {
    pub async fn run(self, backend: &Backend, output: Output) -> anyhow::Result<Ended> {
        let bundle = backend.ask(&Tenant::NONE, None, ShowPartner { partner: self.partner.clone() }).await;
        let session = backend.open(Role::Reader, &self.tenant, None).await?;
        let destination = details::read(&session, self.partner, self.runs, self.full).await;
        let (mut bundle, destination) = match (bundle, destination) {
            (Err(error), _) | (_, Err(error)) if details::why_not_found(&error).is_none() => return Err(error),
            (Err(error), Err(_)) => return Err(error),
            (bundle, destination) => (bundle.ok(), destination.ok()),
        };
        if let Some(bundle) = bundle.as_mut().filter(|bundle| bundle.destinations.len() > 1) {
            let names = TenantNames::read_all(&session, output).await?;
            names.add_to(bundle.destinations.iter_mut().map(|one| (one.stands.tenant, &mut one.stands.name)));
        }
        let mut document = bundle.as_ref().map_or(Ok(json!({})), serde_json::to_value)?;
        if let Some((document, (facts, _))) = document.as_object_mut().zip(destination.as_ref()) {
            document.insert("destination".to_owned(), facts.clone());
        }
        let changes = bundle.iter().flat_map(|bundle| &bundle.destinations).filter_map(|one| change(&one.stands));
        let changes = changes.reduce(|all, next| format!("{all}\n{next}"));
        let is_brief = !self.full && destination.is_some();
        let about_bundle = bundle.as_ref().map(|one| if is_brief { summary(one) } else { one.text.clone() });
        let texts = [
            changes.as_deref(),
            destination.as_ref().map(|(_, text)| text.as_str()),
            about_bundle.as_deref().filter(|text| !text.is_empty()),
            is_brief.then_some("Add --full to see the contract and all settings."),
        ];
        output.answer(&document, || texts.into_iter().flatten().collect::<Vec<_>>().join("\n\n"))?;
        Ok(if bundle.is_some_and(|bundle| bundle.refused) { Ended::Refused } else { Ended::Done })
    }
}

/// What the destination's own facts leave out and the user should not miss. A bundle with a problem is shown in full.
fn summary(details: &PartnerDetails) -> String {
    let statuses = || details.destinations.iter().map(|one| &one.stands);
    let has_failed_check = statuses()
        .filter_map(|one| one.check.as_ref())
        .any(|check| check.problem.is_some() || check.contradictions().count() > 0);
    if details.refused || has_failed_check {
        return details.text.clone();
    }
    let notes = details.bundle.get("notes").and_then(Value::as_array).into_iter().flatten();
    let mut lines: Vec<String> = notes.filter_map(Value::as_str).map(|note| format!("Note: {note}")).collect();
    if details.destinations.len() > 1 {
        lines.push("Destinations in this bundle:".to_owned());
        lines.extend(statuses().map(|one| format!("  {}: {}", one.name, status_word(&one.how))));
    }
    lines.extend(statuses().filter_map(|one| Some(format!("After fixing {}: {}", one.name, one.next.as_ref()?))));
    lines.join("\n")
}

/// Says why the bundle's version of a destination is not the active version.
fn change(status: &DestinationStatus) -> Option<String> {
    let why = status.why.as_ref().filter(|_| status.differs_from_active_version())?;
    Some(format!(
        "This directory's version of {} is {}: {why}",
        status.name,
        if status.is_refused() { "refused" } else { "not active" }
    ))
}
