//! Adds the operator's credentials to a request, and removes them from its reply.
//!
//! All sessions of this process share one token for each client of OAuth, because a new token may revoke the last. It is
//! renewed before it expires, and after the API has refused it.
//!
//! A server that rotates refresh tokens is refused. Hosts only read their secrets, so they could not share or keep a new one.

use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use data_encoding::BASE64;
use serde_json::Value;
use sha2::{Digest as _, Sha256};
use tokio::sync::Mutex;
use tokio::time::Instant;
use url::form_urlencoded;

use super::account::{ApiAccount, ApiLogin, OAuthClient, TokenTerms};
use super::client::{Client, NoReply};
use super::signer::Signer;
use crate::account::endpoint::SecretRef;
use crate::error::{ConnectError, RemoteError};
use crate::transport::api::{ApiReply, Call, literal};
use crate::transport::limits::SessionLimits;
use crate::transport::readable::excerpt;

const AUTHORIZATION: &str = "Authorization";
/// The lifetime of a token whose issuer names none.
const ASSUMED_LIFETIME_SECONDS: u64 = 120;
/// A token is not trusted to last longer than this.
const LONGEST_LIFETIME_SECONDS: u64 = 86_400;
/// A server may quote only the beginning of a secret, so this many characters count as a quotation.
const QUOTED_CHARACTERS: usize = 8;
const REFRESH_TOKEN: &str = "refresh_token";

/// The credentials of one session. They have no `Debug`, so that they cannot be logged by accident.
pub(super) enum Credentials {
    None,
    Fixed(Header),
    /// Another program may renew this token, so it is read for each request. `last` serves while that fails.
    Token {
        place: SecretRef,
        last: Mutex<String>,
        name: Option<String>,
        second: Header,
    },
    Issued(Box<Issuer>),
}

/// The secret part of a request's header.
#[derive(Clone, Default)]
pub(super) struct Header {
    /// The names and values of its fields.
    fields: Vec<(String, String)>,
    /// The parts of the values that are secret, and what they were made of.
    secrets: Vec<String>,
}

pub(super) struct Issuer {
    client: Client,
    settings: OAuthClient,
    terms: TokenTerms,
    secret: Option<String>,
    secret_fields: BTreeMap<String, String>,
    /// The secrets of `oauth_headers`.
    secret_headers: Header,
    signer: Signer,
    /// It is empty if the account has no second token.
    second: Header,
    /// The issuer is the API's own server, and so gets the second token too.
    shares_origin: bool,
    current: SharedToken,
}

#[derive(Default)]
enum Token {
    #[default]
    Missing,
    Valid {
        token: String,
        renew_at: Instant,
        /// The API has answered a request with it, and not with a 401.
        has_worked: bool,
    },
    /// The server has replaced our refresh token. It is not sent again, because a server may take that for theft.
    Rotated,
}

type SharedToken = Arc<Mutex<Token>>;

/// Returns the token that clients with this `identity` share. `identity` covers everything that goes into the token
/// request, so that no client gets a token that was issued for other credentials.
fn shared_token(identity: &str) -> SharedToken {
    static TOKENS: std::sync::Mutex<BTreeMap<Vec<u8>, SharedToken>> = std::sync::Mutex::new(BTreeMap::new());
    let digest = Sha256::digest(identity).to_vec();
    Arc::clone(TOKENS.lock().unwrap_or_else(PoisonError::into_inner).entry(digest).or_default())
}

impl Credentials {
    /// Reads the secrets.
    pub(super) fn of(account: &ApiAccount, limits: SessionLimits) -> Result<Self, ConnectError> {
        let second = match &account.second_token {
            Some((name, place)) => Header::token(Some(name), read_token(place)?),
            None => Header::default(),
        };
        Ok(match &account.login {
            None => Self::None,
            Some(ApiLogin::Basic { user, password }) => Self::Fixed(Header::basic(user, password.read()?).and(&second)),
            Some(ApiLogin::Token { token, header }) => {
                Self::Token { place: token.clone(), last: Mutex::new(read_token(token)?), name: header.clone(), second }
            }
            Some(ApiLogin::OAuth(settings)) => Self::Issued(Box::new(Issuer::new(account, settings, second, limits)?)),
        })
    }

