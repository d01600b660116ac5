//! What the ledger adds to the explanation of a job whose query has a `row_key`: which rows it took, and what became of
//! them.

mod owed;
mod twice;

use std::collections::HashMap;

use futures::future::try_join_all;
use uuid::Uuid;
use waybill_rules::job::status::Status;
use waybill_rules::policy::Conditions;
use waybill_rules::rows::SendRule;
use waybill_store::attention::problems::FileState;
use waybill_store::rows::of_job::{self, FateOfRows, LaterDelivery, RowsOfJob, RowsOfQuery};
use waybill_store::rows::owed::WhyOwed;
use waybill_store::{Pool, StoreError};

pub use self::owed::{note_on_total, owed_by_delivery};
pub use self::twice::arrived_twice;
use super::Record;
use crate::text::words::{counted, grouped, quoted};

/// The most characters of a delivery key.
const KEY: usize = 200;

/// Reads the rows of each job whose destination has a query with a `row_key`, or had one under which it still owes rows.
pub(crate) async fn read(pool: &Pool, jobs: &[(Uuid, &Conditions)]) -> Result<HashMap<Uuid, RowsOfJob>, StoreError> {
    let ids = |is_keyed: bool| -> Vec<_> {
        let wanted = jobs.iter().filter(|(_, conditions)| conditions.keyed.queries.is_empty() != is_keyed);
        wanted.map(|(id, _)| *id).collect()
    };
    let wanted = [ids(true), of_job::with_owed_rows(pool, &ids(false)).await?].concat();
    let rows = try_join_all(wanted.iter().map(|id| of_job::read(pool, *id))).await?;
    Ok(wanted.into_iter().zip(rows).collect())
}

/// The counts of a query, such as `selected 2 rows, not counting 5 already in earlier files or skipped`.
pub fn row_counts(rows: &RowsOfQuery) -> String {
    let mut text = format!("selected {}", counted(rows.taken, "row"));
    if rows.send != SendRule::All && rows.deferred > 0 {
        text += &format!(" ({} more postponed)", grouped(rows.deferred));
    }
    if rows.send != SendRule::All && rows.withheld > 0 {
        text += &format!(", not counting {} already in earlier files or skipped", grouped(rows.withheld));
    }
    text
}

/// The sentences about the job's rows. Unless `in_full`, a count that the receipt or the total has is left out.
pub(super) fn notes(record: &Record, in_full: bool) -> Vec<String> {
    // A resend repeats the rows of another job on purpose.
    let Some(rows) = record.rows.as_ref().filter(|_| record.conditions.resends.is_none()) else { return Vec::new() };
    let subject = if record.conditions.set.is_some() { "For the whole set, the query" } else { "The query" };
    let has_one_query = rows.queries.len() == 1;
    let has_count_elsewhere = has_one_query && (record.job.status == Status::Completed || !rows.sums.is_empty());
    let mut notes = arrived_twice(rows);
    for one in rows.queries.iter().filter(|one| one.is_complete) {
        if in_full || !has_count_elsewhere || one.taken == 0 || one.deferred > 0 {
            notes.push(format!("{subject}{} {}.", query_name(rows, one), row_counts(one)));
        }
    }
    if rows.queries.iter().any(|one| one.is_complete && one.deferred > 0) {
        notes.push(
            "A postponed row has changed, and waits until the outcome of the file with its previous version \
                 is known."
                .to_owned(),
        );
    }
    notes.extend(owed::notes(record, rows));
    notes.extend(fate(record, rows));
    notes
}

/// The quoted name after a space, or nothing if the job has only one query.
fn query_name(rows: &RowsOfJob, one: &RowsOfQuery) -> String {
    if rows.queries.len() > 1 { format!(" \"{}\"", one.query) } else { String::new() }
}

/// The queries whose rows are in the job's file, and in no other.
fn with_own_rows(rows: &RowsOfJob) -> impl Iterator<Item = &RowsOfQuery> {
    rows.queries.iter().filter(|one| one.send != SendRule::All && one.taken > 0)
}

/// True if nothing of the delivery has arrived or is under way, and no restore may have hidden that.
fn is_undelivered(record: &Record) -> bool {
    record.recorded_state().is_undelivered_so_far() && !record.may_have_been_replaced
}

