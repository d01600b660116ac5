//! Repairs SFTP packets between the channel and the client library, so that an unusual reply does not end the session.
//!
//! The library knows only the status codes 0 to 8, requires a status to carry its strings, and decodes names as text.
//! But ProFTPD and MINA reply 11 for "exists", old servers leave the strings out, and names can have any encoding. The
//! packets are rewritten so that the session can recover the original values:
//! - The raw status code is put, in decimal, into the status's unused language tag.
//! - A name that is not UTF-8 is percent-escaped, and its unused long name is set to `escaped`. A request to open or
//!   observe it gets the original bytes back.
//!
//! [`reply`] and [`request`] are pure functions. `NormalisingStream` applies them to a stream.

use std::borrow::Cow;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::transport::connection_state::ConnectionState;
use crate::transport::readable::{RAW, on_the_wire, readable};

/// The largest packet that is accepted: what OpenSSH sends and takes at most, and what the library accepts.
pub(super) const LARGEST_PACKET: usize = 256 * 1024;
/// Marks a name that had to be escaped.
pub(super) const ESCAPED: &str = "escaped";

const OPEN: u8 = 3;
const OPENDIR: u8 = 11;
const STAT: u8 = 17;
const STATUS: u8 = 101;
const NAME: u8 = 104;
const ATTRS: u8 = 105;

/// `SSH_FX_FAILURE`, which is all that protocol version 3 can report for most errors.
const FAILURE: u32 = 4;
/// The highest status code of protocol version 3.
const HIGHEST_CODE: u32 = 8;
const ATTR_EXTENDED: u32 = 0x8000_0000;

/// A packet that cannot be repaired. The stream is out of step after it, so the session ends.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MalformedPacket {
    #[error("the server announced a packet of {bytes} bytes; {LARGEST_PACKET} are accepted")]
    TooLong { bytes: usize },
    #[error("the server sent a packet without content")]
    Empty,
    #[error("the server sent a packet of type {kind} that ends too early")]
    CutShort { kind: u8 },
}

/// Repairs a packet from the server, given without its length. Returns `None` if it needs no change.
pub fn reply(packet: &[u8]) -> Result<Option<Vec<u8>>, MalformedPacket> {
    let (&kind, body) = packet.split_first().ok_or(MalformedPacket::Empty)?;
    let fields = Fields(body);
    let normal = match kind {
        STATUS => status(fields).map(Normalisation::Rewritten),
        NAME => names(fields).map(Normalisation::Rewritten),
        ATTRS => attributes_alone(fields),
        _ => Some(Normalisation::Unchanged),
    };
    match normal.ok_or(MalformedPacket::CutShort { kind })? {
        Normalisation::Unchanged => Ok(None),
        Normalisation::Rewritten(packet) => Ok(Some(packet)),
    }
}

/// Restores the raw name in a packet to the server, given without its length. Returns `None` if it needs no change.
pub fn request(packet: &[u8]) -> Option<Vec<u8>> {
    let (&kind, body) = packet.split_first().filter(|(kind, _)| [OPEN, OPENDIR, STAT].contains(kind))?;
    let mut fields = Fields(body);
    let id = fields.u32()?;
    let path = std::str::from_utf8(fields.string()?).ok().filter(|path| path.contains(RAW))?;
    let mut out = vec![kind];
    put_u32(&mut out, id);
    put_string(&mut out, &on_the_wire(path));
    out.extend_from_slice(fields.0);
    Some(out)
}

/// The raw code that [`reply`] wrote into a status's language tag.
pub(super) fn raw_code(language_tag: &str) -> Option<u32> {
    language_tag.parse().ok()
}

enum Normalisation {
    Unchanged,
    Rewritten(Vec<u8>),
}

fn status(mut fields: Fields<'_>) -> Option<Vec<u8>> {
    let (id, code) = (fields.u32()?, fields.u32()?);
    // The message may be missing, or shorter than its announced length.
    let message = match fields.u32() {
        Some(length) => fields.0.get(..length as usize).unwrap_or(fields.0),
        None => &[],
    };
    let mut out = vec![STATUS];
    put_u32(&mut out, id);
    put_u32(&mut out, if code > HIGHEST_CODE { FAILURE } else { code });
    put_string(&mut out, message);
    put_string(&mut out, code.to_string().as_bytes());
    Some(out)
}

