//! Reads what a login needs, before any connection is made.

use std::sync::Arc;

use russh::keys::agent::AgentIdentity;
use russh::keys::signature::Signer as _;
use russh::keys::ssh_encoding::Encode as _;
use russh::keys::{Certificate, HashAlg, PrivateKey, PublicKey};

use crate::account::access::SshOptions;
use crate::account::endpoint::SecretRef;
use crate::account::secret::Secret;
use crate::error::ConnectError;

/// It has no `Debug`, so that it cannot be logged by accident.
pub(super) struct Credentials {
    pub key: Option<Arc<PrivateKey>>,
    pub certificate: Option<Certificate>,
    pub next_key: Option<Arc<PrivateKey>>,
    pub password: Option<String>,
}

impl Credentials {
    pub async fn read(secret: &SecretRef, options: &SshOptions) -> Result<Self, ConnectError> {
        let text = match secret.fetch()? {
            Secret::Password(password) => {
                return Ok(Self { key: None, certificate: None, next_key: None, password: Some(password) });
            }
            Secret::Key(text) => text,
        };
        let key = private_key(secret, text, options).await?;
        let unusable = |why| ConnectError::SecretMissing { secret: secret.clone(), why };
        let certificate = options.certificate.as_ref().map(|path| {
            certificate(path, &key).map_err(|why| unusable(format!("its certificate {}: {why}", path.display())))
        });
        Ok(Self {
            certificate: certificate.transpose()?,
            key: Some(Arc::new(key)),
            next_key: next_key(options).await,
            password: options.password.as_ref().map(SecretRef::read).transpose()?,
        })
    }
}

/// A next key that cannot be used must not stop the logins with the current one. The server check reports it.
async fn next_key(options: &SshOptions) -> Option<Arc<PrivateKey>> {
    let secret = options.next_key.as_ref()?;
    let key = async { private_key(secret, secret.read()?, options).await }.await;
    key.inspect_err(|error| tracing::warn!(%error, "the next login key is ignored")).ok().map(Arc::new)
}

pub(super) async fn private_key(
    secret: &SecretRef,
    text: String,
    options: &SshOptions,
) -> Result<PrivateKey, ConnectError> {
    let passphrase = options.passphrase.as_ref().map(SecretRef::read).transpose()?;
    // Decrypting a key is deliberately slow, so it runs on a thread that may block.
    let key = tokio::task::spawn_blocking(move || decode(&text, passphrase.as_deref())).await;
    key.unwrap_or(Err("it could not be decoded"))
        .map_err(|why| ConnectError::SecretMissing { secret: secret.clone(), why: why.to_owned() })
}

fn decode(text: &str, passphrase: Option<&str>) -> Result<PrivateKey, &'static str> {
    let error = match russh::keys::decode_secret_key(text, None) {
        Ok(key) => return Ok(key),
        Err(error) => error,
    };
    let is_encrypted = matches!(error, russh::keys::Error::KeyIsEncrypted)
        || text.contains("ENCRYPTED")
        || text.contains("Encryption: aes");
    match passphrase {
        _ if PublicKey::from_openssh(text.trim()).is_ok() || text.contains("PUBLIC KEY") => Err("it is a public key; name the private one, usually the file without .pub"),
        _ if text.contains("BEGIN SSH2") => Err("it is in the format of ssh.com, which `ssh-keygen -i -f FILE` converts"),
        _ if text.contains("-\\n") => Err("it has the characters \\n in place of line breaks"),
        None if is_encrypted => Err("it has a passphrase; set `passphrase_file` or `passphrase_env` beside the key, for a jump host in its own table"),
        Some(_) if is_encrypted => russh::keys::decode_secret_key(text, passphrase)
            .map_err(|_| "the passphrase does not open it; if that is right, save the key in another format with `ssh-keygen -p -m PKCS8 -f FILE`"),
        // The library refuses one in some hundred ECDSA keys of this format, whose secret number happens to be short.
        _ if text.contains("END OPENSSH PRIVATE KEY") => Err("it cannot be decoded; if ssh accepts the key, save it in another format with `ssh-keygen -p -m PKCS8 -f FILE`"),
        _ => Err("it is not a private key in OpenSSH, PEM or PuTTY format"),
    }
}

fn certificate(path: &std::path::Path, key: &PrivateKey) -> Result<Certificate, String> {
    let text = waybill_systemd::open_as_service(path)
        .and_then(waybill_rules::text::bounded)
        .and_then(waybill_rules::text::from_file)
        .map_err(|error| error.to_string())?;
    let certificate = Certificate::from_openssh(text.trim())
        .map_err(|error| format!("it is not an OpenSSH certificate, whose name ends in -cert.pub ({error})"))?;
    if certificate.public_key() == key.public_key().key_data() {
        Ok(certificate)
    } else {
        Err("it is for another key".to_owned())
    }
}

/// Signs a login with a certificate. The library's own signer announces SHA-1 for RSA keys, which servers refuse.
pub(super) struct KeySigner<'a>(pub &'a PrivateKey);

impl russh::Signer for KeySigner<'_> {
    type Error = Box<dyn std::error::Error + Send + Sync>;

    async fn auth_sign(
        &mut self,
        _: &AgentIdentity,
        _: Option<HashAlg>,
        mut request: Vec<u8>,
    ) -> Result<Vec<u8>, Self::Error> {
        self.0.try_sign(&request)?.encode_prefixed(&mut request)?;
        Ok(request)
    }
}
