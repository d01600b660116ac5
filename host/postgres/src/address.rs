//! Parses a PostgreSQL URL.

use std::time::Duration;

use sqlx::postgres::{PgConnectOptions, PgSslMode};
use tokio_postgres::config::ChannelBinding;
use url::Url;

use crate::parameters::{AddressError, LOGIN, Parameters};
use crate::target::Target;
use crate::tls::{self, Files};

pub struct Address {
    /// At least one, in the order in which they are tried.
    pub servers: Vec<Server>,
    pub target: Target,
    /// For each server.
    pub connect_timeout: Option<Duration>,
}

/// One of an address's servers.
pub struct Server {
    pub options: PgConnectOptions,
    pub(crate) files: Files,
    pub(crate) channel_binding: ChannelBinding,
}

impl Server {
    /// The files of its certificates and of its private key.
    pub fn tls_files(&self) -> impl Iterator<Item = &String> {
        self.files.root.iter().chain(self.files.own.iter().flat_map(|(certificate, key)| [certificate, key]))
    }
}

impl Address {
    /// The certificate files that it uses.
    pub fn certificates(self) -> impl Iterator<Item = String> {
        let files = self.servers.into_iter().map(|server| server.files);
        files.flat_map(|files| files.root.into_iter().chain(files.own.map(|(certificate, _)| certificate)))
    }

    /// Where its servers are, without user and password.
    pub fn place(&self) -> String {
        self.servers.iter().map(|server| place(&server.options)).collect::<Vec<_>>().join(", ")
    }

    /// True if it has `channel_binding=require`.
    pub fn requires_channel_binding(&self) -> bool {
        self.servers.iter().any(|server| server.channel_binding == ChannelBinding::Require)
    }
}

/// Reads the URL of Waybill's own database. `login` is a database role. It replaces the URL's user, or only `{login}` if
/// the user contains that, and `{login}` in `sslcert` and `sslkey`.
///
/// sqlx does not support channel binding. So `channel_binding=require` makes it verify the server's certificate and name,
/// which is the other way to prevent a man-in-the-middle attack.
pub fn parse(text: &str, login: Option<&str>) -> Result<Address, AddressError> {
    let (hosts, mut parameters) = split(text)?;
    if let Some(login) = login {
        let pattern = parameters.get("user").filter(|user| user.contains(LOGIN)).unwrap_or(LOGIN);
        let user = pattern.replace(LOGIN, login);
        // This must happen before sqlx consults the password file.
        parameters.set("user", &user);
    }
    let mode = parameters.get("sslmode").unwrap_or("prefer").to_lowercase();
    if channel_binding(&parameters)? == ChannelBinding::Require
        && ["allow", "prefer", "require", "verify-ca"].contains(&mode.as_str())
    {
        parameters.set("sslmode", "verify-full");
    }
    let address = read(hosts, &parameters, login)?;
    match address.target {
        Target::Any | Target::ReadWrite | Target::Primary => Ok(address),
        Target::ReadOnly | Target::Standby | Target::PreferStandby => Err(AddressError::parameter(
            "target_session_attrs",
            "must be any, read-write or primary, because Waybill writes to this database",
        )),
    }
}

/// Reads the URL of a database that queries read.
pub fn parse_source(text: &str) -> Result<Address, AddressError> {
    let (hosts, parameters) = split(text)?;
    let mut address = read(hosts, &parameters, None)?;
    // psql takes any server. After a switchover that would be a standby, which may still lack the last rows of a period.
    if address.servers.len() > 1 && parameters.get("target_session_attrs").is_none() {
        address.target = Target::Primary;
    }
    Ok(address)
}

/// Where one server's database is, without user and password.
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

/// Reduces the URL to its hosts. The rest moves to the parameters, because psql allows a user without a host.
fn split(text: &str) -> Result<(&str, Parameters), AddressError> {
    let (base, query) = text.trim().split_once('?').unwrap_or((text.trim(), ""));
    let mut parameters = Parameters::read(query)?;
    let rest = base.strip_prefix("postgres://").or(base.strip_prefix("postgresql://")).ok_or(AddressError::Form)?;
    let (authority, database) = rest.split_once('/').unwrap_or((rest, ""));
    let (login, hosts) = authority.rsplit_once('@').unwrap_or(("", authority));
    let (user, password) = login.split_once(':').unwrap_or((login, ""));
    parameters.set_default("user", user)?;
    parameters.set_default("password", password)?;
    parameters.set_default("dbname", database)?;
    if hosts.is_empty() && parameters.get("host").is_none() {
        #[expect(clippy::disallowed_methods, reason = "this variable is PostgreSQL's, and part of an address")]
        let address = std::env::var("PGHOSTADDR").unwrap_or_default();
        parameters.set_default("hostaddr", &address)?;
    }
    Ok((hosts, parameters))
}

fn read(hosts: &str, parameters: &Parameters, login: Option<&str>) -> Result<Address, AddressError> {
    parameters.refuse_unsupported()?;
    let seconds = parameters.get("connect_timeout").map(str::parse::<u32>).transpose();
    let seconds = seconds.map_err(|_| AddressError::parameter("connect_timeout", "must be a number of seconds"))?;
    let connect_timeout = seconds.filter(|seconds| *seconds > 0).map(|seconds| Duration::from_secs(seconds.into()));
    let servers = urls(hosts, parameters)?.into_iter().map(|url| server(url, parameters, login));
    Ok(Address { servers: servers.collect::<Result<_, _>>()?, target: Target::of(parameters)?, connect_timeout })
}

