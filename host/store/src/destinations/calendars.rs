//! The calendars of destinations, which are stored among their rules.

use sqlx::types::Json;
use time::OffsetDateTime;
use waybill_rules::calendar::DestinationCalendar;

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;

#[derive(Debug)]
pub struct StoredCalendar {
    pub destination_name: String,
    pub calendar: Json<DestinationCalendar>,
    pub now: OffsetDateTime,
}

/// The calendars of the enabled destinations of all tenants.
pub async fn list(pool: &Pool) -> Result<Vec<StoredCalendar>, StoreError> {
    let query = sqlx::query_as!(
        StoredCalendar,
        r#"-- store::calendars
           SELECT name AS destination_name, rules -> 'calendar' AS "calendar!: _", clock_timestamp() AS "now!"
           FROM destinations WHERE enabled AND rules ? 'calendar' ORDER BY name, id"#
    );
    run!(pool, "calendars", query.fetch_all)
}
