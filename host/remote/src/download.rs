//! Fetches a whole file, such as an answer of the partner, in blocks.

use futures::future::BoxFuture;
use tokio::sync::mpsc::Sender;

use crate::error::RemoteError;
use crate::session::Session;

/// How much one request reads of a local file or an object.
const BLOCK_BYTES: u32 = 4 << 20;

/// Sends the file's blocks in order, until it ends or the receiver is dropped. `expected_bytes` only says how far to
/// read ahead.
///
/// Over SFTP the file is opened once, because some servers allow only one download.
pub fn download<'a>(
    session: &'a Session,
    name: &'a str,
    expected_bytes: u64,
    blocks: Sender<Vec<u8>>,
) -> BoxFuture<'a, Result<(), RemoteError>> {
    Box::pin(async move {
        if let Session::Sftp(session) = session {
            return session.download(name, expected_bytes, blocks).await;
        }
        let mut offset = 0;
        loop {
            let block = session.read(name, offset, BLOCK_BYTES).await?;
            let is_last = block.len() < BLOCK_BYTES as usize;
            if blocks.send(block).await.is_err() || is_last {
                return Ok(());
            }
            offset += u64::from(BLOCK_BYTES);
        }
    })
}
