//! A destination's statement for a month: its files, rows, sums and approvers.
//!
//! A file belongs to the month in which it was sent. Whatever the database cannot know is said in a note, and never
//! guessed.

mod tables;

use jiff::ToSpan as _;
use jiff::civil::Date;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use time::OffsetDateTime;
use uuid::Uuid;
use waybill_rules::ids::TenantId;
use waybill_rules::zone::Zone;
use waybill_store::rows::figures::RefusalFigure;
use waybill_store::statements::{self, StatedArrival, StatedDelivery, StatedFiles, StatedTotal};
use waybill_store::{self as store, Pool, Timestamp};

pub use self::tables::{FIGURES, figures, label, remarks};
use crate::error::OperationError;
use crate::text::times;
use crate::text::words::grouped;
use crate::{destinations, explain};

const MOST_DELIVERIES: u16 = 20_000;

/// What a destination has got in a month.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Statement {
    pub partner: String,
    pub destination: Uuid,
    pub destination_name: String,
    /// Such as `2026-12`.
    pub month: String,
    /// The zone in which the month begins and ends.
    pub time_zone: String,
    /// One for each kind of arrival that the month has.
    pub totals: Vec<StatedTotal>,
    /// The oldest first. Files that were not sent, or are known not to have arrived, are left out.
    pub deliveries: Vec<StatedDelivery>,
    /// What the totals do not show, in sentences. Never show the totals without these.
    pub notes: Vec<String>,
    /// A later answer or correction is not in it.
    pub issued_at: Timestamp,
}

/// Without a month it is the current one, and without a zone it is that of the destination.
pub async fn read(
    pool: &Pool,
    tenant: Uuid,
    typed: &str,
    month: Option<&str>,
    time_zone: Option<String>,
    by_run: bool,
) -> Result<Statement, OperationError> {
    let destination = destinations::existing(pool, tenant, typed).await?;
    let zone = match time_zone {
        Some(name) => times::zone(Some(name))?,
        None => explain::zone(pool, TenantId(tenant), destination).await?,
    };
    let (now, state) = (store::clock(pool).await?, store::destination_state(pool, destination).await?);
    let (first, time) = self::month(month, &zone, now)?;
    let is_over = time.end <= now;
    let files =
        statements::files_between(pool, destination, time, MOST_DELIVERIES, by_run).await?.ok_or_else(|| {
            OperationError::invalid(
                "a statement has at most 20,000 deliveries, and this month has more; list its jobs instead",
            )
        })?;
    let (partner, destination_name) = state.map_or_default(|state| (state.partner, state.name));
    Ok(Statement {
        partner,
        destination,
        destination_name,
        month: first.strftime("%Y-%m").to_string(),
        time_zone: zone.name().to_owned(),
        notes: notes(&files, is_over),
        totals: files.totals,
        deliveries: files.deliveries,
        issued_at: Timestamp(now),
    })
}

impl Statement {
    pub fn zone(&self) -> Zone {
        Zone::try_from(self.time_zone.clone()).unwrap_or_default()
    }

    /// Its month or one nearby, in a format of `strftime`.
    pub fn month_after(&self, months: i8, format: &str) -> String {
        let first = first_day(&self.month).and_then(|first| first.checked_add(months.months()).ok());
        first.map_or_default(|first| first.strftime(format).to_string())
    }

    /// Such as `Statement for bank, December 2026`.
    pub fn title(&self) -> String {
        format!("Statement for {}, {}", self.destination_name, self.month_after(0, "%B %Y"))
    }
}

fn first_day(month: &str) -> Option<Date> {
    format!("{month}-01").parse().ok().filter(|_| month.len() == "2026-12".len())
}

/// The first day of a month, and its time.
pub(crate) fn month(
    typed: Option<&str>,
    zone: &Zone,
    now: OffsetDateTime,
) -> Result<(Date, std::ops::Range<OffsetDateTime>), OperationError> {
    month_of(typed, zone, now).ok_or_else(|| {
        OperationError::invalid(format!("{:?} is not a valid month; use 2026-12 or last", typed.unwrap_or_default()))
    })
}

fn month_of(typed: Option<&str>, zone: &Zone, now: OffsetDateTime) -> Option<(Date, std::ops::Range<OffsetDateTime>)> {
    let current = zone.at(now).date().first_of_month();
    let first = match typed {
        None => current,
        Some("last") => current.checked_sub(1.month()).ok()?,
        Some(month) => first_day(month)?,
    };
    Some((first, times::start_of(first, zone)?..times::start_of(first.checked_add(1.month()).ok()?, zone)?))
}

