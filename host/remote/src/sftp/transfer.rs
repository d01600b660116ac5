//! Writes and reads the content of files. A file is created exclusively, and written in order with many writes in
//! flight. Where the server keeps the order of requests, a small file is written or read, and closed, in one round trip.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::stream::{BoxStream, FuturesOrdered};
use futures::{FutureExt, StreamExt};
use russh_sftp::protocol::{FileAttributes, OpenFlags, SftpHandle};
use tokio::sync::mpsc::Sender;
use tokio::sync::oneshot;
use tokio::time::Instant;
use waybill_rules::job::facts::Sha256;
use waybill_spool::FileHasher;

use super::session::{END_OF_FILE, Inner, Session};
use super::window::TransferWindow;
use crate::error::{CreateError, Refusal, RemoteError};
use crate::transport::new_file::{NewFile, UploadVisibility};

/// The bytes of a WRITE packet besides its handle and data. The whole packet must fit into one SSH packet of OpenSSH.
const WRITE_OVERHEAD: usize = 25;
const SSH_PACKET: usize = 32 * 1024;
/// The packet size for a server that reports its limits, as far as they allow it.
const LARGE_PACKET: usize = 4 * SSH_PACKET;
/// Every server returns at least this much in one reply, or says that the file ends.
const READ_BYTES: u32 = 32 * 1024;

impl Session {
    /// Creates a file that must not exist yet, writes it, has it flushed if the server offers that, and closes it.
    /// With `with_stat`, it returns what the server shows of the closed file, if that takes no further round trip.
    pub(super) async fn create_file(
        &self,
        name: &str,
        file: NewFile,
        with_stat: bool,
    ) -> Result<Option<FileAttributes>, CreateError> {
        let path = self.path(name);
        self.run_upload(|inner| inner.create_and_write(path, file.blocks().boxed(), file.visibility, with_stat)).await
    }

    pub(super) async fn read_part(&self, name: &str, offset: u64, most: u32) -> Result<Vec<u8>, RemoteError> {
        let path = self.path(name);
        self.request("READ", move |inner| async move {
            let handle = inner
                .await_reply(inner.transport.raw.open(path, OpenFlags::READ, FileAttributes::empty()))
                .await?
                .handle;
            let content = inner.read_whole(&handle, offset, most).await;
            inner.close_quietly(handle).await;
            content
        })
        .await
    }

    pub(super) async fn read_back(&self, name: &str, most: u64) -> Result<(Sha256, u64), RemoteError> {
        let path = self.path(name);
        self.run("READ", Duration::MAX, move |inner| async move {
            let handle = inner.open_for_long_read(path).await?;
            if let Some(wanted) = inner.single_read_past(most) {
                let read = inner.reply_within("READ", inner.limits.stall, inner.transport.raw.read(&handle, 0, wanted));
                let content = match futures::join!(read, inner.close_quietly(handle.clone())).0 {
                    Err(RemoteError::Refused { code: Some(END_OF_FILE), .. }) => Vec::new(),
                    read => read?.data,
                };
                let bytes = content.len() as u64;
                return (bytes <= most)
                    .then(|| (FileHasher::digest(&content), bytes))
                    .ok_or(RemoteError::longer_than(most));
            }
            let digest = inner.digest(&handle, most).await;
            inner.close_quietly(handle).await;
            digest
        })
        .await
    }

    pub(super) async fn read_whole(
        &self,
        name: &str,
        expected: u64,
        blocks: Sender<Vec<u8>>,
    ) -> Result<(), RemoteError> {
        let path = self.path(name);
        self.run("READ", Duration::MAX, move |inner| async move {
            let handle = inner.open_for_long_read(path).await?;
            let sent = inner.send_pieces(&handle, expected, blocks).await;
            inner.close_quietly(handle).await;
            sent
        })
        .await
    }
}

impl Inner {
    /// Opens a folder as if it were a file, because the handle of a listing cannot be flushed. Flushing the published
    /// file would not do: it may be collected by now, and some servers count opening it as the partner's download.
    pub(super) async fn flush_folder(self: Arc<Self>, path: String) -> Result<(), RemoteError> {
        let handle = self.open_for_long_read(path).await?;
        let flush = self.reply_within("fsync", self.limits.stall, self.transport.raw.fsync(handle.clone()));
        if self.keeps_order() {
            let close = self.reply_within("CLOSE", self.limits.stall, self.transport.raw.close(handle));
            let (flushed, closed) = futures::join!(flush, close);
            return flushed.and(closed).map(drop);
        }
        let flushed = flush.await;
        self.close_quietly(handle).await;
        flushed.map(drop)
    }

