//! Creates the database roles and migrates the schema. It is safe to run this twice, or on several hosts at once.
//!
//! Roles belong to the cluster and not to a database, so they are created here, and migrations only grant them
//! permissions. The schema's objects belong to `waybill_owner`, whichever role the administrator connects as.

use std::collections::BTreeSet;
use std::error::Error;
use std::time::Duration;

use futures::future::BoxFuture;
use sqlx::postgres::{PgConnection, PgDatabaseError};
use sqlx::{AssertSqlSafe, Connection};
use waybill_rules::job::status::Role;

use super::definitions;
use super::error::sqlstate::{DEADLOCK_DETECTED, LOCK_NOT_AVAILABLE};
use super::installation::{self, MIGRATIONS, needed_schema};
use super::servers::Servers;

/// The advisory lock that serializes migrations of one database. The number is arbitrary, but must never change.
const MIGRATION_LOCK: i64 = 0x5761_7962_696c_6c01;

/// While a migration waits for a table's lock, the statements of running hosts queue behind it. So it gives up after
/// this time and tries again. The time is longer than `deadlock_timeout`, after which PostgreSQL cancels an autovacuum
/// that is in the way.
const GIVE_WAY: &str = "SET lock_timeout = '2s'";
const MOST_TRIES: u32 = 20;
const BETWEEN_TRIES: Duration = Duration::from_secs(1);

/// What [`migrate`] did.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Migrated {
    /// Roles that did not exist. They have no password yet.
    pub roles_created: Vec<Role>,
    /// Migrations that were applied now. New functions, views and triggers count as one more, with the schema's number.
    pub applied: Vec<AppliedMigration>,
    /// How many had been applied before.
    pub already_applied: usize,
}

/// One migration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AppliedMigration {
    pub version: i64,
    pub description: String,
}

/// Why the database was not migrated.
#[derive(Debug, thiserror::Error)]
pub enum MigrateError {
    #[error("cannot connect with the administrator's database URL; check its host, database, login and sslmode")]
    Connect(#[source] Box<dyn Error + Send + Sync>),
    #[error("the role {role} could not be created; the administrator's login needs CREATEROLE or superuser")]
    Role { role: &'static str, source: Box<dyn Error + Send + Sync> },
    #[error(
        "the ownership of the schema could not be given to waybill_owner; the administrator's login must own the database or be a superuser"
    )]
    HandOver(#[source] Box<dyn Error + Send + Sync>),
    #[error(
        "a migration failed and was rolled back, but those before it stay applied, so the previous release may not start; fix the cause and run `waybill migrate` again"
    )]
    Migration(#[source] Box<dyn Error + Send + Sync>),
}

/// Creates the missing roles, and applies the missing migrations and this program's functions, views and triggers.
pub async fn migrate(admin_url: &str) -> Result<Migrated, MigrateError> {
    let mut connection = administrator(admin_url).await.map_err(|error| MigrateError::Connect(error.into()))?;
    let answer = migrate_on(&mut connection).await;
    // The session holds the locks; ending it releases them, also after a failure.
    let closed = connection.close().await;
    let migrated = answer?;
    closed.map_err(|error| MigrateError::Connect(error.into()))?;
    Ok(migrated)
}

/// Opens a session outside any pool, as the database role that the URL names.
pub(crate) fn administrator(url: &str) -> BoxFuture<'_, Result<PgConnection, sqlx::Error>> {
    Box::pin(async move {
        let address = waybill_postgres::parse(url, None).map_err(|error| sqlx::Error::Configuration(error.into()))?;
        let servers = Servers::of(address, Duration::from_secs(15));
        let (primary, mut connection) = servers.reach().await?;
        super::pooler::require_own_sessions(&mut connection, primary, servers.within).await?;
        Ok(connection)
    })
}

