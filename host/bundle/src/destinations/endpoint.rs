//! Reads a destination's endpoint: an SFTP server, a directory on this machine, or an object store.

use std::path::Path;

use serde::Serialize;
use waybill_remote::{DirectoryEndpoint, Endpoint, ObjectsEndpoint, SftpEndpoint};
use waybill_rules::job::names::check_name;

use crate::destinations::ssh_account;
use crate::destinations::written::{Position, WrittenDestination};
use crate::document::DocumentError;

/// The kinds of endpoint, each named after the key that selects it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Host,
    Path,
    Bucket,
}

impl Kind {
    const fn key(self) -> &'static str {
        match self {
            Self::Host => "host",
            Self::Path => "path",
            Self::Bucket => "bucket",
        }
    }

    const fn in_words(self) -> &'static str {
        match self {
            Self::Host => "an SFTP server",
            Self::Path => "a directory on this machine",
            Self::Bucket => "an object store",
        }
    }
}

/// Reads and checks the endpoint. Relative paths of secrets start at the bundle's directory.
pub(crate) fn endpoint(
    written: &WrittenDestination,
    at: &Position<'_>,
    bundle: &Path,
) -> Result<Endpoint, DocumentError> {
    let chosen = [
        (Kind::Host, written.host.is_some()),
        (Kind::Path, written.path.is_some()),
        (Kind::Bucket, written.bucket.is_some()),
    ];
    let mut chosen = chosen.into_iter().filter(|(_, given)| *given).map(|(kind, _)| kind);
    let kind = match (chosen.next(), chosen.next()) {
        (Some(kind), None) => kind,
        (None, _) => {
            return Err(at.fault(
                &[],
                "`host` is missing: set `host` for an SFTP server, `path` for a directory on this machine, or `bucket` for an object store",
            ));
        }
        (Some(first), Some(second)) => {
            let (first, second) = (first.key(), second.key());
            let what = format!("there are two places to deliver to: keep either `{first}` or `{second}`");
            return Err(at.fault(&[second], what));
        }
    };
    refuse_foreign_keys(written, kind, at)?;
    match kind {
        Kind::Host => {
            let (account, _) = ssh_account::read(&written.account(), at, bundle)?;
            Ok(Endpoint::Sftp(SftpEndpoint {
                directory: ssh_account::text(at, "directory", written.directory.as_ref())?,
                ..account
            }))
        }
        Kind::Path => directory(written, at).map(Endpoint::Directory),
        Kind::Bucket => objects(written, at, bundle).map(Endpoint::Objects),
    }
}

/// Refuses keys that belong to another kind of endpoint, because ignoring them would hide a mistake.
fn refuse_foreign_keys(written: &WrittenDestination, kind: Kind, at: &Position<'_>) -> Result<(), DocumentError> {
    for (key, of, given) in [
        ("port", Kind::Host, written.port.is_some()),
        ("user", Kind::Host, written.user.is_some()),
        ("directory", Kind::Host, written.directory.is_some()),
        ("host_keys", Kind::Host, written.host_keys.is_some()),
        ("key_file", Kind::Host, written.key_file.is_some()),
        ("key_env", Kind::Host, written.key_env.is_some()),
        ("next_key_file", Kind::Host, written.next_key_file.is_some()),
        ("next_key_env", Kind::Host, written.next_key_env.is_some()),
        ("password_file", Kind::Host, written.password_file.is_some()),
        ("password_env", Kind::Host, written.password_env.is_some()),
        ("passphrase_file", Kind::Host, written.passphrase_file.is_some()),
        ("passphrase_env", Kind::Host, written.passphrase_env.is_some()),
        ("certificate_file", Kind::Host, written.certificate_file.is_some()),
        ("known_hosts_file", Kind::Host, written.known_hosts_file.is_some()),
        ("old_algorithms", Kind::Host, written.old_algorithms.is_some()),
        ("password_method", Kind::Host, written.password_method.is_some()),
        ("fsync", Kind::Host, written.fsync.is_some()),
        ("jump", Kind::Host, written.jump.is_some()),
        ("marker", Kind::Path, written.marker.is_some()),
        ("region", Kind::Bucket, written.region.is_some()),
        ("store", Kind::Bucket, written.store.is_some()),
        ("prefix", Kind::Bucket, written.prefix.is_some()),
        ("access_key_file", Kind::Bucket, written.access_key_file.is_some()),
        ("access_key_env", Kind::Bucket, written.access_key_env.is_some()),
        ("secret_key_file", Kind::Bucket, written.secret_key_file.is_some()),
        ("secret_key_env", Kind::Bucket, written.secret_key_env.is_some()),
        ("role", Kind::Bucket, written.role.is_some()),
        ("session_token_file", Kind::Bucket, written.session_token_file.is_some()),
        ("session_token_env", Kind::Bucket, written.session_token_env.is_some()),
        ("checksum", Kind::Bucket, written.checksum.is_some()),
        ("acl", Kind::Bucket, written.acl.is_some()),
        ("encryption", Kind::Bucket, written.encryption.is_some()),
        ("kms_key", Kind::Bucket, written.kms_key.is_some()),
        ("content_type", Kind::Bucket, written.content_type.is_some()),
        ("ca_file", Kind::Bucket, written.ca_file.is_some()),
    ] {
        if given && of != kind {
            let what = format!(
                "`{key}` is for {}, but `{}` makes this {}; remove it",
                of.in_words(),
                kind.key(),
                kind.in_words()
            );
            return Err(at.fault(&[key], what));
        }
    }
    Ok(())
}

