//! Chooses the primary key or subkey that may be used, by GnuPG's rules.
//!
//! Each property comes from the newest self-signature that states it. Other people's signatures are ignored, because a
//! partner's key is verified by its fingerprint.

use pgp::composed::{Deserializable, SignedPublicKey};
use pgp::crypto::public_key::PublicKeyAlgorithm;
use pgp::crypto::sym::SymmetricKeyAlgorithm;
use pgp::packet::{Signature, SignatureType, SubpacketData};
use pgp::types::{KeyDetails, Tag};
use time::OffsetDateTime;

pub(crate) const KINDS: &str = "RSA, Curve 25519 and the NIST curves work; ElGamal and Brainpool P-512 do not";

/// Why a key cannot be used, and what to do.
#[derive(Debug, thiserror::Error)]
#[error("{why}")]
pub struct KeyError {
    pub why: String,
    /// When the key expired, if that is the reason.
    pub expired: Option<OffsetDateTime>,
}

impl KeyError {
    pub fn new(why: impl Into<String>) -> Self {
        Self { why: why.into(), expired: None }
    }

    /// Adds a hint to the message if the key is one of several in its file.
    pub(crate) fn among(self, keys: usize) -> Self {
        if keys < 2 {
            return self;
        }
        Self {
            why: format!("{} (the file contains {keys} keys: remove this one if another replaces it)", self.why),
            ..self
        }
    }
}

/// The blocks of armor in a text, without the indentation that files and mails give them.
pub(crate) fn armored_blocks(text: &str) -> Vec<String> {
    const BEGIN: &str = "-----BEGIN PGP ";
    let text: String = text.lines().flat_map(|line| [line.trim(), "\n"]).collect();
    text.split(BEGIN).skip(1).map(|block| format!("{BEGIN}{block}")).collect()
}

/// All keys of one block. None if it has no key, or one that cannot be read.
pub(crate) fn read_block<Key: Deserializable>(block: &str) -> Option<Vec<Key>> {
    let keys = Key::from_armor_many(block.as_bytes()).and_then(|(keys, _)| keys.collect::<Result<Vec<_>, _>>());
    keys.ok().filter(|keys| !keys.is_empty())
}

#[derive(Clone, Copy)]
pub(crate) enum Purpose {
    Encryption,
    Signing,
}

pub(crate) struct UsablePart {
    /// The subkey's index, or `None` for the primary key.
    pub subkey: Option<usize>,
    pub expires: Option<OffsetDateTime>,
    pub ciphers: Vec<SymmetricKeyAlgorithm>,
}

/// Returns the newest primary key or subkey that can serve the purpose now.
pub(crate) fn usable_part(
    whole: &SignedPublicKey,
    purpose: Purpose,
    now: OffsetDateTime,
) -> Result<UsablePart, KeyError> {
    let primary = &whole.primary_key;
    if !whole.details.revocation_signatures.is_empty() {
        return Err(refused(whole, "was revoked; get the key that replaces it"));
    }
    let own = own_signatures(whole);
    if own.is_empty() {
        return Err(refused(whole, &format!("has no self-signature that can be verified ({KINDS}); get another key")));
    }
    let expires = own.iter().find_map(|signature| expiry(primary, signature));
    if let Some(end) = expires.filter(|end| *end <= now) {
        let why = format!("expired on {}; get a renewed copy or a new key", end.date());
        return Err(KeyError { expired: Some(end), ..refused(whole, &why) });
    }
    let ciphers =
        own.iter().map(|one| one.preferred_symmetric_algs()).find(|all| !all.is_empty()).unwrap_or_default().to_vec();

    let mut subkeys: Vec<_> = whole.public_subkeys.iter().enumerate().collect();
    subkeys.sort_by_key(|(_, subkey)| subkey.created_at());
    let mut obstacle = None;
    for (index, subkey) in subkeys.into_iter().rev() {
        let of_type = |kind| subkey.signatures.iter().filter(move |signature| signature.typ() == Some(kind));
        let bindings =
            of_type(SignatureType::SubkeyBinding).filter(|one| one.verify_subkey_binding(primary, &subkey.key).is_ok());
        let Some(binding) =
            bindings.max_by_key(|one| one.created()).filter(|one| purpose.is_allowed(subkey.algorithm(), &[one]))
        else {
            continue;
        };
        let why = match expiry(&subkey.key, binding) {
            _ if of_type(SignatureType::SubkeyRevocation).next().is_some() => ("was revoked".to_owned(), None),
            Some(end) if end <= now => (format!("expired on {}", end.date()), Some(end)),
            end => {
                return Ok(UsablePart { subkey: Some(index), expires: end.into_iter().chain(expires).min(), ciphers });
            }
        };
        obstacle.get_or_insert(why);
    }
    match obstacle {
        _ if purpose.is_allowed(primary.algorithm(), &own) => Ok(UsablePart { subkey: None, expires, ciphers }),
        Some((why, expired)) => {
            let why = format!("has a subkey for {}, which {why}; get it with a new subkey", purpose.noun());
            Err(KeyError { expired, ..refused(whole, &why) })
        }
        None => Err(refused(whole, &format!("cannot be used for {}; get a key that can", purpose.noun()))),
    }
}

pub(crate) fn refused(whole: &SignedPublicKey, why: &str) -> KeyError {
    KeyError::new(format!("the key {:X} {why}", whole.fingerprint()))
}

impl Purpose {
    /// A key without flags may do what its algorithm can.
    fn is_allowed(self, algorithm: PublicKeyAlgorithm, signatures: &[&Signature]) -> bool {
        let mut stated = signatures.iter().filter_map(|one| one.config()).flat_map(|config| &config.hashed_subpackets);
        let flags =
            stated.find_map(|one| if let SubpacketData::KeyFlags(flags) = &one.data { Some(flags) } else { None });
        match self {
            Self::Encryption => {
                algorithm.can_encrypt() && flags.is_none_or(|flags| flags.encrypt_comms() || flags.encrypt_storage())
            }
            Self::Signing => algorithm.can_sign() && flags.is_none_or(pgp::packet::KeyFlags::sign),
        }
    }

    const fn noun(self) -> &'static str {
        match self {
            Self::Encryption => "encryption",
            Self::Signing => "signing",
        }
    }
}

/// The latest signature over the key, and over each user who is not revoked, newest first.
fn own_signatures(whole: &SignedPublicKey) -> Vec<&Signature> {
    let primary = &whole.primary_key;
    let direct = whole
        .details
        .direct_signatures
        .iter()
        .filter(|one| one.verify_key(primary).is_ok())
        .max_by_key(|one| one.created());
    let users = whole.details.users.iter().filter_map(|user| {
        user.signatures
            .iter()
            .filter(|one| one.verify_certification(primary, Tag::UserId, &user.id).is_ok())
            .max_by_key(|one| one.created())
    });
    let mut all: Vec<_> = users.chain(direct).filter(|one| one.typ() != Some(SignatureType::CertRevocation)).collect();
    all.sort_by_key(|one| std::cmp::Reverse(one.created()));
    all
}

fn expiry(key: &impl KeyDetails, signature: &Signature) -> Option<OffsetDateTime> {
    let lasts = signature.key_expiration_time()?.as_secs()?;
    OffsetDateTime::from_unix_timestamp(i64::from(key.created_at().as_secs()) + i64::from(lasts)).ok()
}