fn notes(files: &StatedFiles, is_over: bool) -> Vec<String> {
    let note = |applies: &dyn Fn(&StatedDelivery) -> bool, text: &str| {
        let count = files.deliveries.iter().filter(|one| applies(one)).count() as u64;
        let deliveries = if count == 1 { "1 delivery".to_owned() } else { format!("{} deliveries", grouped(count)) };
        (count > 0).then(|| text.replace("{}", &deliveries))
    };
    let any = |has: fn(&StatedDelivery) -> bool| files.deliveries.iter().any(has);
    let has_sums = any(|one| !one.totals.figures.sums.is_empty());
    let has_answers = any(|one| one.totals.figures.accepted_rows.or(one.totals.figures.refused_rows).is_some());
    let lacks_sums = |one: &StatedDelivery| {
        let figures = &one.totals.figures;
        let summed: u64 = figures.sums.iter().map(|sum| sum.rows).sum();
        has_sums && !one.totals.has_purged_sums && figures.rows.is_some_and(|rows| summed < rows)
    };
    let is_undecided = |one: &StatedDelivery| {
        let figures = &one.totals.figures;
        let decided = figures.accepted_rows.unwrap_or(0) + figures.refused_rows.unwrap_or(0);
        has_answers && one.arrival == StatedArrival::Delivered && figures.rows.is_some_and(|rows| decided < rows)
    };
    [
        (!is_over).then(|| "The month is not over yet.".to_owned()),
        files.may_lack_files.then(|| {
            "The database was restored or failed over during or after this month. Files sent in the lost period are \
             missing here."
                .to_owned()
        }),
        note(
            &|one| one.arrival == StatedArrival::Unknown,
            "It is not known whether {} arrived. That is not counted as delivered.",
        ),
        note(
            &|one| one.arrival == StatedArrival::Resent,
            "In {}, a file was resent. Resent copies are not counted again.",
        ),
        note(
            &|one| one.may_be_twice,
            "In {}, both the original file and its retry may have arrived. They are counted once.",
        ),
        note(&|one| one.is_disputed && !one.totals.is_refused, "Evidence contradicts the recorded outcome of {}."),
        note(
            &|one| one.totals.is_forgotten,
            "The file details of {} were lost in a database restore. Rows and \
             amounts are missing, and the time shown is when the job was created.",
        ),
        note(
            &|one| one.totals.has_purged_sums,
            "The rows of {} were purged under keep_rows, so their amounts are missing from the sums.",
        ),
        note(
            &|one| one.totals.figures.rows.is_none() && !one.totals.is_forgotten,
            "The rows of {} are not counted, because uploaded files and file lists have no row count.",
        ),
        note(
            &lacks_sums,
            "In {}, the sums cover fewer rows than the files have. A row without a recorded amount is left out, and a \
             row that is in several files of a set counts once.",
        ),
        (!has_answers && !files.deliveries.is_empty())
            .then(|| "No recorded answer has counts of accepted or refused rows.".to_owned()),
        note(&is_undecided, "In {}, some rows have no recorded acceptance or refusal."),
        any(|one| one.totals.figures.refused_rows > Some(0))
            .then(|| "A refused or returned row that is sent again counts as sent each time.".to_owned()),
        any(|one| one.totals.figures.refusals.iter().any(|sum| sum.figure == RefusalFigure::WrittenOff)).then(|| {
            "A written-off row also counts as refused or returned. Rows that were never sent are not counted."
                .to_owned()
        }),
    ]
    .into_iter()
    .flatten()
    .collect()
}

#[cfg(test)]
mod tests {
    use time::macros::datetime;

    use super::*;

    #[test]
    fn a_month_begins_and_ends_in_its_zone() {
        let (berlin, now) = (Zone::try_from("Europe/Berlin".to_owned()).unwrap(), datetime!(2027-03-31 22:30 UTC));
        let time = |typed| month_of(typed, &berlin, now).map(|(_, time)| time);
        assert_eq!(time(None), Some(datetime!(2027-04-01 0:00 +2)..datetime!(2027-05-01 0:00 +2)));
        assert_eq!(time(Some("last")), Some(datetime!(2027-03-01 0:00 +1)..datetime!(2027-04-01 0:00 +2)));
        assert_eq!(time(Some("2026-12")), Some(datetime!(2026-12-01 0:00 +1)..datetime!(2027-01-01 0:00 +1)));
        for wrong in ["2026-13", "2026-12-01", "December", "", "9999-12", "0000-01"] {
            assert_eq!(time(Some(wrong)), None, "{wrong}");
        }
    }
}
