//! Decrypts an OpenPGP message from a partner, and verifies its signature.
//!
//! The content is written while it is read, and only the end of a message proves it whole and signed. So the caller
//! must discard the output after any error. Errors never quote the parser, whose messages could reveal a key or content.

use std::io::{self, BufRead, Read as _, Write};

use pgp::composed::{
    CleartextSignedMessage, DecryptionOptions, Edata, Esk, Message, SignedPublicKey, SignedSecretKey, TheRing,
    VerificationResult,
};
use pgp::crypto::hash::HashAlgorithm;
use pgp::packet::{Decompressor, PublicKey, PublicSubkey, Signature, SignatureType};
use pgp::types::{KeyDetails as _, Password, Seipdv1ReadMode, VerifyingKey};
use time::OffsetDateTime;

use crate::keys::{KeyError, Purpose, armored_blocks, read_block, refused, usable_part};
use crate::recipient::read as read_public_keys;

const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";
const ARMORED: &[u8] = b"-----BEGIN PGP MESSAGE-----";
const DETACHED: &[u8] = b"-----BEGIN PGP SIGNATURE-----";
const CLEAR_SIGNED: &[u8] = b"-----BEGIN PGP SIGNED MESSAGE-----";
/// A message that is signed in clear text is verified in memory.
const MOST_CLEAR_SIGNED_BYTES: u64 = 16 << 20;
const UNSIGNED: &str =
    "it has no OpenPGP signature, and `signed_by` under [answers] requires one; ask the partner to sign its answers";

/// Why a file cannot be opened. It continues a sentence about the file, and says what to do.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct OpenError(pub(crate) String);

impl OpenError {
    pub(crate) fn new(why: &str) -> Self {
        Self(why.to_owned())
    }

    pub(crate) fn damaged(format: &str) -> Self {
        Self(format!(
            "it is damaged or cut off, or uses a kind of {format} that cannot be read; ask the partner to send it again"
        ))
    }
}

/// Those keys of one file that can be used now.
#[derive(Debug, Clone, Default)]
pub struct UsableKeys {
    pub fingerprints: Vec<String>,
    /// When the last of them expires. It is `None` if one never does.
    pub expires: Option<OffsetDateTime>,
}

impl UsableKeys {
    fn add(&mut self, fingerprint: &str, expires: Option<OffsetDateTime>) {
        let is_first = self.fingerprints.is_empty();
        self.expires = if is_first { expires } else { self.expires.zip(expires).map(|(one, other)| one.max(other)) };
        if !self.fingerprints.iter().any(|known| known == fingerprint) {
            self.fingerprints.push(fingerprint.to_owned());
        }
    }
}

/// The operator's private keys. Those that have expired still decrypt.
pub struct DecryptionKeys {
    keys: Vec<SignedSecretKey>,
    passphrase: Password,
}

impl DecryptionKeys {
    pub fn read(armored: &str, passphrase: &str) -> Result<Self, KeyError> {
        let unreadable = || KeyError::new("it is not a private key as `gpg --armor --export-secret-keys` writes it");
        let mut keys: Vec<SignedSecretKey> = Vec::new();
        for block in armored_blocks(armored).iter().filter(|block| !block.starts_with("-----BEGIN PGP PUBLIC")) {
            keys.extend(read_block(block).ok_or_else(unreadable)?);
        }
        if keys.is_empty() { Err(unreadable()) } else { Ok(Self { keys, passphrase: passphrase.into() }) }
    }

    /// The keys to which a partner can encrypt now. It is an error if there is none, or if one cannot be unlocked.
    pub fn usable(&self, now: OffsetDateTime) -> Result<UsableKeys, KeyError> {
        let (mut usable, mut refusal) = (UsableKeys::default(), None);
        for whole in &self.keys {
            let public = whole.to_public_key();
            let part = match usable_part(&public, Purpose::Encryption, now) {
                Ok(part) => part,
                Err(error) => {
                    refusal = Some(error);
                    continue;
                }
            };
            let is_unlocked = match part.subkey.and_then(|index| public.public_subkeys.get(index)) {
                None => whole.primary_key.unlock(&self.passphrase, |_, _| Ok(())).is_ok(),
                Some(wanted) => whole.secret_subkeys.iter().any(|subkey| {
                    subkey.key.fingerprint() == wanted.fingerprint()
                        && subkey.key.unlock(&self.passphrase, |_, _| Ok(())).is_ok()
                }),
            };
            if !is_unlocked {
                let why = "cannot decrypt; if it has a passphrase, check decryption_passphrase_file or decryption_passphrase_env";
                return Err(refused(&public, why));
            }
            usable.add(&format!("{:X}", public.fingerprint()), part.expires);
        }
        refusal.filter(|_| usable.fingerprints.is_empty()).map_or(Ok(usable), Err)
    }

