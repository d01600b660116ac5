//! Establishes an SSH connection with a server whose host key is pinned.

use std::sync::Arc;

use russh::keys::PublicKey;
use russh::{ChannelOpenFailure, Disconnect, Preferred, client};
use tracing::debug;

use super::algorithms;
use super::context::ConnectContext;
use super::listener::{SshEvents, SshListener};
use super::pins::{self, HostKeyPins};
use crate::account::access::Proxy;
use crate::error::ConnectError;
use crate::transport::connection_state::ConnectionState;
use crate::transport::dial::{ByteStream, dial};
use crate::transport::limits::SessionLimits;

/// Keepalives that may go unanswered before the connection counts as lost.
const KEEPALIVES: usize = 3;

pub(super) struct Connection {
    pub handle: client::Handle<SshListener>,
    pub state: Arc<ConnectionState>,
    pub events: Arc<SshEvents>,
}

pub(super) enum SshPath<'a> {
    Tcp(Option<&'a Proxy>),
    Jump(Connection),
}

/// Connects and verifies the host key. A pinned fingerprint does not say which type its key has, so after a mismatch
/// the server is asked for its next type of key.
pub(super) async fn handshake(
    context: &ConnectContext<'_>,
    route: &SshPath<'_>,
    pins: &HostKeyPins,
) -> Result<Connection, ConnectError> {
    let mut offered = algorithms::offered(&context.options.old_algorithms);
    offered.key = pins.order(&offered.key).into();
    let mut first_refused: Option<PublicKey> = None;
    loop {
        let (state, events) = (Arc::<ConnectionState>::default(), Arc::<SshEvents>::default());
        let listener = SshListener { state: Arc::clone(&state), pins: pins.clone(), events: Arc::clone(&events) };
        let greeting =
            client::connect_stream(config(context.limits, offered.clone()), stream(context, route).await?, listener);
        let error = match context.bounded("the SSH handshake", greeting).await? {
            Ok(handle) => return Ok(Connection { handle, state, events }),
            Err(error) => error,
        };
        if let (russh::Error::UnknownKey, Some(key)) = (&error, events.host_key.get()) {
            first_refused.get_or_insert_with(|| key.clone());
            let before = offered.key.len();
            offered.key.to_mut().retain(|one| pins::family(one) != pins::family(&key.algorithm()));
            if pins.has_fingerprints() && (1..before).contains(&offered.key.len()) {
                continue;
            }
        }
        return Err(match (error, first_refused) {
            (_, Some(key)) if pins.revokes(&key) => context.protocol(format!(
                "it presented the host key {}, which `known_hosts_file` marks as revoked; ask the partner for its new key",
                pins::fingerprint(&key)
            )),
            (_, Some(key)) => ConnectError::HostKey {
                server: context.server(),
                fingerprint: pins::fingerprint(&key),
                line: key.to_openssh().unwrap_or_default(),
            },
            (russh::Error::NoCommonAlgo { theirs, .. }, _) => context.protocol(algorithms::advice(&theirs)),
            (error, _) if is_transport(&error) => {
                context.unreachable(format!(
                    "the SSH handshake was cut short ({error}), as happens if the server allows fewer connections \
                     than the destination's `sessions`"
                ))
            }
            (error, _) => context.protocol(format!("the SSH handshake failed: {error}")),
        });
    }
}

async fn stream(context: &ConnectContext<'_>, route: &SshPath<'_>) -> Result<Box<dyn ByteStream>, ConnectError> {
    let (host, port) = (&context.endpoint.host, context.endpoint.port);
    match route {
        SshPath::Tcp(proxy) => match context.bounded("a TCP connection", dial(host, port, *proxy)).await? {
            Err(error) if error.is_permanent => Err(context.protocol(error.why)),
            dialed => dialed
                .map_err(|error| context.unreachable(format!("waiting for a TCP connection failed ({})", error.why))),
        },
        SshPath::Jump(jump) => match context
            .bounded(
                "the jump host to connect",
                jump.handle.channel_open_direct_tcpip(host, port.into(), "127.0.0.1", 0),
            )
            .await?
        {
            Ok(channel) => Ok(Box::new(channel.into_stream())),
            Err(russh::Error::ChannelOpenFailure(ChannelOpenFailure::AdministrativelyProhibited)) => {
                Err(context.protocol("the jump host forbids forwarding to it; have that allowed for our account there"))
            }
            Err(error) => Err(context.unreachable(format!("the jump host did not reach it ({error})"))),
        },
    }
}

fn config(limits: &SessionLimits, preferred: Preferred) -> Arc<client::Config> {
    let mut config = client::Config::default();
    config.preferred = preferred;
    // OpenSSH's lower bound.
    config.gex = client::GexParams::new(2048, 3072, 8192).unwrap_or_default();
    // The library widens the window only when half of it is used, and a read-back must not wait for that.
    config.window_size = 8 << 20;
    config.keepalive_interval = Some(limits.keepalive);
    config.keepalive_max = KEEPALIVES;
    // The one timer that still runs while a write is blocked.
    config.inactivity_timeout = Some(limits.inactivity);
    Arc::new(config)
}

/// Disconnects once the connection is marked as down. Merely dropping the handle would leave it open.
pub(super) async fn disconnect_when_down(connection: Connection, jump: Option<Connection>, limits: SessionLimits) {
    connection.state.down().cancelled().await;
    for Connection { handle, .. } in std::iter::once(connection).chain(jump) {
        let goodbye = async {
            handle.disconnect(Disconnect::ByApplication, "", "en").await?;
            handle.await
        };
        let ended = tokio::time::timeout(limits.goodbye, goodbye).await;
        debug!(?ended, "a connection was closed");
    }
}

/// True for failures that say nothing about the other side's configuration.
fn is_transport(error: &russh::Error) -> bool {
    use russh::Error as E;
    matches!(
        error,
        E::IO(_)
            | E::Disconnect
            | E::HUP
            | E::ConnectionTimeout
            | E::KeepaliveTimeout
            | E::InactivityTimeout
            | E::SendError
    )
}
