//! Options for servers that need more than an address and one secret. Each becomes the key of the same name.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};
use toml::Value;

use super::address::Address;
use crate::cli::arguments::UsageError;

/// Keys of a TOML table, in the order in which they are written.
pub(super) type Entries = Vec<(&'static str, Value)>;

#[derive(Debug, Clone, clap::Args)]
pub(super) struct AccessOptions {
    /// A file with the private key's passphrase.
    #[arg(long, value_name = "FILE")]
    passphrase_file: Option<PathBuf>,
    /// The private key's OpenSSH certificate.
    #[arg(long, value_name = "FILE")]
    certificate_file: Option<PathBuf>,
    /// An OpenSSH `known_hosts` file with the keys of the server and any jump host.
    #[arg(long, value_name = "FILE")]
    pub known_hosts_file: Option<PathBuf>,
    /// Old algorithms to allow for this server, separated by commas.
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    old_algorithms: Vec<String>,
    /// The SSH method that carries the password, for a server that offers both and accepts only one.
    #[arg(long, value_name = "METHOD", value_parser = ["password", "keyboard-interactive"])]
    password_method: Option<String>,
    /// Do not ask the server to flush files to disk. Its power failure can then undo a delivery.
    #[arg(long)]
    no_fsync: bool,
    #[arg(long, value_name = "URL", help = "socks5://[USER@]HOST:PORT or http://[USER@]HOST:PORT")]
    proxy: Option<String>,
    /// A file with the password of the proxy's user.
    #[arg(long, value_name = "FILE", requires = "proxy")]
    proxy_password_file: Option<PathBuf>,
    /// An SSH jump host through which to reach the partner's server.
    #[arg(long, value_name = "USER@HOST[:PORT]", requires = "jump_key_file")]
    jump: Option<String>,
    /// Your private key for the jump host.
    #[arg(long, value_name = "FILE", requires = "jump")]
    jump_key_file: Option<PathBuf>,
    /// A file with that key's passphrase.
    #[arg(long, value_name = "FILE", requires = "jump")]
    jump_passphrase_file: Option<PathBuf>,
    /// The jump host's key or fingerprint.
    #[arg(long, value_name = "KEY", requires = "jump")]
    jump_host_key: Option<String>,
    /// For a bucket: where to get an IAM role's credentials, instead of using access keys.
    #[arg(long, value_parser = ["instance", "container", "web_identity"])]
    pub role: Option<String>,
    /// For a bucket: a file with the keys' session token.
    #[arg(long, value_name = "FILE")]
    session_token_file: Option<PathBuf>,
    /// For a bucket: the ACL of new objects, such as bucket-owner-full-control.
    #[arg(long)]
    acl: Option<String>,
    /// For a bucket: AES256 or aws:kms.
    #[arg(long)]
    encryption: Option<String>,
    /// For a bucket: the id of the key to encrypt with.
    #[arg(long, value_name = "ID")]
    kms_key: Option<String>,
    /// For a bucket with --store: send each file's checksum in a header.
    #[arg(long)]
    checksum: bool,
}

impl AccessOptions {
    /// Whether a plain connection would show the server's key.
    pub fn is_plain(&self) -> bool {
        self.proxy.is_none() && self.jump.is_none() && self.old_algorithms.is_empty()
    }

    pub fn entries(self) -> anyhow::Result<Entries> {
        let mut entries = Entries::new();
        if let Some(jump) = &self.jump {
            let Ok(Address::Sftp { user, host, port, .. }) =
                Address::parse(&format!("sftp://{}", jump.trim_start_matches("ssh://")))
            else {
                bail!(UsageError("--jump: write USER@HOST[:PORT]".to_owned()));
            };
            entries.extend([
                ("jump.host", host.into()),
                ("jump.port", i64::from(port).into()),
                ("jump.user", user.into()),
            ]);
        }
        for (key, file) in [
            ("jump.key_file", self.jump_key_file),
            ("jump.passphrase_file", self.jump_passphrase_file),
            ("jump.known_hosts_file", self.jump.and(self.known_hosts_file.clone())),
            ("known_hosts_file", self.known_hosts_file),
            ("passphrase_file", self.passphrase_file),
            ("certificate_file", self.certificate_file),
            ("proxy_password_file", self.proxy_password_file),
            ("session_token_file", self.session_token_file),
        ] {
            entries.extend(file.as_deref().map(absolute).transpose()?.map(|path| (key, path)));
        }
        entries.extend(self.jump_host_key.map(|key| ("jump.host_keys", vec![key].into())));
        for (key, text) in [
            ("password_method", self.password_method),
            ("proxy", self.proxy),
            ("role", self.role),
            ("acl", self.acl),
            ("encryption", self.encryption),
            ("kms_key", self.kms_key),
        ] {
            entries.extend(text.map(|text| (key, text.into())));
        }
        entries.extend((!self.old_algorithms.is_empty()).then(|| ("old_algorithms", self.old_algorithms.into())));
        entries.extend(self.no_fsync.then(|| ("fsync", false.into())));
        entries.extend(self.checksum.then(|| ("checksum", true.into())));
        Ok(entries)
    }
}

/// A path that means the same wherever the host is started.
pub(super) fn absolute(path: &Path) -> anyhow::Result<Value> {
    let path = std::path::absolute(path)?;
    Ok(path.to_str().with_context(|| format!("the path {} is not UTF-8", path.display()))?.into())
}
