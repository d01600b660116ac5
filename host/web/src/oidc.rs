//! OpenID Connect: the authorization code flow with PKCE.
//!
//! A sign-in's one secret stays in the browser's cookie. State, nonce and challenge are derived from it, so any host can
//! finish what another began. The provider is asked anew each time, so its keys may change.

use axum::BoxError;
use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{AlgorithmFamily, DecodingKey, Validation};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};
use url::Url;
use waybill_api::secret::digest;
use waybill_operations::tenants::{self, Tenant};
use waybill_rules::access::Grants;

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

type Claims = Map<String, Value>;

pub(crate) fn derived(purpose: &str, verifier: &str) -> String {
    data_encoding::BASE64URL_NOPAD.encode(&digest(&format!("{purpose}{verifier}")))
}

impl Provider {
    pub fn new(settings: &Oidc, public_url: Option<&str>) -> Result<Self, SettingError> {
        protected_url("[http.oidc] issuer", &settings.issuer)?;
        let mut redirect =
            protected_url("[http] public_url, which [http.oidc] needs,", public_url.unwrap_or_default())?;
        redirect.set_path("/login/callback");
        let secret = secret("[http.oidc]", settings.secret_file.as_deref(), settings.secret_env.as_deref())?;
        Ok(Self { settings: settings.clone(), secret, redirect, client: http_client(10)? })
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

    /// What the provider says of the person who came back with this code.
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
        let mut claims = self.verify(&tokens.id_token, fetch(self.client.get(&provider.jwks_uri)).await?)?;
        if claims.get("nonce") != Some(&derived("nonce", verifier).into())
            || claims.get("azp").is_some_and(|party| *party != self.settings.client_id)
        {
            return Err("the ID token belongs to another sign-in".into());
        }
        if let Some(endpoint) = provider.userinfo_endpoint {
            let more: Claims = fetch(
                self.client.get(protected_url("its userinfo_endpoint", &endpoint)?).bearer_auth(tokens.access_token),
            )
            .await?;
            if more.get("sub") != claims.get("sub") {
                return Err("the user information is about another person".into());
            }
            add_user_information(&mut claims, more);
        }
        if !claims.get("email_verified").is_some_and(|verified| verified == true || verified == "true") {
            claims.remove("email");
        }
        Ok(claims)
    }

    /// What the rules give a person with these claims.
    pub fn grants(&self, claims: &Claims, known: &[Tenant]) -> Grants {
        let applying = self.settings.access.iter().filter(|rule| match claims.get(&rule.claim) {
            Some(Value::Array(values)) => values.iter().any(|value| *value == rule.value),
            value => value.is_some_and(|value| *value == rule.value),
        });
        let tenant = |typed: &String| match typed.parse().or_else(|_| tenants::choose(known, Some(typed))) {
            _ if typed == "*" => Some(None),
            found => {
                found.inspect_err(|error| tracing::warn!(%error, "a rule of [http.oidc] gives nothing")).ok().map(Some)
            }
        };
        Grants(
            applying
                .flat_map(|rule| Grants::of(&rule.roles, &rule.tenants.iter().filter_map(tenant).collect::<Vec<_>>()).0)
                .collect(),
        )
    }

    fn verify(&self, token: &str, keys: Keys) -> Result<Claims, BoxError> {
        let header = jsonwebtoken::decode_header(token)?;
        let key = keys
            .keys
            .into_iter()
            .filter_map(|key| serde_json::from_value::<Jwk>(key).ok())
            .filter(|key| header.kid.is_none() || key.common.key_id == header.kid)
            .filter_map(|key| DecodingKey::from_jwk(&key).ok())
            .find(|key| key.family() != AlgorithmFamily::Hmac)
            .ok_or("none of its public keys has signed the ID token")?;
        let mut validation = Validation::new_for_family(key.family());
        validation.set_issuer(&[&self.settings.issuer]);
        validation.set_audience(&[&self.settings.client_id]);
        validation.set_required_spec_claims(&["iss", "aud", "exp", "sub"]);
        Ok(jsonwebtoken::decode(token, &key, &validation)?.claims)
    }

    async fn discover(&self) -> Result<Discovery, BoxError> {
        let issuer = &self.settings.issuer;
        let found: Discovery =
            fetch(self.client.get(format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'))))
                .await?;
        if found.issuer == *issuer {
            Ok(found)
        } else {
            Err(format!("it calls itself {:?}; set that as [http.oidc] issuer", found.issuer).into())
        }
    }
}

/// Adds the user information to the claims of the ID token. `email_verified` counts only for the address that came with it.
fn add_user_information(claims: &mut Claims, mut more: Claims) {
    match more.get("email") {
        None => drop(more.remove("email_verified")),
        Some(address) if claims.get("email") != Some(address) => drop(claims.remove("email_verified")),
        Some(_) => {}
    }
    claims.extend(more);
}

async fn fetch<T: DeserializeOwned>(request: reqwest::RequestBuilder) -> Result<T, BoxError> {
    let (mut response, mut body) = (request.send().await?.error_for_status()?, Vec::new());
    while let Some(chunk) = response.chunk().await? {
        body.extend_from_slice(&chunk);
        if body.len() > 1 << 20 {
            return Err("its answer has more than 1 MiB".into());
        }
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