async fn migrate_on(connection: &mut PgConnection) -> Result<Migrated, MigrateError> {
    sqlx::query("SELECT pg_advisory_lock($1)")
        .bind(MIGRATION_LOCK)
        .execute(&mut *connection)
        .await
        .map_err(|error| MigrateError::Connect(error.into()))?;

    let mut roles_created = Vec::new();
    for role in Role::ALL {
        if create_role(connection, *role)
            .await
            .map_err(|error| MigrateError::Role { role: role.login(), source: error.into() })?
        {
            roles_created.push(*role);
        }
    }

    become_owner(connection).await.map_err(|error| MigrateError::HandOver(error.into()))?;

    let before = applied(connection).await.map_err(|error| MigrateError::Migration(error.into()))?;
    // If a later release has migrated this database, nothing is missing, and its functions must stay.
    let is_newer = before.last().is_some_and(|schema| *schema > needed_schema());
    let has_defined =
        !is_newer && apply(connection).await.map_err(|error| MigrateError::Migration(with_detail(error)))?;
    installation::check(connection).await.map_err(|error| MigrateError::Migration(error.into()))?;

    let applied = MIGRATIONS
        .iter()
        .filter(|migration| !before.contains(&migration.version))
        .map(|migration| (migration.version, &*migration.description))
        .chain(has_defined.then_some((needed_schema(), "functions, views and triggers")))
        .map(|(version, description)| AppliedMigration { version, description: description.to_owned() })
        .collect();
    Ok(Migrated { roles_created, applied, already_applied: before.len() + usize::from(!has_defined) })
}

/// Returns PostgreSQL's own error, and the step that it ended.
fn refusal(error: &sqlx::migrate::MigrateError) -> Option<(String, &PgDatabaseError)> {
    let (step, error) = match error {
        sqlx::migrate::MigrateError::ExecuteMigration(error, version) => (format!("migration {version:04}"), error),
        sqlx::migrate::MigrateError::Execute(error) => ("functions, views and triggers".to_owned(), error),
        _ => return None,
    };
    Some((step, error.as_database_error()?.try_downcast_ref()?))
}

/// Adds PostgreSQL's detail, which names the objects that are in the way, such as an administrator's own view.
fn with_detail(error: sqlx::migrate::MigrateError) -> Box<dyn Error + Send + Sync> {
    if let Some((step, answer)) = refusal(&error)
        && let Some(detail) = answer.detail()
    {
        return format!("{step}: {}: {}", answer.message(), detail.replace('\n', "; ")).into();
    }
    error.into()
}

/// Applies the missing migrations and then the definitions, each in a transaction of its own. Returns whether the
/// database had other definitions.
async fn apply(connection: &mut PgConnection) -> Result<bool, sqlx::migrate::MigrateError> {
    sqlx::query(GIVE_WAY).execute(&mut *connection).await?;
    // Each `DROP … IF EXISTS` of an object that this database never had would be logged.
    sqlx::query("SET client_min_messages = warning").execute(&mut *connection).await?;
    for _ in 1..MOST_TRIES {
        let ended = try_to_apply(connection).await;
        match ended.as_ref().err().and_then(refusal) {
            Some((step, answer)) if matches!(answer.code(), LOCK_NOT_AVAILABLE | DEADLOCK_DETECTED) => {
                tracing::warn!(step, "a table that this migration changes is in use; trying again");
            }
            _ => return ended,
        }
        // This sends the rollback, which frees the tables that the migration had locked already.
        connection.ping().await?;
        tokio::time::sleep(BETWEEN_TRIES).await;
    }
    try_to_apply(connection).await
}

async fn try_to_apply(connection: &mut PgConnection) -> Result<bool, sqlx::migrate::MigrateError> {
    if !applied(connection).await?.contains(&99) {
        MIGRATIONS.run_to(98, &mut *connection).await?;
        sqlx::query(include_str!("before_0099.sql")).execute(&mut *connection).await?;
    }
    MIGRATIONS.run(&mut *connection).await?;
    Ok(definitions::apply(connection, needed_schema()).await?)
}

