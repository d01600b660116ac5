//! Gives logins their passwords. Unless the server demands more, only a SCRAM verifier is sent, so that no log of the
//! server has a password.

use std::num::NonZeroU32;

use data_encoding::BASE64;
use ring::{digest, hmac, pbkdf2};
use sqlx::{AssertSqlSafe, Executor};
use waybill_rules::job::status::Role;

use crate::database::error::StoreError;
use crate::database::migrate::administrator;

/// PostgreSQL's own default, 4096.
const ITERATIONS: NonZeroU32 = NonZeroU32::MIN.saturating_add(4095);

/// How a password travels to the server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PasswordForm {
    /// The password must be ASCII, which SCRAM takes as it is.
    Verifier,
    /// For a server that refuses verifiers.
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
    // Neither can be a parameter. The login is a constant, and a verifier is Base64.
    let alter = |(role, password): &(Role, String)| {
        let literal = match form {
            PasswordForm::Verifier => format!("'{}'", verifier(password)),
            PasswordForm::Plain => format!("E'{}'", password.replace('\\', "\\\\").replace('\'', "''")),
        };
        format!("ALTER ROLE {} PASSWORD {literal};", role.login())
    };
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
