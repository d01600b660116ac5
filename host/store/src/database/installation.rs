//! Whether a database is one that this program can work with.

use super::migrate::MIGRATIONS;
use crate::database::error::StoreError;
use crate::database::pools::Pool;

/// A database with this program's schema.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Installation {
    /// When it was first migrated, in microseconds: the same in every copy, and another in every other installation.
    pub id: i64,
    /// The server's setting, which no session can change.
    pub fsync: bool,
}

#[derive(Debug, thiserror::Error)]
pub enum SchemaError {
    #[error("this database has no schema of Waybill; check its address, or run `waybill migrate`")]
    Missing,
    #[error(
        "the database has schema {found:04}, and this program needs {needed:04}; stop the older hosts, then run `waybill migrate`"
    )]
    Older { found: i64, needed: i64 },
    #[error(
        "the database has schema {found:04}, which is newer than this program's {needed:04}; install the version that migrated it"
    )]
    Newer { found: i64, needed: i64 },
    #[error(transparent)]
    Store(#[from] StoreError),
}

const ACT: &str = "installation";
const UNDEFINED_TABLE: &str = "42P01";

/// The number of this program's last migration.
pub fn needed_schema() -> i64 {
    MIGRATIONS.iter().map(|migration| migration.version).max().unwrap_or_default()
}

pub async fn installation(pool: &Pool) -> Result<Installation, SchemaError> {
    read(&mut *pool.acquire(ACT).await?).await
}

pub(crate) async fn read(connection: impl sqlx::PgExecutor<'_>) -> Result<Installation, SchemaError> {
    let row = sqlx::query!(
        r#"-- store::installation
           SELECT max(version) AS version, (extract(epoch FROM min(installed_on)) * 1000000)::bigint AS id,
                  current_setting('fsync')::boolean AS "fsync!"
           FROM _sqlx_migrations"#
    )
    .fetch_one(connection)
    .await
    .map_err(|error| StoreError::sort(ACT, error));
    let row = match row {
        Err(error) if error.code() == Some(UNDEFINED_TABLE) => return Err(SchemaError::Missing),
        row => row?,
    };
    let needed = needed_schema();
    match row.version.zip(row.id) {
        None => Err(SchemaError::Missing),
        Some((found, _)) if found < needed => Err(SchemaError::Older { found, needed }),
        Some((found, _)) if found > needed => Err(SchemaError::Newer { found, needed }),
        Some((_, id)) => Ok(Installation { id, fsync: row.fsync }),
    }
}
