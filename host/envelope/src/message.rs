//! The packets of an OpenPGP message (RFC 9580, 10.3), each a reader around the one inside it.
//!
//! The library signs, encrypts and armors. The packets are put together here, because its own builder of messages
//! always leaves the file's name and date empty.

use std::cell::RefCell;
use std::io::{self, Cursor, Read, Write};

use flate2::read::{DeflateEncoder, ZlibEncoder};
use pgp::armor::BlockType;
use pgp::crypto::sym::SymmetricKeyAlgorithm;
use pgp::packet::PacketTrait as _;
use pgp::ser::Serialize;
use pgp::types::Tag;

use time::OffsetDateTime;

use crate::signer::PendingSignature;
use crate::{Compression, Envelope, FileLabel, Signer};

/// A packet's body is written in pieces of two to the power of this many bytes.
const PIECE_EXPONENT: u8 = 16;
const PIECE_BYTES: usize = 1 << PIECE_EXPONENT;

type Packets<'a> = Box<dyn Read + 'a>;

pub(crate) fn write(
    envelope: &Envelope,
    label: &FileLabel,
    content: impl Read,
    mut output: &mut dyn Write,
) -> pgp::errors::Result<()> {
    let mut packets: Packets<'_> = match &envelope.signer {
        Some(signer) => Box::new(Signed::new(signer, label, content)?),
        None => Box::new(literal(label, content)),
    };
    packets = compressed(envelope.compression, packets);
    if !envelope.recipients.is_empty() {
        packets = encrypted(envelope, packets)?;
    }
    let message = Message(RefCell::new(packets));
    if envelope.armor {
        pgp::armor::write(&message, BlockType::Message, &mut output, None, true)
    } else {
        message.to_writer(&mut output)
    }
}

/// The content as binary data, with the file's name and date.
fn literal<R: Read>(label: &FileLabel, content: R) -> Packet<R> {
    let name = label.inner_name();
    let mut start = vec![b'b', u8::try_from(name.len()).unwrap_or(u8::MAX)];
    start.extend(name.as_bytes());
    start.extend(seconds(label.date).to_be_bytes());
    Packet::new(Tag::LiteralData, start, content)
}

/// Zero stands for no date.
fn seconds(date: OffsetDateTime) -> u32 {
    date.unix_timestamp().try_into().unwrap_or(0)
}

fn compressed(compression: Compression, packets: Packets<'_>) -> Packets<'_> {
    let level = flate2::Compression::default();
    match compression {
        Compression::None => packets,
        Compression::Zip => Box::new(Packet::new(Tag::CompressedData, vec![1], DeflateEncoder::new(packets, level))),
        Compression::Zlib => Box::new(Packet::new(Tag::CompressedData, vec![2], ZlibEncoder::new(packets, level))),
    }
}

/// The session key for each recipient, then version 1 of the packet with a modification detection code.
fn encrypted<'a>(envelope: &Envelope, packets: Packets<'a>) -> pgp::errors::Result<Packets<'a>> {
    let cipher = cipher(envelope);
    let (session_key, mut session_keys) = (cipher.new_session_key(&mut rand::rng()), Vec::new());
    for recipient in &envelope.recipients {
        recipient.encrypt(&session_key, cipher)?.to_writer_with_header(&mut session_keys)?;
    }
    let body = cipher.stream_encryptor(&mut rand::rng(), session_key.as_ref(), packets)?;
    Ok(Box::new(Cursor::new(session_keys).chain(Packet::new(Tag::SymEncryptedProtectedData, vec![1], body))))
}

/// The strongest cipher that all recipients list, or else the one that every program must support.
fn cipher(envelope: &Envelope) -> SymmetricKeyAlgorithm {
    use SymmetricKeyAlgorithm::{AES128, AES192, AES256};
    let suits =
        |cipher: &_| envelope.recipients.iter().all(|one| one.ciphers.is_empty() || one.ciphers.contains(cipher));
    [AES256, AES192].into_iter().find(suits).unwrap_or(AES128)
}

/// A packet whose length is not known in advance (RFC 9580, 4.2.1.4).
struct Packet<R> {
    body: io::Chain<Cursor<Vec<u8>>, R>,
    /// The bytes that are read next: the packet's tag, or one piece of the body with its length.
    ready: Cursor<Vec<u8>>,
    ended: bool,
}

impl<R: Read> Packet<R> {
    /// The body is `start`, followed by `rest`.
    fn new(tag: Tag, start: Vec<u8>, rest: R) -> Self {
        Self { body: Cursor::new(start).chain(rest), ready: Cursor::new(vec![0xc0 | u8::from(tag)]), ended: false }
    }

    fn next_piece(&mut self) -> io::Result<()> {
        let mut piece = std::mem::take(&mut self.ready).into_inner();
        piece.clear();
        piece.push(0xe0 | PIECE_EXPONENT);
        let length = self.body.by_ref().take(PIECE_BYTES as u64).read_to_end(&mut piece)?;
        if length < PIECE_BYTES {
            let mut last_length = Vec::new();
            let length = pgp::types::PacketLength::Fixed(length.try_into().map_err(io::Error::other)?);
            length.to_writer_new(&mut last_length).map_err(io::Error::other)?;
            piece.splice(..1, last_length);
            self.ended = true;
        }
        self.ready = Cursor::new(piece);
        Ok(())
    }
}

impl<R: Read> Read for Packet<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self.ready.read(buffer)? {
            0 if !self.ended && !buffer.is_empty() => self.next_piece().and_then(|()| self.ready.read(buffer)),
            read => Ok(read),
        }
    }
}

/// A one-pass signature packet, the literal packet, and the signature over its content.
struct Signed<'a, R> {
    signer: &'a Signer,
    before: io::Chain<Cursor<Vec<u8>>, Packet<Hashed<R>>>,
    signature: Cursor<Vec<u8>>,
}

impl<'a, R: Read> Signed<'a, R> {
    fn new(signer: &'a Signer, label: &FileLabel, content: R) -> pgp::errors::Result<Self> {
        let (announcement, hasher) = signer.begin()?;
        let before = Cursor::new(announcement).chain(literal(label, Hashed { content, hasher: Some(hasher) }));
        Ok(Self { signer, before, signature: Cursor::default() })
    }
}

impl<R: Read> Read for Signed<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.before.read(buffer)?;
        if read > 0 || buffer.is_empty() {
            return Ok(read);
        }
        let (_, literal) = self.before.get_mut();
        let (_, hashed) = literal.body.get_mut();
        if let Some(hasher) = hashed.hasher.take() {
            self.signature = Cursor::new(self.signer.finish(hasher).map_err(io::Error::other)?);
        }
        self.signature.read(buffer)
    }
}

struct Hashed<R> {
    content: R,
    /// Taken when the content has ended.
    hasher: Option<PendingSignature>,
}

impl<R: Read> Read for Hashed<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.content.read(buffer)?;
        if let (Some(hasher), Some(bytes)) = (&mut self.hasher, buffer.get(..read)) {
            hasher.add(bytes);
        }
        Ok(read)
    }
}

/// The packets in the form that the library's armor takes. They can be written once.
struct Message<'a>(RefCell<Packets<'a>>);

impl Serialize for Message<'_> {
    fn to_writer<W: Write>(&self, output: &mut W) -> pgp::errors::Result<()> {
        io::copy(&mut *self.0.borrow_mut(), output)?;
        Ok(())
    }

    /// The length is not known, and the armor does not ask for it.
    fn write_len(&self) -> usize {
        0
    }
}
