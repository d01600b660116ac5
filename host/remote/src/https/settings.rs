//! The settings of a destination that is an API, and what the rest of the host may know about it.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_trait::async_trait;
use hyper::header::HeaderName;
use serde::Deserialize;
use serde::de::IgnoredAny;
use waybill_rules::api::ApiTerms;

use super::account::{AccountSigning, ApiAccount, ApiLogin, OAuthClient, TokenTerms, Url};
use super::session::Session;
use super::signing::keys::{self, WrittenKey};
use crate::account::endpoint::SecretRef;
use crate::account::store_address::StoreAddress;
use crate::account::written::{SettingError, WrittenProxy, WrittenSecret};
use crate::error::ConnectError;
use crate::transport::asked_wait::AskedWait;
use crate::transport::connector::{AccountFacts, AccountKey, AccountKeyPurpose, Connector, Login};
use crate::transport::limits::SessionLimits;
use crate::transport::recipe::{SigningMode, SigningPlugin};
use crate::transport::requests::Transport;
use crate::transport::settings::{Settings, required_text};

/// The headers that say where a request goes and how it is framed.
const FRAMING_HEADERS: [&str; 7] =
    ["connection", "content-length", "content-type", "expect", "host", "transfer-encoding", "upgrade"];
/// The fields of a request for a token that are always secrets.
const SECRET_FIELDS: [&str; 4] = ["client_assertion", "client_secret", "password", "refresh_token"];

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct WrittenApi {
    url: String,
    user: Option<String>,
    password_file: Option<PathBuf>,
    password_env: Option<String>,
    token_file: Option<PathBuf>,
    token_env: Option<String>,
    token_header: Option<String>,
    oauth_url: Option<String>,
    oauth_client: Option<String>,
    oauth_secret_file: Option<PathBuf>,
    oauth_secret_env: Option<String>,
    oauth_scope: Option<String>,
    oauth_secret_in_body: Option<bool>,
    #[serde(default)]
    oauth_fields: BTreeMap<String, WrittenField>,
    #[serde(default)]
    oauth_headers: BTreeMap<String, WrittenField>,
    second_token_header: Option<String>,
    second_token_file: Option<PathBuf>,
    second_token_env: Option<String>,
    #[serde(default)]
    request_keys: BTreeMap<String, WrittenKey>,
    client_certificate_file: Option<PathBuf>,
    client_key_file: Option<PathBuf>,
    client_key_env: Option<String>,
    ca_file: Option<PathBuf>,
    #[serde(default)]
    presigned_origins: Vec<String>,
    #[serde(default)]
    credential_origins: Vec<String>,
    proxy: Option<String>,
    proxy_password_file: Option<PathBuf>,
    proxy_password_env: Option<String>,
}

/// A value of `oauth_fields` or `oauth_headers`.
#[derive(Deserialize)]
#[serde(untagged, deny_unknown_fields)]
enum WrittenField {
    Text(String),
    File { file: PathBuf },
    Variable { env: String },
    Other(IgnoredAny),
}

impl Settings for WrittenApi {
    const CHOSEN_BY: &'static str = "url";
    const IN_WORDS: &'static str = "an API";

    fn check(self, bundle: &Path) -> Result<Arc<dyn Connector>, SettingError> {
        let url = url("url", self.url.trim_end_matches('/'))?;
        if url.path.contains('?') {
            return Err(SettingError::new("url", "`url` has a query; move it to the routes in partner.toml"));
        }
        let mut logins = [self.basic(bundle)?, self.token(bundle)?, self.oauth(bundle)?].into_iter().flatten();
        let login = logins.next();
        if logins.next().is_some() {
            return Err(SettingError::new(
                "url",
                "there are two ways to log in: keep one of a user, a token and OAuth; for a further secret header, set second_token_header and second_token_file",
            ));
        }
        let (token_terms, second_token) = (self.token_terms(bundle)?, self.second_token(login.is_some(), bundle)?);
        let key = WrittenSecret::new(self.client_key_file.as_deref(), self.client_key_env.as_deref());
        let client_certificate = match (&self.client_certificate_file, key.key("client_key", bundle)?) {
            (None, None) => None,
            (Some(file), Some(key)) => Some((bundle.join(file), key)),
            _ => return Err(incomplete("a client certificate", "client_certificate_file", "client_key")),
        };
        let password = WrittenSecret::new(self.proxy_password_file.as_deref(), self.proxy_password_env.as_deref());
        let proxy = WrittenProxy { address: self.proxy.as_deref(), password }.read(bundle)?;
        let ca_file = self.ca_file.map(|file| bundle.join(file));
        if !url.origin.secure && (proxy.is_some() || client_certificate.is_some()) {
            return Err(SettingError::new("url", "a proxy and a client certificate need a `url` with `https://`"));
        }
        let origins = |key: &str, listed: &[String]| {
            let parsed: Result<Vec<_>, _> = listed.iter().map(|origin| StoreAddress::parse(origin)).collect();
            parsed.map_err(|what| SettingError::new(key, format!("each of `{key}` {what}")))
        };
        Ok(Arc::new(ApiAccount {
            url,
            login,
            token_terms,
            second_token,
            client_certificate,
            ca_file,
            proxy,
            presigned_origins: origins("presigned_origins", &self.presigned_origins)?,
            credential_origins: origins("credential_origins", &self.credential_origins)?,
            routes: None,
            signing: AccountSigning { keys: keys::check_all(&self.request_keys, bundle)?, ..AccountSigning::default() },
        }))
    }
}

