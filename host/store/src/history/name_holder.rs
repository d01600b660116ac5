//! Finds the delivery that last held a final name.

use uuid::Uuid;
use waybill_rules::job::names::fold_name;
use waybill_rules::job::on_record::NameHolder;

use super::key_history::FinalPlace;
use crate::database::error::StoreError;
use crate::database::pools::Pool;

/// Returns `None` if no other delivery holds the name. With `is_reused`, a holder whose contract does not allow reuse
/// is ignored too.
pub async fn name_holder(
    pool: &Pool,
    job: Uuid,
    place: FinalPlace<'_>,
    is_reused: bool,
) -> Result<Option<NameHolder>, StoreError> {
    const ACT: &str = "name_holder";
    let mut connection = pool.acquire(ACT).await?;
    sqlx::query_as!(
        NameHolder,
        r#"-- store::name_holder
           SELECT held.job_id AS job, CASE WHEN held.tenant_id = own.tenant_id THEN held.delivery_key END AS key,
                  name_is_busy(held) AS "busy!"
           FROM final_names AS held
           JOIN export_jobs AS own ON (own.tenant_id, own.delivery_key) <> (held.tenant_id, held.delivery_key)
           WHERE own.id = $1 AND name_spaces_overlap(held.endpoint, $2)
             AND (held.directory, held.folded_name) IN (($3, $4), ('', name_digest($3, $4)))
             AND (NOT $5 OR name_is_reusable(held))
           ORDER BY name_is_busy(held) DESC, held.held_since DESC
           LIMIT 1"#,
        job,
        place.endpoint.to_lowercase(),
        fold_name(place.directory.trim_end_matches('/')),
        fold_name(place.last_part),
        is_reused
    )
    .fetch_optional(&mut *connection)
    .await
    .map_err(|error| StoreError::sort(ACT, error))
}
