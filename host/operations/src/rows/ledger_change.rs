//! Describes what has changed about a destination since its ledger was written, for the person who decides whether the
//! ledger still applies.

use uuid::Uuid;
use waybill_rules::rows::RowsWait;
use waybill_store::rows::change::{self, LedgerChange};
use waybill_store::{Pool, StoreError};

use crate::text::titles::of_query;
use crate::text::words::counted;

pub(crate) async fn describe(pool: &Pool, destination: Uuid) -> Result<Option<String>, StoreError> {
    Ok(change::read(pool, destination).await?.as_ref().and_then(sentence))
}

pub(crate) fn sentence(change: &LedgerChange) -> Option<String> {
    let query = &change.query;
    let (was, now) = (change.was.as_deref().unwrap_or_default(), change.now.as_deref().unwrap_or_default());
    let was = if was == "renamed_query" { "its rows under another name and with other SQL" } else { was };
    let mut text = match change.wait {
        RowsWait::OtherReceiver => format!("The address was {was}, and is now {now}."),
        RowsWait::OtherSource => format!("The query {query} used to read {was}, and now reads {now}."),
        RowsWait::OtherKeyType => format!("The key of the query {query} was {was}, and is now {now}."),
        RowsWait::EarlierFiles if change.is_new => {
            "This installation has sent nothing here, but the partner's server has files that are named like this \
             bundle's. If another Waybill installation sent them, move its database here instead. If they contain none \
             of the query's rows, only resume."
                .to_owned()
        }
        RowsWait::EarlierFiles => format!(
            "Rows that were skipped or written off under the previous row key ({} in total) must be skipped again.",
            change.write_offs?
        ),
        RowsWait::FirstFile => format!(
            "The first build has found {}{}.",
            change.first_rows.map_or_else(|| "rows".to_owned(), |rows| counted(rows, "row")),
            of_query(query)
        ),
        RowsWait::Takeover => format!("The other destination is {}.", change.other_destination.as_ref()?),
        RowsWait::Restored | RowsWait::Purged => return None,
    };
    if change.was_used_before {
        text.push_str(
            " However, this configuration was used before, so its existing ledger is reused whichever answer you give.",
        );
    }
    Some(text)
}
