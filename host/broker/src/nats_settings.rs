//! Where NATS is, and how a host logs in there. The files are read again for each new connection, so they can be replaced.

use std::path::{Path, PathBuf};

use async_nats::{Auth, AuthError, ConnectOptions, ServerAddr};
use nkeys::KeyPair;

/// The keys of `[broker]`, which the configuration's reference describes.
#[derive(Clone, Default)]
pub struct NatsSettings {
    /// Separated by commas. The first may have `user:password@` or `token@`.
    pub urls: String,
    pub credentials_file: Option<PathBuf>,
    pub ca_file: Option<PathBuf>,
    pub certificate_file: Option<PathBuf>,
    pub key_file: Option<PathBuf>,
    pub replicas: u8,
    pub max_bytes: Option<u32>,
}

impl NatsSettings {
    /// Checks the addresses and the files, without connecting.
    pub fn check(&self) -> Result<(), String> {
        self.options().map(drop)
    }

    pub(crate) fn options(&self) -> Result<(Vec<ServerAddr>, ConnectOptions), String> {
        let servers: Result<Vec<ServerAddr>, _> = self.urls.split(',').map(|url| url.trim().parse()).collect();
        let servers = servers.map_err(|error| format!("nats_url cannot be used: {error}"))?;
        let mut options = self.login(servers.first())?;
        if let Some(file) = &self.ca_file {
            options = options.add_root_certificates(pem_file("ca_file", file)?);
        }
        match (&self.certificate_file, &self.key_file) {
            (Some(certificate), Some(key)) => {
                let (certificate, key) = (pem_file("certificate_file", certificate)?, pem_file("key_file", key)?);
                Ok((servers, options.add_client_certificate(certificate, key)))
            }
            (None, None) => Ok((servers, options)),
            (Some(_), None) | (None, Some(_)) => Err("needs both certificate_file and key_file, or neither".to_owned()),
        }
    }

    fn login(&self, first: Option<&ServerAddr>) -> Result<ConnectOptions, String> {
        let plain = |text: &str| percent_encoding::percent_decode_str(text).decode_utf8_lossy().into_owned();
        let (user, password) = (first.and_then(ServerAddr::username), first.and_then(ServerAddr::password));
        match (self.credentials_file.clone(), user, password) {
            (Some(_), Some(_), _) => Err("has credentials_file and a login in nats_url; remove one".to_owned()),
            (Some(file), None, _) => {
                signed_login(&file, b"")?;
                Ok(ConnectOptions::with_auth_callback(move |nonce| {
                    std::future::ready(signed_login(&file, &nonce).map_err(AuthError::new))
                }))
            }
            (None, Some(user), Some(password)) => {
                Ok(ConnectOptions::with_user_and_password(plain(user), plain(password)))
            }
            (None, Some(token), None) => Ok(ConnectOptions::with_token(plain(token))),
            (None, None, _) => Ok(ConnectOptions::new()),
        }
    }
}

/// Signs the server's challenge. The file has a user's seed on a line of its own, and may have a JWT on another.
fn signed_login(file: &Path, nonce: &[u8]) -> Result<Auth, String> {
    let text = read("credentials_file", file)?;
    let line = |start: &str| text.lines().map(str::trim).find(|line| line.starts_with(start));
    let wrong = || {
        format!("credentials_file {} has no seed of a user; `nsc generate creds` writes such a file", file.display())
    };
    let key = line("SU").and_then(|seed| KeyPair::from_seed(seed).ok()).ok_or_else(wrong)?;
    let mut login = Auth::new();
    login.signature = Some(key.sign(nonce).map_err(|_| wrong())?);
    login.jwt = line("eyJ").map(str::to_owned);
    login.nkey = login.jwt.is_none().then(|| key.public_key());
    Ok(login)
}

fn pem_file(key: &str, file: &Path) -> Result<PathBuf, String> {
    if read(key, file)?.contains("-----BEGIN ") {
        Ok(file.to_owned())
    } else {
        Err(format!("{key} {} is not in the format PEM", file.display()))
    }
}

fn read(key: &str, file: &Path) -> Result<String, String> {
    std::fs::File::open(file)
        .and_then(waybill_rules::text::bounded)
        .and_then(waybill_rules::text::from_file)
        .map_err(|error| format!("{key} {} cannot be read: {error}", file.display()))
}
