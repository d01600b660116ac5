//! Where a destination of `destinations.toml` lies: on an SFTP server, in a directory on this machine, or in an object store.

use std::path::{Path, PathBuf};

use serde::Serialize;
use waybill_remote::sftp::host_key_fault;
use waybill_remote::{DirectoryEndpoint, Endpoint, ObjectsEndpoint, SecretRef, SftpEndpoint, StoreAddress};
use waybill_rules::job::names::check_name;

use super::destination_entry::{At, WrittenDestination};
use super::document::DocumentError;

/// The kinds of places, by the key that chooses one.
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

const SSH_PORT: u16 = 22;
/// What a store that is not Amazon's calls the only region it has, unless it says otherwise.
const ONLY_REGION: &str = "us-east-1";

/// Reads and checks them. Relative paths of secrets start at the bundle's directory.
pub(super) fn endpoint(written: &WrittenDestination, at: &At<'_>, bundle: &Path) -> Result<Endpoint, DocumentError> {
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
        Kind::Host => sftp(written, at, bundle).map(Endpoint::Sftp),
        Kind::Path => directory(written, at).map(Endpoint::Directory),
        Kind::Bucket => objects(written, at, bundle).map(Endpoint::Objects),
    }
}

/// A key of another kind was meant for something: it is not passed over.
fn refuse_foreign_keys(written: &WrittenDestination, kind: Kind, at: &At<'_>) -> Result<(), DocumentError> {
    for (key, of, given) in [
        ("port", Kind::Host, written.port.is_some()),
        ("user", Kind::Host, written.user.is_some()),
        ("directory", Kind::Host, written.directory.is_some()),
        ("host_keys", Kind::Host, written.host_keys.is_some()),
        ("key_file", Kind::Host, written.key_file.is_some()),
        ("key_env", Kind::Host, written.key_env.is_some()),
        ("password_file", Kind::Host, written.password_file.is_some()),
        ("password_env", Kind::Host, written.password_env.is_some()),
        ("marker", Kind::Path, written.marker.is_some()),
        ("region", Kind::Bucket, written.region.is_some()),
        ("store", Kind::Bucket, written.store.is_some()),
        ("prefix", Kind::Bucket, written.prefix.is_some()),
        ("access_key_file", Kind::Bucket, written.access_key_file.is_some()),
        ("access_key_env", Kind::Bucket, written.access_key_env.is_some()),
        ("secret_key_file", Kind::Bucket, written.secret_key_file.is_some()),
        ("secret_key_env", Kind::Bucket, written.secret_key_env.is_some()),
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

fn sftp(written: &WrittenDestination, at: &At<'_>, bundle: &Path) -> Result<SftpEndpoint, DocumentError> {
    let text = |key: &str, value: &Option<String>| match value {
        None => Err(at.fault(&[], format!("`{key}` is missing; add it (`.` is the login's home directory)"))),
        Some(value) if value.trim().is_empty() => {
            Err(at.fault(&[key], format!("`{key}` is empty; set it (`.` is the login's home directory)")))
        }
        Some(value) if value.contains(char::is_control) => Err(at.fault(
            &[key],
            format!("`{key}` has a control character; if you meant a backslash, put the value between single quotes"),
        )),
        Some(value) => Ok(value.clone()),
    };
    let host = text("host", &written.host)?;
    if let Some(what) = host_fault(&host) {
        return Err(at.fault(&["host"], format!("`host` has {what}")));
    }
    let user = text("user", &written.user)?;
    let directory = text("directory", &written.directory)?;
    if written.port == Some(0) {
        return Err(at.fault(&["port"], "0 is not a valid port; SSH uses 22"));
    }
    let secret = secret(written, at, bundle)?;
    let host_keys = written.host_keys.clone().unwrap_or_default();
    if host_keys.iter().all(|key| key.trim().is_empty()) {
        return Err(at.fault(
            &["host_keys"],
            "without a host key, the partner's server cannot be verified; ask the partner for its key, or get it with ssh-keyscan and have the partner confirm it",
        ));
    }
    for (index, key) in host_keys.iter().enumerate() {
        if let Some(why) = host_key_fault(key) {
            let what = format!(
                "host key {} {why}; get it with `ssh-keyscan -p PORT HOST | ssh-keygen -lf -` and have the partner confirm it",
                index + 1
            );
            return Err(at.fault(&["host_keys", &index.to_string()], what));
        }
    }
    Ok(SftpEndpoint { host, port: written.port.unwrap_or(SSH_PORT), user, directory, host_keys, secret })
}

/// What a pasted address has beyond the server's name.
fn host_fault(host: &str) -> Option<String> {
    let what = match host {
        _ if host.contains("://") => "a scheme: keep the server's name alone, and set `port`, `user` and `directory`",
        _ if host.contains('@') => "an account: move it to `user`",
        _ if host.contains('/') => "a path: move it to `directory`",
        _ if host.matches(':').count() == 1 || host.contains("]:") => "a port: move it to `port`",
        _ if host.contains('[') => "brackets: write the address without them",
        _ if host.contains(' ') => "a blank: remove it",
        _ => return host.chars().find_map(waybill_rules::text::look_alike),
    };
    Some(what.to_owned())
}

fn directory(written: &WrittenDestination, at: &At<'_>) -> Result<DirectoryEndpoint, DocumentError> {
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

fn objects(written: &WrittenDestination, at: &At<'_>, bundle: &Path) -> Result<ObjectsEndpoint, DocumentError> {
    let plain = |text: &str| {
        !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_'))
    };
    let bucket = written.bucket.clone().unwrap_or_default();
    if !plain(&bucket) || bucket.len() > 63 {
        return Err(at.fault(&["bucket"], "`bucket` must be just the bucket's name: letters, digits, `.`, `-` and `_`"));
    }
    let region = match (&written.region, &written.store) {
        (Some(region), _) if plain(region) => region.clone(),
        (Some(_), _) => {
            return Err(at.fault(&["region"], "`region` must be the name of a region, such as eu-central-1"));
        }
        (None, Some(_)) => ONLY_REGION.to_owned(),
        (None, None) => {
            return Err(at.fault(
                &["bucket"],
                "`region` is missing: set the bucket's AWS region, or `store` for another provider",
            ));
        }
    };
    let address = match &written.store {
        None => StoreAddress::of_region(&region),
        Some(store) => StoreAddress::parse(store).map_err(|what| at.fault(&["store"], format!("`store` {what}")))?,
    };
    let prefix = written.prefix.as_deref().unwrap_or_default();
    let prefix = prefix.strip_suffix('/').unwrap_or(prefix).to_owned();
    if !prefix.is_empty() && check_name(&prefix).is_err() {
        return Err(at.fault(&["prefix"], "`prefix` must be a folder within the bucket, without a `/` before it"));
    }
    let key = |name: &str, file: &Option<PathBuf>, variable: &Option<String>| match (file, variable) {
        (Some(path), None) => Ok(SecretRef::StoreKeyFile(bundle.join(path))),
        (None, Some(variable)) => Ok(SecretRef::StoreKeyEnv(variable.clone())),
        (None, None) => {
            Err(at.fault(&["bucket"], format!("the {name} key is missing: set {name}_key_file or {name}_key_env")))
        }
        (Some(_), Some(_)) => Err(
            at.fault(&["bucket"], format!("there are two {name} keys: keep either {name}_key_file or {name}_key_env"))
        ),
    };
    let access_key = key("access", &written.access_key_file, &written.access_key_env)?;
    let secret_key = key("secret", &written.secret_key_file, &written.secret_key_env)?;
    if written.ca_file.is_some() && !address.secure {
        return Err(at.fault(&["ca_file"], "`ca_file` is only for a store with an `https://` address; remove it"));
    }
    let ca_file = written.ca_file.as_ref().map(|path| bundle.join(path));
    Ok(ObjectsEndpoint { address, region, bucket, prefix, access_key, secret_key, ca_file })
}

fn secret(written: &WrittenDestination, at: &At<'_>, bundle: &Path) -> Result<SecretRef, DocumentError> {
    let given = [
        written.key_file.as_ref().map(|path| SecretRef::KeyFile(bundle.join(path))),
        written.key_env.clone().map(SecretRef::KeyEnv),
        written.password_file.as_ref().map(|path| SecretRef::PasswordFile(bundle.join(path))),
        written.password_env.clone().map(SecretRef::PasswordEnv),
    ];
    let mut given = given.into_iter().flatten();
    match (given.next(), given.next()) {
        (Some(secret), None) => Ok(secret),
        (None, _) => Err(
            at.fault(&["user"], "there is no way to log in: set one of key_file, key_env, password_file, password_env")
        ),
        (Some(_), Some(_)) => Err(at.fault(
            &["user"],
            "there is more than one way to log in: keep one of key_file, key_env, password_file, password_env",
        )),
    }
}

/// What the settings digest covers. Secrets are references and stay out: a rotated key is not another destination, nor is a
/// store whose certificate another authority signs.
#[derive(Serialize)]
#[serde(untagged)]
pub(super) enum Digested<'a> {
    Sftp { host: &'a str, port: u16, user: &'a str, directory: &'a str, host_keys: &'a [String] },
    Directory { path: &'a Path, marker: Option<&'a str> },
    Objects { store: String, region: &'a str, bucket: &'a str, prefix: &'a str },
}

impl<'a> Digested<'a> {
    pub(super) fn of(endpoint: &'a Endpoint) -> Self {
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
