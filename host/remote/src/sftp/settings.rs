//! Reads and checks the keys of an SFTP destination.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde::Deserialize;

use super::account::SftpAccount;
use super::algorithms::OLD_ALGORITHMS;
use super::pins::host_key_fault;
use crate::account::access::{Access, PasswordMethod, PasswordMethods, SshOptions};
use crate::account::endpoint::{SecretRef, SftpEndpoint};
use crate::account::written::{SettingError, WrittenProxy, WrittenSecret};
use crate::transport::connector::Connector;
use crate::transport::settings::{Settings, host_name, required_text};

const SSH_PORT: u16 = 22;

/// It begins with the keys of [`WrittenLogin`].
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct WrittenServer {
    host: Option<String>,
    port: Option<u16>,
    user: Option<String>,
    host_keys: Option<Vec<String>>,
    key_file: Option<PathBuf>,
    key_env: Option<String>,
    next_key_file: Option<PathBuf>,
    next_key_env: Option<String>,
    password_file: Option<PathBuf>,
    password_env: Option<String>,
    passphrase_file: Option<PathBuf>,
    passphrase_env: Option<String>,
    certificate_file: Option<PathBuf>,
    known_hosts_file: Option<PathBuf>,
    old_algorithms: Option<Vec<String>>,
    password_method: Option<PasswordMethod>,
    directory: Option<String>,
    fsync: Option<bool>,
    file_mode: Option<String>,
    jump: Option<WrittenLogin>,
    proxy: Option<String>,
    proxy_password_file: Option<PathBuf>,
    proxy_password_env: Option<String>,
}

/// A login to an SSH server: the destination's own, or that of its jump host.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct WrittenLogin {
    host: Option<String>,
    port: Option<u16>,
    user: Option<String>,
    host_keys: Option<Vec<String>>,
    key_file: Option<PathBuf>,
    key_env: Option<String>,
    next_key_file: Option<PathBuf>,
    next_key_env: Option<String>,
    password_file: Option<PathBuf>,
    password_env: Option<String>,
    passphrase_file: Option<PathBuf>,
    passphrase_env: Option<String>,
    certificate_file: Option<PathBuf>,
    known_hosts_file: Option<PathBuf>,
    old_algorithms: Option<Vec<String>>,
    password_method: Option<PasswordMethod>,
}

impl Settings for WrittenServer {
    const CHOSEN_BY: &'static str = "host";
    const IN_WORDS: &'static str = "an SFTP server";

    fn check(self, bundle: &Path) -> Result<Arc<dyn Connector>, SettingError> {
        let login = WrittenLogin {
            host: self.host,
            port: self.port,
            user: self.user,
            host_keys: self.host_keys,
            key_file: self.key_file,
            key_env: self.key_env,
            next_key_file: self.next_key_file,
            next_key_env: self.next_key_env,
            password_file: self.password_file,
            password_env: self.password_env,
            passphrase_file: self.passphrase_file,
            passphrase_env: self.passphrase_env,
            certificate_file: self.certificate_file,
            known_hosts_file: self.known_hosts_file,
            old_algorithms: self.old_algorithms,
            password_method: self.password_method,
        };
        let (home, ssh) = login.check(bundle)?;
        let endpoint = SftpEndpoint { directory: required_text("directory", self.directory.as_deref())?, ..home };
        let password = WrittenSecret::new(self.proxy_password_file.as_deref(), self.proxy_password_env.as_deref());
        let jump = self.jump.as_ref();
        let access = Access {
            proxy: WrittenProxy { address: self.proxy.as_deref(), password }.read(bundle)?,
            jump: jump.map(|jump| jump.check(bundle)).transpose().map_err(|fault| fault.within("jump"))?,
            ssh,
            without_fsync: self.fsync == Some(false),
            ..Access::default()
        };
        let password_methods =
            PasswordMethods { server: login.password_method, jump: jump.and_then(|jump| jump.password_method) };
        let file_mode = self.file_mode.as_deref().map(permissions).transpose()?;
        Ok(Arc::new(SftpAccount { endpoint, access, password_methods, file_mode }))
    }
}

