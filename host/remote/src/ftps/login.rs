//! Opens the control connection: connects, sets up TLS, logs in, and enters the destination's directory.
//!
//! Every step has a time limit, and every failure is a [`ConnectError`] that says what to fix. Nothing is written at the
//! partner's server.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};
use tokio::time::timeout;
use tokio_rustls::rustls;

use super::account::{FtpsAccount, FtpsServer};
use super::control::Control;
use super::reply::Reply;
use super::tls::{DEMANDS_CERTIFICATE, LoginTls, ONLY_TLS_1_2, Versions, tls_error};
use crate::error::ConnectError;
use crate::transport::dial::{ByteStream, DialError, dial, tcp, transient};
use crate::transport::limits::SessionLimits;
use crate::transport::readable::excerpt;
use crate::transport::server_facts::ServerFacts;

/// The products that a greeting may name. The rest of a greeting can change with every login, such as the time of day.
const PRODUCTS: [&str; 10] = [
    "vsFTPd",
    "ProFTPD",
    "Pure-FTPd",
    "pyftpdlib",
    "FileZilla Server",
    "Microsoft FTP Service",
    "Serv-U",
    "CrushFTP",
    "WS_FTP Server",
    "SFTPGo",
];

/// A control connection that is logged in.
pub(super) struct Connection {
    pub control: Control,
    pub tls: LoginTls,
    /// Where data connections go. It is the control connection's address, because a name can stand for several hosts.
    pub data_host: String,
    /// The configured directory as an absolute path, before the server has resolved it.
    pub configured_directory: String,
    pub facts: ServerFacts,
}

/// The certificate that a server shows.
#[derive(Debug)]
pub struct PresentedCertificate {
    pub fingerprint: String,
    /// It is pinned, or a trusted authority has signed it for this host.
    pub is_accepted: bool,
}

/// Fetches a server's certificate, so that a person can confirm it. No credential is sent.
pub async fn presented_certificate(
    server: &FtpsServer,
    limits: &SessionLimits,
) -> Result<PresentedCertificate, ConnectError> {
    let steps = Steps { server, limits };
    let (tls, secured) = steps.secure().await?;
    match (tls.presented(), secured) {
        (Some(fingerprint), Ok(_)) => Ok(PresentedCertificate { fingerprint, is_accepted: true }),
        (Some(fingerprint), Err(error)) if is_about_the_certificate(&error) => {
            Ok(PresentedCertificate { fingerprint, is_accepted: false })
        }
        (_, Err(error)) => Err(steps.handshake_failure(&tls, &error)),
        (None, Ok(_)) => Err(steps.protocol("it showed no certificate")),
    }
}

pub(super) async fn log_in(account: &FtpsAccount, limits: &SessionLimits) -> Result<Connection, ConnectError> {
    let password = account.password.read()?;
    if password.contains(char::is_control) {
        let why = "it has a line break or another control character; put only the password there".to_owned();
        return Err(ConnectError::SecretMissing { secret: account.password.clone(), why });
    }
    let steps = Steps { server: &account.server, limits };
    let (tls, secured) = steps.secure().await?;
    let Secured { mut control, data_host, greeting } =
        secured.map_err(|error| steps.handshake_failure(&tls, &error))?;
    let greeting = match greeting {
        Some(greeting) => greeting,
        None => steps.greeting(&mut control).await?,
    };
    steps.authenticate(&mut control, account, &password).await?;
    for (command, argument, need) in
        [("PBSZ", "0", "encrypted transfers"), ("PROT", "P", "encrypted transfers"), ("TYPE", "I", "binary transfers")]
    {
        let reply = steps.ask(&mut control, command, argument).await?;
        if reply.code != 200 {
            return Err(
                steps.refused(&reply, format!("it answered {command} with {reply}; have the partner allow {need}"))
            );
        }
    }
    let extensions = features(&steps.ask(&mut control, "FEAT", "").await?);
    if extensions.contains_key("UTF8") {
        // Servers that always use UTF-8 may refuse this.
        steps.ask(&mut control, "OPTS", "UTF8 ON").await?;
    }
    let (configured_directory, directory) = steps.enter(&mut control, &account.directory).await?;
    let facts = ServerFacts { banner: banner(&greeting), extensions, directory };
    Ok(Connection { control, tls, data_host, configured_directory, facts })
}

/// A control connection whose TLS is set up.
struct Secured {
    control: Control,
    data_host: String,
    /// With implicit TLS, the greeting is still to come.
    greeting: Option<Reply>,
}

