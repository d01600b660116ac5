//! `[http]` and `[[webhook]]` of the configuration. The comments on the fields are the configuration's reference.

use std::net::SocketAddr;
use std::num::NonZeroU32;
use std::path::{Path, PathBuf};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use url::Url;
use waybill_rules::access::AccessRole;

/// A setting that cannot be used, and what to do.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct SettingError(pub String);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Http {
    /// The address and port of the API and the console, such as `127.0.0.1:8470`. Port 0 takes 8470 or any free port. Without
    /// this key the host does not listen, except with `--embedded`.
    pub listen: Option<SocketAddr>,
    /// The URL at which people reach this host, without a path. OpenID Connect needs it.
    pub public_url: Option<String>,
    /// The PEM file with the certificate chain for TLS. The host reads it again every minute.
    pub certificate_file: Option<PathBuf>,
    /// The PEM file with the private key for TLS.
    pub key_file: Option<PathBuf>,
    /// The addresses or networks of the proxies that end TLS for this host. `X-Forwarded-For` is believed only from them.
    pub trusted_proxies: Vec<String>,
    /// Whether the API and the console refuse every change.
    pub read_only: bool,
    /// Whether this host accepts requests that settle or correct an outcome, or deal with a restore. It then also logs in as
    /// `waybill_corrector`. This is always on with `--embedded`.
    pub corrections: bool,
    /// Whether anyone who reaches this host may read `/metrics` without a token. The metrics name destinations and tenants.
    pub public_metrics: bool,
    /// How many requests each token may send to this host in a second. They may all arrive at once.
    pub requests_per_second: NonZeroU32,
    pub oidc: Option<Oidc>,
}

