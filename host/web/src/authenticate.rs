//! Authenticates a request, by its bearer token or by the cookie of a signed-in browser.
//!
//! The cookie is safe from cross-site request forgery. Every write needs the header `Idempotency-Key`, which a browser
//! sends across origins only with a CORS permission that this server never gives.

use std::sync::atomic::Ordering;

use axum::http::{HeaderMap, header};
use waybill_api::{Caller, secret};
use waybill_store::audit::{self, NewEntry};
use waybill_store::tokens::{self, Bearer};

use crate::input::text;
use crate::problem::Problem;
use crate::site::{Site, Visit};

pub(crate) const SESSION_COOKIE: &str = "waybill_session";

/// Identifies the caller. A refusal is recorded in the audit log under the name `action`.
pub(crate) async fn caller(
    site: &Site,
    visit: &Visit,
    headers: &HeaderMap,
    action: Option<&'static str>,
) -> Result<Caller, Problem> {
    identify(site, visit, headers, action, text(headers, "authorization").is_none()).await
}

/// Like [`caller`], for the console. A browser can be made to send a token in a header, so that counts as a sign-in too.
pub(crate) async fn person(
    site: &Site,
    visit: &Visit,
    headers: &HeaderMap,
    action: Option<&'static str>,
) -> Result<Caller, Problem> {
    identify(site, visit, headers, action, true).await
}

async fn identify(
    site: &Site,
    visit: &Visit,
    headers: &HeaderMap,
    action: Option<&'static str>,
    is_signed_in: bool,
) -> Result<Caller, Problem> {
    let required = site.required_provider().filter(|_| is_signed_in);
    let (actor, why) = match bearer(site, headers).await? {
        Some(Bearer { valid: true, name, provider, .. }) if required.is_some() && provider != required => {
            (name, "this host requires a sign-in with your company's account")
        }
        Some(Bearer { valid: true, id, name, grants, proves_name, .. }) => {
            let too_many = |_| {
                Problem::new(
                    429,
                    "TooManyRequests",
                    format!("a token may send {} requests a second", site.settings.requests_per_second),
                )
            };
            site.by_token.check_key(&id).map_err(too_many)?;
            let place = site.requests.take(&name, &visit.connection)?;
            visit.place.get_or_init(|| place);
            return Ok(Caller {
                name,
                is_identified: proves_name,
                token: Some(id),
                grants: grants.0,
                origin: format!("{}, token {id}", visit.address),
                request_id: visit.request_id.clone(),
            });
        }
        Some(ended) => (ended.name, "this token has expired or was revoked"),
        None => ("unknown".to_owned(), "the request has no valid token"),
    };
    limit_anonymous(site, visit)?;
    if let Some(action) = action {
        record(site, visit, &actor, action, "Unauthenticated").await?;
    }
    Err(Problem::new(401, "Unauthenticated", why))
}

pub(crate) async fn bearer(site: &Site, headers: &HeaderMap) -> Result<Option<Bearer>, Problem> {
    let shown = match text(headers, "authorization") {
        Some(value) => value
            .split_once(' ')
            .filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"))
            .map(|(_, token)| token.trim()),
        None => cookie(headers, SESSION_COOKIE),
    };
    let Some(token) = shown else { return Ok(None) };
    let bearer = tokens::bearer(&site.gateway.pool, &secret::digest(token)).await?;
    site.token_lookups.fetch_add(1, Ordering::Relaxed);
    Ok(bearer)
}

/// Limits the rate of requests without a valid token, so that they cannot flood the audit log.
pub(crate) fn limit_anonymous(site: &Site, visit: &Visit) -> Result<(), Problem> {
    site.by_address.check_key(&visit.address).map_err(|_| {
        Problem::new(429, "TooManyRequests", "too many requests without a valid token came from this address")
    })
}

/// Adds a request that does not reach the gateway to the audit log.
pub(crate) async fn record(
    site: &Site,
    visit: &Visit,
    actor: &str,
    action: &'static str,
    outcome: &str,
) -> Result<(), Problem> {
    let (actor, origin, request_id) = (actor.to_owned(), visit.address.to_string(), visit.request_id.clone());
    let entry = NewEntry { tenant: None, actor, action, target: "none".to_owned(), reason: None, origin, request_id };
    audit::record(&site.gateway.pool, &entry, Some(outcome)).await?;
    Ok(())
}

pub(crate) fn cookie<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    let mut pairs = headers
        .get_all(header::COOKIE)
        .iter()
        .flat_map(|value| std::str::from_utf8(value.as_bytes()).unwrap_or_default().split(';'));
    pairs.find_map(|pair| pair.trim().strip_prefix(name)?.strip_prefix('='))
}