impl WrittenApi {
    fn basic(&self, bundle: &Path) -> Result<Option<ApiLogin>, SettingError> {
        let password = WrittenSecret::new(self.password_file.as_deref(), self.password_env.as_deref());
        match (self.user.as_deref(), password.password("password", bundle)?) {
            (None, None) => Ok(None),
            (Some(user), _) if user.contains(':') => Err(SettingError::new("user", "`user` must not contain a colon")),
            (user @ Some(_), Some(password)) => {
                Ok(Some(ApiLogin::Basic { user: required_text("user", user)?, password }))
            }
            _ => Err(incomplete("a login with a password", "`user`", "password")),
        }
    }

    fn token(&self, bundle: &Path) -> Result<Option<ApiLogin>, SettingError> {
        let token =
            WrittenSecret::new(self.token_file.as_deref(), self.token_env.as_deref()).password("token", bundle)?;
        match (token, self.token_header.clone()) {
            (None, Some(_)) if self.oauth_url.is_none() => {
                Err(SettingError::new("token_header", "there is no token: set token_file, token_env or `oauth_url`"))
            }
            (None, _) => Ok(None),
            (Some(token), header) => Ok(Some(ApiLogin::Token { token, header })),
        }
    }

    fn oauth(&self, bundle: &Path) -> Result<Option<ApiLogin>, SettingError> {
        let secret = WrittenSecret::new(self.oauth_secret_file.as_deref(), self.oauth_secret_env.as_deref());
        let has_options = self.oauth_scope.is_some()
            || self.oauth_secret_in_body.is_some()
            || !self.oauth_fields.is_empty()
            || !self.oauth_headers.is_empty();
        let (secret, secret_fields) = (secret.password("oauth_secret", bundle)?, self.secret_fields(bundle)?);
        let is_complete = if secret.is_some() {
            self.oauth_client.is_some()
        } else {
            let has_secret_header = !secrets_in("oauth_headers", &self.oauth_headers, bundle)?.is_empty();
            !secret_fields.is_empty() || has_secret_header || !self.request_keys.is_empty()
        };
        match &self.oauth_url {
            None if !has_options && secret.is_none() && self.oauth_client.is_none() => Ok(None),
            Some(address) if is_complete => Ok(Some(ApiLogin::OAuth(OAuthClient {
                url: url("oauth_url", address)?,
                id: self.oauth_client.as_deref().map(|id| required_text("oauth_client", Some(id))).transpose()?,
                secret,
                secret_fields,
                scope: self.oauth_scope.clone(),
                secret_in_body: self.oauth_secret_in_body.unwrap_or(false),
            }))),
            _ => Err(SettingError::new(
                "url",
                "OAuth needs `oauth_url` and a credential: `oauth_client` with oauth_secret_file or oauth_secret_env, a secret in `oauth_fields` or `oauth_headers`, or `request_keys` for a JWT; add what is missing",
            )),
        }
    }