fn names(mut fields: Fields<'_>) -> Option<Vec<u8>> {
    let (id, count) = (fields.u32()?, fields.u32()?);
    let mut out = vec![NAME];
    put_u32(&mut out, id);
    put_u32(&mut out, count);
    for _ in 0..count {
        let name = fields.string()?;
        fields.string()?;
        let escaped_name = readable(name);
        put_string(&mut out, escaped_name.as_bytes());
        put_string(&mut out, if matches!(escaped_name, Cow::Owned(_)) { ESCAPED.as_bytes() } else { b"" });
        attributes(&mut fields, &mut out)?;
    }
    Some(out)
}

fn attributes_alone(mut fields: Fields<'_>) -> Option<Normalisation> {
    let id = fields.u32()?;
    if Fields(fields.0).u32()? & ATTR_EXTENDED == 0 {
        return Some(Normalisation::Unchanged);
    }
    let mut out = vec![ATTRS];
    put_u32(&mut out, id);
    attributes(&mut fields, &mut out)?;
    Some(Normalisation::Rewritten(out))
}

/// Copies one set of attributes without its extended pairs, which the library would take for the next entry.
fn attributes(fields: &mut Fields<'_>, out: &mut Vec<u8>) -> Option<()> {
    let flags = fields.u32()?;
    put_u32(out, flags & !ATTR_EXTENDED);
    // The flags stand for the size, the user and group, the permissions, and the times.
    for (flag, bytes) in [(1, 8), (2, 8), (4, 4), (8, 8)] {
        if flags & flag != 0 {
            out.extend_from_slice(fields.take(bytes)?);
        }
    }
    if flags & ATTR_EXTENDED != 0 {
        for _ in 0..fields.u32()? {
            fields.string()?;
            fields.string()?;
        }
    }
    Some(())
}

/// The fields of a packet that are not yet read.
struct Fields<'a>(&'a [u8]);

impl<'a> Fields<'a> {
    fn take(&mut self, bytes: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.0.split_at_checked(bytes)?;
        self.0 = rest;
        Some(taken)
    }

    fn u32(&mut self) -> Option<u32> {
        Some(u32::from_be_bytes(self.take(4)?.try_into().ok()?))
    }

    fn string(&mut self) -> Option<&'a [u8]> {
        let length = self.u32()?;
        self.take(length as usize)
    }
}

fn put_u32(out: &mut Vec<u8>, value: u32) {
    out.extend_from_slice(&value.to_be_bytes());
}

/// Every string here comes from a packet of bounded length, so its length fits.
fn put_string(out: &mut Vec<u8>, value: &[u8]) {
    put_u32(out, u32::try_from(value.len()).unwrap_or(u32::MAX));
    out.extend_from_slice(value);
}

/// The packet with its length before it.
fn framed(packet: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(4 + packet.len());
    put_string(&mut out, packet);
    out
}

/// The announced length of a packet that begins here, once its four bytes are there.
fn announced(bytes: &[u8]) -> Option<usize> {
    Fields(bytes).u32().map(|length| length as usize)
}

/// How far the packet that is being written has come.
enum WriteProgress {
    Between,
    /// A packet that stays as it is goes straight through.
    Through {
        left: usize,
    },
    /// A packet that arrives in pieces is collected.
    Collecting {
        collected: Vec<u8>,
    },
    /// A complete packet is being sent. Afterwards, `taken` bytes are reported as written.
    Sending {
        packet: Bytes,
        taken: usize,
    },
}

/// A stream whose SFTP packets are repaired in both directions.
pub(super) struct NormalisingStream<S> {
    inner: S,
    state: Arc<ConnectionState>,
    arrived: BytesMut,
    ready: Bytes,
    scratch: Box<[u8]>,
    writing: WriteProgress,
}