/// A URL for each server, with only its host and port. The parameters `host`, `hostaddr` and `port` may be lists too.
fn urls(hosts: &str, parameters: &Parameters) -> Result<Vec<Url>, AddressError> {
    let count = parameters.get("host").or(parameters.get("hostaddr")).unwrap_or(hosts).split(',').count();
    let unequal = |name: &str| AddressError::parameter(name, "must have one entry for each server");
    if ![1, count].contains(&hosts.split(',').count()) {
        return Err(unequal(if parameters.get("host").is_some() { "host" } else { "hostaddr" }));
    }
    let urls = hosts.split(',').cycle().take(count).map(|host| Url::parse(&format!("postgres://{host}/")));
    let mut urls = urls.collect::<Result<Vec<_>, _>>().map_err(|_| AddressError::Form)?;
    for name in ["host", "hostaddr", "port"] {
        let Some(list) = parameters.get(name) else { continue };
        let is_one_for_all = name == "port" && !list.contains(',');
        if list.split(',').count() != count && !is_one_for_all {
            return Err(unequal(name));
        }
        for (url, entry) in urls.iter_mut().zip(list.split(',').cycle()).filter(|(_, entry)| !entry.is_empty()) {
            url.query_pairs_mut().append_pair(name, entry);
            // sqlx does not tell its `hostaddr`, and the connections of queries must go to the same server.
            if name == "hostaddr" {
                url.query_pairs_mut().append_pair("host", entry);
            }
        }
    }
    Ok(urls)
}

fn server(mut url: Url, parameters: &Parameters, login: Option<&str>) -> Result<Server, AddressError> {
    for name in ["dbname", "user", "password", "application_name", "options", "statement-cache-capacity"] {
        url.query_pairs_mut().extend_pairs(parameters.get(name).map(|value| (name, value)));
    }
    url.query_pairs_mut().extend_pairs(parameters.settings());
    let options: PgConnectOptions = url.as_str().parse().map_err(|_| AddressError::Form)?;
    let (options, files) = tls::apply(options, parameters, login)?;
    let channel_binding = channel_binding(parameters)?;
    if channel_binding == ChannelBinding::Require && matches!(options.get_ssl_mode(), PgSslMode::Disable) {
        return Err(AddressError::parameter("channel_binding", "needs TLS, so neither sslmode=disable nor a socket"));
    }
    Ok(Server { options, files, channel_binding })
}

fn channel_binding(parameters: &Parameters) -> Result<ChannelBinding, AddressError> {
    match parameters.get("channel_binding").unwrap_or("disable").to_lowercase().as_str() {
        "disable" => Ok(ChannelBinding::Disable),
        "prefer" => Ok(ChannelBinding::Prefer),
        "require" => Ok(ChannelBinding::Require),
        _ => Err(AddressError::parameter("channel_binding", "must be disable, prefer or require")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn servers_are_listed_in_each_way_that_psql_knows() {
        for (url, place) in [
            ("postgres://a:1,b:2,[::1]:3/x", "a:1/x, b:2/x, [::1]:3/x"),
            ("postgres:///x?host=a,b&port=1", "a:1/x, b:1/x"),
            ("postgres:///x?host=a,/run&port=1,2", "a:1/x, /run:2/x"),
            ("postgres://a,b/x?hostaddr=127.0.0.1,127.0.0.2&port=1", "127.0.0.1:1/x, 127.0.0.2:1/x"),
        ] {
            assert_eq!(parse(url, None).unwrap().place(), place);
        }
        let error = parse("postgres://a,b/x?port=1,2,3", None).err().unwrap();
        assert_eq!(error.to_string(), "its parameter `port` must have one entry for each server");
    }

    #[test]
    fn tls_is_verified_beyond_loopback_unless_the_address_names_a_mode() {
        for (url, modes) in [
            ("postgres://db.example/x", "VerifyFull"),
            ("postgres://192.0.2.1,localhost,127.0.0.2,[::1]/x", "VerifyFull Prefer Prefer Prefer"),
            ("postgres:///x?host=/run", "Disable"),
            ("postgres://db.example/x?sslmode=prefer", "Prefer"),
        ] {
            for address in [parse(url, None).unwrap(), parse_source(url).unwrap()] {
                let found: Vec<_> =
                    address.servers.iter().map(|one| format!("{:?}", one.options.get_ssl_mode())).collect();
                assert_eq!(found.join(" "), modes, "{url}");
            }
        }
    }

    #[test]
    fn a_database_role_replaces_the_user_unless_that_is_a_pattern() {
        for (written, sent) in
            [("boss", "waybill_api"), ("{login}.ref", "waybill_api.ref"), ("%7Blogin%7D%40db", "waybill_api@db")]
        {
            let address = parse(&format!("postgres://{written}@a/x"), Some("waybill_api")).unwrap();
            assert_eq!(address.servers[0].options.get_username(), sent);
        }
    }
}
