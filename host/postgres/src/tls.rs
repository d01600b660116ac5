//! `sslmode` and the certificates, by the rules of libpq, except that TLS is verified by default beyond loopback.

use std::sync::LazyLock;

use sqlx::postgres::{PgConnectOptions, PgSslMode};

use crate::parameters::{AddressError, LOGIN, Parameters};

/// The authorities that this machine trusts, or those of `SSL_CERT_FILE`, as PEM.
pub(crate) static SYSTEM_ROOTS: LazyLock<String> = LazyLock::new(|| {
    let found = rustls_native_certs::load_native_certs();
    for error in found.errors {
        tracing::warn!(%error, "some of this machine's CA certificates cannot be read");
    }
    let pem = |der: &[u8]| {
        format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", data_encoding::BASE64.encode(der))
    };
    found.certs.iter().map(|der| pem(der)).collect()
});

#[derive(Default)]
pub(crate) struct Files {
    pub root: Option<String>,
    /// A certificate and its key.
    pub own: Option<(String, String)>,
}

/// Applies the TLS parameters. Returns the options and the certificate files that they use.
pub(crate) fn apply(
    mut options: PgConnectOptions,
    parameters: &Parameters,
    login: Option<&str>,
) -> Result<(PgConnectOptions, Files), AddressError> {
    let root = parameters.get("sslrootcert").map(str::to_owned).or_else(|| in_home("root.crt"));
    let system = root.as_deref() == Some("system");
    let is_socket = options.get_socket().is_some() || options.get_host().starts_with('/');
    let is_local = is_socket || waybill_tls::is_loopback(options.get_host());
    let mode = match parameters
        .get("sslmode")
        .unwrap_or(if system || !is_local { "verify-full" } else { "prefer" })
        .to_lowercase()
        .as_str()
    {
        "verify-full" if parameters.get("hostaddr").is_some() => {
            return Err(AddressError::parameter(
                "hostaddr",
                "is not supported with sslmode=verify-full, which is the default beyond loopback; use the host's name \
                 alone, or choose another sslmode",
            ));
        }
        "verify-full" => PgSslMode::VerifyFull,
        _ if system => {
            return Err(AddressError::parameter("sslrootcert", "can be `system` only with sslmode=verify-full"));
        }
        "verify-ca" | "require" if root.is_some() => PgSslMode::VerifyCa,
        "verify-ca" => return Err(AddressError::parameter("sslrootcert", "is needed for sslmode=verify-ca")),
        "require" => PgSslMode::Require,
        "allow" | "prefer" if parameters.get("sslrootcert").is_some() => {
            return Err(AddressError::parameter(
                "sslrootcert",
                "protects nothing unless TLS is required; add sslmode=verify-full",
            ));
        }
        "allow" | "prefer" => PgSslMode::Prefer,
        "disable" => PgSslMode::Disable,
        _ => {
            return Err(AddressError::parameter(
                "sslmode",
                "must be disable, allow, prefer, require, verify-ca or verify-full",
            ));
        }
    };
    let mut files = Files::default();
    if matches!(mode, PgSslMode::Disable) || is_socket {
        return Ok((options.ssl_mode(PgSslMode::Disable), files));
    }
    if matches!(mode, PgSslMode::VerifyCa | PgSslMode::VerifyFull) {
        options = match root.filter(|_| !system) {
            Some(root) => {
                files.root = Some(root.clone());
                options.ssl_root_cert(readable("sslrootcert", root)?)
            }
            None => options.ssl_root_cert_from_pem(SYSTEM_ROOTS.clone().into_bytes()),
        };
    }
    let own = |name, default| {
        let path = parameters
            .get(name)
            .map(|path| path.replace(LOGIN, login.unwrap_or(options.get_username())))
            .or_else(|| in_home(default));
        path.map(|path| readable(name, path)).transpose()
    };
    if let Some(certificate) = own("sslcert", "postgresql.crt")? {
        let key = own("sslkey", "postgresql.key")?
            .ok_or_else(|| AddressError::parameter("sslkey", "is required with sslcert"))?;
        options = options.ssl_client_cert(&certificate).ssl_client_key(&key);
        files.own = Some((certificate, key));
    }
    Ok((options.ssl_mode(mode), files))
}

/// The path of a default file in `~/.postgresql`, if it exists.
fn in_home(name: &str) -> Option<String> {
    let path = std::env::home_dir()?.join(".postgresql").join(name);
    path.exists().then(|| path.display().to_string())
}

fn readable(parameter: &str, path: String) -> Result<String, AddressError> {
    match std::fs::File::open(&path) {
        Ok(_) => Ok(path),
        Err(error) => Err(AddressError::UnreadableFile { name: parameter.to_owned(), error }),
    }
}
