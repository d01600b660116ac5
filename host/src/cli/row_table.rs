//! Prints a list of rows as CSV, with their values.

use waybill_api::requests::row_lists::{ListRows, ReadRowValues};
use waybill_operations::rows::{CurrentValues, ListedRow, MOST_LISTED, RowFilter, RowOrder, RowsTable};
use waybill_rules::zone::Zone;

use super::arguments::{By, Tenant};
use super::backend::Backend;
use super::output::{self, Ended, Output};

/// The tenant of a request, and who makes it.
type Asker<'a> = (&'a Tenant, Option<&'a By>);

/// Prints the wanted rows among all that a search finds.
pub(super) async fn print_csv(
    backend: &Backend,
    output: Output,
    (tenant, by): Asker<'_>,
    search: String,
    is_wanted: impl Fn(&ListedRow) -> bool,
) -> anyhow::Result<Ended> {
    let words = RowFilter::parse(&search).ok().and_then(|filter| filter.text());
    let request = ListRows { search, order: RowOrder::Oldest, limit: Some(MOST_LISTED), ..ListRows::default() };
    let mut list = backend.ask(tenant, by, request).await?;
    let rows: Vec<_> = std::mem::take(&mut list.items).into_iter().filter(is_wanted).collect();
    let requests = ReadRowValues::missing_in(&rows, &list.values, words.as_deref(), None);
    let current = current_values(backend, (tenant, by), requests).await;
    if let Some(why) = &current.why_incomplete {
        output.notice(&format!("Some values are missing. {why}"));
    }
    if let Some(why) = &list.why_none {
        output.notice(why);
    }
    output::file(&RowsTable::of(rows, &list.values, &current).csv(&list, &Zone::default()))?;
    Ok(Ended::Done)
}

/// A list is still useful without its values, so a failure only becomes a remark.
pub(super) async fn current_values(
    backend: &Backend,
    (tenant, by): Asker<'_>,
    requests: Vec<ReadRowValues>,
) -> CurrentValues {
    let mut all = CurrentValues::default();
    for request in requests {
        all.extend(backend.ask(tenant, by, request).await.map_err(|error| format!("{error:#}")));
    }
    all
}
