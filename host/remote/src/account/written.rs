//! Reads the keys that describe a bucket and a proxy, which are the same in `destinations.toml` and under `[uploads]`.

use std::path::Path;

use crate::account::access::{BucketOptions, Proxy, RoleSource};
use crate::account::endpoint::{ObjectsEndpoint, SecretRef};
use crate::account::store_address::StoreAddress;

/// The default region of a store that is not Amazon's.
const ONLY_REGION: &str = "us-east-1";

/// An error in the settings, and the key at whose line it is reported.
#[derive(Debug)]
pub struct SettingError {
    /// A key within a table or a list is written with dots, as in `jump.host_keys.0`. It is empty if a key is missing.
    pub key: String,
    pub what: String,
}

impl SettingError {
    pub(crate) fn new(key: &str, what: impl Into<String>) -> Self {
        Self { key: key.to_owned(), what: what.into() }
    }

    /// The same error, with its key nested under the key `table`.
    pub(crate) fn within(self, table: &str) -> Self {
        Self { key: format!("{table}.{}", self.key), ..self }
    }
}

/// The keys `NAME_file` and `NAME_env` of one secret.
#[derive(Debug, Clone, Copy)]
pub struct WrittenSecret<'a> {
    pub file: Option<&'a Path>,
    pub variable: Option<&'a str>,
}

/// Each field is the key of the same name.
#[derive(Debug)]
pub struct WrittenBucket<'a> {
    pub bucket: &'a str,
    pub region: Option<&'a str>,
    pub store: Option<&'a str>,
    pub prefix: &'a str,
    pub access_key: WrittenSecret<'a>,
    pub secret_key: WrittenSecret<'a>,
    pub session_token: WrittenSecret<'a>,
    pub role: Option<RoleSource>,
    pub ca_file: Option<&'a Path>,
    pub checksum: Option<bool>,
    pub acl: Option<&'a str>,
    pub encryption: Option<&'a str>,
    pub kms_key: Option<&'a str>,
    pub content_type: Option<&'a str>,
}

/// The key `proxy`, and the keys of its password.
#[derive(Debug)]
pub struct WrittenProxy<'a> {
    pub address: Option<&'a str>,
    pub password: WrittenSecret<'a>,
}

impl WrittenBucket<'_> {
    /// Relative paths start at `directory`.
    pub fn endpoint(&self, directory: &Path) -> Result<ObjectsEndpoint, SettingError> {
        let region = self.region.or(self.store.map(|_| ONLY_REGION)).ok_or_else(|| {
            SettingError::new(
                "bucket",
                "`region` is missing: set the bucket's AWS region, or `store` for another provider",
            )
        })?;
        let address = match self.store {
            None => StoreAddress::of_region(region),
            Some(store) => {
                StoreAddress::parse(store).map_err(|what| SettingError::new("store", format!("`store` {what}")))?
            }
        };
        let key = |name: &str, written: WrittenSecret<'_>| match (written.file, written.variable) {
            // With a role, the keys are never read.
            (None, None) if self.role.is_some() => Ok(SecretRef::StoreKeyEnv(String::new())),
            _ if self.role.is_some() => Err(SettingError::new("role", "keep either `role` or the keys")),
            (Some(path), None) => Ok(SecretRef::StoreKeyFile(directory.join(path))),
            (None, Some(variable)) => Ok(SecretRef::StoreKeyEnv(variable.to_owned())),
            (None, None) => Err(SettingError::new(
                "bucket",
                format!("the {name} key is missing: set {name}_key_file or {name}_key_env"),
            )),
            (Some(_), Some(_)) => Err(SettingError::new(
                "bucket",
                format!("there are two {name} keys: keep either {name}_key_file or {name}_key_env"),
            )),
        };
        let (access_key, secret_key) = (key("access", self.access_key)?, key("secret", self.secret_key)?);
        if self.ca_file.is_some() && !address.secure {
            return Err(SettingError::new(
                "ca_file",
                "`ca_file` is only for a store with an `https://` address; remove it",
            ));
        }
        Ok(ObjectsEndpoint {
            address,
            region: region.to_owned(),
            bucket: self.bucket.to_owned(),
            prefix: self.prefix.to_owned(),
            access_key,
            secret_key,
            ca_file: self.ca_file.map(|path| directory.join(path)),
        })
    }

    /// Relative paths start at `directory`.
    pub fn options(&self, directory: &Path) -> Result<BucketOptions, SettingError> {
        const ACLS: &[&str] = &["bucket-owner-full-control", "bucket-owner-read", "private"];
        let encryption = self.encryption.or(self.kms_key.map(|_| "aws:kms"));
        let mut headers = Vec::new();
        for (key, header, value, choices) in [
            ("acl", "x-amz-acl", self.acl, ACLS),
            ("encryption", "x-amz-server-side-encryption", encryption, &["AES256", "aws:kms", "aws:kms:dsse"]),
            ("kms_key", "x-amz-server-side-encryption-aws-kms-key-id", self.kms_key, &[]),
            ("content_type", "content-type", self.content_type, &[]),
        ] {
            let Some(value) = value else { continue };
            if !choices.is_empty() && !choices.contains(&value) {
                return Err(SettingError::new(key, format!("`{key}` must be one of {}", choices.join(", "))));
            }
            if !value.is_ascii() || value.contains(char::is_control) {
                return Err(SettingError::new(key, format!("`{key}` must be one line of ASCII")));
            }
            headers.push((header, value.to_owned()));
        }
        let session_token = self.session_token.password("session_token", directory)?;
        if session_token.is_some() && self.role.is_some() {
            return Err(SettingError::new("role", "keep either `role` or the session token"));
        }
        Ok(BucketOptions {
            role: self.role,
            session_token,
            checksum: self.checksum.unwrap_or(self.store.is_none()),
            headers,
        })
    }
}

