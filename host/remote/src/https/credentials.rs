//! Adds the operator's credentials to a request, and removes them from its reply.
//!
//! All sessions of this process share one token for each client of OAuth, because a new token may revoke the last. It is
//! renewed before it expires, and after the API has refused it.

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
/// A shorter secret would also be found where it does not stand, and its removal would garble the reply.
const SHORTEST_REMOVED_SECRET: usize = 6;
const REMOVED: &[u8] = b"(a secret)";

/// The credentials of one session. They have no `Debug`, so that they cannot be logged by accident.
pub(super) enum Credentials {
    None,
    Fixed(Header),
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
    secret: String,
    /// It is empty if the account has no second token.
    second: Header,
    /// The issuer is the API's own server, and so gets the second token too.
    shares_origin: bool,
    current: CurrentToken,
}

/// A client's current token, and when that is renewed.
type CurrentToken = Arc<Mutex<Option<(String, Instant)>>>;

/// A client with another secret gets no token that the earlier secret has earned.
fn current_token(client: &OAuthClient, terms: &TokenTerms, secret: &str) -> CurrentToken {
    static TOKENS: std::sync::Mutex<BTreeMap<Vec<u8>, CurrentToken>> = std::sync::Mutex::new(BTreeMap::new());
    let identity = Sha256::digest(format!(
        "{:?}",
        (&client.url, &client.id, &client.scope, client.secret_in_body, &terms.fields, &terms.headers, secret)
    ));
    Arc::clone(TOKENS.lock().unwrap_or_else(PoisonError::into_inner).entry(identity.to_vec()).or_default())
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
                Self::Fixed(Header::token(header.as_deref(), read_token(token)?).and(&second))
            }
            Some(ApiLogin::OAuth(settings)) => Self::Issued(Box::new(Issuer {
                client: Client::new(account, &settings.url, "oauth_url", limits)?,
                secret: settings.secret.read()?,
                settings: settings.clone(),
                terms: account.token_terms.clone(),
                second,
                shares_origin: settings.url.origin == account.url.origin,
                current: current_token(settings, &account.token_terms, &settings.secret.read()?),
            })),
        })
    }

    /// Forgets a token that the API has refused, unless another session has renewed it meanwhile.
    pub(super) async fn discard(&self, refused: &Header) {
        if let Self::Issued(issuer) = self {
            issuer.current.lock().await.take_if(|(token, _)| refused.secrets.contains(token));
        }
    }

    /// The header for the next request. An error means that this request has not been sent.
    pub(super) async fn header(&self) -> Result<Option<Header>, NoReply> {
        match self {
            Self::None => Ok(None),
            Self::Fixed(header) => Ok(Some(header.clone())),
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
        for secret in self.secrets.iter().filter(|secret| secret.len() >= SHORTEST_REMOVED_SECRET) {
            reply.headers.retain(|(_, value)| !value.contains(secret.as_str()));
            reply.body = without(&reply.body, secret.as_bytes());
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

fn without(mut text: &[u8], secret: &[u8]) -> Vec<u8> {
    let mut kept = Vec::with_capacity(text.len());
    while let Some((first, rest)) = text.split_first() {
        if let Some(after) = text.strip_prefix(secret) {
            kept.extend_from_slice(REMOVED);
            text = after;
        } else {
            kept.push(*first);
            text = rest;
        }
    }
    kept
}

impl Issuer {
    async fn token(&self) -> Result<String, NoReply> {
        let mut current = self.current.lock().await;
        if let Some((token, _)) = current.as_ref().filter(|(_, renew_at)| Instant::now() < *renew_at) {
            return Ok(token.clone());
        }
        let (asked_at, at) = (Instant::now(), &self.settings.url);
        let reply = self.client.send(self.request()?).await.map_err(|failure| match failure {
            NoReply::Misconfigured(why) => NoReply::Misconfigured(format!("no token could be got from {at}: {why}")),
            NoReply::Unreachable(why) | NoReply::Interrupted(why) => {
                NoReply::Unreachable(format!("no token could be got from {at}: {why}"))
            }
        })?;
        let (token, lifetime) = self.read(&reply)?;
        // The second half of its lifetime is left to a slow upload.
        *current = Some((token.clone(), asked_at + lifetime / 2));
        Ok(token)
    }

    fn request(&self) -> Result<Call, NoReply> {
        let OAuthClient { id, scope, secret_in_body, .. } = &self.settings;
        let mut call = Call::bare("POST", String::new()).map_err(|error| unusable(&error))?;
        let usual = [("Content-Type", "application/x-www-form-urlencoded"), ("Accept", "application/json")];
        let further = self.terms.headers.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        for (name, value) in usual.into_iter().chain(further) {
            call.set_header(name, value).map_err(|error| unusable(&error))?;
        }
        if self.shares_origin {
            self.second.add_to(&mut call)?;
        }
        let mut fields = vec![("grant_type", "client_credentials")];
        fields.extend(scope.as_deref().map(|scope| ("scope", scope)));
        if *secret_in_body {
            fields.extend([("client_id", id.as_str()), ("client_secret", self.secret.as_str())]);
        } else {
            self.client_login().add_to(&mut call)?;
        }
        fields.retain(|(name, _)| !self.terms.fields.contains_key(*name));
        let mut form = form_urlencoded::Serializer::new(String::new());
        call.body.push(literal(form.extend_pairs(fields).extend_pairs(&self.terms.fields).finish().into()));
        Ok(call)
    }

    fn client_login(&self) -> Header {
        let escaped = |text: &str| form_urlencoded::byte_serialize(text.as_bytes()).collect::<String>();
        Header::basic(&escaped(&self.settings.id), escaped(&self.secret))
    }

    /// Returns the new token, and its lifetime.
    fn read(&self, reply: &ApiReply) -> Result<(String, Duration), NoReply> {
        let OAuthClient { url, id, secret, .. } = &self.settings;
        let issued: Value = serde_json::from_slice(&reply.body).unwrap_or_default();
        let texts = ["error", "error_description"].into_iter().filter_map(|field| issued.get(field)?.as_str());
        let sent = self.client_login().and(&self.second).secrets;
        let error = texts
            .filter(|text| !sent.iter().chain([&self.secret]).any(|secret| text.contains(secret.as_str())))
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
            None if matches!(reply.status, 400 | 401 | 403) => Err(NoReply::Misconfigured(format!(
                "{answered}; have the partner check the client {id:?} with the {secret}, or correct `oauth_scope`, `oauth_fields`, `oauth_headers` or `oauth_secret_in_body` in destinations.toml"
            ))),
            None => Err(NoReply::Misconfigured(format!(
                "{answered} and no token; correct `oauth_url` in destinations.toml"
            ))),
        }
    }
}

fn unusable(error: &RemoteError) -> NoReply {
    NoReply::Misconfigured(format!("the credentials cannot be sent: {error}"))
}
