//! Parses a PostgreSQL URL.

use std::time::Duration;

use sqlx::postgres::PgConnectOptions;
use url::Url;

use crate::parameters::{AddressError, Parameters};
use crate::tls::{self, Files};

pub struct Address {
    pub options: PgConnectOptions,
    pub connect_timeout: Option<Duration>,
    pub(crate) files: Files,
}

impl Address {
    /// The certificate files that it uses.
    pub fn certificates(self) -> impl Iterator<Item = String> {
        self.files.root.into_iter().chain(self.files.own.map(|(certificate, _)| certificate))
    }
}

/// Reads a URL. `login` takes the place of its user, and of `{login}` in `sslcert` and `sslkey`.
pub fn parse(text: &str, login: Option<&str>) -> Result<Address, AddressError> {
    let (base, query) = text.trim().split_once('?').unwrap_or((text.trim(), ""));
    let mut parameters = Parameters::read(query)?;
    let mut url = base_url(base, &mut parameters)?;
    if let Some(login) = login {
        // This must happen before sqlx consults the password file.
        parameters.set("user", login);
    }
    parameters.refuse_unsupported()?;
    for name in [
        "host",
        "hostaddr",
        "port",
        "dbname",
        "user",
        "password",
        "application_name",
        "options",
        "statement-cache-capacity",
    ] {
        url.query_pairs_mut().extend_pairs(parameters.get(name).map(|value| (name, value)));
    }
    url.query_pairs_mut().extend_pairs(parameters.settings());
    let options: PgConnectOptions = url.as_str().parse().map_err(|_| AddressError::Form)?;
    let seconds = parameters.get("connect_timeout").map(str::parse::<u32>).transpose();
    let seconds = seconds.map_err(|_| AddressError::parameter("connect_timeout", "must be a number of seconds"))?;
    let (options, files) = tls::apply(options, &parameters)?;
    let connect_timeout = seconds.filter(|seconds| *seconds > 0).map(|seconds| Duration::from_secs(seconds.into()));
    Ok(Address { options, connect_timeout, files })
}

/// Where the database is, without user and password.
pub fn place(options: &PgConnectOptions) -> String {
    let host = options.get_socket().map_or(options.get_host().into(), |socket| socket.display().to_string());
    format!("{host}:{}/{}", options.get_port(), options.get_database().unwrap_or_default())
}

/// True if the connection failed because of a certificate or missing TLS, which a retry does not fix.
pub fn is_tls_failure(error: &sqlx::Error) -> bool {
    match error {
        sqlx::Error::Tls(_) => true,
        sqlx::Error::Io(error) => error.kind() == std::io::ErrorKind::InvalidData,
        _ => false,
    }
}

/// Reduces the URL to its host. The rest moves to the parameters, because psql allows a user without a host.
fn base_url(base: &str, parameters: &mut Parameters) -> Result<Url, AddressError> {
    let rest = base.strip_prefix("postgres://").or(base.strip_prefix("postgresql://")).ok_or(AddressError::Form)?;
    let (authority, database) = rest.split_once('/').unwrap_or((rest, ""));
    let (login, host) = authority.rsplit_once('@').unwrap_or(("", authority));
    if host.contains(',') || parameters.get("host").is_some_and(|host| host.contains(',')) {
        return Err(AddressError::parameter("host", "names several servers; use one name that leads to the primary"));
    }
    let (user, password) = login.split_once(':').unwrap_or((login, ""));
    parameters.set_default("user", user)?;
    parameters.set_default("password", password)?;
    parameters.set_default("dbname", database)?;
    Url::parse(&format!("postgres://{host}/")).map_err(|_| AddressError::Form)
}
