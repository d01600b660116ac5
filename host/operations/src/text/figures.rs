//! The figures of a delivery or a month: how many rows were sent, accepted, refused, returned or written off, and their
//! amounts.

use waybill_store::rows::figures::{RefusalFigure, RefusalSum};

use crate::text::row_words::money;
use crate::text::words::{bounded, counted};

/// A number of rows, and their amount.
#[derive(Debug, Clone, Default)]
pub struct Figure {
    /// `None` if it is not known.
    pub rows: Option<u64>,
    /// Such as `30.50 EUR + 7 USD`. It is empty if the rows have no amount.
    pub amount: String,
    /// The value of `state:` by which the table of rows finds them. `None` if it has none of them.
    pub state: Option<&'static str>,
}

impl Figure {
    pub fn of_refusals(all: &[RefusalSum], figure: RefusalFigure) -> Self {
        let own = || all.iter().filter(|sum| sum.figure == figure);
        let priced = || own().filter_map(|sum| Some((sum, sum.amount.as_ref()?)));
        let has_several_queries = priced().any(|(one, _)| priced().any(|(other, _)| one.query != other.query));
        let in_words = |(sum, amount): (&RefusalSum, &String)| {
            let query = sum.query.as_ref().filter(|_| has_several_queries).map(|query| format!(" from {query}"));
            money(amount, &bounded(&sum.currency, 20)) + &query.unwrap_or_default()
        };
        let state = match figure {
            RefusalFigure::Refused => "refused",
            RefusalFigure::Returned => "returned",
            RefusalFigure::WrittenOff => "written-off",
            RefusalFigure::Open | RefusalFigure::Unsent => "open",
        };
        Self {
            rows: Some(own().map(|sum| sum.rows).sum()),
            amount: priced().map(in_words).collect::<Vec<_>>().join(" + "),
            state: own().any(|sum| sum.query.is_some()).then_some(state),
        }
    }

    /// Such as `2 rows`. It is empty if their number is not known.
    pub fn counted(&self) -> String {
        self.rows.map_or_default(|rows| counted(rows, "row"))
    }
}
