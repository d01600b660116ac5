//! Reads and uses the operator's signing key. Errors never quote the parser, whose messages could reveal the key.

use digest::DynDigest;
use pgp::composed::{SignedPublicKey, SignedSecretKey};
use pgp::packet::{
    OnePassSignature, PacketTrait as _, Signature, SignatureConfig, SignatureType, SignatureVersionSpecific, Subpacket,
    SubpacketData,
};
use pgp::types::{Fingerprint, KeyDetails as _, SigningKey, Timestamp};

use time::OffsetDateTime;

use crate::keys::{KeyError, Purpose, UsablePart, armored_blocks, read_block, refused, usable_part};
use crate::signature_hasher::hasher;

pub struct Signer {
    pub fingerprint: String,
    pub expires: Option<OffsetDateTime>,
    /// The fingerprints of the other keys in its file, which do not sign.
    pub other_keys: Vec<String>,
    key: Box<dyn SigningKey + Send>,
    passphrase: String,
}

/// A signature whose content is being hashed.
pub(crate) struct PendingSignature {
    config: SignatureConfig,
    hasher: Box<dyn DynDigest + Send>,
}

impl PendingSignature {
    pub fn add(&mut self, content: &[u8]) {
        self.hasher.update(content);
    }
}

impl Signer {
    /// Reads the first key that may sign now, as `gpg` would.
    pub fn read(armored: &str, passphrase: String, now: OffsetDateTime) -> Result<Self, KeyError> {
        let unreadable = || KeyError::new("it is not a private key as `gpg --armor --export-secret-keys` writes it");
        let mut keys: Vec<SignedSecretKey> = Vec::new();
        for block in armored_blocks(armored).iter().filter(|block| !block.starts_with("-----BEGIN PGP PUBLIC")) {
            keys.extend(read_block(block).ok_or_else(unreadable)?);
        }
        let mut other_keys: Vec<String> = keys.iter().map(|key| format!("{:X}", key.fingerprint())).collect();
        let (count, mut refusal) = (keys.len(), None);
        for whole in keys {
            let public = whole.to_public_key();
            match usable_part(&public, Purpose::Signing, now) {
                Ok(part) => {
                    let signer = Self::of(whole, &public, &part, passphrase).map_err(|error| error.among(count))?;
                    other_keys.retain(|other| *other != signer.fingerprint);
                    return Ok(Self { other_keys, ..signer });
                }
                Err(error) => refusal = Some(error.among(count)),
            }
        }
        Err(refusal.unwrap_or_else(unreadable))
    }

    fn of(
        whole: SignedSecretKey,
        public: &SignedPublicKey,
        part: &UsablePart,
        passphrase: String,
    ) -> Result<Self, KeyError> {
        let key: Box<dyn SigningKey + Send> = match part.subkey.and_then(|index| public.public_subkeys.get(index)) {
            None => Box::new(whole.primary_key),
            Some(wanted) => {
                let found =
                    whole.secret_subkeys.into_iter().find(|subkey| subkey.key.fingerprint() == wanted.fingerprint());
                let missing = || refused(public, "lacks the private part of its signing subkey; export it again");
                Box::new(found.ok_or_else(missing)?.key)
            }
        };
        let trial = vec![1; key.hash_alg().digest_size().unwrap_or_default()];
        key.sign(&passphrase.as_str().into(), key.hash_alg(), &trial).map_err(|_| {
            refused(
                public,
                "cannot sign; if it has a passphrase, check signing_passphrase_file or signing_passphrase_env, and if that is right, export it \
                 with `gpg --armor --export-secret-keys`, because `--export-secret-subkeys` leaves out a private part",
            )
        })?;
        let fingerprint = format!("{:X}", public.fingerprint());
        Ok(Self { fingerprint, expires: part.expires, other_keys: Vec::new(), key, passphrase })
    }

    /// Returns the packet that announces a signature, and the signature that the content is to be added to.
    pub(crate) fn begin(&self) -> pgp::errors::Result<(Vec<u8>, PendingSignature)> {
        let key: Box<&dyn SigningKey> = Box::new(&*self.key);
        let mut config = SignatureConfig::from_key(&mut rand::rng(), &key, SignatureType::Binary)?;
        config.hashed_subpackets = vec![
            Subpacket::regular(SubpacketData::IssuerFingerprint(key.fingerprint()))?,
            Subpacket::regular(SubpacketData::SignatureCreationTime(Timestamp::now()))?,
        ];
        let mut hasher = hasher(config.hash_alg)?;
        let announcement = if let (SignatureVersionSpecific::V6 { salt }, Fingerprint::V6(fingerprint)) =
            (&config.version_specific, key.fingerprint())
        {
            hasher.update(salt);
            OnePassSignature::v6(config.typ, config.hash_alg, config.pub_alg, salt.clone(), fingerprint)
        } else {
            config.unhashed_subpackets = vec![Subpacket::regular(SubpacketData::IssuerKeyId(key.legacy_key_id()))?];
            OnePassSignature::v3(config.typ, config.hash_alg, config.pub_alg, key.legacy_key_id())
        };
        let mut packet = Vec::new();
        announcement.to_writer_with_header(&mut packet)?;
        Ok((packet, PendingSignature { config, hasher }))
    }

    /// Returns the signature's packet (RFC 9580, 5.2.4).
    pub(crate) fn finish(&self, signature: PendingSignature) -> pgp::errors::Result<Vec<u8>> {
        let PendingSignature { config, mut hasher } = signature;
        let length = config.hash_signature_data(&mut hasher)?;
        hasher.update(&config.trailer(length)?);
        let (digest, mut packet) = (hasher.finalize(), Vec::new());
        let signed = self.key.sign(&self.passphrase.as_str().into(), config.hash_alg, &digest)?;
        let first_bytes = digest.first_chunk().copied().unwrap_or_default();
        Signature::from_config(config, first_bytes, signed)?.to_writer_with_header(&mut packet)?;
        Ok(packet)
    }
}
