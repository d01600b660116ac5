//! Gives logins their passwords. Only a SCRAM verifier is sent, so no log of the server has a password.

use std::num::NonZeroU32;

use data_encoding::BASE64;
use ring::{digest, hmac, pbkdf2};
use sqlx::{AssertSqlSafe, Executor};
use waybill_rules::job::status::Role;

use crate::database::error::StoreError;
use crate::database::migrate::administrator;

/// PostgreSQL's own default, 4096.
const ITERATIONS: NonZeroU32 = NonZeroU32::MIN.saturating_add(4095);

/// Sets all of these passwords, or none. They must be ASCII, which SCRAM takes as it is.
pub async fn set_passwords(admin_url: &str, passwords: &[(Role, String)]) -> Result<(), StoreError> {
    const ACT: &str = "set_passwords";
    let mut connection = administrator(admin_url).await.map_err(|error| StoreError::never_sent(ACT, error))?;
    // Neither can be a parameter. One is a constant, the other Base64.
    let alter =
        |(role, password): &(Role, String)| format!("ALTER ROLE {} PASSWORD '{}';", role.login(), verifier(password));
    let statements: String = passwords.iter().map(alter).collect();
    connection.execute(AssertSqlSafe(statements)).await.map(drop).map_err(|error| StoreError::sort(ACT, error))
}

/// RFC 5803.
fn verifier(password: &str) -> String {
    let (salt, mut salted) = (uuid::Uuid::new_v4().into_bytes(), [0; 32]);
    pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, ITERATIONS, &salt, password.as_bytes(), &mut salted);
    let key = hmac::Key::new(hmac::HMAC_SHA256, &salted);
    let stored = digest::digest(&digest::SHA256, hmac::sign(&key, b"Client Key").as_ref());
    let server = hmac::sign(&key, b"Server Key");
    let [salt, stored, server] = [&salt[..], stored.as_ref(), server.as_ref()].map(|part| BASE64.encode(part));
    format!("SCRAM-SHA-256${ITERATIONS}:{salt}${stored}:{server}")
}
