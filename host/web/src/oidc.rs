//! OpenID Connect: the authorization code flow with PKCE.
//!
//! A sign-in's one secret stays in the browser's cookie. State, nonce and challenge are derived from it, so any host can
//! finish what another began. The provider is asked anew each time, so its keys may change.

use std::collections::BTreeSet;

use axum::BoxError;
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{AlgorithmFamily, DecodingKey, Validation};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};
use url::Url;
use waybill_api::secret::digest;
use waybill_operations::tenants::{self, Tenant};
use waybill_rules::access::Grants;
use waybill_telemetry::log::error_chain;

use crate::claims::Claims;
use crate::client::http_client;
use crate::settings::{Oidc, SettingError, protected_url, secret};

pub(crate) struct Provider {
    pub settings: Oidc,
    secret: String,
    redirect: Url,
    client: reqwest::Client,
}

#[derive(Deserialize)]
struct Discovery {
    issuer: String,
    authorization_endpoint: String,
    token_endpoint: String,
    jwks_uri: String,
    userinfo_endpoint: Option<String>,
}

#[derive(Deserialize)]
struct Tokens {
    id_token: String,
    access_token: String,
}

#[derive(Deserialize)]
struct Keys {
    /// The keys are parsed one by one, so that a key of an unknown kind does no harm.
    keys: Vec<Value>,
}

/// How a provider says why it refuses a request.
#[derive(Deserialize)]
struct Refusal {
    error: String,
    #[serde(default)]
    error_description: String,
}

type Object = Map<String, Value>;

pub(crate) fn derived(purpose: &str, verifier: &str) -> String {
    data_encoding::BASE64URL_NOPAD.encode(&digest(&format!("{purpose}{verifier}")))
}

pub(crate) fn issuer(settings: &Oidc) -> Result<Url, SettingError> {
    protected_url("[http.oidc] issuer", &settings.issuer)
}

/// The address to which the provider sends the browser back.
pub(crate) fn redirect(public_url: Option<&str>) -> Result<Url, SettingError> {
    let mut redirect = protected_url("[http] public_url, which [http.oidc] needs,", public_url.unwrap_or_default())?;
    redirect.set_path("/login/callback");
    Ok(redirect)
}

impl Provider {
    pub fn new(settings: &Oidc, public_url: Option<&str>) -> Result<Self, SettingError> {
        let (issuer, redirect) = (issuer(settings)?, redirect(public_url)?);
        let secret = secret("[http.oidc]", settings.secret_file.as_deref(), settings.secret_env.as_deref())?;
        Ok(Self { settings: settings.clone(), secret, redirect, client: http_client(&issuer, 10)? })
    }

    /// Where the browser goes to sign in.
    pub async fn authorization_url(&self, verifier: &str) -> Result<Url, BoxError> {
        let parameters = [
            ("response_type", "code"),
            ("client_id", &self.settings.client_id),
            ("redirect_uri", self.redirect.as_str()),
            ("scope", &self.settings.scopes),
            ("state", &derived("state", verifier)),
            ("nonce", &derived("nonce", verifier)),
            ("code_challenge", &derived("", verifier)),
            ("code_challenge_method", "S256"),
        ];
        Ok(Url::parse_with_params(&self.discover().await?.authorization_endpoint, parameters)?)
    }

    /// Exchanges the authorization code, and returns the claims of the person who signed in.
    pub async fn claims(&self, code: &str, verifier: &str) -> Result<Claims, BoxError> {
        let provider = self.discover().await?;
        let [id, secret] = [&self.settings.client_id, &self.secret]
            .map(|text| url::form_urlencoded::byte_serialize(text.as_bytes()).collect::<String>());
        let form = [
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", self.redirect.as_str()),
            ("code_verifier", verifier),
        ];
        let endpoint = protected_url("its token_endpoint", &provider.token_endpoint)?;
        let tokens: Tokens = fetch(self.client.post(endpoint).basic_auth(id, Some(secret)).form(&form)).await?;
        let claims = self.verify(&tokens.id_token, fetch(self.client.get(&provider.jwks_uri)).await?)?;
        if claims.get("nonce") != Some(&derived("nonce", verifier).into())
            || claims.get("azp").is_some_and(|party| *party != self.settings.client_id)
        {
            return Err("the ID token belongs to another sign-in".into());
        }
        let Some(endpoint) = provider.userinfo_endpoint.filter(|_| self.settings.userinfo) else {
            return Ok(Claims::new(claims, Object::new()));
        };
        let request = self.client.get(protected_url("its userinfo_endpoint", &endpoint)?);
        let more: Object = fetch(request.bearer_auth(tokens.access_token)).await.map_err(|error| {
            format!(
                "the user information cannot be read: {}; if the ID token has the claims that you need, set userinfo = false under [http.oidc]",
                error_chain(error.as_ref())
            )
        })?;
        if more.get("sub") != claims.get("sub") {
            return Err("the user information is about another person".into());
        }
        Ok(Claims::new(claims, more))
    }