    fn secret_fields(&self, bundle: &Path) -> Result<BTreeMap<String, SecretRef>, SettingError> {
        if let Some(name) = texts_in(&self.oauth_fields).keys().find(|name| SECRET_FIELDS.contains(&name.as_str())) {
            let what = format!(
                r#"`{name}` would put a secret into this file; move it to a file of its own, and write {name} = {{ file = "PATH" }} (for `partner add`: --oauth-field-file)"#
            );
            return Err(SettingError::new("oauth_fields", what));
        }
        secrets_in("oauth_fields", &self.oauth_fields, bundle)
    }

    fn token_terms(&self, bundle: &Path) -> Result<TokenTerms, SettingError> {
        const KEY: &str = "oauth_headers";
        self.token_header.iter().try_for_each(|name| check_header("token_header", name))?;
        let (headers, mut is_json) = (texts_in(&self.oauth_headers), false);
        for name in self.oauth_headers.keys() {
            let value = headers.get(name).map_or("", String::as_str);
            let what = if !value.is_ascii() || value.contains(char::is_control) {
                "each value of `oauth_headers` must be one line of ASCII"
            } else if name.eq_ignore_ascii_case("authorization") {
                "the host builds the Authorization header from `oauth_client` and its secret; remove it here"
            } else if !name.eq_ignore_ascii_case("content-type") {
                check_header(KEY, name)?;
                continue;
            } else if value.split(';').next().is_some_and(|kind| kind.trim().eq_ignore_ascii_case("application/json")) {
                is_json = true;
                continue;
            } else {
                "Content-Type in `oauth_headers` can only be application/json; remove it to send the fields as a form"
            };
            return Err(SettingError::new(KEY, what));
        }
        Ok(TokenTerms {
            fields: texts_in(&self.oauth_fields),
            headers,
            secret_headers: secrets_in(KEY, &self.oauth_headers, bundle)?,
            is_json,
            token_header: self.token_header.clone(),
        })
    }

    fn second_token(&self, has_login: bool, bundle: &Path) -> Result<Option<(String, SecretRef)>, SettingError> {
        const KEY: &str = "second_token_header";
        let token = WrittenSecret::new(self.second_token_file.as_deref(), self.second_token_env.as_deref());
        let first_header = self.token_header.as_deref().unwrap_or("authorization");
        match (&self.second_token_header, token.password("second_token", bundle)?) {
            (None, None) => Ok(None),
            (Some(_), Some(_)) if !has_login => Err(SettingError::new(
                KEY,
                "this is the only secret header, so set `token_header` and token_file instead",
            )),
            (Some(name), Some(_)) if name.eq_ignore_ascii_case(first_header) => {
                Err(SettingError::new(KEY, "the login uses this header already; name another"))
            }
            (Some(name), Some(token)) => check_header(KEY, name).map(|()| Some((name.clone(), token))),
            _ => Err(incomplete("a second token", "`second_token_header`", "second_token")),
        }
    }
}

/// The values that are written in the table itself.
fn texts_in(table: &BTreeMap<String, WrittenField>) -> BTreeMap<String, String> {
    let texts = table.iter().filter_map(|(name, value)| {
        if let WrittenField::Text(text) = value { Some((name.clone(), text.clone())) } else { None }
    });
    texts.collect()
}