    fn decrypt<'a>(&self, message: Message<'a>) -> Result<Message<'a>, OpenError> {
        let ring = TheRing {
            secret_keys: self.keys.iter().collect(),
            key_passwords: vec![&self.passphrase],
            decrypt_options: DecryptionOptions::new()
                .enable_gnupg_aead()
                .set_seipdv1_read_mode(Seipdv1ReadMode::Streaming),
            ..TheRing::default()
        };
        match message.decrypt_the_ring(ring, true) {
            Ok((message, _)) => Ok(message),
            Err(pgp::errors::Error::MissingKey) => {
                let ours: Vec<String> = self.keys.iter().map(|key| format!("{:X}", key.fingerprint())).collect();
                Err(OpenError(format!(
                    "the decryption key {} does not open it; check that the partner encrypts to this key and, if the key has a passphrase, decryption_passphrase_file or decryption_passphrase_env",
                    ours.join(", ")
                )))
            }
            Err(_) => Err(OpenError::damaged("OpenPGP")),
        }
    }
}

/// The parts of the partner's public keys that may sign now.
pub struct SenderKeys {
    /// Each with the fingerprint of its primary key.
    parts: Vec<(String, SigningPart)>,
    pub usable: UsableKeys,
}

enum SigningPart {
    Primary(PublicKey),
    Subkey(PublicSubkey),
}

impl SigningPart {
    /// Its valid signature in a message that was read to the end.
    fn signature_in(&self, message: &Message<'_>) -> Option<Signature> {
        let key: &dyn VerifyingKey = match self {
            Self::Primary(key) => key,
            Self::Subkey(key) => key,
        };
        match message.verify_nested(&[key]).ok()?.pop()? {
            VerificationResult::Valid(signature) => Some(signature),
            VerificationResult::Invalid => None,
        }
    }

    fn signature_in_clear(&self, message: &CleartextSignedMessage) -> Option<Signature> {
        let signature = match self {
            Self::Primary(key) => message.verify(key),
            Self::Subkey(key) => message.verify(key),
        };
        // A signature over a key must not pass for one over a document.
        signature.ok().filter(|one| matches!(one.typ(), Some(SignatureType::Text | SignatureType::Binary))).cloned()
    }
}

impl SenderKeys {
    /// Keys that have expired or were revoked are left out. It is an error if none remains.
    pub fn read(armored: &str, now: OffsetDateTime) -> Result<Self, KeyError> {
        let (mut parts, mut usable, mut refusal) = (Vec::new(), UsableKeys::default(), None);
        for whole in read_public_keys(armored)? {
            let fingerprint = format!("{:X}", whole.fingerprint());
            refusal = usable_part(&whole, Purpose::Signing, now).err().or(refusal);
            let with = |public_subkeys| SignedPublicKey { public_subkeys, ..whole.clone() };
            if let Ok(part) = usable_part(&with(Vec::new()), Purpose::Signing, now) {
                usable.add(&fingerprint, part.expires);
                parts.push((fingerprint.clone(), SigningPart::Primary(whole.primary_key.clone())));
            }
            for subkey in &whole.public_subkeys {
                if let Ok(part) = usable_part(&with(vec![subkey.clone()]), Purpose::Signing, now)
                    && part.subkey.is_some()
                {
                    usable.add(&fingerprint, part.expires);
                    parts.push((fingerprint.clone(), SigningPart::Subkey(subkey.key.clone())));
                }
            }
        }
        refusal.filter(|_| parts.is_empty()).map_or(Ok(Self { parts, usable }), Err)
    }

