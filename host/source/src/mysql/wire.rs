//! The packets of the client/server protocol: three bytes of length, a sequence number, and the payload.

use std::io;

use futures::FutureExt as _;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

/// A payload of this size continues in the next packet. Only a row that is over the limit needs that, so it is not read.
pub(super) const FULL_PACKET: usize = (1 << 24) - 1;
const READ_BYTES: usize = 128 << 10;
const QUIT: [u8; 5] = [1, 0, 0, 0, 1];

pub(super) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

#[derive(Debug, thiserror::Error)]
pub(super) enum WireError {
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The message may quote a row.
    #[error("{message}")]
    Server { code: u16, state: String, message: String },
    /// Server and driver cannot work together like this.
    #[error("{0}")]
    Unsupported(String),
    #[error(transparent)]
    Malformed(#[from] Malformed),
}

#[derive(Debug, Clone, Copy, thiserror::Error)]
#[error("the server's reply does not follow the MySQL protocol")]
pub(super) struct Malformed;

pub(super) struct Wire {
    stream: Box<dyn Stream>,
    buffer: Vec<u8>,
    /// Where the unread part of the buffer begins.
    unread: usize,
    sequence: u8,
}

impl Wire {
    pub fn new(stream: Box<dyn Stream>) -> Self {
        Self { stream, buffer: Vec::new(), unread: 0, sequence: 0 }
    }

    /// Continues over another stream, which is built on this one. Nothing that was received before is kept.
    pub async fn wrapped<F: Future<Output = io::Result<impl Stream + 'static>>>(
        self,
        wrap: impl FnOnce(Box<dyn Stream>) -> F,
    ) -> io::Result<Self> {
        let stream = Box::new(wrap(self.stream).await?);
        Ok(Self { sequence: self.sequence, ..Self::new(stream) })
    }

    pub async fn command(&mut self, code: u8, arguments: &[u8]) -> Result<(), WireError> {
        self.sequence = 0;
        self.send(&[&[code], arguments].concat()).await
    }

    pub async fn send(&mut self, payload: &[u8]) -> Result<(), WireError> {
        if payload.len() >= FULL_PACKET {
            return Err(WireError::Unsupported("its text or its parameters have more than 16 MiB".to_owned()));
        }
        let [low, middle, high, ..] = payload.len().to_le_bytes();
        self.stream.write_all(&[&[low, middle, high, self.sequence], payload].concat()).await?;
        self.sequence = self.sequence.wrapping_add(1);
        Ok(self.stream.flush().await?)
    }

    /// The next payload, unless it is the server's report of an error.
    pub async fn receive(&mut self) -> Result<&[u8], WireError> {
        let (length, sequence) = loop {
            if let Some([low, middle, high, sequence, rest @ ..]) = self.buffer.get(self.unread..) {
                let length = usize::from(*low) | (usize::from(*middle) << 8) | (usize::from(*high) << 16);
                if rest.len() >= length {
                    break (length, *sequence);
                }
            }
            self.buffer.drain(..std::mem::take(&mut self.unread));
            self.buffer.reserve(READ_BYTES);
            if self.stream.read_buf(&mut self.buffer).await? == 0 {
                return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "the server closed the connection").into());
            }
        };
        let start = self.unread + 4;
        (self.unread, self.sequence) = (start + length, sequence.wrapping_add(1));
        match self.buffer.get(start..self.unread).ok_or(Malformed)? {
            [0xff, low, high, rest @ ..] => {
                // Errors before the login have no SQLSTATE.
                let with_state = rest.strip_prefix(b"#").and_then(|rest| rest.split_at_checked(5));
                let (state, message) = with_state.unwrap_or((b"HY000".as_slice(), rest));
                let [state, message] = [state, message].map(|text| String::from_utf8_lossy(text).into_owned());
                Err(WireError::Server { code: u16::from_le_bytes([*low, *high]), state, message })
            }
            payload => Ok(payload),
        }
    }

    /// Tells the server that the client is quitting, without waiting. If that fails, the server only counts an aborted
    /// connection.
    pub fn quit(&mut self) {
        let _ = self.stream.write_all(&QUIT).now_or_never();
    }
}

/// The part of a payload that has not been read yet. Numbers are little-endian.
pub(super) struct Fields<'a>(pub &'a [u8]);

impl<'a> Fields<'a> {
    pub fn take(&mut self, count: usize) -> Result<&'a [u8], Malformed> {
        self.0.split_off(..count).ok_or(Malformed)
    }

    pub fn array<const N: usize>(&mut self) -> Result<[u8; N], Malformed> {
        self.take(N)?.try_into().map_err(|_| Malformed)
    }

    pub fn u8(&mut self) -> Result<u8, Malformed> {
        self.array().map(u8::from_le_bytes)
    }

    pub fn u16(&mut self) -> Result<u16, Malformed> {
        self.array().map(u16::from_le_bytes)
    }

    pub fn u32(&mut self) -> Result<u32, Malformed> {
        self.array().map(u32::from_le_bytes)
    }

    /// A number whose first byte says how long it is.
    pub fn count(&mut self) -> Result<usize, Malformed> {
        Ok(match self.u8()? {
            small @ 0..=250 => small.into(),
            252 => self.u16()?.into(),
            253 => self.take(3)?.iter().rev().fold(0, |sum, byte| (sum << 8) | usize::from(*byte)),
            254 => usize::try_from(u64::from_le_bytes(self.array()?)).map_err(|_| Malformed)?,
            251 | 255 => return Err(Malformed),
        })
    }

    /// Bytes that follow their count.
    pub fn counted(&mut self) -> Result<&'a [u8], Malformed> {
        let count = self.count()?;
        self.take(count)
    }

    /// Bytes up to a zero or the end.
    pub fn terminated(&mut self) -> &'a [u8] {
        let mut parts = self.0.splitn(2, |byte| *byte == 0);
        let first = parts.next().unwrap_or_default();
        self.0 = parts.next().unwrap_or_default();
        first
    }
}

/// Appends what [`Fields::counted`] reads.
pub(super) fn put_counted(payload: &mut Vec<u8>, bytes: &[u8]) {
    if let Ok(small @ 0..=250) = u8::try_from(bytes.len()) {
        payload.push(small);
    } else {
        payload.push(254);
        payload.extend((bytes.len() as u64).to_le_bytes());
    }
    payload.extend(bytes);
}