/// True if the role was created now. Another database of the cluster may be migrating at the same moment.
async fn create_role(connection: &mut PgConnection, role: Role) -> Result<bool, sqlx::Error> {
    let exists: bool = sqlx::query_scalar("SELECT EXISTS (SELECT FROM pg_roles WHERE rolname = $1)")
        .bind(role.login())
        .fetch_one(&mut *connection)
        .await?;
    if exists {
        return Ok(false);
    }
    // A role's name cannot be a parameter; these names are constants of this program.
    let statement = format!("CREATE ROLE {} LOGIN NOINHERIT NOSUPERUSER NOCREATEDB NOCREATEROLE", role.login());
    match sqlx::query(AssertSqlSafe(statement)).execute(&mut *connection).await {
        Ok(_) => Ok(true),
        // Another session created the role first. If both did so at once, the error is a unique violation in the
        // catalog.
        Err(sqlx::Error::Database(answer)) if matches!(answer.code().as_deref(), Some("42710" | "23505")) => Ok(false),
        Err(error) => Err(error),
    }
}

/// Switches the session to `waybill_owner`, after making sure that this role may create objects in the schema. The
/// other roles may only use the schema.
async fn become_owner(connection: &mut PgConnection) -> Result<(), sqlx::Error> {
    // From PostgreSQL 16 on, the creator of a role is its member, but may not switch to it.
    const MAY_ACT: &str = "SELECT pg_has_role(current_user, 'waybill_owner', \
        CASE WHEN current_setting('server_version_num')::integer < 160000 THEN 'MEMBER' ELSE 'SET' END)";
    let may_act: bool = sqlx::query_scalar(MAY_ACT).fetch_one(&mut *connection).await?;
    if !may_act {
        // The administrator is named, because the keyword CURRENT_USER in a grant crashes some of Supabase's servers.
        let name: String = sqlx::query_scalar("SELECT quote_ident(current_user)").fetch_one(&mut *connection).await?;
        sqlx::query(AssertSqlSafe(format!("GRANT waybill_owner TO {name}"))).execute(&mut *connection).await?;
    }
    if !owner_may_create(connection).await? {
        let logins: Vec<&str> = Role::ALL.iter().map(|role| role.login()).collect();
        let statement = format!(
            "REVOKE CREATE ON SCHEMA public FROM PUBLIC; \
             GRANT USAGE ON SCHEMA public TO {}; \
             GRANT CREATE ON SCHEMA public TO waybill_owner",
            logins.join(", ")
        );
        sqlx::raw_sql(AssertSqlSafe(statement)).execute(&mut *connection).await?;
        // A grant by a role that may not give it produces only a warning, so the result is checked.
        if !owner_may_create(connection).await? {
            return Err(sqlx::Error::InvalidArgument("it may not grant CREATE on the schema public".to_owned()));
        }
    }
    sqlx::query("SET ROLE waybill_owner").execute(&mut *connection).await?;
    Ok(())
}

async fn owner_may_create(connection: &mut PgConnection) -> Result<bool, sqlx::Error> {
    sqlx::query_scalar("SELECT has_schema_privilege('waybill_owner', 'public', 'CREATE')").fetch_one(connection).await
}

/// Versions that the database has already.
async fn applied(connection: &mut PgConnection) -> Result<BTreeSet<i64>, sqlx::Error> {
    let begun: bool =
        sqlx::query_scalar("SELECT to_regclass('_sqlx_migrations') IS NOT NULL").fetch_one(&mut *connection).await?;
    if !begun {
        return Ok(BTreeSet::new());
    }
    let versions: Vec<i64> =
        sqlx::query_scalar("SELECT version FROM _sqlx_migrations WHERE success").fetch_all(&mut *connection).await?;
    Ok(versions.into_iter().collect())
}
