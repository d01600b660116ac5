//! What the host wraps around a file: gzip, then OpenPGP's signature and encryption. No plugin sees a private key.
//!
//! The message is what every program since RFC 4880 reads: signed in one pass, inside a packet with a modification
//! detection code. It streams, and it blocks.

mod keys;
mod recipient;
mod signer;

use std::io::{Read, Write};

use pgp::composed::{ArmorOptions, Encryption, MessageBuilder};
use pgp::crypto::sym::SymmetricKeyAlgorithm;
use rand08::rngs::OsRng;

pub use crate::keys::KeyError;
pub use crate::recipient::{Recipient, check_readable, recipients};
pub use crate::signer::Signer;

#[derive(Default)]
pub struct Envelope {
    pub gzip: bool,
    pub recipients: Vec<Recipient>,
    pub signer: Option<Signer>,
    pub armor: bool,
}

impl Envelope {
    pub fn is_openpgp(&self) -> bool {
        self.signer.is_some() || !self.recipients.is_empty()
    }

    pub fn wrap(&self, content: impl Read, output: &mut dyn Write) -> std::io::Result<()> {
        let mut content: Box<dyn Read> = if self.gzip {
            // Without a time or a system, so that the same content is the same bytes.
            Box::new(
                flate2::GzBuilder::new().mtime(0).operating_system(255).read(content, flate2::Compression::default()),
            )
        } else {
            Box::new(content)
        };
        if self.is_openpgp() {
            self.message(&mut content, output).map_err(std::io::Error::other)
        } else {
            std::io::copy(&mut content, output).map(drop)
        }
    }

    fn message(&self, content: &mut dyn Read, output: &mut dyn Write) -> pgp::errors::Result<()> {
        let mut message = MessageBuilder::from_reader("", content);
        message.partial_chunk_size(64 << 10)?;
        if let Some(signer) = &self.signer {
            message.sign(&*signer.key, signer.passphrase.as_str().into(), signer.key.hash_alg());
        }
        if self.recipients.is_empty() {
            return self.write(message, output);
        }
        let mut message = message.seipd_v1(OsRng, self.cipher());
        for recipient in &self.recipients {
            recipient.add_to(&mut message)?;
        }
        self.write(message, output)
    }

    fn write(
        &self,
        message: MessageBuilder<'_, &mut dyn Read, impl Encryption>,
        output: &mut dyn Write,
    ) -> pgp::errors::Result<()> {
        if self.armor {
            message.to_armored_writer(OsRng, ArmorOptions::default(), output)
        } else {
            message.to_writer(OsRng, output)
        }
    }

    /// The strongest that all recipients list, or else the one that the standard demands of every program.
    fn cipher(&self) -> SymmetricKeyAlgorithm {
        use SymmetricKeyAlgorithm::{AES128, AES192, AES256};
        let suits =
            |cipher: &_| self.recipients.iter().all(|one| one.ciphers.is_empty() || one.ciphers.contains(cipher));
        [AES256, AES192].into_iter().find(suits).unwrap_or(AES128)
    }
}

pub fn is_gzip(start: &[u8]) -> bool {
    start.starts_with(&[0x1f, 0x8b, 8])
}

/// True if a file begins with armor, or with a session key for a recipient (RFC 9580, 4.2 and 5.1).
pub fn is_encrypted(start: &[u8]) -> bool {
    let version = match start {
        [0xc1, 0..192, version, ..]
        | [0x84, _, version, ..]
        | [0xc1, 192..224, _, version, ..]
        | [0x85, _, _, version, ..]
        | [0xc1, 255, _, _, _, _, version, ..]
        | [0x86, _, _, _, _, version, ..] => *version,
        _ => return start.starts_with(b"-----BEGIN PGP MESSAGE-----"),
    };
    matches!(version, 3 | 6)
}