fn permissions(octal: &str) -> Result<u32, SettingError> {
    u32::from_str_radix(octal, 8).ok().filter(|mode| octal.len() >= 3 && *mode <= 0o777).ok_or_else(|| {
        SettingError::new("file_mode", "`file_mode` must be three octal digits in quotes, such as \"664\"")
    })
}

impl WrittenLogin {
    /// The returned endpoint's directory is the login's home directory.
    fn check(&self, bundle: &Path) -> Result<(SftpEndpoint, SshOptions), SettingError> {
        let host = host_name("host", self.host.as_deref())?;
        let user = required_text("user", self.user.as_deref())?;
        if self.port == Some(0) {
            return Err(SettingError::new("port", "0 is not a valid port; SSH uses 22"));
        }
        let (secret, options) = self.credentials(bundle)?;
        let host_keys = self.host_keys.clone().unwrap_or_default();
        if options.known_hosts.is_none() && host_keys.iter().all(|key| key.trim().is_empty()) {
            return Err(SettingError::new(
                "host_keys",
                "without a host key, the partner's server cannot be verified; ask the partner for its key, or get it with ssh-keyscan and have the partner confirm it",
            ));
        }
        for (index, key) in host_keys.iter().enumerate() {
            if let Some(why) = host_key_fault(key) {
                let what = format!(
                    "host key {} {why}; get it with `ssh-keyscan -p PORT HOST | ssh-keygen -lf -` and have the partner confirm it",
                    index + 1
                );
                return Err(SettingError::new(&format!("host_keys.{index}"), what));
            }
        }
        let (port, directory) = (self.port.unwrap_or(SSH_PORT), ".".to_owned());
        Ok((SftpEndpoint { host, port, user, directory, host_keys, secret }, options))
    }

    fn credentials(&self, bundle: &Path) -> Result<(SecretRef, SshOptions), SettingError> {
        let path = |file: &Option<PathBuf>| file.as_ref().map(|file| bundle.join(file));
        let key = WrittenSecret::new(self.key_file.as_deref(), self.key_env.as_deref()).key("key", bundle)?;
        let next_key = WrittenSecret::new(self.next_key_file.as_deref(), self.next_key_env.as_deref());
        let password = WrittenSecret::new(self.password_file.as_deref(), self.password_env.as_deref());
        let passphrase = WrittenSecret::new(self.passphrase_file.as_deref(), self.passphrase_env.as_deref());
        let mut options = SshOptions {
            next_key: next_key.key("next_key", bundle)?,
            password: password.password("password", bundle)?,
            passphrase: passphrase.password("passphrase", bundle)?,
            certificate: path(&self.certificate_file),
            known_hosts: path(&self.known_hosts_file),
            old_algorithms: self.old_algorithms.clone().unwrap_or_default(),
        };
        let refuse = |key: &str, what: &str| Err(SettingError::new(key, what));
        if key.is_none() && (options.passphrase.is_some() || options.certificate.is_some()) {
            return refuse("user", "a passphrase or a certificate needs its key: set key_file or key_env");
        }
        if key.is_none() && options.next_key.is_some() {
            return refuse("user", "a next key requires a current key: set key_file or key_env too");
        }
        if self.password_method.is_some() && options.password.is_none() {
            return refuse("password_method", "`password_method` needs a password: set password_file or password_env");
        }
        if options.old_algorithms.iter().any(|name| !OLD_ALGORITHMS.contains(&name.as_str())) {
            return refuse("old_algorithms", &format!("`old_algorithms` can name only {}", OLD_ALGORITHMS.join(", ")));
        }
        match key.or_else(|| options.password.take()) {
            Some(secret) => Ok((secret, options)),
            None => {
                refuse("user", "there is no way to log in: set one of key_file, key_env, password_file, password_env")
            }
        }
    }
}
