//! Requests that a host without bundles and secrets passes on to a worker.

use serde_json::Value;
use uuid::Uuid;

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;
use crate::database::storable;

pub async fn ask(pool: &Pool, id: Uuid, request: Value, subject: Option<&str>) -> Result<(), StoreError> {
    let query = sqlx::query!(
        "-- store::ask_worker
        INSERT INTO worker_requests (id, request, subject) VALUES ($1, $2, $3)",
        id,
        request,
        subject
    );
    run!(pool, "ask_worker", query.execute).map(drop)
}

/// Takes a request about one of these names or ids, or one that nobody else wanted. Forgotten ones are deleted.
pub async fn take(pool: &Pool, served: &[String]) -> Result<Option<(Uuid, Value)>, StoreError> {
    let query = sqlx::query!(
        "-- store::take_worker_request
        WITH forgotten AS (
            DELETE FROM worker_requests WHERE created_at < clock_timestamp() - interval '5 minutes')
        UPDATE worker_requests SET taken = true
        WHERE id = (SELECT id FROM worker_requests
                    WHERE NOT taken AND (coalesce(subject = ANY ($1), true) OR created_at < clock_timestamp() - interval '3 seconds')
                    ORDER BY created_at LIMIT 1 FOR UPDATE SKIP LOCKED)
        RETURNING id, request",
        served
    );
    Ok(run!(pool, "take_worker_request", query.fetch_optional)?.map(|row| (row.id, row.request)))
}

pub async fn answer(pool: &Pool, id: Uuid, answer: Value) -> Result<(), StoreError> {
    let query = sqlx::query!(
        "-- store::answer_worker_request
        UPDATE worker_requests SET answer = $2 WHERE id = $1",
        id,
        storable::document(answer)
    );
    run!(pool, "answer_worker_request", query.execute).map(drop)
}

/// Takes the answer, if it is there. `give_up` withdraws the request in any case.
pub async fn collect(pool: &Pool, id: Uuid, give_up: bool) -> Result<Option<Value>, StoreError> {
    let query = sqlx::query_scalar!(
        "-- store::collect_worker_answer
        DELETE FROM worker_requests WHERE id = $1 AND (answer IS NOT NULL OR $2) RETURNING answer",
        id,
        give_up
    );
    run!(pool, "collect_worker_answer", query.fetch_optional).map(Option::flatten)
}
