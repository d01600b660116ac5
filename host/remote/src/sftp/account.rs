//! An account on an SFTP server, and what the rest of the host may know about it.

use std::sync::Arc;

use async_trait::async_trait;

use super::login_keys::login_key_fingerprint;
use super::pins::host_key_fingerprint;
use super::session::Session;
use crate::account::access::{Access, PasswordMethods};
use crate::account::endpoint::{Endpoint, SecretRef, SftpEndpoint};
use crate::error::ConnectError;
use crate::transport::connector::{AccountFacts, AccountKey, AccountKeyPurpose as Purpose, Connector, Login};
use crate::transport::limits::SessionLimits;
use crate::transport::requests::Transport;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SftpAccount {
    pub endpoint: SftpEndpoint,
    pub access: Access,
    pub password_methods: PasswordMethods,
    /// The permissions of new files. Without them, the server chooses.
    pub file_mode: Option<u32>,
}

#[async_trait]
impl Connector for SftpAccount {
    fn facts(&self) -> AccountFacts {
        let SftpEndpoint { host, port, user, directory, host_keys, secret } = &self.endpoint;
        let mut without_directory = self.clone();
        without_directory.endpoint.directory.clear();
        AccountFacts {
            in_words: Endpoint::Sftp(self.endpoint.clone()).to_string(),
            address: Some(format!("{user}@{host}:{port}")),
            folder: directory.clone(),
            server: self.endpoint.server(),
            server_as_written: Some(format!("{host}:{port}")),
            login: Some(Login {
                user: user.clone(),
                secret: secret.clone(),
                credentials: format!("{without_directory:?}"),
            }),
            pins: Some(("host keys", host_keys.clone())),
            has_extensions: true,
            private_words: vec![(host.clone(), "{host}"), (user.clone(), "{user}")],
            digested: serde_json::json!({
                "host": host, "port": port, "user": user, "directory": directory, "host_keys": host_keys,
            }),
            ..AccountFacts::default()
        }
    }

    async fn open(&self, limits: &SessionLimits) -> Result<Arc<dyn Transport>, ConnectError> {
        Ok(Arc::new(Session::open(&self.endpoint, &self.access, self.password_methods, self.file_mode, limits).await?))
    }

    async fn keys(&self) -> Vec<AccountKey> {
        let options = &self.access.ssh;
        let pinned =
            |line: &String| AccountKey { fingerprint: host_key_fingerprint(line), ..AccountKey::new(Purpose::Host) };
        let mut keys: Vec<_> = self.endpoint.host_keys.iter().map(pinned).collect();
        keys.extend(options.known_hosts.as_ref().map(|file| AccountKey {
            kept_in: Some(file.display().to_string()),
            ..AccountKey::new(Purpose::KnownHosts)
        }));
        for (purpose, secret) in [
            (Purpose::Login, Some(&self.endpoint.secret)),
            (Purpose::NextLogin, options.next_key.as_ref()),
            (Purpose::Password, options.password.as_ref()),
        ] {
            let Some(secret) = secret else { continue };
            let key = if matches!(secret, SecretRef::KeyFile(_) | SecretRef::KeyEnv(_)) {
                match login_key_fingerprint(secret, options).await {
                    Ok(fingerprint) => AccountKey { fingerprint: Some(fingerprint), ..AccountKey::new(purpose) },
                    Err(error) => AccountKey { problem: Some(error.to_string()), ..AccountKey::new(purpose) },
                }
            } else {
                AccountKey::new(Purpose::Password)
            };
            keys.push(AccountKey { kept_in: Some(secret.place()), ..key });
        }
        keys
    }

    fn with_next_key(&self) -> Option<Arc<dyn Connector>> {
        let mut next = self.clone();
        next.endpoint.secret = next.access.ssh.next_key.take()?;
        next.access.ssh.certificate = None;
        Some(Arc::new(next))
    }

    fn as_endpoint(&self) -> Option<(Endpoint, Access)> {
        Some((Endpoint::Sftp(self.endpoint.clone()), self.access.clone()))
    }
}
