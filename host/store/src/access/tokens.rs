//! API tokens, sessions and sign-in links. The database stores only their digests.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use sqlx::types::Json;
use uuid::Uuid;
use waybill_rules::access::Grants;

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;
use crate::database::timestamp::Timestamp;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema, sqlx::Type)]
#[serde(rename_all = "lowercase")]
#[sqlx(type_name = "text", rename_all = "lowercase")]
pub enum TokenKind {
    Token,
    Session,
    Link,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Token {
    pub id: Uuid,
    pub name: String,
    pub kind: TokenKind,
    #[schemars(with = "Grants")]
    pub grants: Json<Grants>,
    pub created_by: String,
    pub created_at: Timestamp,
    pub expires_at: Option<Timestamp>,
    pub revoked_at: Option<Timestamp>,
    /// To the minute.
    pub last_used_at: Option<Timestamp>,
}

pub struct NewToken<'a> {
    pub name: &'a str,
    pub kind: TokenKind,
    pub grants: &'a Grants,
    pub by: &'a str,
    /// The token or link with which this one is obtained.
    pub obtained_with: Option<Uuid>,
    pub lasts: Duration,
    /// False if nothing has verified the name, because someone merely typed it.
    pub proves_name: bool,
    /// The OpenID Connect issuer that confirmed this session.
    pub provider: Option<&'a str>,
}

/// The caller who has presented a token.
pub struct Bearer {
    pub id: Uuid,
    pub name: String,
    pub grants: Json<Grants>,
    /// False if it has expired or was revoked.
    pub valid: bool,
    pub proves_name: bool,
    /// The OpenID Connect issuer that confirmed this session.
    pub provider: Option<String>,
}

/// Stores a token, and returns its id and expiry time.
pub async fn create(pool: &Pool, token: &NewToken<'_>, digest: &[u8]) -> Result<(Uuid, Timestamp), StoreError> {
    let query = sqlx::query!(
        r#"-- store::create_token
        INSERT INTO api_tokens (id, name, kind, grants, created_by, expires_at, sha256, proves_name, provider, issuers)
        VALUES (gen_random_uuid(), $1, $2, $3, $4, clock_timestamp() + make_interval(secs => $5), $6, $7, $9,
                ARRAY(SELECT $4::text UNION SELECT unnest(issuers_of(earlier)) FROM api_tokens AS earlier WHERE id = $8))
        RETURNING id, expires_at AS "expires_at!""#,
        token.name,
        token.kind as _,
        Json(token.grants) as _,
        token.by,
        token.lasts.as_secs_f64(),
        digest,
        token.proves_name,
        token.obtained_with,
        token.provider
    );
    run!(pool, "create_token", query.fetch_one).map(|row| (row.id, row.expires_at.into()))
}

/// Looks up a token or session by its digest, and records that it was used.
pub async fn bearer(pool: &Pool, digest: &[u8]) -> Result<Option<Bearer>, StoreError> {
    let query = sqlx::query_as!(
        Bearer,
        r#"-- store::use_token
        SELECT id AS "id!", name AS "name!", grants AS "grants!: _", valid AS "valid!", proves_name AS "proves_name!",
               provider
        FROM use_token($1)"#,
        digest
    );
    run!(pool, "use_token", query.fetch_optional)
}

/// Uses up a sign-in link.
pub async fn redeem_link(pool: &Pool, digest: &[u8]) -> Result<Option<Bearer>, StoreError> {
    let query = sqlx::query_as!(
        Bearer,
        r#"-- store::redeem_link
        UPDATE api_tokens SET revoked_at = clock_timestamp(), last_used_at = clock_timestamp()
        WHERE sha256 = $1 AND kind = 'link' AND revoked_at IS NULL AND expires_at > clock_timestamp()
        RETURNING id, name, grants AS "grants: _", true AS "valid!", proves_name, provider"#,
        digest
    );
    run!(pool, "redeem_link", query.fetch_optional)
}

/// Lists all API tokens, and the sessions and sign-in links that are still valid.
pub async fn list(pool: &Pool) -> Result<Vec<Token>, StoreError> {
    let query = sqlx::query_as!(
        Token,
        r#"-- store::list_tokens
        SELECT id, name, kind AS "kind: _", grants AS "grants: _", created_by, created_at, expires_at AS "expires_at: _",
               revoked_at AS "revoked_at: _", last_used_at AS "last_used_at: _"
        FROM api_tokens
        WHERE kind = 'token' OR (revoked_at IS NULL AND expires_at > clock_timestamp())
        ORDER BY created_at"#
    );
    run!(pool, "list_tokens", query.fetch_all)
}

/// The tokens that have roles only in these tenants.
pub async fn of_tenants(pool: &Pool, tenants: &[Uuid]) -> Result<Vec<Uuid>, StoreError> {
    let query = sqlx::query_scalar!(
        "-- store::tokens_of_tenants
        SELECT id FROM api_tokens
        WHERE kind = 'token' AND revoked_at IS NULL
          AND (SELECT bool_and(coalesce((one ->> 'tenant')::uuid = ANY ($1), false)) FROM jsonb_array_elements(grants) AS one)",
        tenants
    );
    run!(pool, "tokens_of_tenants", query.fetch_all)
}

pub async fn revoke(pool: &Pool, id: Uuid) -> Result<(), StoreError> {
    let query = sqlx::query!(
        "-- store::revoke_token
        UPDATE api_tokens SET revoked_at = coalesce(revoked_at, clock_timestamp()) WHERE id = $1",
        id
    );
    run!(pool, "revoke_token", query.execute).map(drop)
}

/// Revokes a session. It does nothing if the id is that of an API token or a link.
pub async fn end_session(pool: &Pool, id: Uuid) -> Result<(), StoreError> {
    let query = sqlx::query!(
        "-- store::end_session
         UPDATE api_tokens SET revoked_at = clock_timestamp() WHERE id = $1 AND kind = 'session' AND revoked_at IS NULL",
        id
    );
    run!(pool, "end_session", query.execute).map(drop)
}
