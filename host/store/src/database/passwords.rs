//! Sets the passwords of the database roles. Unless the server insists on plain text, only a SCRAM verifier is sent, so
//! that no password can end up in the server's logs.

use std::num::NonZeroU32;

use data_encoding::BASE64;
use ring::{digest, hmac, pbkdf2};
use sqlx::{AssertSqlSafe, Executor, PgConnection};
use waybill_rules::job::status::Role;

use crate::database::error::StoreError;
use crate::database::migrate::administrator;
use crate::database::pools::{ConnectOptions, connect};

/// PostgreSQL's own default, 4096.
const ITERATIONS: NonZeroU32 = NonZeroU32::MIN.saturating_add(4095);

/// How a password travels to the server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PasswordForm {
    /// As a SCRAM verifier. The password must be ASCII, which SCRAM uses without normalizing it.
    Verifier,
    /// As plain text, for a server that refuses verifiers.
    Plain,
}

/// Sets all of these passwords, or none.
pub async fn set_passwords(
    admin_url: &str,
    passwords: &[(Role, String)],
    form: PasswordForm,
) -> Result<(), StoreError> {
    const ACT: &str = "set_passwords";
    let mut connection = administrator(admin_url).await.map_err(|error| StoreError::never_sent(ACT, error))?;
    // `ALTER ROLE` takes no parameters, so the statement is built as text. The role's name is a constant, a verifier is
    // Base64, and a plain password is escaped.
    let alter = |(role, password): &(Role, String)| {
        let literal = match form {
            PasswordForm::Verifier => format!("'{}'", verifier(password, uuid::Uuid::new_v4().as_bytes(), ITERATIONS)),
            PasswordForm::Plain => format!("E'{}'", password.replace('\\', "\\\\").replace('\'', "''")),
        };
        format!("ALTER ROLE {} PASSWORD {literal};", role.login())
    };
    let statements: String = passwords.iter().map(alter).collect();
    connection.execute(AssertSqlSafe(statements)).await.map(drop).map_err(|error| StoreError::sort(ACT, error))
}

/// The other installations in the PostgreSQL cluster. They share its roles, so new passwords would apply to them too.
#[derive(Debug)]
pub struct Neighbors {
    /// Their databases, the oldest first.
    pub databases: Vec<String>,
    /// One of them is older than this database.
    pub came_first: bool,
    /// This database has no destination yet.
    pub is_new_here: bool,
}

/// Returns `None` if these passwords would lock out no other installation. This database must have been migrated.
pub async fn locked_out_by(admin_url: &str, passwords: &[(Role, String)]) -> Result<Option<Neighbors>, StoreError> {
    const ACT: &str = "locked_out_by";
    const NEIGHBORS: &str = "-- store::locked_out_by
        SELECT coalesce(array_agg(other.datname::text ORDER BY other.oid), '{}'), coalesce(bool_or(other.oid < own.oid), false),
               NOT EXISTS (SELECT FROM public.destinations)
        FROM pg_database AS own JOIN pg_database AS other ON other.oid <> own.oid
        WHERE own.datname = current_database() AND other.oid IN (SELECT dbid FROM pg_shdepend WHERE refobjid = 'waybill_owner'::regrole)";
    let failed = |error| StoreError::sort(ACT, error);
    let mut connection = administrator(admin_url).await.map_err(|error| StoreError::never_sent(ACT, error))?;
    connection.execute("SET ROLE waybill_owner").await.map_err(failed)?;
    let (databases, came_first, is_new_here): (Vec<String>, _, _) =
        sqlx::query_as(NEIGHBORS).fetch_one(&mut connection).await.map_err(failed)?;
    if databases.is_empty() {
        return Ok(None);
    }
    connection.execute("RESET ROLE").await.map_err(failed)?;
    for (role, password) in passwords {
        if has_another_password(&mut connection, admin_url, *role, password).await.map_err(failed)? {
            return Ok(Some(Neighbors { databases, came_first, is_new_here }));
        }
    }
    Ok(None)
}

/// True if the role's present password differs from this one. Only a superuser can read the stored verifier, so any
/// other administrator finds out by trying to log in.
async fn has_another_password(
    connection: &mut PgConnection,
    url: &str,
    role: Role,
    password: &str,
) -> Result<bool, sqlx::Error> {
    if sqlx::query_scalar("SELECT has_table_privilege('pg_authid', 'SELECT')").fetch_one(&mut *connection).await? {
        let query = sqlx::query_scalar("SELECT rolpassword FROM pg_authid WHERE rolname = $1").bind(role.login());
        let Some(stored): Option<String> = query.fetch_one(connection).await? else { return Ok(false) };
        if let Some(is_same) = matches_verifier(password, &stored) {
            return Ok(!is_same);
        }
    }
    let options = ConnectOptions { password: Some(password.to_owned()), ..ConnectOptions::new(url, "waybill migrate") };
    let Ok(pool) = connect(role, &options).await else { return Ok(true) };
    pool.close().await;
    Ok(false)
}

fn matches_verifier(password: &str, stored: &str) -> Option<bool> {
    let (iterations, salt) = stored.split('$').nth(1)?.split_once(':')?;
    Some(verifier(password, &BASE64.decode(salt.as_bytes()).ok()?, iterations.parse().ok()?) == stored)
}

/// Computes a SCRAM-SHA-256 verifier in the format of RFC 5803.
fn verifier(password: &str, salt: &[u8], iterations: NonZeroU32) -> String {
    let mut salted = [0; 32];
    pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, iterations, salt, password.as_bytes(), &mut salted);
    let key = hmac::Key::new(hmac::HMAC_SHA256, &salted);
    let stored = digest::digest(&digest::SHA256, hmac::sign(&key, b"Client Key").as_ref());
    let server = hmac::sign(&key, b"Server Key");
    let [salt, stored, server] = [salt, stored.as_ref(), server.as_ref()].map(|part| BASE64.encode(part));
    format!("SCRAM-SHA-256${iterations}:{salt}${stored}:{server}")
}