    /// The person's values of the claims that the rules test, in sentences for that person.
    pub fn tested_values(&self, claims: &Claims) -> String {
        let tested: BTreeSet<_> = self.settings.access.iter().map(|rule| rule.claim.as_str()).collect();
        let sentence = |claim: &str| {
            let values = claims.values(claim);
            (!values.is_empty()).then(|| format!(" Your claim {claim} has: {}.", values.join(", ")))
        };
        tested.into_iter().filter_map(sentence).collect()
    }

    /// Returns the roles and tenants that the access rules give a person with these claims.
    pub fn grants(&self, claims: &Claims, known: &[Tenant]) -> Grants {
        let applying = self.settings.access.iter().filter(|rule| claims.has(&rule.claim, &rule.value));
        let tenant = |typed: &String| match typed.parse().or_else(|_| tenants::choose(known, Some(typed))) {
            _ if typed == "*" => Some(None),
            found => found
                .inspect_err(|error| tracing::warn!(%error, "a rule of [http.oidc] grants no access"))
                .ok()
                .map(Some),
        };
        Grants(
            applying
                .flat_map(|rule| Grants::of(&rule.roles, &rule.tenants.iter().filter_map(tenant).collect::<Vec<_>>()).0)
                .collect(),
        )
    }

    /// Without a key id in the token, each of the provider's public keys is tried.
    fn verify(&self, token: &str, keys: Keys) -> Result<Object, BoxError> {
        const ADVICE: &str = "have the provider sign ID tokens with RS256, PS256, ES256, ES384 or EdDSA";
        let header = jsonwebtoken::decode_header(token)
            .map_err(|error| format!("the ID token cannot be read: {error}; {ADVICE}"))?;
        let keys = keys
            .keys
            .into_iter()
            .filter_map(|key| serde_json::from_value::<Jwk>(key).ok())
            .filter(|key| header.kid.is_none() || key.common.key_id == header.kid)
            .filter_map(|key| DecodingKey::from_jwk(&key).ok())
            .filter(|key| key.family() != AlgorithmFamily::Hmac);
        for key in keys {
            let mut validation = Validation::new_for_family(key.family());
            validation.set_issuer(&[&self.settings.issuer]);
            validation.set_audience(&[&self.settings.client_id]);
            validation.set_required_spec_claims(&["iss", "aud", "exp", "sub"]);
            match jsonwebtoken::decode(token, &key, &validation) {
                Ok(verified) => return Ok(verified.claims),
                Err(error) if matches!(error.kind(), ErrorKind::InvalidSignature | ErrorKind::InvalidAlgorithm) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Err(format!("none of its public keys has signed the ID token, whose algorithm is {:?}; {ADVICE}", header.alg)
            .into())
    }

    async fn discover(&self) -> Result<Discovery, BoxError> {
        let issuer = &self.settings.issuer;
        let found: Discovery =
            fetch(self.client.get(format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'))))
                .await?;
        if found.issuer == *issuer {
            Ok(found)
        } else {
            Err(format!("the provider identifies itself as {:?}; set that as [http.oidc] issuer", found.issuer).into())
        }
    }
}

async fn fetch<T: DeserializeOwned>(request: reqwest::RequestBuilder) -> Result<T, BoxError> {
    let (mut response, mut body) = (request.send().await?, Vec::new());
    while let Some(chunk) = response.chunk().await? {
        body.extend_from_slice(&chunk);
        if body.len() > 1 << 20 {
            return Err("its answer has more than 1 MiB".into());
        }
    }
    if !response.status().is_success() {
        let why = serde_json::from_slice::<Refusal>(&body)
            .map_or_default(|refusal| format!(": {} {}", refusal.error, refusal.error_description));
        return Err(format!("{} answered {}{}", response.url(), response.status(), why.trim_end()).into());
    }
    Ok(serde_json::from_slice(&body)?)
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    #[tokio::test]
    async fn an_answer_of_the_provider_has_at_most_1_mib() {
        crate::client::choose_tls_provider();
        let client = reqwest::Client::builder().no_proxy().build().unwrap();
        for (bytes, expected) in
            [(1_048_576_usize, Ok(1)), (1_048_577, Err("its answer has more than 1 MiB".to_owned()))]
        {
            let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
            let url = format!("http://{}/", listener.local_addr().unwrap());
            let serve = async {
                let (mut stream, _) = listener.accept().await.unwrap();
                let mut head = Vec::new();
                while !head.ends_with(b"\r\n\r\n") {
                    head.push(stream.read_u8().await.unwrap());
                }
                let answer = format!("HTTP/1.1 200 OK\r\nContent-Length: {bytes}\r\n\r\n{}1", " ".repeat(bytes - 1));
                stream.write_all(answer.as_bytes()).await.unwrap();
            };
            let ((), fetched) = tokio::join!(serve, fetch::<u8>(client.get(url)));
            assert_eq!(fetched.map_err(|error| error.to_string()), expected);
        }
    }
}
