//! Reads serial numbers, and records people's decisions about them and about the delivery order.
//!
//! A trigger gives a job its serial number and its position in the delivery order when the job is claimed. The table
//! `order_positions` stores both. A counter with the setting `reset` starts again in each period,
//! such as each day.

use sqlx::types::Json;
use time::{Date, OffsetDateTime};
use uuid::Uuid;
use waybill_rules::counting::{Counting, Counts};

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;

/// What becomes of the serial number of a delivery that later jobs may pass.
#[derive(Debug, Clone, Copy)]
pub enum ReleasedSerial {
    Unnumbered,
    /// The partner may have a file with this number or a later one, so it is not used again.
    Spent(i64),
    /// The next job gets this number.
    Free(i64),
    /// The counter has `reset`, so only a job of the same period can get this number.
    FreeInPeriod(i64),
}

/// Lets later jobs pass a delivery that has ended without being delivered, and that blocks the delivery order.
/// Returns `None` for any other delivery.
pub async fn release_position(pool: &Pool, job: Uuid, by: &str) -> Result<Option<ReleasedSerial>, StoreError> {
    let query = sqlx::query!(
        r#"-- store::release_position
           SELECT released AS "released!", number AS serial, given_back AS "given_back!",
                  (SELECT rules #> '{counting,reset}' FROM export_jobs AS job JOIN destinations ON destinations.id = destination_id
                   WHERE job.id = $1) IS NOT NULL AS "has_periods!"
           FROM release_position($1, $2)"#,
        job,
        by
    );
    let row = run!(pool, "release_position", query.fetch_one)?;
    Ok(row.released.then_some(match row.serial {
        None => ReleasedSerial::Unnumbered,
        Some(serial) if !row.given_back => ReleasedSerial::Spent(serial),
        Some(serial) if row.has_periods => ReleasedSerial::FreeInPeriod(serial),
        Some(serial) => ReleasedSerial::Free(serial),
    }))
}

/// The serial number and the counts that a job got when it was claimed.
pub struct ClaimedNumber {
    pub serial: Option<i64>,
    /// The job's date, if it got no number because the period of that date has none left.
    pub none_left_on: Option<Date>,
    pub counts: Json<Counts>,
}

pub async fn claimed_number(pool: &Pool, job: Uuid) -> Result<ClaimedNumber, StoreError> {
    let query = sqlx::query_as!(
        ClaimedNumber,
        r#"-- store::claimed_number
           SELECT serial AS "serial?", CASE WHEN serial IS NULL AND rules ? 'counting' THEN day END AS none_left_on,
                  jsonb_build_object('day_serial', coalesce(day_serial, 1), 'rows_before', coalesce(rows_before, 0)) AS "counts!: Json<Counts>"
           FROM export_jobs AS job JOIN destinations ON destinations.id = job.destination_id
           LEFT JOIN order_positions ON original_job_id = coalesce(job.replaces_job_id, job.id)
           WHERE job.id = $1"#,
        job
    );
    run!(pool, "claimed_number", query.fetch_one)
}

/// The state of a serial number counter, for the jobs of one date.
pub struct Counter {
    pub first: i64,
    pub counting: Json<Counting>,
    /// That date, if the counter has `reset`.
    pub day: Option<Date>,
    pub last: Option<i64>,
    /// `None` if the date's period has no number left.
    pub next: Option<i64>,
    /// The counts that go with the next number.
    pub counts: Json<Counts>,
    /// A person must confirm the last number that was used, because the database was restored.
    pub held: bool,
    /// A date for whose period a person must confirm the last number separately after a restore.
    pub day_in_doubt: Option<Date>,
    /// The most digits that the destination's names and headers have room for, if they limit that.
    pub digits: Option<i32>,
    /// The highest number that those digits and the rule's `last` allow.
    pub limit: Option<i64>,
}