    async fn open_for_long_read(&self, path: String) -> Result<SftpHandle, RemoteError> {
        let open = self.transport.raw.open(path, OpenFlags::READ, FileAttributes::empty());
        Ok(self.reply_within("OPEN", self.limits.stall, open).await?.handle)
    }

    fn read_bytes(&self) -> u32 {
        self.transport
            .read_length
            .and_then(|most| u32::try_from(most).ok())
            .map_or(READ_BYTES, |most| most.clamp(1, 4 * READ_BYTES))
    }

    /// The length of one read that shows where a file of at most so many bytes ends, if the close may follow it at once.
    fn single_read_past(&self, most: u64) -> Option<u32> {
        u32::try_from(most).ok().filter(|most| self.keeps_order() && *most < self.read_bytes()).map(|most| most + 1)
    }

    async fn create_and_write(
        self: Arc<Self>,
        path: String,
        blocks: BoxStream<'static, Result<Bytes, RemoteError>>,
        visibility: UploadVisibility,
        with_stat: bool,
    ) -> Result<Option<FileAttributes>, CreateError> {
        let observed = with_stat.then(|| path.clone());
        let flags = OpenFlags::WRITE | OpenFlags::CREATE | OpenFlags::EXCLUDE;
        let attributes = FileAttributes { permissions: self.transport.file_mode, ..FileAttributes::empty() };
        let open = self.transport.raw.open(path, flags, attributes.clone());
        let started = Instant::now();
        let opened = self.reply_within("OPEN", self.limits.request, open).await;
        let handle = opened.map_err(CreateError::of_create_request)?.handle;
        let exists = |error| CreateError { may_exist: true, error };
        let (all_sent, may_close) = oneshot::channel();
        let window = TransferWindow::for_writing(started.elapsed());
        let written = async {
            self.set_mode(&handle, attributes).await?;
            self.write_blocks(&handle, blocks, window, all_sent).await
        };
        // Such a file is closed whatever the replies to its writes are, so the close need not wait for them.
        if self.keeps_order() && visibility == UploadVisibility::AtOnce {
            let closed = async {
                // The sender is only ever dropped.
                let _ = may_close.await;
                self.flush_and_close(&handle, observed).await
            };
            let (written, closed) = futures::join!(written, closed);
            return written.and(closed).map_err(exists);
        }
        let flushed = match written.await {
            Ok(()) => self.flush(&handle).await,
            Err(error) => Err(error),
        };
        // The deadline is checked only after the last byte, so that a server that treats a dropped connection as a
        // close never gets half a file.
        let flushed = flushed.and_then(|()| {
            if !visibility.is_too_late() {
                return Ok(());
            }
            let why =
                "the job's `not_after` passed during the upload, so the connection was ended without closing the file";
            Err(RemoteError::Unknown { why: why.to_owned() })
        });
        if flushed.is_err() && visibility != UploadVisibility::AtOnce {
            self.connection.fail("the connection was ended, so that the partner does not take an unfinished file");
        }
        // Nothing can be closed on a connection that is down.
        if flushed.is_err() && !self.connection.is_up() {
            return flushed.map(|()| None).map_err(exists);
        }
        // The handle is closed even after a refused write, so that no write can arrive later. The longer time limit
        // applies, because a server may write the content to disk only now.
        let closed = self.reply_within("CLOSE", self.limits.stall, self.transport.raw.close(handle)).await.map(drop);
        flushed.and(closed).map(|()| None).map_err(exists)
    }

    /// The server's umask limits the permissions with which a file is created, so they are set once more.
    async fn set_mode(&self, handle: &SftpHandle, attributes: FileAttributes) -> Result<(), RemoteError> {
        let Some(mode) = attributes.permissions else { return Ok(()) };
        match self.reply_within("FSETSTAT", self.limits.request, self.transport.raw.fsetstat(handle, attributes)).await
        {
            Err(RemoteError::Refused { text, .. }) => Err(RemoteError::Refused {
                code: None,
                text: format!(
                    "it does not let us set the mode {mode:03o} ({text}); ask the partner to allow that, or remove \
                     `file_mode` from destinations.toml"
                ),
            }),
            set => set.map(drop),
        }
    }

    /// Sends the flush, the close and a stat together.
    async fn flush_and_close(
        &self,
        handle: &SftpHandle,
        observed: Option<String>,
    ) -> Result<Option<FileAttributes>, RemoteError> {
        if !self.connection.is_up() {
            return Err(RemoteError::Unknown { why: self.connection.cause().to_owned() });
        }
        // The limits run side by side, and the close comes after the flush.
        let limit = self.limits.stall.saturating_mul(2);
        let close = self.reply_within("CLOSE", limit, self.transport.raw.close(handle));
        let replies = futures::future::join3(self.flush(handle), close, self.stat_behind(observed, limit));
        tokio::select! {
            biased;
            (flushed, closed, shown) = replies => flushed.and(closed).map(|_| shown),
            () = self.connection.down().cancelled() => Err(RemoteError::Unknown { why: self.connection.cause().to_owned() }),
        }
    }

