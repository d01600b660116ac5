//! The keys with which requests are signed: as the operator names them under `request_keys`, and once they are read.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use data_encoding::{BASE64_NOPAD, HEXLOWER_PERMISSIVE};
use ring::hmac;
use ring::rand::SystemRandom;
use ring::signature::{self, EcdsaKeyPair, EcdsaSigningAlgorithm, Ed25519KeyPair, RsaEncoding, RsaKeyPair};
use serde::{Deserialize, Serialize};
use tokio_rustls::rustls::pki_types::PrivateKeyDer;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;

use crate::account::endpoint::SecretRef;
use crate::account::written::{SettingError, WrittenSecret};
use crate::error::ConnectError;

/// The object identifiers of keys on elliptic curves, and of the two curves, in DER.
const EC_KEY: &[u8] = b"\x06\x07\x2a\x86\x48\xce\x3d\x02\x01";
const P256: &[u8] = b"\x06\x08\x2a\x86\x48\xce\x3d\x03\x01\x07";
const P384: &[u8] = b"\x06\x05\x2b\x81\x04\x00\x22";

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum Algorithm {
    HmacSha1,
    HmacSha256,
    HmacSha384,
    HmacSha512,
    RsaSha256,
    RsaSha384,
    RsaSha512,
    RsaPssSha256,
    RsaPssSha384,
    RsaPssSha512,
    EcdsaP256Sha256,
    EcdsaP256Sha256Der,
    EcdsaP384Sha384,
    EcdsaP384Sha384Der,
    Ed25519,
}

enum Family {
    Hmac(hmac::Algorithm),
    Rsa(&'static dyn RsaEncoding),
    Ecdsa(&'static EcdsaSigningAlgorithm, &'static [u8]),
    Ed25519,
}

impl Algorithm {
    fn family(self) -> Family {
        match self {
            Self::HmacSha1 => Family::Hmac(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY),
            Self::HmacSha256 => Family::Hmac(hmac::HMAC_SHA256),
            Self::HmacSha384 => Family::Hmac(hmac::HMAC_SHA384),
            Self::HmacSha512 => Family::Hmac(hmac::HMAC_SHA512),
            Self::RsaSha256 => Family::Rsa(&signature::RSA_PKCS1_SHA256),
            Self::RsaSha384 => Family::Rsa(&signature::RSA_PKCS1_SHA384),
            Self::RsaSha512 => Family::Rsa(&signature::RSA_PKCS1_SHA512),
            Self::RsaPssSha256 => Family::Rsa(&signature::RSA_PSS_SHA256),
            Self::RsaPssSha384 => Family::Rsa(&signature::RSA_PSS_SHA384),
            Self::RsaPssSha512 => Family::Rsa(&signature::RSA_PSS_SHA512),
            Self::EcdsaP256Sha256 => Family::Ecdsa(&signature::ECDSA_P256_SHA256_FIXED_SIGNING, P256),
            Self::EcdsaP256Sha256Der => Family::Ecdsa(&signature::ECDSA_P256_SHA256_ASN1_SIGNING, P256),
            Self::EcdsaP384Sha384 => Family::Ecdsa(&signature::ECDSA_P384_SHA384_FIXED_SIGNING, P384),
            Self::EcdsaP384Sha384Der => Family::Ecdsa(&signature::ECDSA_P384_SHA384_ASN1_SIGNING, P384),
            Self::Ed25519 => Family::Ed25519,
        }
    }
}

/// How the secret of an HMAC is stored.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum SecretEncoding {
    #[default]
    Text,
    Base64,
    Hex,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct WrittenKey {
    algorithm: Algorithm,
    key_file: Option<PathBuf>,
    key_env: Option<String>,
    encoding: Option<SecretEncoding>,
    prefix: Option<String>,
    derivation_steps: Option<u8>,
}

/// It refers to its secret. What it serializes is part of the destination's digests.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct KeySettings {
    algorithm: Algorithm,
    #[serde(skip)]
    pub secret: SecretRef,
    encoding: SecretEncoding,
    prefix: String,
    derivation_steps: usize,
}

