//! The figures with which a job's page begins, and how any figure leads to its rows.

use maud::{Html, html};
use waybill_api::requests::row_lists::ListRefusedRows;
use waybill_operations::explain::Story;
use waybill_operations::text::figures::Figure;
use waybill_operations::text::row_words::amounts;
use waybill_rules::answers::AnswerResult;
use waybill_store::answers::summaries::Standing;
use waybill_store::rows::figures::RefusalFigure;

use crate::visit::Visit;

/// True once the partner has accepted or refused rows that can be counted.
pub(super) fn are_shown(story: &Story) -> bool {
    !story.refusals.is_empty() || story.standing.as_ref().is_some_and(|standing| standing.accepted_rows > Some(0))
}

pub(super) fn of_job(visit: &Visit<'_>, story: &Story) -> Html {
    let filter = format!("job:{}", story.job);
    let of = |figure| Figure::of_refusals(&story.refusals, figure);
    let others = [
        ("Refused", RefusalFigure::Refused),
        ("Returned", RefusalFigure::Returned),
        ("Written off", RefusalFigure::WrittenOff),
        ("Still open", RefusalFigure::Open),
    ];
    // Without a ledger, nobody decides about single rows.
    let is_known =
        |figure| story.keyed_rows.is_some() || [RefusalFigure::Refused, RefusalFigure::Returned].contains(&figure);
    html! { @if are_shown(story) {
        dl #figures.tally {
            div { dt { "Accepted" } dd { (accepted(visit, story)) } }
            @for (name, kind) in others.into_iter().filter(|(_, kind)| is_known(*kind)) {
                @let figure = of(kind);
                div.none[figure.rows == Some(0)].open[kind == RefusalFigure::Open && figure.rows > Some(0)] {
                    dt { (name) } dd { (linked(visit, &figure, Some(&filter))) }
                }
            }
        }
    } }
}

/// Only what the partner has said is counted, as in the statement.
fn accepted(visit: &Visit<'_>, story: &Story) -> Html {
    let standing = story.standing.as_ref();
    let is_refused = standing.is_none_or(|standing| standing.result == Some(AnswerResult::Refused));
    let rows = if is_refused { Some(0) } else { standing.and_then(|standing| standing.accepted_rows) };
    let amount = story.keyed_rows.as_ref().map(|rows| amounts(&rows.sums, |sum| sum.accepted.as_ref()));
    let is_by_silence = standing.is_some_and(Standing::is_accepted_by_silence);
    html! {
        @if is_by_silence && rows <= Some(0) { "The rest" small { "by silence" } }
        @else if rows.is_none() { "–" small { "not reported" } }
        @else { (linked(visit, &Figure { rows, amount: amount.unwrap_or_default(), state: None }, None)) }
    }
}

/// An amount above its number of rows. With the `filter` that finds their files, it links to the table of those rows.
pub(super) fn linked(visit: &Visit<'_>, figure: &Figure, filter: Option<&str>) -> Html {
    let shown = html! {
        @if figure.amount.is_empty() { (figure.counted()) } @else {
            @for part in figure.amount.split_inclusive(" + ") { span.amount { (part) } wbr; }
            " " small { (figure.counted()) }
        }
    };
    let Some((filter, state)) = filter.zip(figure.state).filter(|_| visit.may::<ListRefusedRows>()) else {
        return shown;
    };
    let zone = visit.parameter("time_zone").map_or_default(|name| format!(" zone:{name}"));
    html! { a href=(visit.rows_link(&format!("{filter}{zone} state:{state}"))) { (shown) } }
}