impl WrittenProxy<'_> {
    /// Relative paths start at `directory`.
    pub fn read(&self, directory: &Path) -> Result<Option<Proxy>, SettingError> {
        let wrong = |what| SettingError::new("proxy", format!("`proxy` {what}"));
        let password = self.password.password("proxy_password", directory)?;
        match (self.address.map(parse_proxy).transpose().map_err(wrong)?, password) {
            (None, None) => Ok(None),
            (Some((proxy, user)), password) if user.is_some() == password.is_some() => {
                Ok(Some(Proxy { login: user.zip(password), ..proxy }))
            }
            _ => Err(wrong(
                "needs both or neither: a user in its address, and proxy_password_file or proxy_password_env",
            )),
        }
    }
}

impl<'a> WrittenSecret<'a> {
    pub const fn new(file: Option<&'a Path>, variable: Option<&'a str>) -> Self {
        Self { file, variable }
    }

    /// `name` is the keys' name without `_file` and `_env`. A relative path starts at `directory`.
    pub fn password(self, name: &str, directory: &Path) -> Result<Option<SecretRef>, SettingError> {
        self.one(name, |file| SecretRef::PasswordFile(directory.join(file)), SecretRef::PasswordEnv)
    }

    /// Like [`Self::password`], for a private key.
    pub fn key(self, name: &str, directory: &Path) -> Result<Option<SecretRef>, SettingError> {
        self.one(name, |file| SecretRef::KeyFile(directory.join(file)), SecretRef::KeyEnv)
    }

    fn one(
        self,
        name: &str,
        in_file: impl FnOnce(&Path) -> SecretRef,
        in_variable: fn(String) -> SecretRef,
    ) -> Result<Option<SecretRef>, SettingError> {
        if self.file.is_some() && self.variable.is_some() {
            return Err(SettingError::new(&format!("{name}_env"), format!("keep either {name}_file or {name}_env")));
        }
        Ok(self.file.map(in_file).or_else(|| self.variable.map(str::to_owned).map(in_variable)))
    }
}

/// Returns the proxy, and the user that its address names.
fn parse_proxy(text: &str) -> Result<(Proxy, Option<String>), &'static str> {
    const FORMS: &str = "must be socks5://[USER@]HOST:PORT or http://[USER@]HOST:PORT";
    let url = url::Url::parse(text)
        .ok()
        .filter(|url| ["socks5", "socks5h", "http"].contains(&url.scheme()) && url.path().len() <= 1)
        .ok_or(FORMS)?;
    if url.password().is_some() {
        return Err("has a password in it; use proxy_password_file or proxy_password_env");
    }
    let host = url.host_str().ok_or(FORMS)?.trim_matches(['[', ']']).to_owned();
    let user = percent_encoding::percent_decode_str(url.username()).decode_utf8_lossy().into_owned();
    Ok((
        Proxy {
            is_socks: url.scheme() != "http",
            host,
            port: url.port_or_known_default().unwrap_or(1080),
            login: None,
        },
        Some(user).filter(|user| !user.is_empty()),
    ))
}
