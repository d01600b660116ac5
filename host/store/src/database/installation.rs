//! Checks that a database's schema is the one that this program needs.

use std::sync::LazyLock;

use sqlx::PgConnection;
use sqlx::migrate::Migrator;

use crate::database::definitions::SOURCE_DIGEST;
use crate::database::error::StoreError;
use crate::database::pools::Pool;

pub(super) static MIGRATIONS: LazyLock<Migrator> = LazyLock::new(|| {
    let mut migrations = sqlx::migrate!("../../migrations");
    for migration in migrations.migrations.to_mut() {
        if let Some(checksum) = released_checksum(migration.version) {
            migration.checksum = checksum.into();
        }
    }
    // Databases of earlier releases have also recorded migrations that only defined functions, which `sql/` replaces.
    migrations.set_ignore_missing(true);
    migrations
});

/// The checksum of a migration as it was released, if it has lost definitions since that `sql/` replaces. Every database
/// records that checksum, whichever form of the file it has run.
fn released_checksum(version: i64) -> Option<Vec<u8>> {
    let number = format!("{version:04} ");
    let digits = include_str!("released_checksums.txt").lines().find_map(|line| line.strip_prefix(&number))?;
    data_encoding::HEXLOWER.decode(digits.as_bytes()).ok()
}

/// A database with this program's schema.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Installation {
    /// When it was first migrated, in microseconds. This is the same in every backup or copy, and differs between
    /// installations.
    pub id: i64,
    /// The number of its last migration.
    pub schema: i64,
    /// The server's `fsync` setting, which no session can change.
    pub fsync: bool,
}

#[derive(Debug, thiserror::Error)]
pub enum SchemaError {
    #[error("this database has no Waybill schema; check its address, or run `waybill migrate`")]
    Missing,
    #[error(
        "the database has schema {found:04}, and this program needs {needed:04}; stop all hosts, back up the database, and then run `waybill migrate`"
    )]
    Older { found: i64, needed: i64 },
    #[error(
        "the database has schema {found:04}, which is too new for this program (schema {needed:04}); install the \
         version that migrated it"
    )]
    Newer { found: i64, needed: i64 },
    #[error("the migration of this database has not finished; wait for it, or run `waybill migrate` again")]
    Unfinished,
    #[error(
        "the database has the functions of another build of schema {schema:04}; use that build, or stop its hosts \
         and run `waybill migrate` with this one"
    )]
    OtherBuild { schema: i64 },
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
    let mut connection = pool.acquire(ACT).await?;
    let installation = read(&mut *connection).await?;
    check_definitions(&mut *connection).await?;
    Ok(installation)
}

/// Makes the checks of [`installation`] in an administrator's session.
pub(crate) async fn check(connection: &mut PgConnection) -> Result<(), SchemaError> {
    read(&mut *connection).await?;
    check_definitions(connection).await
}

/// Fails unless the database has this program's functions, views and triggers.
async fn check_definitions(connection: impl sqlx::PgExecutor<'_>) -> Result<(), SchemaError> {
    let applied = sqlx::query!(
        r#"-- store::applied_definitions
           SELECT schema, source_digest FROM applied_definitions"#
    )
    .fetch_optional(connection)
    .await
    .map_err(|error| StoreError::sort(ACT, error))?;
    let needed = needed_schema();
    match applied.and_then(|applied| applied.schema.zip(applied.source_digest)) {
        Some((schema, digest)) if schema == needed && digest == *SOURCE_DIGEST => Ok(()),
        Some((schema, _)) if schema == needed => Err(SchemaError::OtherBuild { schema }),
        _ => Err(SchemaError::Unfinished),
    }
}

/// Fails if the schema is missing, or is not this program's.
async fn read(connection: impl sqlx::PgExecutor<'_>) -> Result<Installation, SchemaError> {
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
        Some((schema, id)) => Ok(Installation { id, schema, fsync: row.fsync }),
    }
}