impl Default for Http {
    fn default() -> Self {
        Self {
            listen: None,
            public_url: None,
            certificate_file: None,
            key_file: None,
            trusted_proxies: Vec::new(),
            read_only: false,
            corrections: false,
            public_metrics: false,
            requests_per_second: NonZeroU32::MIN.saturating_add(499),
            oidc: None,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Oidc {
    /// The URL of the OpenID Connect provider, exactly as its ID tokens name it.
    pub issuer: String,
    /// Waybill's client id at the provider. Register `public_url` followed by `/login/callback` as its redirect address.
    pub client_id: String,
    /// The file that holds the client secret. Set either this key or `secret_env`.
    pub secret_file: Option<PathBuf>,
    /// The environment variable that holds the client secret. Set either this key or `secret_file`.
    pub secret_env: Option<String>,
    /// The scopes that the host asks the provider for.
    #[serde(default = "default_scopes")]
    pub scopes: String,
    /// The claim that names a person in the records of their actions. `email` counts only if the provider has verified it.
    #[serde(default = "default_claim")]
    pub name_claim: String,
    /// Whether the host also asks the provider's endpoint for user information. Without it, only the ID token's claims count.
    #[serde(default = "yes")]
    pub userinfo: bool,
    /// Whether this provider is the only way into the console. Tokens then work only for the API and the command line, and
    /// sign-in links do not work.
    #[serde(default)]
    pub required: bool,
    pub access: Vec<AccessRule>,
}

const fn yes() -> bool {
    true
}

fn default_scopes() -> String {
    "openid email profile".to_owned()
}

fn default_claim() -> String {
    "email".to_owned()
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AccessRule {
    /// The claim that this rule tests, such as `groups` or `email`. Dots lead into a nested claim, as in `realm_access.roles`.
    pub claim: String,
    /// The rule applies to a person whose claim has this value, or is a list that contains it. Write a boolean or a
    /// number in quotes. Case matters, except for `email`.
    pub value: String,
    /// The roles that this rule gives.
    pub roles: Vec<AccessRole>,
    /// The names or ids of the tenants for which this rule gives its roles. `*` stands for all tenants and the installation.
    pub tenants: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Webhook {
    /// The webhook's name, under which its events are kept. Use the same name on every host.
    pub name: String,
    /// The URL to which events are posted. Redirects are not followed.
    pub url: String,
    /// The file that holds the signing secret: `whsec_` and at least 24 random bytes in Base64. Set either this key or
    /// `secret_env`.
    pub secret_file: Option<PathBuf>,
    /// The environment variable that holds the signing secret. Set either this key or `secret_file`.
    pub secret_env: Option<String>,
    /// The types of events that the webhook gets. An empty list ends the webhook.
    #[serde(default = "default_events")]
    pub events: Vec<String>,
    /// The id of the one tenant whose events the webhook gets. Without it, the webhook gets those of all tenants.
    pub tenant: Option<uuid::Uuid>,
    /// Whether the webhook gets `***` in place of a piece's value, such as the order number in a file's name.
    #[serde(default)]
    pub mask_pieces: bool,
    /// How often posting an event may fail before the event becomes a dead letter.
    #[serde(default = "number::<12>")]
    pub max_failures: u16,
    /// The wait after the first failure to post an event. It doubles with each failure, up to six hours.
    #[serde(default = "number::<30>")]
    pub first_retry_seconds: u16,
}

pub(crate) fn default_events() -> Vec<String> {
    let of_jobs = ["job.ended", "job.outcome_unknown", "job.contradicted", "job.deadline_missed"];
    let others = ["destination.needs_attention", "problem.opened", "problem.closed"];
    of_jobs.into_iter().chain(others).map(str::to_owned).collect()
}

const fn number<const N: u16>() -> u16 {
    N
}

/// Where the secret of a table is stored.
pub(crate) struct SecretSource<'a> {
    /// The table's heading, with which each error begins.
    table: String,
    place: SecretPlace<'a>,
}

enum SecretPlace<'a> {
    File(&'a Path),
    Variable(&'a str),
}

pub(crate) fn secret_source<'a>(
    table: &str,
    file: Option<&'a Path>,
    variable: Option<&'a str>,
) -> Result<SecretSource<'a>, SettingError> {
    let place = match (file, variable) {
        (Some(file), None) => SecretPlace::File(file),
        (None, Some(name)) => SecretPlace::Variable(name),
        (None, None) | (Some(_), Some(_)) => {
            return Err(SettingError(format!("{table} needs either secret_file or secret_env")));
        }
    };
    Ok(SecretSource { table: table.to_owned(), place })
}

impl SecretSource<'_> {
    pub fn read(&self) -> Result<String, SettingError> {
        let text = match self.place {
            SecretPlace::File(file) => std::fs::File::open(file)
                .and_then(waybill_rules::text::bounded)
                .and_then(waybill_rules::text::from_file)
                .map_err(|error| format!("secret_file {} cannot be read: {error}", file.display())),
            #[expect(clippy::disallowed_methods, reason = "the operator names the variable")]
            SecretPlace::Variable(name) => {
                std::env::var(name).map_err(|_| "secret_env names a variable that is not set".to_owned())
            }
        };
        text.map(|text| text.trim().to_owned()).map_err(|why| SettingError(format!("{} {why}", self.table)))
    }
}

/// Reads the secret of a table.
pub(crate) fn secret(table: &str, file: Option<&Path>, variable: Option<&str>) -> Result<String, SettingError> {
    secret_source(table, file, variable)?.read()
}

pub(crate) fn is_loopback(url: &Url) -> bool {
    url.host_str().is_some_and(waybill_tls::is_loopback)
}

/// An address to which secrets may be sent.
pub(crate) fn protected_url(what: &str, text: &str) -> Result<Url, SettingError> {
    let is_protected = |url: &Url| url.scheme() == "https" || (url.scheme() == "http" && is_loopback(url));
    Url::parse(text)
        .ok()
        .filter(is_protected)
        .ok_or_else(|| SettingError(format!("{what} must begin with https://, or with http:// on loopback")))
}