fn directory(written: &WrittenDestination, at: &Position<'_>) -> Result<DirectoryEndpoint, DocumentError> {
    let path = written.path.clone().unwrap_or_default();
    if !path.is_absolute() {
        return Err(at.fault(
            &["path"],
            "`path` must be absolute, and lead to the same directory on every host that serves this destination",
        ));
    }
    if written.marker.as_ref().is_some_and(|marker| check_name(marker).is_err()) {
        return Err(at.fault(&["marker"], "`marker` must be the name of a file in the directory"));
    }
    Ok(DirectoryEndpoint { path, marker: written.marker.clone() })
}

fn objects(written: &WrittenDestination, at: &Position<'_>, bundle: &Path) -> Result<ObjectsEndpoint, DocumentError> {
    let plain = |text: &str| {
        !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_'))
    };
    let keys = written.bucket_keys();
    if !plain(keys.bucket) || keys.bucket.len() > 63 {
        return Err(at.fault(&["bucket"], "`bucket` must be just the bucket's name: letters, digits, `.`, `-` and `_`"));
    }
    if keys.region.is_some_and(|region| !plain(region)) {
        return Err(at.fault(&["region"], "`region` must be the name of a region, such as eu-central-1"));
    }
    if !keys.prefix.is_empty() && check_name(keys.prefix).is_err() {
        return Err(at.fault(&["prefix"], "`prefix` must be a folder within the bucket, without a `/` before it"));
    }
    keys.endpoint(bundle).map_err(|fault| at.locate(fault))
}

/// The endpoint's part of the digests. Secrets and the CA file are left out, so that rotating them changes no digest.
#[derive(Serialize)]
#[serde(untagged)]
pub(crate) enum Digested<'a> {
    Sftp { host: &'a str, port: u16, user: &'a str, directory: &'a str, host_keys: &'a [String] },
    Directory { path: &'a Path, marker: Option<&'a str> },
    Objects { store: String, region: &'a str, bucket: &'a str, prefix: &'a str },
}

impl<'a> Digested<'a> {
    pub(crate) fn of(endpoint: &'a Endpoint) -> Self {
        match endpoint {
            Endpoint::Sftp(SftpEndpoint { host, port, user, directory, host_keys, secret: _ }) => {
                Self::Sftp { host, port: *port, user, directory, host_keys }
            }
            Endpoint::Directory(DirectoryEndpoint { path, marker }) => {
                Self::Directory { path, marker: marker.as_deref() }
            }
            Endpoint::Objects(ObjectsEndpoint {
                address,
                region,
                bucket,
                prefix,
                access_key: _,
                secret_key: _,
                ca_file: _,
            }) => Self::Objects { store: address.to_string(), region, bucket, prefix },
        }
    }
}