impl<S> NormalisingStream<S> {
    pub(super) fn new(inner: S, state: Arc<ConnectionState>) -> Self {
        Self {
            inner,
            state,
            arrived: BytesMut::new(),
            ready: Bytes::new(),
            scratch: vec![0; 32 * 1024].into_boxed_slice(),
            writing: WriteProgress::Between,
        }
    }

    /// Moves the next packet from `arrived` to `ready`, repaired. Returns false if it has not arrived completely.
    fn take_packet(&mut self) -> Result<bool, MalformedPacket> {
        let Some(length) = announced(&self.arrived) else { return Ok(false) };
        if length > LARGEST_PACKET {
            return Err(MalformedPacket::TooLong { bytes: length });
        }
        if self.arrived.len() < 4 + length {
            return Ok(false);
        }
        let whole = self.arrived.split_to(4 + length).freeze();
        self.ready = match reply(whole.get(4..).unwrap_or_default())? {
            Some(mended) => framed(&mended).into(),
            None => whole,
        };
        Ok(true)
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for NormalisingStream<S> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        loop {
            if this.ready.has_remaining() {
                let bytes = this.ready.split_to(this.ready.len().min(buf.remaining()));
                buf.put_slice(&bytes);
                return Poll::Ready(Ok(()));
            }
            match this.take_packet() {
                Ok(true) => continue,
                Ok(false) => {}
                Err(malformed) => {
                    this.state.fail(malformed.to_string());
                    return Poll::Ready(Err(io::Error::new(io::ErrorKind::InvalidData, malformed)));
                }
            }
            let mut more = ReadBuf::new(&mut this.scratch);
            ready!(Pin::new(&mut this.inner).poll_read(cx, &mut more))?;
            if more.filled().is_empty() {
                return Poll::Ready(Ok(()));
            }
            this.arrived.extend_from_slice(more.filled());
        }
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for NormalisingStream<S> {
    /// The last bytes of a packet are reported as written only after the packet has been passed on, because the library
    /// never flushes.
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        loop {
            match &mut this.writing {
                WriteProgress::Between => {
                    let whole = announced(buf).and_then(|length| buf.get(..4 + length));
                    this.writing = match whole {
                        None => WriteProgress::Collecting { collected: Vec::new() },
                        Some(whole) => match request(whole.get(4..).unwrap_or_default()) {
                            None => WriteProgress::Through { left: whole.len() },
                            Some(mended) => {
                                WriteProgress::Sending { packet: framed(&mended).into(), taken: whole.len() }
                            }
                        },
                    };
                }
                WriteProgress::Through { left } => {
                    let part = buf.get(..*left).unwrap_or(buf);
                    let written = ready!(Pin::new(&mut this.inner).poll_write(cx, part))?;
                    *left = left.saturating_sub(written);
                    if *left == 0 {
                        this.writing = WriteProgress::Between;
                    }
                    return Poll::Ready(Ok(written));
                }
                WriteProgress::Collecting { collected } => {
                    let wanted = announced(collected).map_or(4, |length| 4 + length).saturating_sub(collected.len());
                    let part = buf.get(..wanted).unwrap_or(buf);
                    collected.extend_from_slice(part);
                    if announced(collected).is_none_or(|length| collected.len() < 4 + length) {
                        return Poll::Ready(Ok(part.len()));
                    }
                    let packet = match request(collected.get(4..).unwrap_or_default()) {
                        Some(mended) => framed(&mended).into(),
                        None => std::mem::take(collected).into(),
                    };
                    this.writing = WriteProgress::Sending { packet, taken: part.len() };
                }
                WriteProgress::Sending { packet, taken } => {
                    while packet.has_remaining() {
                        let written = ready!(Pin::new(&mut this.inner).poll_write(cx, packet))?;
                        if written == 0 {
                            return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
                        }
                        packet.advance(written);
                    }
                    let taken = *taken;
                    this.writing = WriteProgress::Between;
                    return Poll::Ready(Ok(taken));
                }
            }
        }
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().inner).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().inner).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests;
