//! Signs a person in, with an OpenID Connect provider, a token, or a link. A browser's session is a token, kept in a
//! cookie.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderMap, HeaderName, Uri, header};
use axum::response::{Html, IntoResponse, Redirect, Response};
use axum::{BoxError, Extension};
use maud::html;
use waybill_api::secret;
use waybill_rules::access::Grants;
use waybill_store::tokens::{self, NewToken, TokenKind};
use waybill_store::{Pool, StoreError};

use crate::authenticate::{self, SESSION_COOKIE, cookie, limit_anonymous};
use crate::input::{small_body, text};
use crate::oidc::{Provider, derived};
use crate::page::{ErrorPage, page};
use crate::problem::Problem;
use crate::site::{Site, Visit};

const SESSION: Duration = Duration::from_hours(12);
const AT_THE_PROVIDER: Duration = Duration::from_mins(10);
const VERIFIER_COOKIE: &str = "waybill_sign_in";
/// This suffix on the verifier marks a sign-in whose token goes to `waybill login`.
const FOR_TERMINAL: &str = ".terminal";
const ACTION: &str = "access.sign_in";
const FOREIGN_FORM: &str = "This form came from another site. Behind a proxy, set public_url under [http].";
const PROVIDER_REQUIRED: &str = "Tokens and links cannot sign in at this host. Sign in with your company's account.";

/// A link that signs in as an admin, once and within an hour.
pub async fn sign_in_link(pool: &Pool, url: &str) -> Result<String, StoreError> {
    let (path, _) = secret::issue_link(pool, "admin", false, &Grants::everything(), "serve --embedded", None).await?;
    Ok(format!("{url}{path}"))
}

/// The sign-in form, which replaces every page of the console for somebody who is not signed in.
pub(crate) fn form(site: &Site, message: &str) -> Html<String> {
    let body = html! {
        div #sign-in.card {
            @if !message.is_empty() { p.note.bad role="alert" { (message) } }
            @if site.provider.get().is_some() { a.button.primary href="/login" { "Sign in with your company's account" } }
            @if site.required_provider().is_none() { form.fields method="post" action="/login/token" {
                label {
                    "Token" input type="password" name="token" required;
                    small { "An admin can create a token under System, Tokens, or with " code { "waybill token create" } ". On the host's machine, " code { "waybill console" } " prints a sign-in link." }
                }
                button.primary[site.provider.get().is_none()] { "Sign in with the token" }
            } }
        }
    };
    page("Sign in", &body)
}