/// The values that the table refers to.
fn secrets_in(
    key: &str,
    table: &BTreeMap<String, WrittenField>,
    bundle: &Path,
) -> Result<BTreeMap<String, SecretRef>, SettingError> {
    let mut secrets = BTreeMap::new();
    for (name, value) in table {
        let place = match value {
            WrittenField::File { file } => SecretRef::PasswordFile(bundle.join(file)),
            WrittenField::Variable { env } => SecretRef::PasswordEnv(env.clone()),
            WrittenField::Text(_) => continue,
            WrittenField::Other(_) => {
                let what =
                    format!(r#"each value of `{key}` must be a text, {{ file = "PATH" }} or {{ env = "NAME" }}"#);
                return Err(SettingError::new(key, what));
            }
        };
        secrets.insert(name.clone(), place);
    }
    Ok(secrets)
}

fn check_header(key: &str, name: &str) -> Result<(), SettingError> {
    let what = match HeaderName::try_from(name) {
        Err(_) => format!("a header in `{key}` must be just the header's name, such as X-Api-Key"),
        Ok(name) if FRAMING_HEADERS.contains(&name.as_str()) => format!("the host sets {name}; remove it from `{key}`"),
        Ok(_) => return Ok(()),
    };
    Err(SettingError::new(key, what))
}

fn url(key: &str, text: &str) -> Result<Url, SettingError> {
    Url::parse(text).map_err(|what| SettingError::new(key, format!("`{key}` {what}")))
}

fn incomplete(way: &str, keys: &str, secret: &str) -> SettingError {
    SettingError::new("url", format!("{way} needs {keys}, and {secret}_file or {secret}_env; add what is missing"))
}

#[async_trait]
impl Connector for ApiAccount {
    fn asked_wait(&self) -> Option<AskedWait> {
        Some(self.wait())
    }

    fn facts(&self) -> AccountFacts {
        let user = self.login.as_ref().and_then(ApiLogin::user);
        let secret = self.login.iter().flat_map(ApiLogin::secrets).next();
        let secret = secret.or_else(|| self.signing.keys.values().map(|key| &key.secret).next());
        let secret = secret.or_else(|| self.token_terms.secret_headers.values().next());
        let login = user.zip(secret).map(|(user, secret)| Login {
            user: user.to_owned(),
            secret: secret.clone(),
            credentials: format!("{:?}", (&self.url.origin, &self.login, &self.signing.keys)),
        });
        let own_certificate = self.client_certificate.iter().map(|(file, _)| file);
        let status = self.routes.as_ref().and_then(|routes| routes.status.as_ref());
        let mut digested = vec![("url", serde_json::json!(self.url.to_string())), ("user", serde_json::json!(user))];
        for (key, origins) in
            [("presigned_origins", &self.presigned_origins), ("credential_origins", &self.credential_origins)]
        {
            if !origins.is_empty() {
                digested.push((key, origins.iter().map(ToString::to_string).collect()));
            }
        }
        if !self.signing.keys.is_empty() {
            digested.push(("request_keys", serde_json::json!(self.signing.keys)));
        }
        AccountFacts {
            in_words: self.url.to_string(),
            address: Some(self.url.origin.to_string()),
            folder: format!("{}/", self.url.path),
            server: self.url.origin.to_string(),
            certificate_files: self.ca_file.iter().chain(own_certificate).cloned().collect(),
            digested: digested.into_iter().collect(),
            request_keys: self.signing.keys.keys().cloned().collect(),
            checked_identity: Some(serde_json::json!([secret.map(SecretRef::place), status]).to_string()),
            routes: Some(self.routes.as_deref().map_or_default(ApiTerms::in_words)),
            login,
            ..AccountFacts::default()
        }
    }

    async fn open(&self, limits: &SessionLimits) -> Result<Arc<dyn Transport>, ConnectError> {
        Ok(Arc::new(Session::open(self, limits).await?))
    }

    async fn keys(&self) -> Vec<AccountKey> {
        let has_password = matches!(self.login, Some(ApiLogin::Basic { .. }));
        let purpose = if has_password { AccountKeyPurpose::Password } else { AccountKeyPurpose::Token };
        let of_login = self.login.iter().flat_map(ApiLogin::secrets).map(|secret| (purpose, secret));
        let of_certificate = self.client_certificate.iter().map(|(_, key)| (AccountKeyPurpose::Login, key));
        let headers = self.second_token.iter().map(|(_, token)| token).chain(self.token_terms.secret_headers.values());
        let of_headers = headers.map(|token| (AccountKeyPurpose::Token, token));
        let described = of_login.chain(of_headers).chain(of_certificate).map(|(purpose, secret)| AccountKey {
            kept_in: Some(secret.place()),
            problem: secret.read().err().map(|error| error.to_string()),
            ..AccountKey::new(purpose)
        });
        let of_requests = self.signing.keys.values().map(|key| AccountKey {
            kept_in: Some(key.secret.place()),
            problem: key.read().err().map(|error| error.to_string()),
            ..AccountKey::new(AccountKeyPurpose::Login)
        });
        described.chain(of_requests).collect()
    }

    fn with_signing(&self, plugin: Arc<dyn SigningPlugin>, mode: SigningMode) -> Option<Arc<dyn Connector>> {
        let signing = AccountSigning { keys: self.signing.keys.clone(), plugin: Some(plugin), mode };
        Some(Arc::new(Self { signing, ..self.clone() }))
    }

    fn with_routes(&self, routes: &Arc<ApiTerms>) -> Option<Arc<dyn Connector>> {
        Some(Arc::new(Self { routes: Some(Arc::clone(routes)), ..self.clone() }))
    }
}
