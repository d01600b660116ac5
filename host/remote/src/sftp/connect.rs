//! Opens an SFTP session: connects, verifies the host key, logs in, starts the SFTP subsystem, and resolves the
//! directory.
//!
//! Every step has a time limit, and every failure is a [`ConnectError`] that says what to fix. Nothing is written at
//! the partner's server.

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;

use futures::future::BoxFuture;
use russh::{ChannelMsg, client};
use russh_sftp::client::RawSftpSession;
use russh_sftp::client::rawsession::Limits;

use super::cancel::CancellableStream;
use super::context::ConnectContext;
use super::credentials::Credentials;
use super::handshake::{Connection, SshPath, disconnect_when_down, handshake};
use super::listener::{SshEvents, SshListener};
use super::login::{LoginOutcome, log_in};
use super::normalise::{ESCAPED, NormalisingStream};
use super::pins::{HostKeyPins, PresentedKey};
use super::session::{Session, SftpTransport};
use crate::account::access::{Access, PasswordMethod, PasswordMethods, SshOptions};
use crate::account::endpoint::{SecretRef, SftpEndpoint};
use crate::error::{ConnectError, Refusal, RemoteError};
use crate::transport::connection_state::ConnectionState;
use crate::transport::limits::SessionLimits;
use crate::transport::server_facts::ServerFacts;

/// The library's own timeout for a request, set so high that it never fires. It starts when a request is queued, so a
/// slow connection with many writes in flight would trip it. The session has its own timers.
const LIBRARY_TIMER_SECONDS: u64 = 24 * 60 * 60;

impl Session {
    /// Opens a session at the endpoint's directory.
    pub(super) async fn open(
        endpoint: &SftpEndpoint,
        access: &Access,
        methods: PasswordMethods,
        file_mode: Option<u32>,
        limits: &SessionLimits,
    ) -> Result<Self, ConnectError> {
        let mut route = SshPath::Tcp(access.proxy.as_ref());
        let mut host_keys = Vec::new();
        if let Some((endpoint, options)) = &access.jump {
            let context = ConnectContext { endpoint, options, password_method: methods.jump, limits, is_jump: true };
            let connection = context.connect_and_log_in(&route).await?;
            host_keys.push(context.presented_key(&connection));
            route = SshPath::Jump(connection);
        }
        let context =
            ConnectContext { endpoint, options: &access.ssh, password_method: methods.server, limits, is_jump: false };
        let connection = context.connect_and_log_in(&route).await?;
        host_keys.push(context.presented_key(&connection));
        let (state, events) = (Arc::clone(&connection.state), Arc::clone(&connection.events));
        let stream = match context.subsystem(&connection.handle).await {
            Err(error) if !error.needs_attention() => {
                return Err(context.explain_missing_sftp(&state, &events, error).await);
            }
            stream => stream?,
        };
        let jump = if let SshPath::Jump(jump) = route { Some(jump) } else { None };
        tokio::spawn(disconnect_when_down(connection, jump, *limits));
        let ended_early = EndOnDrop(Some(Arc::clone(&state)));
        let stream = NormalisingStream::new(CancellableStream::new(stream, state.down()), Arc::clone(&state));
        let mut raw = RawSftpSession::new(stream);
        raw.set_timeout(LIBRARY_TIMER_SECONDS);
        let version = match context.within("the SFTP greeting", raw.init()).await {
            Ok(version) => version,
            Err(error) => return Err(context.explain_missing_sftp(&state, &events, error).await),
        };
        let mut extensions: BTreeMap<_, _> = version.extensions.into_iter().collect();
        extensions.retain(|name, _| !(access.without_fsync && name == "fsync@openssh.com"));
        let (mut write_length, mut read_length) = (None, None);
        if extensions.contains_key("limits@openssh.com")
            && let Ok(reported) = context.refusable("the SFTP limits", raw.limits()).await?
        {
            let reported = Limits::from(reported);
            (write_length, read_length) = (reported.write_len, reported.read_len);
            raw.set_limits(reported);
        }
        let directory = context.directory(&raw).await?;
        let facts = ServerFacts { banner: events.banner.get().cloned().unwrap_or_default(), extensions, directory };
        ended_early.disarm();
        let directory = context.configured_directory().to_owned();
        let sftp = SftpTransport { directory, host_keys, raw, write_length, read_length, file_mode };
        Ok(Self::new(sftp, state, facts, *limits))
    }
}