struct Steps<'a> {
    server: &'a FtpsServer,
    limits: &'a SessionLimits,
}

impl Steps<'_> {
    /// Offers TLS 1.2, and then TLS 1.3 too if the server did not get as far as its certificate. The inner error is that
    /// of the handshake.
    async fn secure(&self) -> Result<(LoginTls, io::Result<Secured>), ConnectError> {
        let (tls, secured) = self.secure_with(ONLY_TLS_1_2).await?;
        if secured.is_ok() || tls.presented().is_some() {
            return Ok((tls, secured));
        }
        self.secure_with(rustls::ALL_VERSIONS).await
    }

    async fn secure_with(&self, versions: Versions) -> Result<(LoginTls, io::Result<Secured>), ConnectError> {
        let tls = LoginTls::new(self.server, versions).map_err(|why| self.protocol(why))?;
        let dialed = self.bounded("the connection", self.dial()).await?;
        let (mut stream, data_host) = dialed
            .map_err(|error| if error.is_permanent { self.protocol(error.why) } else { self.unreachable(error.why) })?;
        let mut greeting = None;
        if !self.server.implicit_tls {
            let mut plain = Control::new(stream);
            greeting = Some(self.greeting(&mut plain).await?);
            let reply = self.ask(&mut plain, "AUTH", "TLS").await?;
            if reply.code != 234 {
                let why = format!(
                    "it answered AUTH TLS with {reply}, and plain FTP is never used; have the partner turn on TLS, or correct `port` in destinations.toml"
                );
                return Err(self.refused(&reply, why));
            }
            stream = plain.into_stream().map_err(|error| self.protocol(error.to_string()))?;
        }
        let secured = self.bounded("TLS", tls.secure(stream)).await?;
        Ok((tls, secured.map(|stream| Secured { control: Control::new(stream), data_host, greeting })))
    }

    async fn dial(&self) -> Result<(Box<dyn ByteStream>, String), DialError> {
        let FtpsServer { host, port, proxy, .. } = self.server;
        if proxy.is_some() {
            return Ok((dial(host, *port, proxy.as_ref()).await?, host.clone()));
        }
        let socket = tcp(host, *port).await?;
        // This connection is silent during a long upload, and a firewall would forget it.
        let keepalive = TcpKeepalive::new().with_time(self.limits.keepalive.max(Duration::from_secs(1)));
        SockRef::from(&socket).set_tcp_keepalive(&keepalive).map_err(transient)?;
        let address = socket.peer_addr().map_err(transient)?.ip().to_string();
        Ok((Box::new(socket), address))
    }

    async fn greeting(&self, control: &mut Control) -> Result<Reply, ConnectError> {
        let what = if self.server.implicit_tls {
            "the greeting"
        } else {
            "the greeting; a server that begins with TLS needs `implicit_tls = true`"
        };
        match self.bounded(what, control.reply()).await? {
            Ok(reply) if reply.code == 220 => Ok(reply),
            Ok(reply) => Err(self.unreachable(format!("its greeting is {reply}"))),
            Err(error) if error.kind() == io::ErrorKind::InvalidData => Err(self.protocol(format!(
                "{error}; correct `ftps_host` or `port` in destinations.toml. For an SFTP server, set `host` instead"
            ))),
            Err(error) => Err(self.unreachable(format!("waiting for the greeting failed ({error})"))),
        }
    }

    async fn authenticate(
        &self,
        control: &mut Control,
        account: &FtpsAccount,
        password: &str,
    ) -> Result<(), ConnectError> {
        let mut reply = self.ask(control, "USER", &account.user).await?;
        if reply.code == 331 {
            reply = self.ask(control, "PASS", password).await?;
        }
        let is_crowded = ["too many", "maximum number"].iter().any(|words| reply.mentions(words));
        for line in &mut reply.lines {
            *line = line.replace(password, "(the password)");
        }
        match reply.code {
            202 | 230 | 232 => Ok(()),
            430 | 530 if !is_crowded => Err(ConnectError::Credential {
                server: self.server.name(),
                user: account.user.clone(),
                secret: account.password.clone(),
                accepts: format!("a password, and it answered this one with \"{reply}\""),
            }),
            400..500 | 530 => Err(self.unreachable(format!("it answered the login with {reply}"))),
            _ => Err(self.protocol(format!("it answered the login with {reply}; have the partner check the account"))),
        }
    }

    /// Returns the directory as an absolute path, and as the server resolves it.
    async fn enter(&self, control: &mut Control, directory: &str) -> Result<(String, String), ConnectError> {
        let configured = match directory {
            "." => self.working_directory(control).await?,
            absolute if absolute.starts_with('/') => absolute.to_owned(),
            below => format!("{}/{below}", self.working_directory(control).await?.trim_end_matches('/')),
        };
        let reply = self.ask(control, "CWD", &configured).await?;
        if !matches!(reply.code, 200 | 250) {
            let why = format!(
                "the directory {configured:?} cannot be entered ({reply}); have the partner create it, or correct `directory` in destinations.toml"
            );
            return Err(self.refused(&reply, why));
        }
        Ok((configured, self.working_directory(control).await?))
    }

    async fn working_directory(&self, control: &mut Control) -> Result<String, ConnectError> {
        let reply = self.ask(control, "PWD", "").await?;
        reply.directory().filter(|_| reply.code == 257).ok_or_else(|| {
            let why = format!("it answered PWD with {reply}, which names no absolute UTF-8 path; ask the partner for an account with such paths");
            self.refused(&reply, why)
        })
    }

    async fn ask(&self, control: &mut Control, command: &str, argument: &str) -> Result<Reply, ConnectError> {
        let what = format!("the reply to {command}");
        let reply = self.bounded(&what, control.exchange(command, argument)).await?;
        reply.map_err(|error| match tls_error(&error) {
            // In TLS 1.3 this comes after the handshake.
            Some(rustls::Error::AlertReceived(rustls::AlertDescription::CertificateRequired)) => {
                self.protocol(DEMANDS_CERTIFICATE)
            }
            _ => self.unreachable(format!("waiting for {what} failed ({error})")),
        })
    }

    async fn bounded<T>(&self, what: &str, step: impl Future<Output = T>) -> Result<T, ConnectError> {
        let late = |_| {
            self.unreachable(format!("no response within {} s (waiting for {what})", self.limits.connect.as_secs()))
        };
        timeout(self.limits.connect, step).await.map_err(late)
    }

    fn handshake_failure(&self, tls: &LoginTls, error: &io::Error) -> ConnectError {
        match tls.remedy(error, self.server) {
            Some(why) => self.protocol(why),
            None => self.unreachable(format!("TLS could not be set up: {error}")),
        }
    }

    /// Codes from 400 to 499 say that the failure is temporary.
    fn refused(&self, reply: &Reply, why: String) -> ConnectError {
        if (400..500).contains(&reply.code) {
            self.unreachable(format!("it answered {reply}"))
        } else {
            self.protocol(why)
        }
    }

    fn unreachable(&self, why: String) -> ConnectError {
        ConnectError::Unreachable { server: self.server.name(), why }
    }

    fn protocol(&self, why: impl Into<String>) -> ConnectError {
        ConnectError::Protocol { server: self.server.name(), why: why.into() }
    }
}

