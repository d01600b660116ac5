//! Those who may read a file.

use std::io::Read;

use pgp::composed::{Deserializable as _, EncryptionSeipdV1, MessageBuilder, SignedPublicKey};
use pgp::crypto::sym::SymmetricKeyAlgorithm;
use pgp::types::KeyDetails as _;
use rand08::rngs::OsRng;
use time::OffsetDateTime;

use crate::keys::{KINDS, KeyError, Purpose, refused, usable_part};

const BEGIN: &str = "-----BEGIN PGP ";
const FORM: &str = "give each public key as `gpg --armor --export` writes it";

pub struct Recipient {
    pub fingerprint: String,
    pub expires: Option<OffsetDateTime>,
    pub(crate) ciphers: Vec<SymmetricKeyAlgorithm>,
    key: SignedPublicKey,
    subkey: Option<usize>,
}

/// Reads armored public keys, all of which must be usable now.
pub fn recipients(text: &str, now: OffsetDateTime) -> Result<Vec<Recipient>, KeyError> {
    read(text)?.into_iter().map(|key| Recipient::of(key, now)).collect()
}

/// What is wrong with the keys at any time, as against one that has expired.
pub fn check_readable(text: &str) -> Result<(), KeyError> {
    recipients(text, OffsetDateTime::UNIX_EPOCH).map(drop)
}

impl Recipient {
    fn of(key: SignedPublicKey, now: OffsetDateTime) -> Result<Self, KeyError> {
        let part = usable_part(&key, Purpose::Encryption, now)?;
        let recipient = Self {
            fingerprint: format!("{:X}", key.fingerprint()),
            expires: part.expires,
            ciphers: part.ciphers,
            subkey: part.subkey,
            key,
        };
        let mut trial =
            MessageBuilder::from_reader("", std::io::empty()).seipd_v1(OsRng, SymmetricKeyAlgorithm::AES256);
        recipient
            .add_to(&mut trial)
            .map_err(|_| refused(&recipient.key, &format!("cannot be encrypted to ({KINDS}); get another key")))?;
        Ok(recipient)
    }

    pub(crate) fn add_to(
        &self,
        message: &mut MessageBuilder<'_, impl Read, EncryptionSeipdV1>,
    ) -> pgp::errors::Result<()> {
        match self.subkey.and_then(|index| self.key.public_subkeys.get(index)) {
            Some(subkey) => message.encrypt_to_key(OsRng, &subkey.key).map(drop),
            None => message.encrypt_to_key(OsRng, &self.key.primary_key).map(drop),
        }
    }
}

fn read(text: &str) -> Result<Vec<SignedPublicKey>, KeyError> {
    if text.contains("PRIVATE KEY") {
        return Err(KeyError("this is a private key; put the public key there, and tell its owner".to_owned()));
    }
    // Keys are indented in files and mails.
    let text: String = text.lines().flat_map(|line| [line.trim(), "\n"]).collect();
    let mut all = Vec::new();
    for (number, block) in text.split(BEGIN).enumerate().skip(1) {
        let block = format!("{BEGIN}{block}");
        let keys = SignedPublicKey::from_armor_many(block.as_bytes())
            .and_then(|(keys, _)| keys.collect::<Result<Vec<_>, _>>());
        all.extend(
            keys.ok()
                .filter(|keys| !keys.is_empty())
                .ok_or_else(|| KeyError(format!("block {number} cannot be read ({KINDS}); {FORM}")))?,
        );
    }
    if all.is_empty() {
        Err(KeyError(format!("there is no key; {FORM}, or name its file under [files]")))
    } else {
        Ok(all)
    }
}
