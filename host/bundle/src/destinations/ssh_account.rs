//! Reads and checks an account on an SSH server.

use std::path::{Path, PathBuf};

use waybill_remote::sftp::host_key_fault;
use waybill_remote::{OLD_ALGORITHMS, SecretRef, SftpEndpoint, SshOptions};

use crate::destinations::written::Position;
use crate::destinations::written::WrittenAccount;
use crate::document::DocumentError;

const SSH_PORT: u16 = 22;

/// The returned endpoint's directory is the login's home directory.
pub(crate) fn read(
    written: &WrittenAccount,
    at: &Position<'_>,
    bundle: &Path,
) -> Result<(SftpEndpoint, SshOptions), DocumentError> {
    let host = text(at, "host", written.host.as_ref())?;
    if let Some(what) = host_fault(&host) {
        return Err(at.fault(&["host"], format!("`host` has {what}")));
    }
    let user = text(at, "user", written.user.as_ref())?;
    if written.port == Some(0) {
        return Err(at.fault(&["port"], "0 is not a valid port; SSH uses 22"));
    }
    let (secret, options) = login(written, at, bundle)?;
    let host_keys = written.host_keys.clone().unwrap_or_default();
    if options.known_hosts.is_none() && host_keys.iter().all(|key| key.trim().is_empty()) {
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
    Ok((
        SftpEndpoint {
            host,
            port: written.port.unwrap_or(SSH_PORT),
            user,
            directory: ".".to_owned(),
            host_keys,
            secret,
        },
        options,
    ))
}

/// Says what `host` contains besides the server's name, as a pasted address often does.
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

pub(crate) fn text(at: &Position<'_>, key: &str, value: Option<&String>) -> Result<String, DocumentError> {
    let hint = if key == "directory" { " (`.` is the login's home directory)" } else { "" };
    match value {
        None => Err(at.fault(&[], format!("`{key}` is missing; add it{hint}"))),
        Some(value) if value.trim().is_empty() => Err(at.fault(&[key], format!("`{key}` is empty; set it{hint}"))),
        Some(value) if value.contains(char::is_control) => Err(at.fault(
            &[key],
            format!("`{key}` has a control character; if you meant a backslash, put the value between single quotes"),
        )),
        Some(value) => Ok(value.clone()),
    }
}

fn login(written: &WrittenAccount, at: &Position<'_>, bundle: &Path) -> Result<(SecretRef, SshOptions), DocumentError> {
    let path = |file: &Option<PathBuf>| file.as_ref().map(|file| bundle.join(file));
    let key = at.secret(
        "key",
        path(&written.key_file).map(SecretRef::KeyFile),
        written.key_env.clone().map(SecretRef::KeyEnv),
    )?;
    let mut options = SshOptions {
        next_key: at.secret(
            "next_key",
            path(&written.next_key_file).map(SecretRef::KeyFile),
            written.next_key_env.clone().map(SecretRef::KeyEnv),
        )?,
        password: at.password("password", written.password_file.as_deref(), written.password_env.as_deref(), bundle)?,
        passphrase: at.password(
            "passphrase",
            written.passphrase_file.as_deref(),
            written.passphrase_env.as_deref(),
            bundle,
        )?,
        certificate: path(&written.certificate_file),
        known_hosts: path(&written.known_hosts_file),
        old_algorithms: written.old_algorithms.clone().unwrap_or_default(),
    };
    if key.is_none() && (options.passphrase.is_some() || options.certificate.is_some()) {
        return Err(at.fault(&["user"], "a passphrase or a certificate needs its key: set key_file or key_env"));
    }
    if key.is_none() && options.next_key.is_some() {
        return Err(at.fault(&["user"], "a next key follows a current one: set key_file or key_env too"));
    }
    if written.password_method.is_some() && options.password.is_none() {
        return Err(
            at.fault(&["password_method"], "`password_method` needs a password: set password_file or password_env")
        );
    }
    if options.old_algorithms.iter().any(|name| !OLD_ALGORITHMS.contains(&name.as_str())) {
        return Err(
            at.fault(&["old_algorithms"], format!("`old_algorithms` can name only {}", OLD_ALGORITHMS.join(", ")))
        );
    }
    let missing =
        || at.fault(&["user"], "there is no way to log in: set one of key_file, key_env, password_file, password_env");
    Ok((key.or_else(|| options.password.take()).ok_or_else(missing)?, options))
}