    /// Notes whether the API has taken the token in `sent`, and forgets one that it has refused. If that token had worked
    /// before, it has only ended early, and a new one is requested at once.
    pub(super) async fn note_reply(&self, sent: &Header, reply: &mut ApiReply) {
        let Self::Issued(issuer) = self else { return };
        let mut current = issuer.current.lock().await;
        let has_ended_early = match &mut *current {
            Token::Valid { token, has_worked, .. } if sent.secrets.contains(token) => {
                if reply.status != 401 {
                    *has_worked = true;
                    return;
                }
                matches!(std::mem::take(&mut *current), Token::Valid { has_worked: true, .. })
            }
            // Another session has replaced the token meanwhile.
            Token::Valid { .. } | Token::Missing | Token::Rotated => reply.status == 401,
        };
        drop(current);
        reply.is_token_renewed = has_ended_early && issuer.token().await.is_ok();
    }

    /// The header for the next request. An error means that this request has not been sent.
    pub(super) async fn header(&self) -> Result<Option<Header>, NoReply> {
        match self {
            Self::None => Ok(None),
            Self::Fixed(header) => Ok(Some(header.clone())),
            Self::Token { place, last, name, second } => {
                let mut last = last.lock().await;
                if let Ok(token) = read_token(place) {
                    *last = token;
                }
                Ok(Some(Header::token(name.as_deref(), last.clone()).and(second)))
            }
            Self::Issued(issuer) => {
                let token = Header::token(issuer.terms.token_header.as_deref(), issuer.token().await?);
                Ok(Some(token.and(&issuer.second)))
            }
        }
    }
}

impl Header {
    fn basic(user: &str, password: String) -> Self {
        let encoded = BASE64.encode(format!("{user}:{password}").as_bytes());
        Self { fields: vec![(AUTHORIZATION.to_owned(), format!("Basic {encoded}"))], secrets: vec![encoded, password] }
    }

    /// Without a name, it is a bearer token.
    fn token(name: Option<&str>, token: String) -> Self {
        let value = if name.is_some() { token.clone() } else { format!("Bearer {token}") };
        Self { fields: vec![(name.unwrap_or(AUTHORIZATION).to_owned(), value)], secrets: vec![token] }
    }

    fn and(mut self, other: &Self) -> Self {
        self.fields.extend_from_slice(&other.fields);
        self.secrets.extend_from_slice(&other.secrets);
        // One secret may be a part of another, whose rest must not stay in a reply.
        self.secrets.sort_by_key(|secret| std::cmp::Reverse(secret.len()));
        self
    }

    pub(super) fn add_to(&self, call: &mut Call) -> Result<(), NoReply> {
        self.fields.iter().try_for_each(|(name, value)| call.set_header(name, value)).map_err(|error| unusable(&error))
    }

    /// Some servers quote a request in their reply, which a plugin gets to read.
    pub(super) fn remove_from(&self, reply: &mut ApiReply) {
        for secret in &self.secrets {
            reply.remove_secret(secret);
        }
    }
}

fn read_token(place: &SecretRef) -> Result<String, ConnectError> {
    let token = place.read()?.trim().to_owned();
    if token.contains(char::is_control) {
        let why = "it has several lines; keep only the token".to_owned();
        return Err(ConnectError::SecretMissing { secret: place.clone(), why });
    }
    Ok(token)
}

fn in_form(text: &str) -> String {
    form_urlencoded::byte_serialize(text.as_bytes()).collect()
}

/// The text as it is written between the quotes of a JSON string.
fn in_json(text: &str) -> String {
    let quoted = Value::from(text).to_string();
    quoted.get(1..quoted.len() - 1).unwrap_or(text).to_owned()
}

/// The body of a request for a token. `signed` has the fields that the plugin adds, encoded as a form.
fn json_object(fields: &[(&str, &str)], signed: &str) -> Result<String, NoReply> {
    let mut object: serde_json::Map<String, Value> =
        fields.iter().map(|&(name, value)| (name.to_owned(), Value::from(value))).collect();
    for (name, value) in form_urlencoded::parse(signed.as_bytes()) {
        if object.insert(name.to_string(), Value::from(value)).is_some() {
            return Err(NoReply::Misconfigured(format!(
                "the plugin sets {name:?}, although the request for a token has it already; remove it from destinations.toml"
            )));
        }
    }
    Ok(Value::Object(object).to_string())
}

