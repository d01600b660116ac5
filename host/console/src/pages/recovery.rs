//! Shows the recovery plan after a database restore, inside the form that applies it.

use maud::{Html, html};
use serde_json::json;
use waybill_api::requests::fields::Done;
use waybill_api::requests::recovery::RecoverDatabase;
use waybill_operations::recover::{DELIVERY_COLUMNS, RecoveryPlan, delivery_cells};

use crate::visit::Visit;
use crate::widgets::form::{Form, check};
use crate::widgets::table::{Cell, Table};
use crate::widgets::text::prose;

const MOST_SHOWN: usize = 100;

pub(super) fn form() -> Form {
    Form::new::<RecoverDatabase>("Recover", json!({}))
        .means("This compares the hosts' journals with the database and the partners' folders. Nothing changes until you confirm the plan.")
        .with(check("host_missing", "Another host has delivered since the backup, and its journal is lost"))
        .with(check("anyway", "Any new files on partners' servers that are not in a journal were not sent by us"))
        .sent_on_opening()
}

/// Renders the plan. It appears inside the form, so its confirmation checkbox is submitted with the next request.
pub(crate) fn plan(visit: &Visit<'_>, done: &Done<RecoveryPlan>) -> Html {
    let (plan, deliveries) = (&done.about, &done.about.evidence.deliveries);
    let latest = deliveries.iter().rev().take(MOST_SHOWN).map(|one| delivery_cells(one).map(|text| Cell::text(&text)));
    html! {
        p.note.good[plan.evidence.ends_hold].warn[!plan.evidence.ends_hold] { (prose(visit, &done.sentence)) }
        @for section in plan.sections() {
            p { b { (prose(visit, section.heading)) } }
            ul { @for line in &section.lines { li { (line) } } }
        }
        @if deliveries.len() > MOST_SHOWN { p.faint { "These are the latest " (MOST_SHOWN) " files missing from the database." } }
        @if !deliveries.is_empty() { (Table::new(DELIVERY_COLUMNS, latest).markup("")) }
        @if done.outcome == "DryRun" {
            label.check {
                input type="checkbox" name="confirm" value=(plan.code);
                "I confirm this plan" small { (plan.statement().unwrap_or_default()) }
            }
        }
    }
}
