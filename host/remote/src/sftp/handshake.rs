//! From a stream of bytes to an SSH connection with a server whose key is pinned.

use std::sync::Arc;

use russh::keys::PublicKey;
use russh::{ChannelOpenFailure, Disconnect, Preferred, client};
use tracing::debug;

use super::algorithms;
use super::listener::{Listener, Observed};
use super::opening::Opening;
use super::pins::{self, Pins};
use crate::access::Proxy;
use crate::dial::{Transport, dial};
use crate::error::ConnectError;
use crate::limits::SessionLimits;
use crate::line::Line;

/// Keepalives that may go unanswered before the connection counts as lost.
const KEEPALIVES: usize = 3;

pub(super) struct Connection {
    pub handle: client::Handle<Listener>,
    pub line: Arc<Line>,
    pub seen: Arc<Observed>,
}

pub(super) enum Route<'a> {
    Tcp(Option<&'a Proxy>),
    Jump(Connection),
}

/// A fingerprint does not say which type its key has, so the server is asked for one type after the other.
pub(super) async fn handshake(
    opening: &Opening<'_>,
    route: &Route<'_>,
    pins: &Pins,
) -> Result<Connection, ConnectError> {
    let mut offered = algorithms::offered(&opening.options.old_algorithms);
    offered.key = pins.order(&offered.key).into();
    let mut first_refused: Option<PublicKey> = None;
    loop {
        let (line, seen) = (Arc::<Line>::default(), Arc::<Observed>::default());
        let listener = Listener { line: Arc::clone(&line), pins: pins.clone(), seen: Arc::clone(&seen) };
        let greeting =
            client::connect_stream(config(opening.limits, offered.clone()), stream(opening, route).await?, listener);
        let error = match opening.bounded("the SSH handshake", greeting).await? {
            Ok(handle) => return Ok(Connection { handle, line, seen }),
            Err(error) => error,
        };
        if let (russh::Error::UnknownKey, Some(key)) = (&error, seen.host_key.get()) {
            first_refused.get_or_insert_with(|| key.clone());
            let before = offered.key.len();
            offered.key.to_mut().retain(|one| pins::family(one) != pins::family(&key.algorithm()));
            if pins.has_fingerprints() && (1..before).contains(&offered.key.len()) {
                continue;
            }
        }
        return Err(match (error, first_refused) {
            (_, Some(key)) if pins.revokes(&key) => opening.protocol(format!(
                "it presented the host key {}, which `known_hosts_file` marks as revoked; ask the partner for its new key",
                pins::fingerprint(&key)
            )),
            (_, Some(key)) => ConnectError::HostKey {
                server: opening.server(),
                fingerprint: pins::fingerprint(&key),
                line: key.to_openssh().unwrap_or_default(),
            },
            (russh::Error::NoCommonAlgo { theirs, .. }, _) => opening.protocol(algorithms::advice(&theirs)),
            (error, _) if is_transport(&error) => {
                opening.unreachable(format!("the SSH handshake was cut short ({error})"))
            }
            (error, _) => opening.protocol(format!("the SSH handshake failed: {error}")),
        });
    }
}

async fn stream(opening: &Opening<'_>, route: &Route<'_>) -> Result<Box<dyn Transport>, ConnectError> {
    let (host, port) = (&opening.endpoint.host, opening.endpoint.port);
    match route {
        Route::Tcp(proxy) => match opening.bounded("a TCP connection", dial(host, port, *proxy)).await? {
            Err(error) if error.lasts => Err(opening.protocol(error.why)),
            dialed => dialed
                .map_err(|error| opening.unreachable(format!("waiting for a TCP connection failed ({})", error.why))),
        },
        Route::Jump(jump) => match opening
            .bounded(
                "the jump host to connect",
                jump.handle.channel_open_direct_tcpip(host, port.into(), "127.0.0.1", 0),
            )
            .await?
        {
            Ok(channel) => Ok(Box::new(channel.into_stream())),
            Err(russh::Error::ChannelOpenFailure(ChannelOpenFailure::AdministrativelyProhibited)) => {
                Err(opening.protocol("the jump host forbids forwarding to it; have that allowed for our account there"))
            }
            Err(error) => Err(opening.unreachable(format!("the jump host did not reach it ({error})"))),
        },
    }
}

fn config(limits: &SessionLimits, preferred: Preferred) -> Arc<client::Config> {
    Arc::new(client::Config {
        preferred,
        // OpenSSH's lower bound.
        gex: client::GexParams::new(2048, 3072, 8192).unwrap_or_default(),
        // The library widens it again only when half is used, and a read-back must not wait for that.
        window_size: 8 << 20,
        keepalive_interval: Some(limits.keepalive),
        keepalive_max: KEEPALIVES,
        // The one timer that still runs while a write is blocked.
        inactivity_timeout: Some(limits.inactivity),
        ..client::Config::default()
    })
}

/// Dropping the handle would leave the connection open: the line's end is what ends it, from any side.
pub(super) async fn disconnect_when_down(connection: Connection, jump: Option<Connection>, limits: SessionLimits) {
    connection.line.down().cancelled().await;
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
