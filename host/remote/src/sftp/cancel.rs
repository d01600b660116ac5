//! A stream that ends when a token fires.
//!
//! The SFTP library's writer waits for channel window without watching whether the channel still lives, and would
//! wait for ever once it is gone. Firing the token makes that wait fail, so that its task and its buffers are freed.

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

/// Reads end with end-of-file and writes fail once the token has fired.
pub(super) struct CancellableStream<S> {
    inner: S,
    // Reading and writing each need their own future: different tasks poll them, and a future wakes only the task that
    // polled it last.
    reading: Pin<Box<WaitForCancellationFutureOwned>>,
    writing: Pin<Box<WaitForCancellationFutureOwned>>,
    token: CancellationToken,
    has_read: bool,
}

impl<S> CancellableStream<S> {
    pub(super) fn new(inner: S, token: &CancellationToken) -> Self {
        let wait = || Box::pin(token.clone().cancelled_owned());
        Self { inner, reading: wait(), writing: wait(), token: token.clone(), has_read: false }
    }

    fn writing_ended(&mut self, cx: &mut Context<'_>) -> bool {
        self.token.is_cancelled() || self.writing.as_mut().poll(cx).is_ready()
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for CancellableStream<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.token.is_cancelled() || self.reading.as_mut().poll(cx).is_ready() {
            return Poll::Ready(Ok(()));
        }
        let before = buf.filled().len();
        ready!(Pin::new(&mut self.inner).poll_read(cx, buf))?;
        self.has_read |= buf.filled().len() > before;
        // If the SFTP process ends without any output, its exit status follows and fires the token. Passing the end of
        // the stream on now would close the channel and lose that status.
        if self.has_read { Poll::Ready(Ok(())) } else { Poll::Pending }
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for CancellableStream<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        if self.writing_ended(cx) {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        Pin::new(&mut self.inner).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.writing_ended(cx) {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.writing_ended(cx) {
            return Poll::Ready(Ok(()));
        }
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[tokio::test]
    async fn a_blocked_write_and_a_blocked_read_end_when_the_token_fires() {
        let (near, _far) = tokio::io::duplex(8);
        let token = CancellationToken::new();
        let (mut read, mut write) = tokio::io::split(CancellableStream::new(near, &token));
        let writing = tokio::spawn(async move { write.write_all(&[0; 64]).await });
        let reading = tokio::spawn(async move { read.read(&mut [0; 8]).await });
        tokio::task::yield_now().await;
        assert!(!writing.is_finished() && !reading.is_finished());
        token.cancel();
        assert_eq!(writing.await.unwrap().unwrap_err().kind(), io::ErrorKind::BrokenPipe);
        assert_eq!(reading.await.unwrap().unwrap(), 0);
    }

    #[tokio::test]
    async fn an_end_before_the_first_byte_waits_for_the_token() {
        use futures::FutureExt as _;
        let token = CancellationToken::new();
        let mut silent = CancellableStream::new(tokio::io::empty(), &token);
        assert!(silent.read(&mut [0; 8]).now_or_never().is_none());
        assert_eq!(CancellableStream::new(&b"a"[..], &token).read_to_end(&mut Vec::new()).await.unwrap(), 1);
        token.cancel();
        assert_eq!(silent.read(&mut [0; 8]).await.unwrap(), 0);
    }
}
