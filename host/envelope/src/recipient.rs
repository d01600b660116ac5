//! Reads the public keys to which a file is encrypted.

use pgp::composed::{RawSessionKey, SignedPublicKey};
use pgp::crypto::sym::SymmetricKeyAlgorithm;
use pgp::packet::PublicKeyEncryptedSessionKey;
use pgp::types::KeyDetails as _;

use time::OffsetDateTime;

use crate::keys::{KINDS, KeyError, Purpose, armored_blocks, read_block, refused, usable_part};

const FORM: &str = "give each public key as `gpg --armor --export` writes it";

pub struct Recipient {
    pub fingerprint: String,
    pub expires: Option<OffsetDateTime>,
    /// The fingerprints of the same owner's older keys, which are in the file but can no longer be used.
    pub replaces: Vec<String>,
    pub(crate) ciphers: Vec<SymmetricKeyAlgorithm>,
    key: SignedPublicKey,
    subkey: Option<usize>,
}

/// Reads armored public keys. Each must be usable now, or have a usable successor: a key with the same user id that is no older.
///
/// Any other key that has ended is an error, because leaving it out would make files that its owner cannot read.
pub fn recipients(text: &str, now: OffsetDateTime) -> Result<Vec<Recipient>, KeyError> {
    let keys = read(text)?;
    let (mut usable, mut unusable) = (Vec::new(), Vec::new());
    for key in &keys {
        match Recipient::of(key, now) {
            Ok(recipient) => usable.push(recipient),
            Err(error) => unusable.push((key, error)),
        }
    }
    for (key, error) in unusable {
        let successor = usable.iter_mut().find(|recipient| recipient.succeeds(key));
        successor.ok_or_else(|| error.among(keys.len()))?.replaces.push(format!("{:X}", key.fingerprint()));
    }
    Ok(usable)
}

/// Checks the keys for every error except expiry.
pub fn check_readable(text: &str) -> Result<(), KeyError> {
    recipients(text, OffsetDateTime::UNIX_EPOCH).map(drop)
}

impl Recipient {
    fn of(key: &SignedPublicKey, now: OffsetDateTime) -> Result<Self, KeyError> {
        let part = usable_part(key, Purpose::Encryption, now)?;
        let recipient = Self {
            fingerprint: format!("{:X}", key.fingerprint()),
            expires: part.expires,
            replaces: Vec::new(),
            ciphers: part.ciphers,
            subkey: part.subkey,
            key: key.clone(),
        };
        let cipher = SymmetricKeyAlgorithm::AES256;
        recipient
            .encrypt(&cipher.new_session_key(&mut rand::rng()), cipher)
            .map_err(|_| refused(key, &format!("cannot be encrypted to ({KINDS}); get another key")))?;
        Ok(recipient)
    }

    fn succeeds(&self, older: &SignedPublicKey) -> bool {
        let is_own = |id: &[u8]| self.key.details.users.iter().any(|user| user.id.id() == id);
        self.key.created_at() >= older.created_at() && older.details.users.iter().any(|user| is_own(user.id.id()))
    }

    pub(crate) fn encrypt(
        &self,
        session_key: &RawSessionKey,
        cipher: SymmetricKeyAlgorithm,
    ) -> pgp::errors::Result<PublicKeyEncryptedSessionKey> {
        if let Some(subkey) = self.subkey.and_then(|index| self.key.public_subkeys.get(index)) {
            PublicKeyEncryptedSessionKey::from_session_key_v3(&mut rand::rng(), session_key, cipher, &subkey.key, false)
        } else {
            let key = &self.key.primary_key;
            PublicKeyEncryptedSessionKey::from_session_key_v3(&mut rand::rng(), session_key, cipher, key, false)
        }
    }
}

pub(crate) fn read(text: &str) -> Result<Vec<SignedPublicKey>, KeyError> {
    if text.contains("PRIVATE KEY") {
        return Err(KeyError::new("this is a private key; put the public key there, and tell its owner"));
    }
    let mut all = Vec::new();
    for (number, block) in (1..).zip(armored_blocks(text)) {
        let unreadable =
            || KeyError::new(format!("block {number} is cut off, damaged or of another kind ({KINDS}); {FORM}"));
        all.extend(read_block(&block).ok_or_else(unreadable)?);
    }
    if all.is_empty() {
        Err(KeyError::new(format!("there is no key; {FORM}, or name its file under [files]")))
    } else {
        Ok(all)
    }
}