    /// The fingerprint of the first key for which `verify` finds a valid signature.
    fn signer(&self, verify: impl Fn(&SigningPart) -> Option<Signature>) -> Result<String, OpenError> {
        let is_strong = |signature: Signature| signature.hash_alg() != Some(HashAlgorithm::Md5);
        let found = self.parts.iter().find(|(_, key)| verify(key).is_some_and(is_strong));
        found.map(|(fingerprint, _)| fingerprint.clone()).ok_or_else(|| {
            OpenError::new(
                "its signature is not valid for any key of `signed_by` under [answers]; if the partner has a new key, verify it and add it to that file",
            )
        })
    }
}

#[derive(Default)]
pub struct Opener {
    pub decryption: Option<DecryptionKeys>,
    /// If there are any, a message that is signed must have a valid signature by one of them.
    pub senders: Option<SenderKeys>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Opened {
    pub was_encrypted: bool,
    /// The fingerprint of the sender whose signature was verified.
    pub signed_by: Option<String>,
}

impl Opener {
    /// Fails if a required signature is missing. Pass the combined result of all nested messages, because any one of
    /// them may have the signature.
    pub fn require_signature(&self, opened: &Opened) -> Result<(), OpenError> {
        if self.senders.is_some() && opened.signed_by.is_none() { Err(OpenError::new(UNSIGNED)) } else { Ok(()) }
    }

    /// Writes the content of a message, which may be binary or armored. That content may be another message.
    pub fn open(
        &self,
        mut file: impl BufRead + std::fmt::Debug + Send,
        output: &mut dyn Write,
    ) -> Result<Opened, OpenError> {
        if file.fill_buf().map_err(damaged)?.starts_with(BYTE_ORDER_MARK) {
            file.consume(BYTE_ORDER_MARK.len());
        }
        let start = file.fill_buf().map_err(damaged)?;
        if is_detached(start) {
            return Err(OpenError::new(
                "it is a signature without its file; leave such files out of `name` under [answers], and for `signed_by`, ask the partner to sign with `gpg --sign`",
            ));
        }
        if !is_openpgp(start) {
            return Err(OpenError::new(UNSIGNED));
        }
        if start.trim_ascii_start().starts_with(CLEAR_SIGNED) {
            return self.open_clear_signed(file, output);
        }
        let mut message = Message::from_reader(file).and_then(|(message, _)| message.decompress()).map_err(damaged)?;
        let was_encrypted = message.is_encrypted();
        if was_encrypted {
            check_encryption(&message)?;
            let missing = "it is encrypted, and the destination has no key for that; set decryption_key_file or decryption_key_env in destinations.toml";
            message = self.decryption.as_ref().ok_or_else(|| OpenError::new(missing))?.decrypt(message)?;
        }
        // A signature may lie inside the compression or around it.
        message = message.decompress().and_then(Message::decompress).map_err(damaged)?;
        if message.literal_data_header().map_err(damaged)?.is_none() {
            return Err(OpenError::damaged("OpenPGP"));
        }
        io::copy(&mut message, output).map_err(damaged)?;
        let senders = self.senders.as_ref().filter(|_| message.is_signed());
        let signed_by = senders.map(|senders| senders.signer(|key| key.signature_in(&message))).transpose()?;
        Ok(Opened { was_encrypted, signed_by })
    }

