//! `[http]` and `[[webhook]]` of the configuration. The comments on the fields are the configuration's reference.

use std::net::SocketAddr;
use std::num::NonZeroU32;
use std::path::{Path, PathBuf};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use url::{Host, Url};
use waybill_rules::access::AccessRole;

/// A setting that cannot be used, and what to do.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct SettingError(pub String);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Http {
    /// Address and port, such as `127.0.0.1:8470`; port 0 takes 8470 or any free one. Without it,
    /// nothing listens, except with `--embedded`.
    pub listen: Option<SocketAddr>,
    /// The address at which people reach this host, without a path. Needed for OpenID Connect.
    pub public_url: Option<String>,
    /// The certificate chain for TLS, as PEM. It is read again every minute.
    pub certificate_file: Option<PathBuf>,
    /// Its private key, as PEM.
    pub key_file: Option<PathBuf>,
    /// Addresses or networks of the proxies that end TLS for this host. Only their `X-Forwarded-For` counts.
    pub trusted_proxies: Vec<String>,
    /// Refuse every change.
    pub read_only: bool,
    /// Log in as `waybill_corrector` too, for reconciliations, corrections and restores. Always on with `--embedded`.
    pub corrections: bool,
    /// For each token on this host; as many may come at once.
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
            requests_per_second: NonZeroU32::MIN.saturating_add(499),
            oidc: None,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Oidc {
    /// The provider's address, exactly as its ID tokens name it.
    pub issuer: String,
    /// Waybill's id there. Its redirect address is `public_url` with `/login/callback`.
    pub client_id: String,
    /// A file with the client's secret.
    pub secret_file: Option<PathBuf>,
    /// Or an environment variable with it.
    pub secret_env: Option<String>,
    /// What to ask the provider for.
    #[serde(default = "default_scopes")]
    pub scopes: String,
    /// The claim under which a person's actions are recorded. `email` counts only if the provider has verified it.
    #[serde(default = "default_claim")]
    pub name_claim: String,
    pub access: Vec<AccessRule>,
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
    /// Such as `groups` or `email`.
    pub claim: String,
    /// The rule applies if the claim is this, or is a list that has it.
    pub value: String,
    /// The roles that it gives.
    pub roles: Vec<AccessRole>,
    /// Names or ids; `*` stands for all tenants and the installation.
    pub tenants: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Webhook {
    /// The same on every host. Events are kept under this name.
    pub name: String,
    /// Where events are posted. Redirects are not followed.
    pub url: String,
    /// A file with the signing secret: `whsec_` and at least 24 random bytes in Base64.
    pub secret_file: Option<PathBuf>,
    /// Or an environment variable with it.
    pub secret_env: Option<String>,
    /// The types that it gets. An empty list ends the webhook.
    #[serde(default = "default_events")]
    pub events: Vec<String>,
    /// Only the events of the tenant with this id.
    pub tenant: Option<uuid::Uuid>,
    /// Failures after which an event becomes a dead letter.
    #[serde(default = "number::<12>")]
    pub max_failures: u16,
    /// The wait after the first failure; it doubles up to six hours.
    #[serde(default = "number::<30>")]
    pub first_retry_seconds: u16,
}

pub(crate) fn default_events() -> Vec<String> {
    ["job.ended", "job.outcome_unknown", "job.contradicted", "job.deadline_missed", "destination.needs_attention"]
        .map(str::to_owned)
        .into()
}

const fn number<const N: u16>() -> u16 {
    N
}

/// Reads the secret of a table.
pub(crate) fn secret(table: &str, file: Option<&Path>, variable: Option<&str>) -> Result<String, SettingError> {
    let text = match (file, variable) {
        (Some(file), None) => std::fs::File::open(file)
            .and_then(waybill_rules::text::bounded)
            .and_then(waybill_rules::text::from_file)
            .map_err(|error| format!("secret_file {} cannot be read: {error}", file.display())),
        #[expect(clippy::disallowed_methods, reason = "the operator names the variable")]
        (None, Some(name)) => std::env::var(name).map_err(|_| "secret_env names a variable that is not set".to_owned()),
        (None, None) | (Some(_), Some(_)) => Err("needs either secret_file or secret_env".to_owned()),
    };
    text.map(|text| text.trim().to_owned()).map_err(|why| SettingError(format!("{table} {why}")))
}

/// An address to which secrets may be sent.
pub(crate) fn protected_url(what: &str, text: &str) -> Result<Url, SettingError> {
    let is_protected = |url: &Url| match (url.scheme(), url.host()) {
        ("https", _) | ("http", Some(Host::Domain("localhost"))) => true,
        ("http", Some(Host::Ipv4(address))) => address.is_loopback(),
        ("http", Some(Host::Ipv6(address))) => address.is_loopback(),
        _ => false,
    };
    Url::parse(text)
        .ok()
        .filter(is_protected)
        .ok_or_else(|| SettingError(format!("{what} must begin with https://, or with http:// on loopback")))
}
