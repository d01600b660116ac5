//! `waybill partner list`: the bundles in the partners directory, and the destinations in the database that none of them has.

use comfy_table::presets::UTF8_HORIZONTAL_ONLY;
use comfy_table::{ColumnConstraint, Table};
use waybill_api::Operation as _;
use waybill_api::requests::partners::ListPartners;
use waybill_operations::RefusalKind;
use waybill_operations::bundles::DestinationStatus;
use waybill_operations::partners::PartnerSummary;

use crate::cli::arguments::Tenant;
use crate::cli::backend::{Backend, is_refusal};
use crate::cli::output::{Ended, Output};
use crate::cli::tenant::TenantNames;

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct List {
    /// List only this tenant's destinations, without their bundles. A token for one tenant always gets this list.
    #[arg(long, value_name = "TENANT")]
    tenant: Option<String>,
    /// Also list the retired destinations.
    #[arg(long)]
    retired: bool,
}

impl List {
    pub async fn run(self, backend: &Backend, output: Output) -> anyhow::Result<Ended> {
        if self.tenant.is_none() {
            let session = backend.open(ListPartners::ROUTE.login, &Tenant::NONE, None).await?;
            match session.call(ListPartners { retired: self.retired }).await {
                Ok(mut found) => {
                    let destinations = found.items.iter_mut().flat_map(|bundle| &mut bundle.destinations);
                    TenantNames::read_all(&session, output)
                        .await?
                        .add_to(destinations.map(|one| (one.tenant, &mut one.name)));
                    output.answer(&found.items, || told(&found.items, &found.directory))?;
                    return Ok(Ended::Done);
                }
                // Scripts rely on the shape of the answer.
                Err(error) if !output.is_json() && is_refusal(&error, |one| one.kind == RefusalKind::Forbidden) => {}
                Err(error) => return Err(error),
            }
        }
        super::destination_list::run(backend, &Tenant { typed: self.tenant }, self.retired, output).await
    }
}

fn told(bundles: &[PartnerSummary], directory: &str) -> String {
    if bundles.is_empty() {
        return format!(
            "no bundles in {directory}; add one: waybill partner add --help\nRetired partners are listed with --retired."
        );
    }
    let mut table = Table::new();
    table.load_style(UTF8_HORIZONTAL_ONLY).set_header([
        "bundle",
        "revision",
        "destination",
        "name",
        "status",
        "server check",
    ]);
    let (mut below, mut is_shortened) = (Vec::new(), false);
    let mut bundles: Vec<_> = bundles.iter().collect();
    bundles.sort_by_key(|one| one.problems.is_empty() && !one.destinations.iter().any(DestinationStatus::is_refused));
    for listed in &bundles {
        let bundle = listed.bundle.as_deref().unwrap_or("none");
        let revision = active_revision(listed).map_or_else(String::new, |revision| revision.to_string());
        for one in &listed.destinations {
            let status = waybill_operations::destinations::status_word(&one.how);
            let whole = one.why.as_ref().map_or_else(|| status.to_owned(), |why| format!("{status}: {why}"));
            let stands = shortened(&whole);
            is_shortened |= stands != whole;
            let id = one.destination.to_string();
            table.add_row([bundle, &revision, &id, &one.name, &stands, &one.checked]);
            below.extend(one.next.iter().map(|next| format!("After fixing {}: {next}", one.name)));
        }
        if listed.destinations.is_empty() {
            let status = if listed.problems.is_empty() { "only for other environments" } else { "refused" };
            table.add_row([bundle, &revision, "", "", status, ""]);
        }
        below.extend(listed.refused_destinations.iter().map(|why| format!("{bundle}: {why}")));
        // The first problem is already in the table, next to each destination.
        for problem in listed.problems.iter().skip(usize::from(!listed.destinations.is_empty())) {
            let told = shortened(problem);
            is_shortened |= told != *problem;
            below.push(format!("{bundle}: {told}"));
        }
    }
    if let Some(revisions) = table.column_mut(1).filter(|_| bundles.iter().all(|one| active_revision(one).is_none())) {
        revisions.set_constraint(ColumnConstraint::Hidden);
    }
    if is_shortened {
        below.push(
            "Text ending in … was shortened. See all of it with `waybill partner show BUNDLE --full` or --json."
                .to_owned(),
        );
    }
    format!("{table}\n{}", below.join("\n"))
}

/// The active revision. For a bundle that no host has served yet, it is the bundle's own revision.
fn active_revision(listed: &PartnerSummary) -> Option<i64> {
    let in_database = listed.destinations.iter().filter_map(|one| one.in_database).max();
    in_database.map(i64::from).or(listed.revision).filter(|revision| *revision > 0)
}

/// Characters of a reason in the table, which has five more columns.
const MOST_CHARACTERS: usize = 120;

/// As much of a reason as a table has room for, ended between two words.
fn shortened(text: &str) -> String {
    if text.chars().count() <= MOST_CHARACTERS {
        return text.to_owned();
    }
    let kept: String = text.chars().take(MOST_CHARACTERS - 2).collect();
    let words = kept.rsplit_once(' ').map_or(kept.as_str(), |(words, _)| words);
    format!("{words} …")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plg_01_a_long_reason_is_shortened_between_words() {
        let long = "a reason ".repeat(40);
        let told = shortened(&long);
        assert!(told.chars().count() <= MOST_CHARACTERS && told.ends_with("a reason …"), "{told}");
        assert_eq!((shortened("short"), shortened(&"ü".repeat(500)).chars().count()), ("short".to_owned(), 120));
    }
}
