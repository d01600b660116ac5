//! Stores the result of a server check, for later attempts, for people, and for the decision to enable the destination.

use uuid::Uuid;

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::storable;

/// A check that is over.
#[derive(Debug, Clone, PartialEq)]
pub struct FinishedCheck {
    pub destination: Uuid,
    /// A digest of the settings that were checked. The check is valid for as long as the destination has the same
    /// digest.
    pub checked: String,
    /// The person or host that asked for it.
    pub requested_by: String,
    /// Banner and extensions of the server, with its fingerprint; `None` if there was no session.
    pub server: Option<CheckedServer>,
    /// What it showed, or why nothing could be proven, in a sentence.
    pub result: Result<ServerFindings, String>,
}

/// What a successful check found out about a server.
#[derive(Debug, Clone, PartialEq)]
pub struct ServerFindings {
    /// The ways of publishing a file that the server was shown to support.
    pub proof: serde_json::Value,
    /// What we can observe about files on the server.
    pub seen: serde_json::Value,
}

/// The server that was checked.
#[derive(Debug, Clone, PartialEq)]
pub struct CheckedServer {
    pub facts: serde_json::Value,
    pub fingerprint: String,
}

/// Stores a check. Returns false, and writes nothing, if there is no such destination. Storing it twice does no harm.
pub async fn keep_check(pool: &Pool, check: FinishedCheck) -> Result<bool, StoreError> {
    const ACT: &str = "keep_check";
    let FinishedCheck { destination, checked, requested_by, server, result } = check;
    let (facts, fingerprint) = server.map(|server| (server.facts, server.fingerprint)).unzip();
    let (proof, seen, problem) = match result {
        Ok(ServerFindings { proof, seen }) => (Some(storable::document(proof)), Some(storable::document(seen)), None),
        Err(problem) => (None, None, Some(storable::text(&problem))),
    };
    let mut connection = pool.acquire(ACT).await?;
    let sort = |error| StoreError::sort(ACT, error);
    // The row is inserted first and finished afterwards, because the database role may not insert a finished check.
    connection.begin().await.map_err(sort)?;
    let id = Uuid::new_v4();
    let asked = sqlx::query!(
        "-- store::keep_check
         INSERT INTO server_checks (id, tenant_id, destination_id, requested_by)
         SELECT $2, tenant_id, id, $3 FROM destinations WHERE id = $1",
        destination,
        id,
        requested_by
    )
    .execute(&mut *connection)
    .await
    .map_err(sort)?;
    sqlx::query!(
        "-- store::keep_check, its result
         UPDATE server_checks
         SET finished_at = clock_timestamp(), server = $2, server_fingerprint = $3, proof = $4, problem = $5, seen = $6,
             checked = $7
         WHERE id = $1",
        id,
        facts.map(storable::document),
        fingerprint,
        proof,
        problem,
        seen,
        checked
    )
    .execute(&mut *connection)
    .await
    .map_err(sort)?;
    connection.commit().await.map_err(sort)?;
    Ok(asked.rows_affected() == 1)
}
