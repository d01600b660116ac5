//! How an endpoint is reached, beyond its address and its first secret. Secrets are references here too.

use std::path::PathBuf;

use serde::Deserialize;

use crate::account::endpoint::{Endpoint, SecretRef, SftpEndpoint};

/// Everything that is needed to open a session for one destination.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Account {
    pub endpoint: Endpoint,
    pub access: Access,
    pub password_methods: PasswordMethods,
}

impl Account {
    /// The account at an endpoint that needs nothing but its address and its first secret.
    pub fn plain(endpoint: &Endpoint) -> Self {
        Self { endpoint: endpoint.clone(), access: Access::default(), password_methods: PasswordMethods::default() }
    }

    /// What decides whether a login succeeds: two accounts that are equal in this present the same credentials.
    #[must_use]
    pub fn without_directory(&self) -> Self {
        let mut login = self.clone();
        if let Endpoint::Sftp(endpoint) = &mut login.endpoint {
            endpoint.directory.clear();
        }
        login
    }
}

/// The setting `password_method` of a destination and of its jump host. `None`: the host chooses.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PasswordMethods {
    pub server: Option<PasswordMethod>,
    pub jump: Option<PasswordMethod>,
}

/// The SSH method that carries a password.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum PasswordMethod {
    Password,
    KeyboardInteractive,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Access {
    /// To the jump host, if there is one.
    pub proxy: Option<Proxy>,
    pub jump: Option<(SftpEndpoint, SshOptions)>,
    pub ssh: SshOptions,
    pub without_fsync: bool,
    pub bucket: BucketOptions,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SshOptions {
    /// Beside the key.
    pub password: Option<SecretRef>,
    pub passphrase: Option<SecretRef>,
    pub certificate: Option<PathBuf>,
    pub known_hosts: Option<PathBuf>,
    pub old_algorithms: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Proxy {
    /// Otherwise HTTP CONNECT.
    pub is_socks: bool,
    pub host: String,
    pub port: u16,
    pub login: Option<(String, SecretRef)>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BucketOptions {
    /// In place of the endpoint's keys.
    pub role: Option<RoleSource>,
    pub session_token: Option<SecretRef>,
    pub checksum: bool,
    /// Sent with each new object.
    pub headers: Vec<(&'static str, String)>,
}

/// Who hands out a role's credentials.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RoleSource {
    Instance,
    Container,
    WebIdentity,
}
