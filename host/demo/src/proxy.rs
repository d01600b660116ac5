//! A TCP proxy that stalls connections to a partner's server at a known point of a delivery.
//!
//! A worker cannot get past that point, so the demo can kill it exactly there, however slow the machine is.

use std::io;
use std::net::Ipv4Addr;
use std::path::PathBuf;

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::sync::CancellationToken;

/// Far more than a login and a server check send, and less than the file whose upload is to stall.
const STALL_AFTER_BYTES: usize = 512 * 1024;

#[derive(Debug, Clone)]
pub enum StallPoint {
    /// In the middle of an upload.
    Upload,
    /// At the reply to the publish that creates this file.
    ReplyToPublish(PathBuf),
}

/// A proxy on loopback. It runs until the demo's process ends.
pub struct StallingProxy {
    pub port: u16,
    repaired: CancellationToken,
}

impl StallingProxy {
    pub async fn start(server_port: u16, point: StallPoint) -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let proxy = Self { port: listener.local_addr()?.port(), repaired: CancellationToken::new() };
        let repaired = proxy.repaired.clone();
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                let point = (!repaired.is_cancelled()).then(|| point.clone());
                tokio::spawn(relay(client, server_port, point));
            }
        });
        Ok(proxy)
    }

    /// Lets all new connections through.
    pub fn repair(&self) {
        self.repaired.cancel();
    }
}

async fn relay(mut client: TcpStream, server_port: u16, point: Option<StallPoint>) -> io::Result<()> {
    let mut server = TcpStream::connect((Ipv4Addr::LOCALHOST, server_port)).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let (from_client, to_client) = client.split();
    let (from_server, to_server) = server.split();
    let request_stalls = |bytes| matches!(point, Some(StallPoint::Upload)) && bytes > STALL_AFTER_BYTES;
    let reply_stalls = |_| matches!(&point, Some(StallPoint::ReplyToPublish(file)) if file.exists());
    tokio::select! {
        ended = copy_until(from_client, to_server, request_stalls) => ended,
        ended = copy_until(from_server, to_client, reply_stalls) => ended,
    }
}

/// Copies bytes, and hangs for good as soon as `stalls` is true. `stalls` is given the number of bytes read so far.
async fn copy_until(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    stalls: impl Fn(usize) -> bool,
) -> io::Result<()> {
    let mut buffer = Vec::with_capacity(32 * 1024);
    let mut total = 0;
    while from.read_buf(&mut buffer).await? > 0 {
        total += buffer.len();
        if stalls(total) {
            std::future::pending::<()>().await;
        }
        to.write_all(&buffer).await?;
        buffer.clear();
    }
    Ok(())
}
