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
}

/// None if the destination has no serial numbers.
pub async fn counter(pool: &Pool, destination: Uuid) -> Result<Option<Counter>, StoreError> {
    let query = sqlx::query_as!(
        Counter,
        r#"-- store::serial_counter
           SELECT last, greatest(last + 1, (rules #>> '{serial,first}')::bigint) AS "next!", serial_is_held(id) AS "held!"
           FROM serial_numbers JOIN destinations ON id = destination_id WHERE id = $1 AND rules ? 'serial'"#,
        destination
    );
    run!(pool, "serial_counter", query.fetch_optional)
}

/// False if a higher number was given.
pub async fn state_last(pool: &Pool, destination: Uuid, last: i64) -> Result<bool, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::state_last_serial
           SELECT state_last_serial($1, $2) AS "stated!""#,
        destination,
        last
    );
    run!(pool, "state_last_serial", query.fetch_one)
}
