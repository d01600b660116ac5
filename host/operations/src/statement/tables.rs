//! Lays out a monthly statement as tables, for a page, a terminal and a spreadsheet.

use waybill_rules::status::delivery::DeliveryStatus;
use waybill_store::rows::figures::RefusalFigure::{self, Refused, Returned, WrittenOff};
use waybill_store::rows::figures::RefusalSum;
use waybill_store::rows::of_job::AmountSum;
use waybill_store::statements::{Figures, StatedArrival, StatedDelivery};

use super::Statement;
use crate::text::csv;
use crate::text::figures::Figure;
use crate::text::row_words::amounts;
use crate::text::words::{counted, grouped};

/// The headers of [`figures`].
pub const FIGURES: [&str; 5] = ["Sent", "Accepted", "Refused", "Returned", "Written off"];

const CSV_COLUMNS: [&str; 22] = [
    "Partner",
    "Destination",
    "Left at",
    "Delivery key",
    "Arrival",
    "Files",
    "Reference",
    "Rows",
    "Rows accepted",
    "Rows refused",
    "Query",
    "Currency",
    "Sum sent",
    "Sum accepted",
    "Sum refused",
    "Approved by",
    "Remarks",
    "Job",
    "Rows returned",
    "Rows written off",
    "Sum returned",
    "Sum written off",
];

pub const fn label(arrival: StatedArrival) -> &'static str {
    match arrival {
        StatedArrival::Delivered => DeliveryStatus::Delivered.name(),
        StatedArrival::Resent => "Resent",
        StatedArrival::Unknown => DeliveryStatus::OutcomeUnknown.name(),
    }
}

/// The figures that [`FIGURES`] names.
pub fn figures(of: &Figures) -> [Figure; 5] {
    let [refused, returned, written_off] = [Refused, Returned, WrittenOff].map(|figure| of_refusals(of, figure));
    let sent = Figure { rows: of.rows, amount: amounts(&of.sums, |sum| Some(&sum.sent)), state: None };
    let accepted =
        Figure { rows: of.accepted_rows, amount: amounts(&of.sums, |sum| sum.accepted.as_ref()), state: None };
    [sent, accepted, refused, returned, written_off]
}

/// The figure is unknown, rather than zero, until the partner has answered.
fn of_refusals(of: &Figures, figure: RefusalFigure) -> Figure {
    let is_known = of.refused_rows.is_some() || !of.refusals.is_empty();
    if is_known { Figure::of_refusals(&of.refusals, figure) } else { Figure::default() }
}

/// What is unusual about a delivery, in a few words. The statement's notes say what follows from it.
pub fn remarks(one: &StatedDelivery) -> String {
    let files = one.pieces.unwrap_or(one.totals.files.len() as u64);
    let part = one.files_in_set.filter(|all| files < *all && !one.totals.is_forgotten);
    let flags = [
        (
            one.totals.is_refused,
            if one.pieces > Some(1) { "at least one refused by the partner" } else { "refused by the partner" },
        ),
        (one.is_disputed && !one.totals.is_refused, "disputed"),
        (one.may_be_twice, "may have arrived twice"),
        (one.totals.is_forgotten, "forgotten by a restore"),
        (one.totals.has_purged_sums, "amounts purged"),
    ];
    let flags = flags.into_iter().filter(|(is_set, _)| *is_set).map(|(_, words)| words.to_owned());
    let part = match (part, one.pieces) {
        (Some(all), None) => Some(format!("{} of the {} files of its set", grouped(files), grouped(all))),
        (Some(all), Some(_)) => Some(format!("{} of its {} pieces", grouped(files), grouped(all))),
        (None, pieces) => pieces.map(|pieces| counted(pieces, "piece")),
    };
    part.into_iter().chain(flags).collect::<Vec<_>>().join(", ")
}

impl Statement {
    /// A line for each delivery and currency. Only a delivery's first line has its counts, so that every column can be added up.
    pub fn csv(&self) -> String {
        let zone = self.zone();
        let line = |one: &StatedDelivery, sum: Option<&AmountSum>, is_first: bool| {
            let (totals, figures) = (&one.totals, &one.totals.figures);
            let count = |rows: Option<u64>| rows.filter(|_| is_first).map_or_default(|rows| rows.to_string());
            let text = |text: Option<&String>| csv::field(text.map_or("", String::as_str));
            // The database wrote these decimals, and a spreadsheet must read them as numbers.
            let decimal = |sum: Option<&String>| sum.cloned().unwrap_or_default();
            let part = |figure| {
                let has_currency = |one: &&RefusalSum| {
                    sum.is_some_and(|sum| one.query.as_ref() == Some(&sum.query) && one.currency == sum.currency)
                };
                figures.refusals.iter().filter(has_currency).find(|one| one.figure == figure)?.amount.as_ref()
            };
            vec![
                csv::field(&self.partner),
                csv::field(&self.destination_name),
                csv::field(&zone.rfc_3339(totals.at.0)),
                csv::field(&totals.delivery_key),
                // Programs read this column, so it keeps its released values.
                csv::field(if one.arrival == StatedArrival::Unknown { "Unknown" } else { label(one.arrival) }),
                csv::field(&totals.files.join("; ")),
                csv::field(&totals.references.join("; ")),
                count(figures.rows),
                count(figures.accepted_rows),
                count(figures.refused_rows),
                text(sum.map(|sum| &sum.query)),
                text(sum.map(|sum| &sum.currency)),
                decimal(sum.map(|sum| &sum.sent)),
                decimal(sum.and_then(|sum| sum.accepted.as_ref())),
                decimal(sum.and_then(|sum| sum.refused.as_ref())),
                csv::field(&totals.approved_by.join("; ")),
                csv::field(&remarks(one)),
                csv::field(&totals.job.to_string()),
                count(of_refusals(figures, Returned).rows),
                count(of_refusals(figures, WrittenOff).rows),
                decimal(part(Returned)),
                decimal(part(WrittenOff)),
            ]
        };
        let lines = self.deliveries.iter().flat_map(|one| {
            let sums = &one.totals.figures.sums;
            (0..sums.len().max(1)).map(move |place| line(one, sums.get(place), place == 0))
        });
        csv::document(&CSV_COLUMNS, lines)
    }
}
