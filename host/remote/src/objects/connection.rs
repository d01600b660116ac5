//! Opens a connection for one HTTP request. A failure here means that nothing was sent.

use std::time::Duration;

use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use tokio::time::timeout;
use tokio_rustls::rustls::pki_types::ServerName;

use super::failure::RequestFailure;
use super::trust::TlsTrust;
use crate::account::access::Proxy;
use crate::transport::dial::dial;

pub(super) async fn open<B>(
    (host, port): (&str, u16),
    trust: Option<&TlsTrust>,
    proxy: Option<&Proxy>,
    within: Duration,
) -> Result<http1::SendRequest<B>, RequestFailure>
where
    B: hyper::body::Body<Data: Send, Error: std::error::Error + Send + Sync> + Send + 'static,
{
    let late = |what: &str| RequestFailure::NotSent(format!("{what} did not end within {} s", within.as_secs_f32()));
    let dialed = timeout(within, dial(host, port, proxy)).await.map_err(|_| late("connecting"))?;
    let mut stream = dialed.map_err(|error| {
        if error.is_permanent { RequestFailure::Misconfigured(error.why) } else { RequestFailure::NotSent(error.why) }
    })?;
    if let Some(trust) = trust {
        let name = ServerName::try_from(host.to_owned()).map_err(|error| RequestFailure::NotSent(error.to_string()))?;
        let secured =
            timeout(within, trust.connector().connect(name, stream)).await.map_err(|_| late("setting up TLS"))?;
        stream = Box::new(secured.map_err(|error| {
            trust.remedy(&error, host).map_or_else(
                || RequestFailure::NotSent(format!("TLS could not be set up: {error}")),
                RequestFailure::Misconfigured,
            )
        })?);
    }
    let (sender, connection) =
        http1::handshake(TokioIo::new(stream)).await.map_err(|error| RequestFailure::NotSent(error.to_string()))?;
    // This task drives the connection, and ends after the reply.
    tokio::spawn(async move {
        if let Err(error) = connection.await {
            tracing::debug!(%error, "a connection to an object store ended");
        }
    });
    Ok(sender)
}
