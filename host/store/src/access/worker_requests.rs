//! Passes requests from a host that has no bundles or credentials to a worker that has them, through a table.
//!
//! The host calls [`ask`], and then polls with [`collect`]. A worker calls [`take`], and then [`answer`].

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

/// Takes the oldest request whose subject is among the names and ids that this worker serves, that has no subject, or
/// that no other worker has taken within three seconds. It also deletes requests that are older than five minutes.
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

/// Returns the worker's response and deletes the request, if there is a response. With `give_up`, it deletes the
/// request in any case.
pub async fn collect(pool: &Pool, id: Uuid, give_up: bool) -> Result<Option<Value>, StoreError> {
    let query = sqlx::query_scalar!(
        "-- store::collect_worker_answer
        DELETE FROM worker_requests WHERE id = $1 AND (answer IS NOT NULL OR $2) RETURNING answer",
        id,
        give_up
    );
    run!(pool, "collect_worker_answer", query.fetch_optional).map(Option::flatten)
}
