//! Finds destinations that wait for the same reason, so that a person can resume all of them at once.
//!
//! They may share a credential that was refused, or their ledgers may have the same question about a common source
//! database.

use uuid::Uuid;
use waybill_rules::ids::DestinationId;

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;
use crate::database::storable;

pub struct Waiting {
    pub destination: Uuid,
    pub tenant: Uuid,
    pub name: String,
    pub is_enabled: bool,
    pub queued_jobs: i64,
    /// Set if it waits because of the same refused credential. The value is true if a source database refused it, and
    /// false if the partner's server did.
    pub refusal_at_source: Option<bool>,
    pub has_same_question: bool,
}

/// Lists this destination, and those of any tenant that wait for the same reason.
pub async fn around(pool: &Pool, destination: Uuid) -> Result<Vec<Waiting>, StoreError> {
    let query = sqlx::query_as!(
        Waiting,
        r#"-- store::shared_waits
           SELECT id AS "destination!", tenant_id AS "tenant!", name AS "name!", enabled AS "is_enabled!",
                  (SELECT count(*) FROM export_jobs WHERE destination_id = one.id AND status = 'Queued'
                     AND coalesce(not_before <= statement_timestamp(), true)) AS "queued_jobs!",
                  refused.is_at_source AS "refusal_at_source?", asked.other IS NOT NULL AS "has_same_question!"
           FROM destinations AS one
           LEFT JOIN destinations_with_same_refusal($1) AS refused ON refused.other = id
           LEFT JOIN (SELECT DISTINCT other FROM ledgers_with_same_question($1)) AS asked ON asked.other = id
           WHERE id IN ($1, refused.other, asked.other) ORDER BY name, id"#,
        destination
    );
    run!(pool, "shared_waits", query.fetch_all)
}

/// Opens this destination's ledger question at the `other` destination too, so that it can be answered there now.
pub async fn share_ledger_question(
    pool: &Pool,
    DestinationId(destination): DestinationId,
    DestinationId(other): DestinationId,
) -> Result<(), StoreError> {
    let query = sqlx::query!(
        "-- store::share_ledger_question
         SELECT FROM share_ledger_question($1, $2)",
        destination,
        other
    );
    run!(pool, "share_ledger_question", query.execute).map(drop)
}

/// Records that the database of the query `name` has refused a login. It stops all destinations that read that database
/// with the same credential, so that none tries it again. `version` is the digest of the caller's version of the
/// destination, and nothing happens unless that is the active one.
pub async fn note_refused_source(
    pool: &Pool,
    destination: Uuid,
    name: &str,
    version: &str,
    why: &str,
) -> Result<(), StoreError> {
    let query = sqlx::query!(
        "-- store::note_refused_source
         SELECT FROM note_refused_source($1, $2, $3, $4)",
        destination,
        name,
        version,
        storable::text(why)
    );
    run!(pool, "note_refused_source", query.execute).map(drop)
}

/// Records that the destination waits because the address of this query's database cannot be read or used.
pub async fn note_unusable_source(pool: &Pool, destination: Uuid, name: &str) -> Result<(), StoreError> {
    let query = sqlx::query!(
        "-- store::note_unusable_source
         SELECT FROM note_unusable_source($1, $2)",
        destination,
        name
    );
    run!(pool, "note_unusable_source", query.execute).map(drop)
}
