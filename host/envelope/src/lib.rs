//! Wraps a file in gzip or a ZIP archive, then in OpenPGP's signature and encryption, and removes the same layers from
//! a partner's answer. No plugin sees a private key or a password.
//!
//! Any program that follows RFC 4880 can read the message: it is signed in one pass, inside a packet with a
//! modification detection code. Wrapping streams the file and blocks the thread.

mod archive;
mod deflate;
mod keys;
mod message;
mod opening;
mod plain_archive;
mod recipient;
mod signature_hasher;
mod signer;
mod unpacking;

use std::io::{Read, Write};

use time::OffsetDateTime;

pub use crate::archive::{Archive, ArchiveEntry, ZIP64_FROM_BYTES, is_zip};
pub use crate::keys::KeyError;
pub use crate::opening::{
    DecryptionKeys, OpenError, Opened, Opener, SenderKeys, UsableKeys, is_openpgp, require_single_message,
};
pub use crate::recipient::{Recipient, check_readable, recipients};
pub use crate::signer::Signer;
pub use crate::unpacking::{PackedFile, gunzip, unzip};

#[derive(Default)]
pub struct Envelope {
    pub gzip: bool,
    pub recipients: Vec<Recipient>,
    pub signer: Option<Signer>,
    pub compression: Compression,
    pub armor: bool,
}

/// The compression packet of an OpenPGP message. Unlike gzip, the reader's OpenPGP program undoes it.
#[derive(Debug, Clone, Copy, Default)]
pub enum Compression {
    #[default]
    None,
    Zip,
    Zlib,
}

/// What an OpenPGP message or a ZIP archive says about the file in it.
pub struct FileLabel {
    /// The name under which the message is delivered.
    pub final_name: String,
    pub date: OffsetDateTime,
}

impl Envelope {
    pub fn is_openpgp(&self) -> bool {
        self.signer.is_some() || !self.recipients.is_empty()
    }

    pub fn wrap(&self, label: &FileLabel, content: impl Read, output: &mut dyn Write) -> std::io::Result<()> {
        let mut content: Box<dyn Read> =
            if self.gzip { Box::new(deflate::Deflate::gzip(content)) } else { Box::new(content) };
        if self.is_openpgp() {
            message::write(self, label, content, output).map_err(std::io::Error::other)
        } else {
            std::io::copy(&mut content, output).map(drop)
        }
    }
}

impl FileLabel {
    /// The name without its folders, OpenPGP's extension and `.zip`.
    pub fn unzipped_name(&self) -> &str {
        without_extension(self.decrypted_name(), &["zip"])
    }

    fn decrypted_name(&self) -> &str {
        without_extension(self.final_name.rsplit('/').next().unwrap_or_default(), &["pgp", "gpg", "asc"])
    }

    /// The name without its folders and OpenPGP's extension, in the 255 bytes that a message has for it.
    fn inner_name(&self) -> &str {
        let name = self.decrypted_name();
        name.get(..name.floor_char_boundary(u8::MAX.into())).unwrap_or_default()
    }
}

fn without_extension<'a>(name: &'a str, extensions: &[&str]) -> &'a str {
    let is_listed = |extension: &str| extensions.iter().any(|one| one.eq_ignore_ascii_case(extension));
    name.rsplit_once('.').filter(|(_, extension)| is_listed(extension)).map_or(name, |(stem, _)| stem)
}

/// True if these bytes are a whole gzip file that unpacks to nothing.
pub fn is_empty_gzip(file: &[u8]) -> bool {
    is_gzip(file) && matches!(flate2::read::MultiGzDecoder::new(file).read(&mut [0]), Ok(0))
}

pub fn is_gzip(start: &[u8]) -> bool {
    start.starts_with(&[0x1f, 0x8b, 8])
}

/// True if a file begins with armor, or with a session key for a recipient or a password (RFC 9580, 4.2, 5.1, 5.3).
pub fn is_encrypted(start: &[u8]) -> bool {
    let version = match start {
        [0xc1, 0..192, version, ..]
        | [0x84, _, version, ..]
        | [0xc1, 192..224, _, version, ..]
        | [0x85, _, _, version, ..]
        | [0xc1, 255, _, _, _, _, version, ..]
        | [0x86, _, _, _, _, version, ..] => *version,
        [0xc3 | 0x8c, _, 4, 1..=13, 0..=4, ..] | [0xc3 | 0x8c, _, 5 | 6, ..] => return true,
        _ => return start.starts_with(b"-----BEGIN PGP MESSAGE-----"),
    };
    matches!(version, 3 | 6)
}
