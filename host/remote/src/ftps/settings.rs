//! The settings of an FTPS destination, and what the rest of the host may know about it.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_trait::async_trait;
use serde::Deserialize;

use super::account::{FtpsAccount, FtpsServer};
use super::session::Session;
use super::tls::certificate_pin;
use crate::account::written::{SettingError, WrittenProxy, WrittenSecret};
use crate::error::ConnectError;
use crate::transport::connector::{AccountFacts, AccountKey, AccountKeyPurpose, Connector, Login};
use crate::transport::limits::SessionLimits;
use crate::transport::requests::Transport;
use crate::transport::settings::{Settings, host_name, required_text};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct WrittenFtps {
    ftps_host: String,
    port: Option<u16>,
    #[serde(default)]
    implicit_tls: bool,
    user: Option<String>,
    password_file: Option<PathBuf>,
    password_env: Option<String>,
    directory: Option<String>,
    pinned_certificates: Option<Vec<String>>,
    ca_file: Option<PathBuf>,
    proxy: Option<String>,
    proxy_password_file: Option<PathBuf>,
    proxy_password_env: Option<String>,
}

impl Settings for WrittenFtps {
    const CHOSEN_BY: &'static str = "ftps_host";
    const IN_WORDS: &'static str = "an FTPS server";

    fn check(self, bundle: &Path) -> Result<Arc<dyn Connector>, SettingError> {
        let host = host_name("ftps_host", Some(&self.ftps_host))?;
        if self.port == Some(0) {
            return Err(SettingError::new("port", "0 is not a valid port; FTPS uses 21, or 990 with `implicit_tls`"));
        }
        let user = required_text("user", self.user.as_deref())?;
        let password = WrittenSecret::new(self.password_file.as_deref(), self.password_env.as_deref());
        let no_password = || SettingError::new("user", "there is no way to log in: set password_file or password_env");
        let password = password.password("password", bundle)?.ok_or_else(no_password)?;
        let directory = required_text("directory", self.directory.as_deref())?;
        let of_proxy = WrittenSecret::new(self.proxy_password_file.as_deref(), self.proxy_password_env.as_deref());
        let server = FtpsServer {
            host,
            port: self.port.unwrap_or(FtpsServer::default_port(self.implicit_tls)),
            implicit_tls: self.implicit_tls,
            pins: self.pins()?,
            ca_file: self.ca_file.as_ref().map(|file| bundle.join(file)),
            proxy: WrittenProxy { address: self.proxy.as_deref(), password: of_proxy }.read(bundle)?,
        };
        Ok(Arc::new(FtpsAccount { server, user, password, directory }))
    }
}

impl WrittenFtps {
    fn pins(&self) -> Result<Vec<String>, SettingError> {
        const KEY: &str = "pinned_certificates";
        let Some(written) = &self.pinned_certificates else { return Ok(Vec::new()) };
        if self.ca_file.is_some() {
            return Err(SettingError::new("ca_file", format!("keep either `ca_file` or `{KEY}`")));
        }
        if written.is_empty() {
            let what =
                format!("`{KEY}` is empty; add a fingerprint, or remove the key to trust the certificate authorities");
            return Err(SettingError::new(KEY, what));
        }
        let checked = written.iter().enumerate().map(|(index, pin)| {
            let fault = |why| SettingError::new(&format!("{KEY}.{index}"), format!("certificate {} {why}", index + 1));
            certificate_pin(pin).map_err(fault)
        });
        checked.collect()
    }
}

#[async_trait]
impl Connector for FtpsAccount {
    fn facts(&self) -> AccountFacts {
        let Self { server, user, password, directory } = self;
        let FtpsServer { host, port, implicit_tls, pins, ca_file, .. } = server;
        let address = format!("ftps://{user}@{}", server.name());
        AccountFacts {
            in_words: format!("{address}, {directory}"),
            address: Some(address),
            folder: directory.clone(),
            server: server.name(),
            login: Some(Login {
                user: user.clone(),
                secret: password.clone(),
                credentials: format!("{:?}", (server, user, password)),
            }),
            pins: (!pins.is_empty()).then(|| ("certificate", pins.clone())),
            has_extensions: true,
            certificate_files: ca_file.iter().cloned().collect(),
            private_words: vec![(host.clone(), "{host}"), (user.clone(), "{user}")],
            digested: serde_json::json!({
                "ftps_host": host, "port": port, "implicit_tls": implicit_tls, "user": user, "directory": directory,
                "pinned_certificates": pins,
            }),
            ..AccountFacts::default()
        }
    }

    async fn open(&self, limits: &SessionLimits) -> Result<Arc<dyn Transport>, ConnectError> {
        Ok(Arc::new(Session::open(self, limits).await?))
    }

    async fn keys(&self) -> Vec<AccountKey> {
        let pinned = |pin: &String| AccountKey {
            fingerprint: Some(pin.clone()),
            ..AccountKey::new(AccountKeyPurpose::Certificate)
        };
        let password = AccountKey {
            kept_in: Some(self.password.place()),
            problem: self.password.read().err().map(|error| error.to_string()),
            ..AccountKey::new(AccountKeyPurpose::Password)
        };
        self.server.pins.iter().map(pinned).chain([password]).collect()
    }
}