impl Issuer {
    fn new(
        account: &ApiAccount,
        settings: &OAuthClient,
        second: Header,
        limits: SessionLimits,
    ) -> Result<Self, ConnectError> {
        let (OAuthClient { url, id, scope, secret_in_body, .. }, terms) = (settings, &account.token_terms);
        let secret = settings.secret.as_ref().map(SecretRef::read).transpose()?;
        let secret_fields = settings.secret_fields.iter().map(|(name, place)| Ok((name.clone(), place.read()?)));
        let secret_fields = secret_fields.collect::<Result<BTreeMap<_, _>, ConnectError>>()?;
        let mut secret_headers = Header::default();
        for (name, place) in &terms.secret_headers {
            secret_headers = secret_headers.and(&Header::token(Some(name), read_token(place)?));
        }
        let signer = Signer::of(account, url)?;
        let credentials = (id, &secret, &secret_fields, &secret_headers.fields, signer.identity());
        let identity = format!("{:?}", (url, scope, secret_in_body, &terms.fields, &terms.headers, credentials));
        Ok(Self {
            client: Client::new(account, url, "oauth_url", limits)?,
            settings: settings.clone(),
            terms: terms.clone(),
            secret,
            secret_fields,
            secret_headers,
            signer,
            second,
            shares_origin: url.origin == account.url.origin,
            current: shared_token(&identity),
        })
    }

    async fn token(&self) -> Result<String, NoReply> {
        let mut current = self.current.lock().await;
        match &*current {
            Token::Valid { token, renew_at, .. } if Instant::now() < *renew_at => return Ok(token.clone()),
            Token::Rotated => return Err(self.rotated()),
            Token::Valid { .. } | Token::Missing => {}
        }
        let asked_at = Instant::now();
        let reply = Box::pin(self.ask()).await?;
        let issued: Value = serde_json::from_slice(&reply.body).unwrap_or_default();
        let (token, lifetime) = self.read(&reply, &issued)?;
        let next = issued.get(REFRESH_TOKEN).and_then(Value::as_str).filter(|next| !next.is_empty());
        if self.secret_fields.get(REFRESH_TOKEN).zip(next).is_some_and(|(ours, next)| ours.trim() != next) {
            *current = Token::Rotated;
            return Err(self.rotated());
        }
        // The second half of its lifetime is left to a slow upload.
        *current = Token::Valid { token: token.clone(), renew_at: asked_at + lifetime / 2, has_worked: false };
        Ok(token)
    }

    fn rotated(&self) -> NoReply {
        let OAuthClient { url, secret_fields, .. } = &self.settings;
        let place = secret_fields.get(REFRESH_TOKEN).map_or_default(SecretRef::place);
        NoReply::Misconfigured(format!(
            "{url} rotates refresh tokens, and Waybill cannot store the new one. The token in {place} may be used up, and a host sends it again only after a restart. Ask the partner for a new one that does not rotate, or have another program log in and keep `token_file` current"
        ))
    }

    async fn ask(&self) -> Result<ApiReply, NoReply> {
        let mut call = self.request()?;
        // The plugin sees the headers, so the secret ones are added afterwards.
        let mut signature = self.signer.sign_login(&mut call).await?;
        // A plugin that adds fields cannot have signed the body, so the body may still change.
        if self.terms.is_json && !signature.form_fields.is_empty() {
            let added = std::mem::take(&mut signature.form_fields);
            call.body = vec![literal(json_object(&self.fields(), &added)?.into())];
        }
        if self.shares_origin {
            self.second.add_to(&mut call)?;
        }
        self.client_login().and(&self.secret_headers).add_to(&mut call)?;
        signature.add_to(&mut call)?;
        let at = &self.settings.url;
        let mut reply = self.client.send(call).await.map_err(|failure| match failure {
            NoReply::Misconfigured(why) => NoReply::Misconfigured(format!("could not get a token from {at}: {why}")),
            NoReply::Unreachable(why) | NoReply::Interrupted(why) => {
                NoReply::Unreachable(format!("could not get a token from {at}: {why}"))
            }
        })?;
        signature.remove_from(&mut reply);
        Ok(reply)
    }

    fn request(&self) -> Result<Call, NoReply> {
        let mut call = Call::bare("POST", String::new()).map_err(|error| unusable(&error))?;
        let usual = [("Content-Type", "application/x-www-form-urlencoded"), ("Accept", "application/json")];
        let further = self.terms.headers.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        for (name, value) in usual.into_iter().chain(further) {
            call.set_header(name, value).map_err(|error| unusable(&error))?;
        }
        let body = if self.terms.is_json {
            json_object(&self.fields(), "")?
        } else {
            form_urlencoded::Serializer::new(String::new()).extend_pairs(self.fields()).finish()
        };
        call.body.push(literal(body.into()));
        Ok(call)
    }

    fn fields(&self) -> Vec<(&str, &str)> {
        let OAuthClient { id, scope, secret_in_body, .. } = &self.settings;
        let grant = if self.secret_fields.contains_key(REFRESH_TOKEN) { REFRESH_TOKEN } else { "client_credentials" };
        let mut fields = vec![("grant_type", grant)];
        fields.extend(scope.as_deref().map(|scope| ("scope", scope)));
        if *secret_in_body || self.secret.is_none() {
            fields.extend(id.as_deref().map(|id| ("client_id", id)));
            fields.extend(self.secret.as_deref().map(|secret| ("client_secret", secret)));
        }
        for (name, value) in self.terms.fields.iter().chain(&self.secret_fields) {
            fields.retain(|(ours, _)| ours != name);
            fields.push((name, value));
        }
        fields
    }

