//! A new wake-up for every queued job, after a broker has lost all that it had.

use time::OffsetDateTime;
use uuid::Uuid;

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;

/// Returns how many jobs were woken. It does not raise their `sweep_count`, because the loss was not specific to any
/// job.
pub async fn wake_all(pool: &Pool) -> Result<usize, StoreError> {
    let (mut woken, mut after) = (0, (OffsetDateTime::UNIX_EPOCH, Uuid::nil()));
    loop {
        let query = sqlx::query!(
            r#"-- store::wake_all
            WITH page AS (
                SELECT id, priority, woken_at
                FROM export_jobs
                WHERE status = 'Queued' AND (woken_at, id) > ($1, $2) AND coalesce(not_before <= clock_timestamp(), true)
                ORDER BY woken_at, id LIMIT $3)
            SELECT woken_at AS "woken_at!", id AS "id!" FROM page, add_wakeup(id, priority, woken_at) ORDER BY woken_at, id"#,
            after.0,
            after.1,
            i64::from(PAGE)
        );
        let page = run!(pool, "wake_all", query.fetch_all)?;
        woken += page.len();
        let Some(last) = page.get(usize::from(PAGE) - 1) else { return Ok(woken) };
        after = (last.woken_at, last.id);
    }
}

const PAGE: u16 = 500;