/// Reads the counter that applies to jobs of this `day`. Without a day, it is the one for a job that is created `at`
/// this time, or now. Returns `None` if the destination has no serial numbers.
pub async fn counter(
    pool: &Pool,
    destination: Uuid,
    day: Option<Date>,
    at: Option<OffsetDateTime>,
) -> Result<Option<Counter>, StoreError> {
    let query = sqlx::query_as!(
        Counter,
        r#"-- store::serial_counter
           SELECT (rules #>> '{serial,first}')::bigint AS "first!", coalesce(rules -> 'counting', '{}') AS "counting!: Json<Counting>",
                  day, next.previous AS last, next.number AS next, serial_needs_confirmation(id) AS "held!", serial_day_in_doubt(id) AS day_in_doubt,
                  (SELECT jsonb_build_object('day_serial', first_file, 'rows_before', earlier_rows)
                   FROM next_counts(id, coalesce($3, clock_timestamp()), next.number)) AS "counts!: Json<Counts>",
                  (manifest ->> 'serial_digits')::integer AS digits, serial_limit(rules, manifest) AS limit
           FROM serial_numbers JOIN destinations ON id = destination_id,
                coalesce((serial_period(rules, $2))[1], serial_day(rules, coalesce($3, clock_timestamp()))) AS day, next_serial(id, day) AS next
           WHERE id = $1 AND rules ? 'serial'"#,
        destination,
        day,
        at
    );
    run!(pool, "serial_counter", query.fetch_optional)
}

/// A counter that has few numbers left.
pub struct ShortCounter {
    pub destination: Uuid,
    pub destination_name: String,
    pub tenant: Uuid,
    pub counting: Json<Counting>,
    pub limit: i64,
    /// With `reset`, these are the numbers of the present period.
    pub remaining: i64,
}

pub async fn short_counters(pool: &Pool) -> Result<Vec<ShortCounter>, StoreError> {
    let query = sqlx::query_as!(
        ShortCounter,
        r#"-- store::short_counters
           SELECT id AS destination, name AS destination_name, tenant_id AS tenant, coalesce(rules -> 'counting', '{}') AS "counting!: Json<Counting>",
                  most AS "limit!", remaining AS "remaining!"
           FROM counters_running_out JOIN destinations ON id = destination_id"#
    );
    run!(pool, "short_counters", query.fetch_all)
}

/// A delivery that has, or had, a serial number.
#[derive(Debug, Clone, serde::Serialize, serde::Deserialize, schemars::JsonSchema)]
pub struct NumberedDelivery {
    /// Its original job.
    pub job: Uuid,
    pub delivery_key: String,
    pub serial: i64,
    /// False once a file with this number is being built, or was cleared for delivery.
    pub can_be_renumbered: bool,
}

/// The outcome of confirming the last serial number. Only `Recorded` has written anything.
#[must_use]
pub enum StatedSerial {
    /// These deliveries have lost their numbers, and take new ones with their next claim.
    Recorded { renumbered: Vec<NumberedDelivery> },
    /// This delivery keeps a higher number.
    TooLow(NumberedDelivery),
    /// These open deliveries have a number up to the stated one, and the person must say what becomes of each.
    Undecided(Vec<NumberedDelivery>),
}

/// A person's confirmation of the last serial number that was used.
pub struct Statement {
    pub last: i64,
    /// A day of the period that is meant, where the counter has `reset`. The default is today.
    pub day: Option<Date>,
    /// The counter has passed its highest number and started again since the latest number that the database knows.
    pub started_again: bool,
    /// Original jobs that keep their numbers.
    pub keep: Vec<Uuid>,
    /// Original jobs that get new ones.
    pub renumber: Vec<Uuid>,
}

/// Records a person's confirmation of the last serial number, so that the counter continues from there.
pub async fn state_last(pool: &Pool, destination: Uuid, statement: &Statement) -> Result<StatedSerial, StoreError> {
    let query = sqlx::query!(
        r#"-- store::confirm_last_serial
           SELECT obstacle, job AS "job!", delivery_key AS "delivery_key!", serial AS "serial!", is_fixed AS "is_fixed!"
           FROM confirm_last_serial($1, $2, $3, $4, $5, $6)"#,
        destination,
        statement.last,
        &statement.keep,
        &statement.renumber,
        statement.day,
        statement.started_again
    );
    let rows = run!(pool, "confirm_last_serial", query.fetch_all)?;
    let obstacle = rows.first().and_then(|row| row.obstacle.clone());
    let deliveries: Vec<_> = rows
        .into_iter()
        .map(|row| NumberedDelivery {
            job: row.job,
            delivery_key: row.delivery_key,
            serial: row.serial,
            can_be_renumbered: !row.is_fixed,
        })
        .collect();
    Ok(match (obstacle.as_deref(), deliveries.first()) {
        (Some("too_low"), Some(highest)) => StatedSerial::TooLow(highest.clone()),
        (Some(_), _) => StatedSerial::Undecided(deliveries),
        (None, _) => StatedSerial::Recorded { renumbered: deliveries },
    })
}

/// Lists the open deliveries that got their numbers before a restore. Other files may have used those numbers in the
/// lost time.
pub async fn numbers_in_doubt(pool: &Pool, destination: Uuid) -> Result<Vec<NumberedDelivery>, StoreError> {
    let query = sqlx::query_as!(
        NumberedDelivery,
        r#"-- store::numbers_in_doubt
           SELECT job AS "job!", delivery_key AS "delivery_key!", serial AS "serial!", NOT is_fixed AS "can_be_renumbered!"
           FROM numbered_deliveries($1) WHERE is_open AND in_doubt ORDER BY serial"#,
        destination
    );
    run!(pool, "numbers_in_doubt", query.fetch_all)
}
