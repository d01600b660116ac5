//! This program's functions, views and triggers, which its build has taken from `sql/`.

use std::sync::LazyLock;

use sha2::{Digest as _, Sha256};
use sqlx::{Connection as _, PgConnection};

static SCRIPT: &str = include_str!(concat!(env!("OUT_DIR"), "/definitions.sql"));

pub(super) static SOURCE_DIGEST: LazyLock<String> =
    LazyLock::new(|| data_encoding::HEXLOWER.encode(&Sha256::digest(SCRIPT)));

/// Hashes what the catalog says about the objects that Waybill created, so that a change by hand is noticed.
const CATALOG_DIGEST: &str = "
    SELECT encode(sha256(convert_to(coalesce(string_agg(text, '' ORDER BY text), ''), 'UTF8')), 'hex')
    FROM applied_definitions, LATERAL (
        SELECT concat(pg_get_functiondef(oid), proacl) FROM pg_proc
        WHERE pronamespace = 'public'::regnamespace AND pg_get_userbyid(proowner) = current_user
          AND prokind = 'f' AND 'FUNCTION ' || proname = ANY (objects)
        UNION ALL
        SELECT concat(relname, pg_get_viewdef(oid), reloptions, relacl) FROM pg_class
        WHERE relnamespace = 'public'::regnamespace AND 'VIEW ' || relname = ANY (objects)
        UNION ALL
        SELECT concat(pg_get_triggerdef(oid), tgenabled) FROM pg_trigger
        WHERE NOT tgisinternal AND format('TRIGGER %s ON %s', tgname, tgrelid::regclass) = ANY (objects)
    ) AS stored (text)";

/// Applies them in one transaction, unless the database has exactly these. Returns whether it has applied them.
///
/// The caller holds the migration lock, and has checked that the database has no later `schema` than this program.
pub(super) async fn apply(connection: &mut PgConnection, schema: i64) -> Result<bool, sqlx::Error> {
    let mut transaction = connection.begin().await?;
    let catalog_digest: String = sqlx::query_scalar(CATALOG_DIGEST).fetch_one(&mut *transaction).await?;
    let differ: bool = sqlx::query_scalar(
        "SELECT (schema, source_digest, catalog_digest) IS DISTINCT FROM ($1, $2, $3) FROM applied_definitions",
    )
    .bind(schema)
    .bind(&*SOURCE_DIGEST)
    .bind(catalog_digest)
    .fetch_one(&mut *transaction)
    .await?;
    if differ {
        sqlx::Executor::execute(&mut *transaction, SCRIPT).await?;
        let catalog_digest: String = sqlx::query_scalar(CATALOG_DIGEST).fetch_one(&mut *transaction).await?;
        sqlx::query("UPDATE applied_definitions SET schema = $1, source_digest = $2, catalog_digest = $3")
            .bind(schema)
            .bind(&*SOURCE_DIGEST)
            .bind(catalog_digest)
            .execute(&mut *transaction)
            .await?;
    }
    transaction.commit().await?;
    Ok(differ)
}
