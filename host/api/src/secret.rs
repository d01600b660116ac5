//! Generates the secrets of tokens. Each has 256 random bits, so a plain digest is enough to store it safely.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use uuid::Uuid;
use waybill_rules::access::Grants;
use waybill_store::tokens::{self, NewToken, TokenKind};
use waybill_store::{Pool, StoreError, Timestamp};

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct IssuedToken {
    pub id: Uuid,
    /// Shown this once.
    pub token: String,
    pub expires_at: Timestamp,
}

pub async fn issue(pool: &Pool, new: &NewToken<'_>) -> Result<IssuedToken, StoreError> {
    // The prefix lets scanners find one that has leaked.
    let token = format!("waybill_{}", random());
    let (id, expires_at) = tokens::create(pool, new, &digest(&token)).await?;
    Ok(IssuedToken { id, token, expires_at })
}

/// Issues a link that signs in once and within an hour. Returns its path at any host with the console, and when it ends.
/// `proves_name` says that the link is for a person whose name a token or a sign-in has proven.
pub async fn issue_link(
    pool: &Pool,
    name: &str,
    proves_name: bool,
    grants: &Grants,
    by: &str,
    obtained_with: Option<Uuid>,
) -> Result<(String, Timestamp), StoreError> {
    let link = NewToken {
        name,
        kind: TokenKind::Link,
        proves_name,
        grants,
        by,
        obtained_with,
        provider: None,
        lasts: std::time::Duration::from_hours(1),
    };
    let issued = issue(pool, &link).await?;
    Ok((format!("/login/link?token={}", issued.token), issued.expires_at))
}

/// A random text of letters and digits.
pub fn random() -> String {
    data_encoding::BASE32_NOPAD.encode(&rand::random::<[u8; 32]>()).to_lowercase()
}

pub fn digest(secret: &str) -> [u8; 32] {
    Sha256::digest(secret).into()
}

/// Recognizes a token that somebody has typed in place of an id, so that it is not recorded.
pub(crate) fn is_token(text: &str) -> bool {
    text.contains("waybill_") && text.len() >= 60
}