    /// Writes in order. After the first refusal nothing more is sent, but every outstanding reply is awaited.
    /// `all_sent` is dropped when this ends, and for a small file as soon as its last write is sent.
    async fn write_blocks(
        &self,
        handle: &SftpHandle,
        blocks: BoxStream<'static, Result<Bytes, RemoteError>>,
        window: TransferWindow,
        all_sent: oneshot::Sender<()>,
    ) -> Result<(), RemoteError> {
        let mut all_sent = Some(all_sent);
        let packet = if self.transport.write_length.is_some() { LARGE_PACKET } else { SSH_PACKET };
        let piece = packet.saturating_sub(WRITE_OVERHEAD + handle.as_bytes().len());
        let piece = self
            .transport
            .write_length
            .and_then(|most| usize::try_from(most).ok())
            .map_or(piece, |most| piece.min(most))
            .max(1);
        let mut blocks = blocks.fuse();
        let mut in_flight = FuturesOrdered::new();
        let mut offset = 0;
        let mut failed = None;
        let mut waiting: VecDeque<Bytes> = VecDeque::new();
        let mut carried = Bytes::new();
        loop {
            // Every piece but the last is full, so the end of a block does not cause a short packet.
            while waiting.is_empty() && failed.is_none() {
                match blocks.next().await {
                    Some(Ok(block)) => carried = split_into_pieces(&carried, block, piece, &mut waiting),
                    Some(Err(error)) => failed = Some(error),
                    None => {
                        let last = std::mem::take(&mut carried);
                        if last.is_empty() {
                            break;
                        }
                        waiting.push_back(last);
                    }
                }
            }
            if failed.is_some() {
                waiting.clear();
            }
            while in_flight.len() < window.requests(piece, offset) {
                let Some(data) = waiting.pop_front() else { break };
                let at = offset;
                offset += data.len() as u64;
                let mut write = self.transport.raw.write(handle, at, data.to_vec()).boxed();
                // Polling once queues the packet, so that packets leave in the order of their offsets. Some servers
                // refuse any other order.
                in_flight.push_back(match (&mut write).now_or_never() {
                    None => write,
                    Some(done) => std::future::ready(done).boxed(),
                });
            }
            if in_flight.is_empty() {
                break;
            }
            if blocks.is_done() && waiting.is_empty() && carried.is_empty() && offset <= LARGE_PACKET as u64 {
                drop(all_sent.take());
            }
            if in_flight.len() < window.requests(piece, offset) && failed.is_none() && !blocks.is_done() {
                continue;
            }
            let next =
                async { in_flight.next().await.unwrap_or(Err(russh_sftp::client::error::Error::UnexpectedPacket)) };
            if let Err(error) = self.reply_within("WRITE", self.limits.stall, next).await {
                let ended = matches!(error, RemoteError::Unknown { .. });
                failed.get_or_insert_with(|| with_full_disk_hint(error));
                if ended {
                    break;
                }
            }
        }
        failed.map_or(Ok(()), Err)
    }

    /// Asks the server to flush the file. It is no error if the server announces the extension but does not support it.
    async fn flush(&self, handle: &SftpHandle) -> Result<(), RemoteError> {
        if !self.facts.extensions.contains_key("fsync@openssh.com") {
            return Ok(());
        }
        match self.reply_within("fsync", self.limits.stall, self.transport.raw.fsync(handle)).await {
            Ok(_) => Ok(()),
            Err(error) if error.refusal() == Some(Refusal::Unsupported) => Ok(()),
            Err(RemoteError::Refused { code: Some(code), text })
                if matches!(Refusal::of_code(Some(code)), Some(Refusal::Other | Refusal::Denied)) =>
            {
                Err(RemoteError::Refused {
                    code: None,
                    text: format!(
                        "it answered fsync with status {code}: {text}; its disk may be full, but if it always says so, set `fsync = false` in destinations.toml"
                    ),
                })
            }
            Err(error) => Err(error),
        }
    }