fn fate(record: &Record, rows: &RowsOfJob) -> Option<String> {
    if !record.withholds_rows() || record.held {
        return None;
    }
    if rows.has_unconfirmed_rows && rows.fate == FateOfRows::Returned {
        return Some(
            "The rows in the delivered files of this set are unconfirmed, and are not sent again. If the partner \
             discards an incomplete set, give it up with `--rows all-owed`."
                .to_owned(),
        );
    }
    // Another note says that the withdrawn rows can still be sent.
    if record.has_settled_rows() && record.rows.as_ref().is_some_and(|rows| rows.owed.withdrawn > 0) {
        return None;
    }
    if let Some(later) = later_delivery(record) {
        return Some(format!(
            "None of its rows are still owed. Those that were due went into the later delivery {}, or had been sent before it.",
            quoted(&later.delivery_key, KEY)
        ));
    }
    if record.has_settled_rows() {
        // The rows in the delivered files of a broken set are neither, and a purge removes what shows that.
        let is_purged = record.purged_at.is_some() || (rows.has_purged_rows && record.is_in_set());
        let sentence = if is_purged {
            "None of its rows are still owed. Since a purge, Waybill cannot tell what became of each."
        } else {
            "None of its rows are still owed: each was delivered in another file or written off."
        };
        return Some(sentence.to_owned());
    }
    if let Some(later) = delivery_after_broken_build(record) {
        return Some(format!(
            "The later delivery {} contained the rows that were due at that time. This job's build did not finish, \
             so Waybill cannot tell whether it would have found others.",
            quoted(&later.delivery_key, KEY)
        ));
    }
    let (has_rows, in_set) = (with_own_rows(rows).next().is_some(), record.conditions.set.as_ref());
    let is_empty = rows.queries.iter().any(|one| one.is_complete) && !has_rows;
    let is_decided =
        (rows.owed.is_known || has_rows) && !rows.owed.counts.contains_key(&WhyOwed::Due) && !rows.depends_on_period;
    let sentence = match rows.fate {
        FateOfRows::InDoubt if has_rows && record.job.status == Status::Completed => {
            "Its rows are unconfirmed until the last file of its set arrives. They are not sent again unless you \
             ask for that."
        }
        FateOfRows::InDoubt if has_rows => {
            "Its rows are unconfirmed, and are left out of other files until the outcome is settled. If the file \
             did not arrive, they are owed again."
        }
        FateOfRows::Pending if record.keeps_rows_of_piece() => {
            "This piece's rows are left out of other files. A retry, if possible, sends the identical file. To send \
             corrected rows in the next run, give the piece up and keep its rows owed."
        }
        FateOfRows::Pending
            if in_set.is_some()
                && record.job.status == Status::Failed
                && record.conditions.bars_replacement().is_some() =>
        {
            "This set's rows are left out of other files until it is given up, except those that were marked for \
             resending."
        }
        FateOfRows::Pending if has_rows && in_set.is_some() => {
            "This set's rows, and newer versions of them, are left out of other files until the set is completed or \
             given up."
        }
        FateOfRows::Returned if is_empty || is_decided || !is_undelivered(record) => return None,
        FateOfRows::Returned if rows.depends_on_period => {
            "The query filters by period (:period_start). Later files may take the unsent rows that this job has found, \
             but only a retry reads its whole period again."
        }
        FateOfRows::Returned if in_set.is_some_and(|set| set.has_begun) => {
            "Rows from the undelivered files go into the next file, if the query still returns them. Rows that were \
             used for a delivered file, even just for a count, are not sent again unless you ask for that."
        }
        FateOfRows::Returned => "Its rows go into the next file, if the query still returns them.",
        FateOfRows::Arrived | FateOfRows::InDoubt | FateOfRows::Pending => return None,
    };
    Some(sentence.to_owned())
}

/// The delivery that has made up for this job. `None` if that is not proven for each of its queries.
pub(super) fn later_delivery(record: &Record) -> Option<&LaterDelivery> {
    let rows = record.rows.as_ref().filter(|rows| rows.fate == FateOfRows::Returned && !rows.depends_on_period)?;
    let is_made_up_for = record.withholds_rows()
        && record.state_with_rows() == Some(FileState::RowsSettled)
        && is_undelivered(record)
        && with_own_rows(rows).all(|one| one.followed_by.is_some());
    with_own_rows(rows).next()?.followed_by.as_ref().filter(|_| is_made_up_for)
}

/// The delivery that followed a build which was interrupted. Without a watermark it proves nothing, because the query
/// may select by today's date.
pub(super) fn delivery_after_broken_build(record: &Record) -> Option<&LaterDelivery> {
    let rows = record
        .rows
        .as_ref()
        .filter(|rows| record.state_with_rows() == Some(FileState::Failed) && !rows.depends_on_period)?;
    let is_followed = is_undelivered(record)
        && !record.holds_up()
        && !rows.owed.is_known
        && rows.queries.iter().all(|one| one.send != SendRule::All && one.followed_by.is_some());
    rows.queries.first()?.followed_by.as_ref().filter(|_| is_followed)
}
