//! The keys of a destination that say how its server is reached.

use std::path::Path;

use waybill_remote::{Access, BucketOptions, PasswordMethods, Proxy};

use crate::destinations::ssh_account;
use crate::destinations::written::{Position, WrittenDestination};
use crate::document::DocumentError;

pub(crate) fn password_methods(written: &WrittenDestination) -> PasswordMethods {
    PasswordMethods {
        server: written.password_method,
        jump: written.jump.as_ref().and_then(|jump| jump.password_method),
    }
}

pub(crate) fn access(written: &WrittenDestination, at: &Position<'_>, bundle: &Path) -> Result<Access, DocumentError> {
    let in_jump = Position { document: at.document, index: at.index.clone(), table: Some("jump") };
    let account = written.host.as_ref().map(|_| ssh_account::read(&written.account(), at, bundle)).transpose()?;
    Ok(Access {
        proxy: proxy(written, at, bundle)?,
        jump: written.jump.as_ref().map(|jump| ssh_account::read(jump, &in_jump, bundle)).transpose()?,
        ssh: account.map(|(_, options)| options).unwrap_or_default(),
        without_fsync: written.fsync == Some(false),
        bucket: bucket(written, at, bundle)?,
    })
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

fn proxy(written: &WrittenDestination, at: &Position<'_>, bundle: &Path) -> Result<Option<Proxy>, DocumentError> {
    let fault = |what| at.fault(&["proxy"], format!("`proxy` {what}"));
    let password = at.password(
        "proxy_password",
        written.proxy_password_file.as_deref(),
        written.proxy_password_env.as_deref(),
        bundle,
    )?;
    match (written.proxy.as_deref().map(parse_proxy).transpose().map_err(fault)?, password) {
        (None, None) => Ok(None),
        _ if written.path.is_some() => Err(fault("is not for a directory on this machine")),
        (Some((proxy, user)), password) if user.is_some() == password.is_some() => {
            Ok(Some(Proxy { login: user.zip(password), ..proxy }))
        }
        _ => Err(fault("needs both or neither: a user in its address, and proxy_password_file or proxy_password_env")),
    }
}

fn bucket(written: &WrittenDestination, at: &Position<'_>, bundle: &Path) -> Result<BucketOptions, DocumentError> {
    const ACLS: &[&str] = &["bucket-owner-full-control", "bucket-owner-read", "private"];
    let encryption = written.encryption.clone().or(written.kms_key.as_ref().map(|_| "aws:kms".to_owned()));
    let mut headers = Vec::new();
    for (key, header, value, choices) in [
        ("acl", "x-amz-acl", &written.acl, ACLS),
        ("encryption", "x-amz-server-side-encryption", &encryption, &["AES256", "aws:kms", "aws:kms:dsse"]),
        ("kms_key", "x-amz-server-side-encryption-aws-kms-key-id", &written.kms_key, &[]),
        ("content_type", "content-type", &written.content_type, &[]),
    ] {
        let Some(value) = value else { continue };
        if !choices.is_empty() && !choices.contains(&value.as_str()) {
            return Err(at.fault(&[key], format!("`{key}` must be one of {}", choices.join(", "))));
        }
        if !value.is_ascii() || value.contains(char::is_control) {
            return Err(at.fault(&[key], format!("`{key}` must be one line of ASCII")));
        }
        headers.push((header, value.clone()));
    }
    let session_token = at.password(
        "session_token",
        written.session_token_file.as_deref(),
        written.session_token_env.as_deref(),
        bundle,
    )?;
    if session_token.is_some() && written.role.is_some() {
        return Err(at.fault(&["role"], "keep either `role` or the session token"));
    }
    Ok(BucketOptions {
        role: written.role,
        session_token,
        checksum: written.checksum.unwrap_or(written.store.is_none()),
        headers,
    })
}