impl ConnectContext<'_> {
    fn connect_and_log_in<'a>(&'a self, route: &'a SshPath<'a>) -> BoxFuture<'a, Result<Connection, ConnectError>> {
        Box::pin(async {
            let credentials = Credentials::read(&self.endpoint.secret, self.options).await?;
            let pins = HostKeyPins::of(self.endpoint, self.options.known_hosts.as_deref())
                .map_err(|why| self.protocol(why))?;
            let mut method = self.password_method;
            loop {
                let mut connection = handshake(self, route, &pins).await?;
                match log_in(self, &mut connection, &credentials, method).await? {
                    LoginOutcome::LoggedIn => return Ok(connection),
                    // Our SSH library cannot leave a question unanswered, so the other method needs a new connection.
                    LoginOutcome::RetryByPassword => method = Some(PasswordMethod::Password),
                }
            }
        })
    }

    fn presented_key(&self, connection: &Connection) -> PresentedKey {
        PresentedKey {
            key: connection.events.host_key.get().cloned(),
            endpoint: self.endpoint.clone(),
            known_hosts: self.options.known_hosts.clone(),
        }
    }

    fn configured_directory(&self) -> &str {
        if self.endpoint.directory.is_empty() { "." } else { &self.endpoint.directory }
    }

    /// Explains why SFTP did not begin after the login. Returns `noticed` if the server gave no hint.
    async fn explain_missing_sftp(
        &self,
        state: &ConnectionState,
        events: &SshEvents,
        noticed: ConnectError,
    ) -> ConnectError {
        // The listener gets the server's last messages a moment after the channel has ended.
        tokio::time::sleep(std::time::Duration::from_millis(200)).await;
        if let Some(Some(text)) = events.stray_output.get() {
            return self.protocol(format!(
                "the login prints text before SFTP begins: {text:?}; have the partner make the account's login script silent"
            ));
        }
        if let Some(status) = events.exit_status.get() {
            let words = events.stderr.get().map_or_default(|text| format!(", saying {text:?}"));
            return self.protocol(format!(
                "after the login, its SFTP process ended with status {status}{words}; have the partner check the account"
            ));
        }
        if state.is_up() {
            return noticed;
        }
        self.unreachable(format!("SFTP did not begin after the login: {}{}", state.cause(), events.notice()))
    }

    /// Opens the SFTP channel and waits for the server's reply, because the library returns as soon as the request is
    /// sent.
    async fn subsystem(
        &self,
        handle: &client::Handle<SshListener>,
    ) -> Result<russh::ChannelStream<client::Msg>, ConnectError> {
        let mut channel = self.within("an SSH channel", handle.channel_open_session()).await?;
        self.within("the SFTP subsystem", channel.request_subsystem(true, "sftp")).await?;
        let reply = async {
            loop {
                match channel.wait().await {
                    Some(ChannelMsg::Success) => return Ok(()),
                    Some(ChannelMsg::Failure | ChannelMsg::Close) => {
                        return Err(self.protocol(
                            "the server refused the SFTP subsystem; have the partner enable SFTP for this user",
                        ));
                    }
                    None => return Err(self.unreachable("the connection ended before SFTP began".to_owned())),
                    Some(_) => {}
                }
            }
        };
        self.bounded("the SFTP subsystem", reply).await??;
        Ok(channel.into_stream())
    }

    /// The directory as the server resolves it. REALPATH alone does not prove that it exists.
    async fn directory(&self, raw: &RawSftpSession) -> Result<String, ConnectError> {
        let wanted = &self.endpoint.directory;
        let missing = |why: String| {
            self.protocol(format!(
                "the directory {wanted:?} {why}; create it at the partner or correct `directory` in destinations.toml"
            ))
        };
        let resolved = match self.refusable("REALPATH", raw.realpath(self.configured_directory())).await? {
            Ok(names) => names.files.into_iter().next().ok_or_else(|| missing("cannot be resolved".to_owned()))?,
            Err(refusal) => return Err(missing(format!("cannot be resolved: {refusal}"))),
        };
        let path = &resolved.filename;
        if resolved.longname == ESCAPED || !path.starts_with('/') || path.chars().any(char::is_control) {
            return Err(missing(format!("resolves to {path:?}, which is not an absolute UTF-8 path")));
        }
        match self.refusable("STAT", raw.stat(resolved.filename.clone())).await? {
            Ok(found) if found.attrs.permissions.is_some() && !found.attrs.is_dir() => {
                Err(missing("is not a directory".to_owned()))
            }
            Ok(_) => Ok(resolved.filename),
            Err(refusal) if refusal.refusal() == Some(Refusal::Denied) => Ok(resolved.filename),
            Err(refusal) if refusal.says_absent() => Err(missing("does not exist".to_owned())),
            Err(refusal) => Err(missing(format!("cannot be checked: {refusal}"))),
        }
    }

    /// Runs a request like [`Self::within`], but returns a refusal in the inner result.
    async fn refusable<T>(
        &self,
        what: &str,
        request: impl Future<Output = Result<T, russh_sftp::client::error::Error>>,
    ) -> Result<Result<T, RemoteError>, ConnectError> {
        let reply = async {
            match request.await {
                Ok(value) => Ok(Ok(value)),
                Err(russh_sftp::client::error::Error::Status(status)) => Ok(Err(super::session::refused(&status))),
                Err(error) => Err(error),
            }
        };
        self.within(&format!("an answer to {what}"), reply).await
    }
}

/// Ends the connection if opening the session fails half-way.
struct EndOnDrop(Option<Arc<ConnectionState>>);

impl EndOnDrop {
    fn disarm(mut self) {
        self.0 = None;
    }
}

impl Drop for EndOnDrop {
    fn drop(&mut self) {
        if let Some(state) = &self.0 {
            state.fail("the session could not be opened");
        }
    }
}

/// Fetches a server's host key without logging in. Returns its fingerprint, and the key in the format of `host_keys`.
pub fn presented_host_key<'a>(
    host: &'a str,
    port: u16,
    limits: &'a SessionLimits,
) -> BoxFuture<'a, Result<(String, String), ConnectError>> {
    Box::pin(async move {
        // With no key pinned, the handshake ends at the server's key, before account and directory matter.
        let endpoint = SftpEndpoint {
            host: host.to_owned(),
            port,
            user: String::new(),
            directory: String::new(),
            host_keys: Vec::new(),
            secret: SecretRef::KeyEnv(String::new()),
        };
        let options = SshOptions::default();
        let context =
            ConnectContext { endpoint: &endpoint, options: &options, password_method: None, limits, is_jump: false };
        match handshake(&context, &SshPath::Tcp(None), &HostKeyPins::default()).await {
            Err(ConnectError::HostKey { fingerprint, line, .. }) => Ok((fingerprint, line)),
            Err(error) => Err(error),
            Ok(_) => Err(context.protocol("it presented no host key")),
        }
    })
}
