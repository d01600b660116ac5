//! An account at a partner's API. It holds references to its secrets, never the secrets themselves.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use waybill_rules::api::ApiTerms;

use super::signing::keys::KeySettings;
use crate::account::access::Proxy;
use crate::account::endpoint::SecretRef;
use crate::account::store_address::StoreAddress;
use crate::transport::asked_wait::AskedWait;
use crate::transport::recipe::{SigningMode, SigningPlugin};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ApiAccount {
    pub url: Url,
    pub login: Option<ApiLogin>,
    pub token_terms: TokenTerms,
    /// The name and the value of a secret header beside the login, such as a gateway's key.
    pub second_token: Option<(String, SecretRef)>,
    /// Our certificate's file, and its private key.
    pub client_certificate: Option<(PathBuf, SecretRef)>,
    pub ca_file: Option<PathBuf>,
    pub proxy: Option<Proxy>,
    pub presigned_origins: Vec<StoreAddress>,
    /// The API may name addresses at these origins too, and they get our credentials.
    pub credential_origins: Vec<StoreAddress>,
    /// `None` until the manifest has been joined with the account.
    pub routes: Option<Arc<ApiTerms>>,
    pub signing: AccountSigning,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct AccountSigning {
    pub keys: BTreeMap<String, KeySettings>,
    /// `None` until the bundle's plugins are loaded. Without it, no session opens whose requests must be signed.
    pub plugin: Option<Arc<dyn SigningPlugin>>,
    pub mode: SigningMode,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Url {
    pub origin: StoreAddress,
    /// Empty, or beginning with `/`.
    pub path: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum ApiLogin {
    Basic {
        user: String,
        password: SecretRef,
    },
    /// Without a header of its own, it is a bearer token.
    Token {
        token: SecretRef,
        header: Option<String>,
    },
    OAuth(OAuthClient),
}

/// A client of OAuth 2 that gets its tokens with its own secret, with secret fields, or with a JWT that a plugin composes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct OAuthClient {
    pub url: Url,
    /// Only a client without a secret can lack it.
    pub id: Option<String>,
    pub secret: Option<SecretRef>,
    /// The fields of the form whose values are secrets, such as a refresh token.
    pub secret_fields: BTreeMap<String, SecretRef>,
    pub scope: Option<String>,
    /// The id and the secret are fields of the form, and not a header.
    pub secret_in_body: bool,
}

/// How a token of OAuth is asked for and presented, beyond the standard. This is no part of a login's identity.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct TokenTerms {
    pub fields: BTreeMap<String, String>,
    pub headers: BTreeMap<String, String>,
    /// The headers whose values are secrets. Only the issuer gets them.
    pub secret_headers: BTreeMap<String, SecretRef>,
    /// The fields are sent as a JSON object, and not as a form.
    pub is_json: bool,
    /// Without it, the token is a bearer token.
    pub token_header: Option<String>,
}

impl ApiAccount {
    /// Servers count requests by the login, so destinations with the same one wait together.
    pub(super) fn wait(&self) -> AskedWait {
        AskedWait(format!("{} {:?} {:?}", self.url.origin, self.login, self.signing.keys))
    }
}

impl Url {
    /// An error continues a sentence that begins with the key, and never quotes the text.
    pub(super) fn parse(text: &str) -> Result<Self, &'static str> {
        let after_scheme = text.find("://").map_or(0, |at| at + 3);
        let path_at = text.match_indices('/').map(|(at, _)| at).find(|at| *at >= after_scheme);
        let (origin, path) = text.split_at(path_at.unwrap_or(text.len()));
        if origin.contains('@') {
            return Err("contains credentials; use `user` and password_file or password_env");
        }
        let origin = StoreAddress::parse(origin).map_err(
            |_| "must be https://HOST, with a port and a path if needed; `http://` is allowed only on this machine",
        )?;
        let is_plain = path.chars().all(|c| c.is_ascii_alphanumeric() || "-._~!$&'()*+,;=:@/?%".contains(c));
        if !is_plain || path.split('/').any(|segment| matches!(segment, "." | "..")) {
            return Err("has a path that cannot be used; placeholders belong in the routes of partner.toml");
        }
        Ok(Self { origin, path: path.to_owned() })
    }
}

impl std::fmt::Display for Url {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}{}", self.origin, self.path)
    }
}

impl ApiLogin {
    pub(super) fn user(&self) -> Option<&str> {
        match self {
            Self::Basic { user, .. } => Some(user),
            Self::Token { .. } => None,
            Self::OAuth(client) => client.id.as_deref(),
        }
    }

    pub(super) fn secrets(&self) -> Vec<&SecretRef> {
        match self {
            Self::Basic { password: secret, .. } | Self::Token { token: secret, .. } => vec![secret],
            Self::OAuth(client) => client.secret.iter().chain(client.secret_fields.values()).collect(),
        }
    }
}
