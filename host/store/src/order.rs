//! What people decide about turns and serial numbers. Claims take both, by a trigger.

use uuid::Uuid;

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;

pub struct TurnRelease {
    pub released: bool,
    pub serial: Option<i64>,
    pub given_back: bool,
}

pub async fn release_turn(pool: &Pool, job: Uuid, by: &str) -> Result<TurnRelease, StoreError> {
    let query = sqlx::query_as!(
        TurnRelease,
        r#"-- store::release_turn
           SELECT released AS "released!", number AS serial, given_back AS "given_back!" FROM release_turn($1, $2)"#,
        job,
        by
    );
    run!(pool, "release_turn", query.fetch_one)
}

pub struct Counter {
    pub last: Option<i64>,
    pub next: i64,
    pub held: bool,
    /// The most digits that the destination's names and headers have room for, if they limit that.
    pub digits: Option<i32>,
}

/// None if the destination has no serial numbers.
pub async fn counter(pool: &Pool, destination: Uuid) -> Result<Option<Counter>, StoreError> {
    let query = sqlx::query_as!(
        Counter,
        r#"-- store::serial_counter
           SELECT last, greatest(last + 1, (rules #>> '{serial,first}')::bigint) AS "next!", serial_is_held(id) AS "held!",
                  (manifest ->> 'serial_digits')::integer AS digits
           FROM serial_numbers JOIN destinations ON id = destination_id WHERE id = $1 AND rules ? 'serial'"#,
        destination
    );
    run!(pool, "serial_counter", query.fetch_optional)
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

/// What came of stating the last number. Only `Recorded` has written anything.
#[must_use]
pub enum StatedSerial {
    /// These deliveries have lost their numbers, and take new ones with their next claim.
    Recorded { renumbered: Vec<NumberedDelivery> },
    /// This delivery keeps a higher number.
    TooLow(NumberedDelivery),
    /// These open deliveries have a number up to the stated one, and the person must say what becomes of each.
    Undecided(Vec<NumberedDelivery>),
}

/// Records the last number that was used. `keep` and `renumber` name original jobs.
pub async fn state_last(
    pool: &Pool,
    destination: Uuid,
    last: i64,
    keep: &[Uuid],
    renumber: &[Uuid],
) -> Result<StatedSerial, StoreError> {
    let query = sqlx::query!(
        r#"-- store::state_last_serial
           SELECT obstacle, job AS "job!", delivery_key AS "delivery_key!", serial AS "serial!", is_fixed AS "is_fixed!"
           FROM state_last_serial($1, $2, $3, $4)"#,
        destination,
        last,
        keep,
        renumber
    );
    let rows = run!(pool, "state_last_serial", query.fetch_all)?;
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

/// The open deliveries that got their numbers before a restore, so that other files may have had those numbers since.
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