    fn open_clear_signed(&self, file: impl BufRead, output: &mut dyn Write) -> Result<Opened, OpenError> {
        let mut limited = file.take(MOST_CLEAR_SIGNED_BYTES);
        let read = CleartextSignedMessage::from_armor(&mut limited);
        if limited.limit() == 0 {
            return Err(OpenError::new(
                "it is signed in clear text, which can be verified only up to 16 MiB; ask the partner for an ordinary signed message",
            ));
        }
        let (message, _) = read.map_err(damaged)?;
        let signer = |senders: &SenderKeys| senders.signer(|key| key.signature_in_clear(&message));
        let signed_by = self.senders.as_ref().map(signer).transpose()?;
        // The signature covers the text without its last line break.
        write!(output, "{}\r\n", message.signed_text()).map_err(damaged)?;
        Ok(Opened { was_encrypted: false, signed_by })
    }
}

/// Refuses a file in which something follows the message that was opened. The parser misses that after armor, and after
/// compressed data without a length, so a second message with a refusal would be lost.
pub fn require_single_message(mut file: impl BufRead) -> Result<(), OpenError> {
    const LONGEST_LINE: u64 = 4096;
    let is_single = if file.fill_buf().map_err(damaged)?.starts_with(&[0xa3]) {
        file.consume(1);
        io::copy(&mut Decompressor::from_reader(&mut file).map_err(damaged)?, &mut io::sink()).map_err(damaged)?;
        // Padding does no harm. Each packet begins with a byte that has its highest bit set.
        file.bytes().all(|byte| byte.is_ok_and(|byte| byte.is_ascii()))
    } else if text_of(file.fill_buf().map_err(damaged)?).starts_with(ARMORED) {
        let (mut line, mut messages) = (Vec::new(), 0_u64);
        while file.by_ref().take(LONGEST_LINE).read_until(b'\n', &mut line).map_err(damaged)? > 0 {
            messages += u64::from(String::from_utf8_lossy(&line).contains("-----BEGIN PGP "));
            line.clear();
        }
        messages == 1
    } else {
        true
    };
    is_single
        .then_some(())
        .ok_or_else(|| OpenError::new("it has several OpenPGP messages in a row; ask the partner for a file for each"))
}

fn text_of(start: &[u8]) -> &[u8] {
    start.strip_prefix(BYTE_ORDER_MARK).unwrap_or(start).trim_ascii_start()
}

/// True if these bytes are a signature and nothing else.
fn is_detached(start: &[u8]) -> bool {
    match start {
        [0x88, length, rest @ ..] => rest.len() == usize::from(*length),
        [0x89, high, low, rest @ ..] => rest.len() == usize::from(u16::from_be_bytes([*high, *low])),
        _ => text_of(start).starts_with(DETACHED),
    }
}

/// Explains the unsupported kinds of encryption, for which neither another key nor sending the file again would help.
fn check_encryption(message: &Message<'_>) -> Result<(), OpenError> {
    match message {
        Message::Encrypted { edata: Edata::SymEncryptedData { .. }, .. } => Err(OpenError::new(
            "it is encrypted without integrity protection, so a change on the way could go unseen; ask the partner to turn on the modification detection code (MDC), which in GnuPG means leaving out --rfc2440 and --disable-mdc. If you trust this copy, decrypt it with `gpg --ignore-mdc-error`, and use `waybill answer add`",
        )),
        Message::Encrypted { esk, .. }
            if !esk.is_empty() && esk.iter().all(|key| matches!(key, Esk::SymKeyEncryptedSessionKey(_))) =>
        {
            Err(OpenError::new("it is encrypted with a password; ask the partner to encrypt to our public key"))
        }
        _ => Ok(()),
    }
}

fn damaged<E>(_: E) -> OpenError {
    OpenError::damaged("OpenPGP")
}

/// True if a file begins like an OpenPGP message that is encrypted, signed or compressed (RFC 9580, 4.2 and 10.3).
pub fn is_openpgp(start: &[u8]) -> bool {
    let text = text_of(start);
    let is_binary = matches!(
        start,
        // The announcement of a signature, and a signature.
        [0x90 | 0xc4, _, 3 | 6, 0 | 1, ..]
            | [0x88 | 0xc2, _, 3 | 4 | 6, 0 | 1 | 5, ..]
            | [0x89 | 0xc2, _, _, 3 | 4 | 6, 0 | 1 | 5, ..]
            // Compressed data, with each form of its length.
            | [0xa3, 0..=3, ..]
            | [0xa0 | 0xc8, _, 0..=3, ..]
            | [0xa1 | 0xc8, _, _, 0..=3, ..]
            | [0xa2, _, _, _, _, 0..=3, ..]
            | [0xc8, 255, _, _, _, _, 0..=3, ..]
            // Data that is only wrapped, as by `gpg --store`.
            | [0xac, _, b'b' | b't', ..]
            | [0xad, _, _, b'b' | b't', ..]
            | [0xae, _, _, _, _, b'b' | b't', ..]
            // The marker with which some programs begin.
            | [0xa8 | 0xca, 3, b'P', b'G', b'P', ..]
    );
    is_binary
        || crate::is_encrypted(start)
        || text.starts_with(ARMORED)
        || text.starts_with(CLEAR_SIGNED)
        || text.starts_with(DETACHED)
}

#[cfg(test)]
mod tests;