    async fn read_whole(&self, handle: &SftpHandle, offset: u64, most: u32) -> Result<Vec<u8>, RemoteError> {
        let mut content = Vec::new();
        while content.len() < most as usize {
            let left = u32::try_from(most as usize - content.len()).unwrap_or(u32::MAX);

            let at_once = left.min(self.read_bytes());
            let read = self.transport.raw.read(handle, offset + content.len() as u64, at_once);
            match self.await_reply(read).await {
                Ok(data) if data.data.is_empty() => break,
                Ok(data) if content.is_empty() => content = data.data,
                Ok(data) => content.extend_from_slice(&data.data),
                Err(RemoteError::Refused { code: Some(END_OF_FILE), .. }) => break,
                Err(error) => return Err(error),
            }
        }
        content.truncate(most as usize);
        Ok(content)
    }

    async fn digest(&self, handle: &SftpHandle, most: u64) -> Result<(Sha256, u64), RemoteError> {
        let began = Instant::now();
        let mut hash = FileHasher::default();
        let mut bytes: u64 = 0;
        let (window, length) = (TransferWindow::for_reading(), self.read_bytes().max(READ_BYTES));
        // One byte past `most` is requested too, to see that the file ends there.
        let wanted = move |offset| u32::try_from(most - offset).unwrap_or(length).clamp(1, length);
        let mut offsets = (0..most).step_by(length as usize).chain([most]);
        let mut pieces = FuturesOrdered::new();
        loop {
            let room = window.requests(length as usize, bytes).saturating_sub(pieces.len());
            pieces.extend(offsets.by_ref().take(room).map(|offset| self.read_whole(handle, offset, wanted(offset))));
            let Some(piece) = self.limits.next_read(pieces.next()).await?.transpose()? else { break };
            let is_short = piece.len() < wanted(bytes) as usize;
            hash.update(&piece);
            bytes += piece.len() as u64;
            if is_short {
                break;
            }
            self.limits.check_read_back_time(began, bytes)?;
        }
        if bytes > most {
            return Err(RemoteError::longer_than(most));
        }
        Ok((hash.finish(), bytes))
    }

    /// Reads to the end of the file. Past the `expected` size, only one request is in flight.
    async fn send_pieces(
        &self,
        handle: &SftpHandle,
        expected: u64,
        blocks: Sender<Vec<u8>>,
    ) -> Result<(), RemoteError> {
        let (window, length) = (TransferWindow::for_reading(), self.read_bytes().max(READ_BYTES));
        let (began, mut requested, mut bytes) = (Instant::now(), 0, 0);
        let mut pieces = FuturesOrdered::new();
        loop {
            while pieces.is_empty() || (requested < expected && pieces.len() < window.requests(length as usize, bytes))
            {
                pieces.push_back(self.read_whole(handle, requested, length));
                requested += u64::from(length);
            }
            let piece = self.limits.next_read(pieces.next()).await?.transpose()?.unwrap_or_default();
            let is_last = piece.len() < length as usize;
            bytes += piece.len() as u64;
            if blocks.send(piece).await.is_err() || is_last {
                return Ok(());
            }
            self.limits.check_read_back_time(began, bytes)?;
        }
    }
}

/// Servers report a full disk only as a failed write, so the message adds that likely cause.
fn with_full_disk_hint(error: RemoteError) -> RemoteError {
    let may_be_full = matches!(error.refusal(), Some(Refusal::Other | Refusal::DiskFull | Refusal::QuotaExceeded));
    match error {
        RemoteError::Refused { code, text } if may_be_full => RemoteError::Refused {
            code,
            text: format!(
                "{text} (while writing the content: the partner's disk or our quota may be full; ask the partner)"
            ),
        },
        other => other,
    }
}

/// Appends `block` to the `carried` bytes, and cuts the result into full pieces. Returns the remainder.
fn split_into_pieces(carried: &Bytes, block: Bytes, piece: usize, into: &mut VecDeque<Bytes>) -> Bytes {
    let mut block = block;
    if !carried.is_empty() {
        let missing = block.split_to(block.len().min(piece.saturating_sub(carried.len())));
        let joined = Bytes::from([carried.as_ref(), missing.as_ref()].concat());
        if joined.len() < piece {
            return joined;
        }
        into.push_back(joined);
    }
    while block.len() >= piece {
        into.push_back(block.split_to(piece));
    }
    block
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pieces_are_whole_and_nothing_is_lost() {
        let content: Vec<u8> = (0..=255).cycle().take(1000).collect();
        for (piece, block) in [(7, 64), (64, 7), (64, 64), (1000, 1), (1, 1000)] {
            let (mut into, mut carried) = (VecDeque::new(), Bytes::new());
            for block in content.chunks(block) {
                carried = split_into_pieces(&carried, Bytes::copy_from_slice(block), piece, &mut into);
            }
            assert!(into.iter().all(|bytes| bytes.len() == piece) && carried.len() < piece);
            into.push_back(carried);
            assert_eq!(into.iter().flatten().copied().collect::<Vec<u8>>(), content);
        }
    }
}
