//! A destination's balance: the rows that are owed now, and a bar that shows what the last comparison with the source
//! database found.

use maud::{Html, html};
use waybill_operations::text::row_words;
use waybill_operations::text::words::counted;
use waybill_store::rows::owed::{BalanceFigures, LedgerSummary, RowStanding};

use crate::visit::Visit;
use crate::widgets::chart::stacked;
use crate::widgets::text::{number, prose, recent};

/// A query has a bar for each set of its parameters. Further bars are folded away.
const SHOWN_AT_FIRST: usize = 3;

pub(super) fn picture(visit: &Visit<'_>, record: &LedgerSummary) -> Html {
    let all = &record.balance_figures;
    let (first, more) = all.split_at(all.len().min(SHOWN_AT_FIRST));
    let refused = (record.refused > 0).then_some(("refused by the partner", record.refused));
    let owed = || refused.into_iter().chain(record.owed.iter().map(|(why, rows)| (row_words::why_owed(*why), *rows)));
    let reasons: Vec<_> = owed().map(|(why, rows)| format!("{} {why}", number(rows))).collect();
    html! {
        p.figure {
            b { (counted(owed().map(|(_, rows)| rows).sum::<u64>(), "row")) } " "
            span.faint { "owed now" @if !reasons.is_empty() { ": " (reasons.join(", ")) } }
        }
        @if let Some(at) = record.balanced_at {
            @let checked = html! { "Checked against the source " (recent(visit, at)) };
            @for one in first { (bar(visit, one, &checked, all.len() > 1)) }
            @if !more.is_empty() { details #more-balances {
                summary { (more.len()) " more" }
                div.stack { @for one in more { (bar(visit, one, &checked, true)) } }
            } }
            @if let Some(found) = record.balance.as_ref().filter(|_| all.is_empty()) { p { "Last balance, " (recent(visit, at)) ": " (prose(visit, found)) } }
        } @else { p.faint { "The ledger has not been checked against the source yet." } }
    }
}

fn bar(visit: &Visit<'_>, figures: &BalanceFigures, checked: &Html, is_named: bool) -> Html {
    let shares = || figures.shares.iter().filter(|share| share.rows > 0);
    html! {
        @if !figures.shares.is_empty() { figure.balance {
            figcaption { small {
                @if is_named { b { (figures.subject) } ". " }
                (checked) @if let Some(horizon) = figures.horizon { ", back to " (recent(visit, horizon)) }
                @if shares().next().is_none() { ". No rows were found." }
            } }
            (stacked(shares().map(|share| (tone(share.standing), share.rows))))
            ul.legend { @for share in shares() { li {
                i.(tone(share.standing)) {} b { (number(share.rows)) } " " (row_words::standing(share.standing)) small { (share.amounts) }
            } } }
        } }
        @for note in &figures.notes { small { (prose(visit, note)) } }
    }
}

const fn tone(standing: RowStanding) -> &'static str {
    match standing {
        RowStanding::Delivered => "good",
        RowStanding::OnItsWay => "busy",
        RowStanding::InDoubt => "unsure",
        RowStanding::Refused => "bad",
        RowStanding::Owed => "warn",
        RowStanding::WrittenOff | RowStanding::NotOnRecord => "idle",
    }
}
