//! The address of a destination's server, its host keys, and where its credential comes from.

use std::fmt;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::account::store_address::StoreAddress;

/// The address of an SFTP server, a directory or a bucket, for callers that have no `destinations.toml`. It is part of
/// the released library API, so a new transport gets no variant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Endpoint {
    Sftp(SftpEndpoint),
    Directory(DirectoryEndpoint),
    Objects(ObjectsEndpoint),
}

/// A directory on an SFTP server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SftpEndpoint {
    pub host: String,
    pub port: u16,
    pub user: String,
    /// The directory that all names are relative to, as the server understands it. `.` is the account's home directory.
    pub directory: String,
    /// OpenSSH public keys or SHA256 fingerprints; the server must present one of them.
    pub host_keys: Vec<String>,
    pub secret: SecretRef,
}

/// A directory of the machine that a worker runs on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DirectoryEndpoint {
    /// Absolute. Every worker that serves the destination must see the same directory there.
    pub path: PathBuf,
    /// A file that must exist in the directory. If it is missing, the share is taken to be unmounted.
    pub marker: Option<String>,
}

/// A bucket of an object store, or the part of it below a prefix.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectsEndpoint {
    pub address: StoreAddress,
    pub region: String,
    pub bucket: String,
    /// The part of the bucket that all names are relative to, without a `/` at its end; empty for the whole bucket.
    pub prefix: String,
    pub access_key: SecretRef,
    pub secret_key: SecretRef,
    /// The certificates of the authorities that may sign the store's certificate, in place of those that this machine
    /// trusts.
    pub ca_file: Option<PathBuf>,
}

impl Endpoint {
    /// Identifies the server, for deciding whether two final names collide. All local directories count as one server,
    /// and each bucket as a server of its own.
    pub fn server(&self) -> String {
        match self {
            Self::Sftp(endpoint) => endpoint.server(),
            Self::Directory(_) => "file://".to_owned(),
            Self::Objects(endpoint) => endpoint.server(),
        }
    }
}

impl SftpEndpoint {
    pub(crate) fn server(&self) -> String {
        host_and_port(&self.host, self.port)
    }
}

/// `HOST:PORT`, with one spelling for an IP address that has many.
pub(crate) fn host_and_port(host: &str, port: u16) -> String {
    let address = host.parse::<std::net::IpAddr>();
    format!("{}:{port}", address.map_or_else(|_| host.to_owned(), |address| address.to_canonical().to_string()))
}

impl ObjectsEndpoint {
    pub(crate) fn server(&self) -> String {
        format!("{}/{}", self.address, self.bucket)
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Sftp(SftpEndpoint { host, port, user, directory, .. }) => {
                write!(f, "{user}@{host}:{port}, {directory}")
            }
            Self::Directory(DirectoryEndpoint { path, .. }) => write!(f, "{}", path.display()),
            Self::Objects(endpoint) => write!(f, "{}/{}", endpoint.server(), endpoint.prefix),
        }
    }
}

/// Where the credential is to be found when a connection is made.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SecretRef {
    KeyFile(PathBuf),
    KeyEnv(String),
    PasswordFile(PathBuf),
    PasswordEnv(String),
    /// One of an object store's two keys.
    StoreKeyFile(PathBuf),
    StoreKeyEnv(String),
}

impl SecretRef {
    /// The file's path, or the variable's name after a `$`.
    pub fn place(&self) -> String {
        match self {
            Self::KeyFile(path) | Self::PasswordFile(path) | Self::StoreKeyFile(path) => path.display().to_string(),
            Self::KeyEnv(name) | Self::PasswordEnv(name) | Self::StoreKeyEnv(name) => format!("${name}"),
        }
    }
}

impl fmt::Display for SecretRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::KeyFile(path) | Self::StoreKeyFile(path) => write!(f, "key in the file {}", path.display()),
            Self::KeyEnv(variable) | Self::StoreKeyEnv(variable) => {
                write!(f, "key in the environment variable {variable}")
            }
            Self::PasswordFile(path) => write!(f, "password in the file {}", path.display()),
            Self::PasswordEnv(variable) => write!(f, "password in the environment variable {variable}"),
        }
    }
}