/// The cookie is the token itself, so the sign-in ends when the token does.
pub(crate) async fn by_token(
    State(site): State<Arc<Site>>,
    Extension(visit): Extension<Visit>,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, ErrorPage> {
    limit_anonymous(&site, &visit)?;
    if !is_own_form(&site, &headers) {
        return refuse(&site, &visit, "unknown", FOREIGN_FORM).await;
    }
    if site.required_provider().is_some() {
        return refuse(&site, &visit, "unknown", PROVIDER_REQUIRED).await;
    }
    let body = small_body(&headers, body).await?;
    let token = url::form_urlencoded::parse(&body).find(|(name, _)| name == "token").unwrap_or_default().1;
    let bearer = tokens::bearer(&site.gateway.pool, &secret::digest(token.trim())).await?;
    let Some(bearer) = bearer.filter(|bearer| bearer.valid) else {
        authenticate::record(&site, &visit, "unknown", ACTION, "Unauthenticated").await?;
        return Ok(form(&site, "This token is invalid, expired or revoked.").into_response());
    };
    authenticate::record(&site, &visit, &bearer.name, ACTION, "Done").await?;
    Ok((set_cookie(&site, SESSION_COOKIE, token.trim(), SESSION), Redirect::to("/")).into_response())
}

/// True if the form was submitted from this site. Another site must not sign a visitor in under a name of its choice,
/// nor sign a visitor out.
fn is_own_form(site: &Site, headers: &HeaderMap) -> bool {
    if let Some(relation) = text(headers, "sec-fetch-site") {
        return relation == "same-origin";
    }
    text(headers, "origin").is_none_or(|origin| {
        origin.split_once("://").is_some_and(|(_, host)| text(headers, "host") == Some(host))
            || site.settings.public_url.as_ref().is_some_and(|url| url.trim_end_matches('/') == origin)
    })
}

pub(crate) async fn by_link(
    State(site): State<Arc<Site>>,
    Extension(visit): Extension<Visit>,
    uri: Uri,
) -> Result<Response, ErrorPage> {
    limit_anonymous(&site, &visit)?;
    if site.required_provider().is_some() {
        return refuse(&site, &visit, "unknown", PROVIDER_REQUIRED).await;
    }
    match tokens::redeem_link(&site.gateway.pool, &secret::digest(&parameter(&uri, "token"))).await? {
        Some(link) => admit(&site, &visit, &link.name, Proof::Link(&link), &link.grants, false).await,
        None => {
            refuse(
                &site,
                &visit,
                "unknown",
                "This link was used already, or is over an hour old. The command `waybill console` prints a new one.",
            )
            .await
        }
    }
}

pub(crate) async fn begin(
    State(site): State<Arc<Site>>,
    Extension(visit): Extension<Visit>,
    uri: Uri,
) -> Result<Response, ErrorPage> {
    limit_anonymous(&site, &visit)?;
    let verifier = secret::random() + if parameter(&uri, "for") == "terminal" { FOR_TERMINAL } else { "" };
    let url = provider(&site)?.authorization_url(&verifier).await.map_err(|error| provider_failed(&error))?;
    Ok((set_cookie(&site, VERIFIER_COOKIE, &verifier, AT_THE_PROVIDER), Redirect::to(url.as_str())).into_response())
}

pub(crate) async fn callback(
    State(site): State<Arc<Site>>,
    Extension(visit): Extension<Visit>,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Response, ErrorPage> {
    limit_anonymous(&site, &visit)?;
    let (provider, code) = (provider(&site)?, parameter(&uri, "code"));
    let Some(verifier) =
        cookie(&headers, VERIFIER_COOKIE).filter(|verifier| derived("state", verifier) == parameter(&uri, "state"))
    else {
        return refuse(
            &site,
            &visit,
            "unknown",
            "This sign-in was not started in this browser, or took over ten minutes. Sign in again.",
        )
        .await;
    };
    if code.is_empty() {
        let why = format!("{} {}", parameter(&uri, "error"), parameter(&uri, "error_description"));
        tracing::warn!(why = why.trim(), "the provider of OpenID Connect refused a sign-in");
        return refuse(&site, &visit, "unknown", &format!("The provider refused the sign-in: {}", why.trim())).await;
    }
    let claims = provider.claims(&code, verifier).await.map_err(|error| provider_failed(&error))?;
    let (claim, came) = (&provider.settings.name_claim, claims.summary());
    let is_name = |name: &&str| (1..=200).contains(&name.trim().len()) && !name.contains(char::is_control);
    let Some(name) = claims.text(claim).filter(is_name) else {
        tracing::warn!(name_claim = %claim, claims = %came, "a sign-in was refused, because the person has no name");
        let why = format!(
            "The provider gave no verified {claim} for you. See name_claim and scopes under [http.oidc]. {came}"
        );
        return refuse(&site, &visit, "unknown", &why).await;
    };
    let grants = provider.grants(&claims, &waybill_store::list_tenants(&site.gateway.pool).await?);
    if grants.0.is_empty() {
        tracing::warn!(person = name, claims = %came, "a sign-in was refused, because no rule gives a role");
        let why = format!("No rule gives {name} a role here. Ask an admin. {came}{}", provider.tested_values(&claims));
        return refuse(&site, &visit, name, &why).await;
    }
    admit(&site, &visit, name, Proof::Provider(&provider.settings.issuer), &grants, verifier.ends_with(FOR_TERMINAL))
        .await
}

pub(crate) async fn end(
    State(site): State<Arc<Site>>,
    Extension(visit): Extension<Visit>,
    headers: HeaderMap,
) -> Result<Response, ErrorPage> {
    if !is_own_form(&site, &headers) {
        return Err(Problem::new(403, "Forbidden", FOREIGN_FORM).into());
    }
    if let Some(session) = authenticate::bearer(&site, &headers).await?.filter(|session| session.valid) {
        tokens::end_session(&site.gateway.pool, session.id).await?;
        authenticate::record(&site, &visit, &session.name, "access.sign_out", "Done").await?;
    }
    Ok((
        set_cookie(&site, SESSION_COOKIE, "", Duration::ZERO),
        page("Signed out", &html! { p { a href="/" { "Sign in again" } } }),
    )
        .into_response())
}

/// What shows who a person is.
#[derive(Clone, Copy)]
enum Proof<'a> {
    Link(&'a tokens::Bearer),
    /// An OpenID Connect provider, given by its issuer.
    Provider(&'a str),
}

async fn admit(
    site: &Site,
    visit: &Visit,
    name: &str,
    proof: Proof<'_>,
    grants: &Grants,
    for_terminal: bool,
) -> Result<Response, ErrorPage> {
    authenticate::record(site, visit, name, ACTION, "Done").await?;
    let (link, provider) = match proof {
        Proof::Link(link) => (Some(link), None),
        Proof::Provider(issuer) => (None, Some(issuer)),
    };
    let session = secret::issue(
        &site.gateway.pool,
        &NewToken {
            name,
            kind: TokenKind::Session,
            grants,
            by: name,
            lasts: SESSION,
            proves_name: link.is_none_or(|link| link.proves_name),
            obtained_with: link.map(|link| link.id),
            provider,
        },
    )
    .await?;
    if for_terminal {
        let body = html! {
            p { "Paste this token into " code { "waybill login" } ". It expires at " (session.expires_at) "." }
            pre { (session.token) }
        };
        return Ok(page("Signed in", &body).into_response());
    }
    Ok((set_cookie(site, SESSION_COOKIE, &session.token, SESSION), Redirect::to("/")).into_response())
}

async fn refuse(site: &Site, visit: &Visit, name: &str, why: &str) -> Result<Response, ErrorPage> {
    authenticate::record(site, visit, name, ACTION, "Forbidden").await?;
    Err(Problem::new(403, "Forbidden", why).into())
}

fn provider(site: &Site) -> Result<Arc<Provider>, Problem> {
    site.provider.get().ok_or_else(|| {
        Problem::new(404, "NotFound", "This host has no provider for sign-in ([http.oidc]). Ask an admin for a token.")
    })
}

fn provider_failed(error: &BoxError) -> Problem {
    tracing::error!(
        error = waybill_telemetry::log::error_chain(error.as_ref()),
        "a sign-in failed at the provider of OpenID Connect"
    );
    Problem::new(
        503,
        "Unavailable",
        "The provider did not confirm the sign-in; the host's log says why. Sign in again.",
    )
}

fn set_cookie(site: &Site, name: &str, value: &str, lasts: Duration) -> [(HeaderName, String); 1] {
    let secure = if site.is_secure() { "; Secure" } else { "" };
    [(
        header::SET_COOKIE,
        format!("{name}={value}; Path=/; Max-Age={}; HttpOnly; SameSite=Lax{secure}", lasts.as_secs()),
    )]
}

fn parameter(uri: &Uri, name: &str) -> String {
    let mut pairs = url::form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes());
    pairs.find(|(key, _)| key == name).map_or_default(|(_, value)| value.into_owned())
}
