//! The ledger on a destination's page, and the forms that decide about rows.

use maud::{Html, html};
use serde_json::json;
use uuid::Uuid;
use waybill_api::requests::owed_rows::{BalanceRows, DecideBalancedRows, ListOwedRows, LookUpRows};
use waybill_api::requests::rows::{ReleaseRows, SkipRows};
use waybill_api::verbs::{GiveUp, Resume};
use waybill_operations::destinations::RETIRED;
use waybill_operations::destinations::destination_profile::DestinationProfile;
use waybill_rules::access::AccessRole;
use waybill_rules::rows::RowsWait;
use waybill_rules::verbs::RowsDecision;
use waybill_store::rows::owed::WhyOwed;

use crate::visit::Visit;
use crate::widgets::card;
use crate::widgets::form::{Form, check, optional};
use crate::widgets::text::{prose, time};

/// The ledger's card, for a destination that has a query with a `row_key`.
pub(super) fn record(visit: &Visit<'_>, profile: &DestinationProfile) -> Html {
    let known = || json!({ "destination": profile.summary.destination });
    let query = html! { @if profile.keyed_queries.len() > 1 {
        label { "Query" select name="query" { @for name in profile.keyed_queries.keys() { option value=(name) { (name) } } } }
    } };
    let skip = Form::new::<SkipRows>("Skip rows", known())
        .means("The rows that the query returns now are recorded as sent, and nothing is sent.")
        .with(query.clone())
        .with(lines("key_file", "Keys", "Only these rows. One key per line, with commas between its columns."))
        .with(lines("scope", "Parameters", "One name=value per line. By default those of the next scheduled run."))
        .with(check("all", "Every row that the query returns was already sent"))
        .with(check("anyway", "Keys that neither the query nor the ledger has are correct, so jobs need not wait"))
        .reason()
        .with(dry_run());
    let release = Form::new::<ReleaseRows>("Resend rows", known())
        .means("These rows are sent again in the next file, if the query still returns them.")
        .with(query.clone())
        .with(lines("key_file", "Keys", "One key per line, with commas between its columns."))
        .with(optional(
            "job",
            "text",
            "Job",
            "Instead of row keys, enter the delivery key or ID of the job that sent the rows.",
        ))
        .reason()
        .with(dry_run());
    let confirm = Form::new::<Resume>(
        "Confirm the ledger",
        json!({ "destination": profile.summary.destination, "rows_complete": true }),
    )
    .means(
        "You confirm that the ledger contains every row that was already sent. Any row missing from it is sent \
         in the next file.",
    )
    .reason()
    .with(anyway());
    let confirm = match profile.cause_of_rows_wait().filter(|_| profile.rows_wait.is_some_and(RowsWait::is_question)) {
        Some(question) => Form::new::<Resume>("Answer the question", known())
            .means(&question)
            .with(choice("answer", "Answer", &[("yes", "Yes: keep the ledger"), ("no", "No: start a new ledger")]))
            .reason(),
        None => confirm,
    };
    let balance = Form::new::<BalanceRows>("Balance", known())
        .means("Waybill compares its ledger of sent rows with your database. Nothing is sent.");
    let decide = |title, send: bool, effect: &str| {
        Form::new::<DecideBalancedRows>(title, json!({ "destination": profile.summary.destination, "send": send }))
            .means(&format!("The unsent rows that the balance check found, and that no run would pick up, {effect}."))
            .reason()
    };
    let look_up = Form::new::<LookUpRows>("Look up rows", known()).with(query).with(
        html! { label { "Keys, one per line" textarea name="key_file" rows="5" required spellcheck="false" {} } },
    );
    let counts = &profile.record_of_rows.owed;
    let body = html! {
        @if let Some(question) = profile.rows_question() { p.note.warn { (prose(visit, &question)) } }
        @if profile.withholds_rows { (super::balance::picture(visit, &profile.record_of_rows)) }
        dl.facts { @for (name, rule) in &profile.keyed_queries {
            dt { (name) }
            dd {
                (rule.send.sentence())
                " The row key is " code { (rule.row_key.join(", ")) } "."
                @if !rule.find_by.is_empty() { " Rows can also be found by " code { (rule.find_by.join(", ")) } "." }
                @if let Some(until) = profile.record_of_rows.delivered_until.get(name) { small { "Watermark (:delivered_until): " (time(visit, *until)) } }
            }
        } }
        small { "To see which file carried a row, type its key into the " a href=(visit.rows_at(&profile.summary.name, "")) { "search" } "." }
        div.buttons {
            @if profile.withholds_rows { (balance.button(visit)) }
            (owed(visit, profile))
            @if counts.contains_key(&WhyOwed::Late) { (decide("Send the older rows", true, "go into the next file").button(visit)) }
            @else if counts.contains_key(&WhyOwed::Missing) { (decide("Send rows if they return", true, "are sent if the query returns them again").button(visit)) }
            @if [WhyOwed::Late, WhyOwed::Unsure, WhyOwed::Missing].iter().any(|why| counts.contains_key(why)) || (profile.summary.status == RETIRED && !counts.is_empty()) { (decide("Write rows off", false, "will not be sent").button(visit)) }
            (look_up.button(visit))
            (skip.button(visit)) (release.button(visit))
            @if profile.rows_wait.is_some() { (confirm.button(visit)) }
        }
    };
    html! { @if !profile.keyed_queries.is_empty() { (card("Ledger", &body)) } }
}

/// A link to the rows that are owed, which include the refused ones that nobody has decided about.
pub(super) fn owed(visit: &Visit<'_>, profile: &DestinationProfile) -> Html {
    let ledger = &profile.record_of_rows;
    html! { @if (!ledger.owed.is_empty() || ledger.refused > 0) && visit.may::<ListOwedRows>() {
        a.button href=(visit.rows_at(&profile.summary.name, "owed")) { "List the owed rows" }
    } }
}

pub(super) fn give_up(job: Uuid, choices: &[RowsDecision]) -> Form {
    let option = |decision: &RowsDecision| match decision {
        RowsDecision::Owed => ("owed", "go into the next file whose query returns them"),
        RowsDecision::AllOwed => ("all_owed", "are all owed, because the partner discards the files that have arrived"),
        RowsDecision::Held => ("held", "are put on hold"),
        RowsDecision::WrittenOff => ("written_off", "are written off, and will not be sent"),
    };
    let options: Vec<_> = choices.iter().map(option).collect();
    Form::new::<GiveUp>("Give up", json!({ "job": job }))
        .needing(AccessRole::Operator)
        .means("Nothing more is sent for this delivery, and it stops blocking later jobs.")
        .reason()
        .with(html! { @if !options.is_empty() { (choice("rows", "Its rows", &options)) } })
}

pub(super) fn anyway() -> Html {
    check("anyway", crate::widgets::text::label(waybill_operations::Input::Anyway))
}

/// Nothing is chosen at first, so that the person must decide.
fn choice(name: &str, label: &str, options: &[(&str, &str)]) -> Html {
    html! { label { (label) select name=(name) required { option value="" { "Choose…" } @for (value, text) in options { option value=(value) { (text) } } } } }
}

fn dry_run() -> Html {
    html! { label.check { input type="checkbox" name="dry_run" checked; "Dry run: only count the rows" } }
}

fn lines(name: &str, label: &str, hint: &str) -> Html {
    html! { label { span { (label) " " span.faint { "(optional)" } } textarea name=(name) rows="3" spellcheck="false" {} small { (hint) } } }
}
