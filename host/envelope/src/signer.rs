//! Our own key. No message repeats what a parser says of it.

use pgp::composed::{Deserializable as _, SignedSecretKey};
use pgp::types::{KeyDetails as _, SigningKey};
use time::OffsetDateTime;

use crate::keys::{KeyError, Purpose, refused, usable_part};

pub struct Signer {
    pub fingerprint: String,
    pub expires: Option<OffsetDateTime>,
    pub(crate) key: Box<dyn SigningKey + Send>,
    pub(crate) passphrase: String,
}

impl Signer {
    pub fn read(armored: &str, passphrase: String, now: OffsetDateTime) -> Result<Self, KeyError> {
        let (whole, _) = SignedSecretKey::from_string(armored).map_err(|_| {
            KeyError("it is not a private key as `gpg --armor --export-secret-keys` writes it".to_owned())
        })?;
        let public = whole.to_public_key();
        let part = usable_part(&public, Purpose::Signing, now)?;
        let key: Box<dyn SigningKey + Send> = match part.subkey.and_then(|index| public.public_subkeys.get(index)) {
            None => Box::new(whole.primary_key),
            Some(wanted) => {
                let found =
                    whole.secret_subkeys.into_iter().find(|subkey| subkey.key.fingerprint() == wanted.fingerprint());
                Box::new(
                    found
                        .ok_or_else(|| {
                            refused(&public, "lacks the private part of its signing subkey; export it again")
                        })?
                        .key,
                )
            }
        };
        let trial = vec![1; key.hash_alg().digest_size().unwrap_or_default()];
        key.sign(&passphrase.as_str().into(), key.hash_alg(), &trial).map_err(|_| {
            refused(
                &public,
                "cannot sign; if it has a passphrase, check signing_passphrase_file or signing_passphrase_env",
            )
        })?;
        Ok(Self { fingerprint: format!("{:X}", public.fingerprint()), expires: part.expires, key, passphrase })
    }
}