/// A key that has been read. It has no `Debug`, so that it cannot be logged by accident.
pub(crate) enum Key {
    /// `derivation_steps` is `None` only for a made-up key, which allows any number of steps.
    Hmac {
        algorithm: hmac::Algorithm,
        secret: Vec<u8>,
        derivation_steps: Option<usize>,
    },
    Rsa(Box<RsaKeyPair>, &'static dyn RsaEncoding),
    Ecdsa(Box<EcdsaKeyPair>),
    Ed25519(Ed25519KeyPair),
}

/// Checks the table `request_keys`. Relative paths start at `bundle`.
pub(crate) fn check_all(
    written: &BTreeMap<String, WrittenKey>,
    bundle: &Path,
) -> Result<BTreeMap<String, KeySettings>, SettingError> {
    let checked = written.iter().map(|(name, key)| {
        Ok((name.clone(), key.check(bundle).map_err(|fault| fault.within(name).within("request_keys"))?))
    });
    checked.collect()
}

impl WrittenKey {
    fn check(&self, bundle: &Path) -> Result<KeySettings, SettingError> {
        let secret = WrittenSecret::new(self.key_file.as_deref(), self.key_env.as_deref()).key("key", bundle)?;
        let secret = secret.ok_or_else(|| SettingError::new("", "the key is missing: set key_file or key_env"))?;
        for (key, is_set) in [
            ("encoding", self.encoding.is_some()),
            ("prefix", self.prefix.is_some()),
            ("derivation_steps", self.derivation_steps.is_some()),
        ] {
            if is_set && !matches!(self.algorithm.family(), Family::Hmac(_)) {
                return Err(SettingError::new(key, format!("`{key}` is only for an HMAC key; remove it")));
            }
        }
        if self.prefix.is_some() && self.derivation_steps.is_none() {
            let what = "a key with a `prefix` needs `derivation_steps`; for AWS's SigV4, set it to 4";
            return Err(SettingError::new("prefix", what));
        }
        Ok(KeySettings {
            algorithm: self.algorithm,
            secret,
            encoding: self.encoding.unwrap_or_default(),
            prefix: self.prefix.clone().unwrap_or_default(),
            derivation_steps: self.derivation_steps.unwrap_or_default().into(),
        })
    }
}

pub(crate) fn read_all(settings: &BTreeMap<String, KeySettings>) -> Result<BTreeMap<String, Key>, ConnectError> {
    let mut keys = BTreeMap::new();
    for (name, settings) in settings {
        let key = settings.read()?;
        if let Some((other, _)) = keys.iter().find(|(_, other)| key.overlaps(other)) {
            return Err(settings.unusable(format!(
                "the request key {other:?} has the same secret with other `derivation_steps`, so a signature by one would be a key of the other; remove one"
            )));
        }
        keys.insert(name.clone(), key);
    }
    Ok(keys)
}

impl KeySettings {
    pub fn read(&self) -> Result<Key, ConnectError> {
        self.parse(&self.secret.read()?).map_err(|why| self.unusable(why))
    }

    fn unusable(&self, why: String) -> ConnectError {
        ConnectError::SecretMissing { secret: self.secret.clone(), why }
    }