    /// It is empty if the client has no secret, or sends it in the form.
    fn client_login(&self) -> Header {
        match (&self.settings.id, &self.secret) {
            (Some(id), Some(secret)) if !self.settings.secret_in_body => Header::basic(&in_form(id), in_form(secret)),
            _ => Header::default(),
        }
    }

    fn quotes_secret(&self, text: &str) -> bool {
        let of_body = self.secret.iter().chain(self.secret_fields.values());
        let of_body = of_body.flat_map(|one| [one.clone(), in_form(one), in_json(one)]);
        let mut sent = of_body.chain(self.client_login().and(&self.second).and(&self.secret_headers).secrets);
        sent.any(|secret| text.contains(&secret.trim().chars().take(QUOTED_CHARACTERS).collect::<String>()))
    }

    /// What to do after the server has refused the login with this code.
    fn advice(&self, code: Option<&str>) -> String {
        let OAuthClient { id, secret, secret_fields, .. } = &self.settings;
        if let Some(place) = secret_fields.get(REFRESH_TOKEN).filter(|_| code == Some("invalid_grant")) {
            return format!(
                "the refresh token in {} may have expired, or been revoked or rotated; ask the partner for a new one that does not rotate",
                place.place()
            );
        }
        let client = id.as_ref().map_or_else(|| "our login".to_owned(), |id| format!("the client {id:?}"));
        let named = secret_fields.iter().chain(&self.terms.secret_headers);
        let fields = named.map(|(name, place)| format!("`{name}` in {}", place.place()));
        let secrets: Vec<_> = secret.iter().map(|secret| format!("the {secret}")).chain(fields).collect();
        if secrets.is_empty() {
            return format!(
                "have the partner check {client} with its key in `request_keys`, or correct the claims that the plugin signs, or `oauth_fields` in destinations.toml"
            );
        }
        let with = secrets.join(" and ");
        format!(
            "have the partner check {client} with {with}, or correct `oauth_scope`, `oauth_fields`, `oauth_headers` or `oauth_secret_in_body` in destinations.toml"
        )
    }

    /// Returns the new token, and its lifetime. `issued` is the reply's body.
    fn read(&self, reply: &ApiReply, issued: &Value) -> Result<(String, Duration), NoReply> {
        let url = &self.settings.url;
        let texts = ["error", "error_description"].into_iter().filter_map(|field| issued.get(field)?.as_str());
        let error = texts
            .filter(|text| !self.quotes_secret(text))
            .map(excerpt)
            .reduce(|code, words| format!("{code}: {words}"));
        let said = error.map(|error| format!(" ({error})"));
        let answered = format!(
            "{url} answered the request for a token with {}{}",
            reply.status_in_words(),
            said.unwrap_or_default()
        );
        match issued.get("access_token").and_then(Value::as_str).filter(|_| reply.is_accepted) {
            Some(token) => {
                // Some issuers write the number as text.
                let seconds =
                    issued.get("expires_in").and_then(|one| one.as_u64().or_else(|| one.as_str()?.parse().ok()));
                let seconds = seconds.unwrap_or(ASSUMED_LIFETIME_SECONDS).min(LONGEST_LIFETIME_SECONDS);
                Ok((token.to_owned(), Duration::from_secs(seconds)))
            }
            None if reply.says_unavailable() || reply.is_cut => Err(NoReply::Unreachable(answered)),
            None if matches!(reply.status, 400 | 401 | 403) => {
                let advice = self.advice(issued.get("error").and_then(Value::as_str));
                Err(NoReply::Misconfigured(format!("{answered}; {advice}{}", self.signer.last_texts())))
            }
            None => Err(NoReply::Misconfigured(format!(
                "{answered} and no token; correct `oauth_url` in destinations.toml"
            ))),
        }
    }
}

fn unusable(error: &RemoteError) -> NoReply {
    NoReply::Misconfigured(format!("the credentials cannot be sent: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plugin_adds_fields_to_a_json_login_and_replaces_none() {
        let body = |signed| json_object(&[("scope", "a \"b\"")], signed).ok();
        assert_eq!(body("assertion=x%2By").as_deref(), Some(r#"{"assertion":"x+y","scope":"a \"b\""}"#));
        assert_eq!(body("scope=all"), None);
    }
}