fn is_about_the_certificate(error: &io::Error) -> bool {
    matches!(tls_error(error), Some(rustls::Error::InvalidCertificate(_)))
}

/// The names of the features in a reply to FEAT. Their details are left out, because they can depend on the session.
fn features(reply: &Reply) -> BTreeMap<String, String> {
    let listed = reply.lines.get(1..reply.lines.len().saturating_sub(1)).filter(|_| reply.code == 211);
    let names = listed.into_iter().flatten().filter_map(|line| line.split_whitespace().next());
    names.map(|name| (excerpt(name).to_ascii_uppercase(), String::new())).collect()
}

fn banner(greeting: &Reply) -> String {
    let text = greeting.lines.join(" ");
    let Some((product, (_, rest))) = PRODUCTS.iter().find_map(|product| Some((product, text.split_once(product)?)))
    else {
        return "an FTPS server".to_owned();
    };
    let mut words = rest.split([' ', ')']).take(2);
    match words.find(|word| word.starts_with(|c: char| c.is_ascii_digit())) {
        Some(version) => format!("an FTPS server ({product} {})", excerpt(version)),
        None => format!("an FTPS server ({product})"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_banner_has_nothing_that_changes_between_logins() {
        for (greeting, expected) in [
            ("(vsFTPd 3.0.3)", "an FTPS server (vsFTPd 3.0.3)"),
            ("ProFTPD Server (Debian) [127.0.0.1]", "an FTPS server (ProFTPD)"),
            ("Welcome to Pure-FTPd [TLS]\nYou are user number 7 of 50.", "an FTPS server (Pure-FTPd)"),
            ("Ready at 12:03:17.", "an FTPS server"),
        ] {
            assert_eq!(banner(&Reply { code: 220, lines: greeting.lines().map(str::to_owned).collect() }), expected);
        }
    }
}