    /// An error never quotes the text.
    fn parse(&self, text: &str) -> Result<Key, String> {
        let (key, needed) = match self.algorithm.family() {
            Family::Hmac(algorithm) => {
                let secret = [self.prefix.as_bytes(), &self.decode(text)?].concat();
                return Ok(Key::Hmac { algorithm, secret, derivation_steps: Some(self.derivation_steps) });
            }
            Family::Rsa(padding) => {
                let pair = match private_key(text)? {
                    PrivateKeyDer::Pkcs1(key) => RsaKeyPair::from_der(key.secret_pkcs1_der()),
                    key => RsaKeyPair::from_pkcs8(key.secret_der()),
                };
                (pair.map(|pair| Key::Rsa(Box::new(pair), padding)), "a plain RSA key of 2048, 3072 or 4096 bits")
            }
            Family::Ecdsa(algorithm, curve) => {
                let pkcs8 = match private_key(text)? {
                    PrivateKeyDer::Sec1(key) => pkcs8_of_sec1(key.secret_sec1_der(), curve),
                    key => key.secret_der().to_vec(),
                };
                let pair = EcdsaKeyPair::from_pkcs8(algorithm, &pkcs8, &SystemRandom::new());
                (pair.map(|pair| Key::Ecdsa(Box::new(pair))), "an EC key on that curve, with its public part")
            }
            Family::Ed25519 => {
                let pair = Ed25519KeyPair::from_pkcs8_maybe_unchecked(private_key(text)?.secret_der());
                (pair.map(Key::Ed25519), "an Ed25519 key")
            }
        };
        key.map_err(|error| format!("its `algorithm` needs {needed} ({error}); correct the algorithm or the key"))
    }

    fn decode(&self, text: &str) -> Result<Vec<u8>, &'static str> {
        if text.contains("-----BEGIN") {
            return Err("it is PEM text, but HMAC needs a shared secret; correct its `algorithm`");
        }
        let compact: String = text.split_whitespace().collect();
        match self.encoding {
            SecretEncoding::Text => Ok(text.trim_end_matches(['\r', '\n']).into()),
            SecretEncoding::Base64 => BASE64_NOPAD
                .decode(compact.trim_end_matches('=').replace('-', "+").replace('_', "/").as_bytes())
                .map_err(|_| "it is not base64; correct it, or its `encoding`"),
            SecretEncoding::Hex => HEXLOWER_PERMISSIVE
                .decode(compact.as_bytes())
                .map_err(|_| "it is not hex; correct it, or its `encoding`"),
        }
    }
}

fn private_key(text: &str) -> Result<PrivateKeyDer<'static>, &'static str> {
    if text.contains("ENCRYPTED") {
        return Err("it has a passphrase; write a copy without one with `openssl pkey -in FILE -out COPY`");
    }
    PrivateKeyDer::from_pem_slice(text.as_bytes()).map_err(|_| {
        if text.contains("OPENSSH PRIVATE KEY") {
            "it has OpenSSH's format; use a key as `openssl genpkey` writes it"
        } else if text.contains("PUBLIC KEY") || text.contains("CERTIFICATE") {
            "it is a public key or a certificate; use the private key"
        } else {
            "it is not a PEM private key; use one as `openssl genpkey` writes it"
        }
    })
}

/// `openssl ecparam -genkey` writes SEC 1, which ring reads only inside PKCS #8 (RFC 5958).
fn pkcs8_of_sec1(key: &[u8], curve: &[u8]) -> Vec<u8> {
    const INTEGER: u8 = 0x02;
    const OCTETS: u8 = 0x04;
    const SEQUENCE: u8 = 0x30;
    let element = |tag: u8, content: &[u8]| match u8::try_from(content.len()) {
        Ok(length @ ..0x80) => [&[tag, length][..], content].concat(),
        Ok(length) => [&[tag, 0x81, length][..], content].concat(),
        // No key on these curves is so long.
        Err(_) => Vec::new(),
    };
    let fields = [element(INTEGER, &[0]), element(SEQUENCE, &[EC_KEY, curve].concat()), element(OCTETS, key)];
    element(SEQUENCE, &fields.concat())
}

impl Key {
    pub fn made_up() -> Self {
        Self::Hmac { algorithm: hmac::HMAC_SHA256, secret: b"made-up".to_vec(), derivation_steps: None }
    }

    pub const fn derivation_steps(&self) -> Option<usize> {
        if let Self::Hmac { derivation_steps, .. } = self { *derivation_steps } else { Some(0) }
    }

    /// True if a signature by one of the two could be a derived key of the other.
    fn overlaps(&self, other: &Self) -> bool {
        self.derivation_steps() != other.derivation_steps()
            && matches!((self, other), (Self::Hmac { secret, .. }, Self::Hmac { secret: same, .. }) if secret == same)
    }
}
