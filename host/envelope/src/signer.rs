//! Reads and uses the operator's signing key. Errors never quote the parser, whose messages could reveal the key.

use pgp::composed::{SignedPublicKey, SignedSecretKey};
use pgp::packet::{
    OnePassSignature, PacketTrait as _, SignatureConfig, SignatureHasher, SignatureType, SignatureVersionSpecific,
    Subpacket, SubpacketData,
};
use pgp::types::{Fingerprint, KeyDetails as _, SigningKey, Timestamp};
use rand08::rngs::OsRng;
use time::OffsetDateTime;

use crate::keys::{KeyError, Purpose, UsablePart, armored_blocks, read_block, refused, usable_part};

pub struct Signer {
    pub fingerprint: String,
    pub expires: Option<OffsetDateTime>,
    /// The fingerprints of the other keys in its file, which do not sign.
    pub other_keys: Vec<String>,
    key: Box<dyn SigningKey + Send>,
    passphrase: String,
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
                "cannot sign; if it has a passphrase, check signing_passphrase_file or signing_passphrase_env",
            )
        })?;
        let fingerprint = format!("{:X}", public.fingerprint());
        Ok(Self { fingerprint, expires: part.expires, other_keys: Vec::new(), key, passphrase })
    }

    /// Returns the packet that announces a signature, and the hasher that the content is to be written to.
    pub(crate) fn begin(&self) -> pgp::errors::Result<(Vec<u8>, SignatureHasher)> {
        let key: Box<&dyn SigningKey> = Box::new(&*self.key);
        let mut config = SignatureConfig::from_key(OsRng, &key, SignatureType::Binary)?;
        config.hashed_subpackets = vec![
            Subpacket::regular(SubpacketData::IssuerFingerprint(key.fingerprint()))?,
            Subpacket::regular(SubpacketData::SignatureCreationTime(Timestamp::now()))?,
        ];
        let announcement = if let (SignatureVersionSpecific::V6 { salt }, Fingerprint::V6(fingerprint)) =
            (&config.version_specific, key.fingerprint())
        {
            OnePassSignature::v6(config.typ, config.hash_alg, config.pub_alg, salt.clone(), fingerprint)
        } else {
            config.unhashed_subpackets = vec![Subpacket::regular(SubpacketData::IssuerKeyId(key.legacy_key_id()))?];
            OnePassSignature::v3(config.typ, config.hash_alg, config.pub_alg, key.legacy_key_id())
        };
        let mut packet = Vec::new();
        announcement.to_writer_with_header(&mut packet)?;
        Ok((packet, config.into_hasher()?))
    }

    pub(crate) fn finish(&self, hasher: SignatureHasher) -> pgp::errors::Result<Vec<u8>> {
        let mut packet = Vec::new();
        hasher.sign(&*self.key, &self.passphrase.as_str().into())?.to_writer_with_header(&mut packet)?;
        Ok(packet)
    }
}
