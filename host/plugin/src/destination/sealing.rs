//! Compresses, signs and encrypts a job's file as its destination says, whoever made the file.

use std::io::{self, Read};

use time::OffsetDateTime;
use tokio_util::sync::CancellationToken;
use waybill_envelope::{Compression, Envelope, FileLabel, KeyError, Signer};
use waybill_rules::job::remedy::Remedy;
use waybill_spool::{SpoolError, SpoolFile};

use crate::destination::Destination;
use crate::sandbox::call_error::{CallError, LimitKind};

/// Where a file comes from. A builder may have compressed or encrypted it already.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Origin {
    Upload,
    Builder { may_encrypt: bool },
}

pub(crate) fn uses_openpgp(destination: &Destination) -> bool {
    destination.signing_key.is_some() || destination.setting("recipients").is_some()
}

/// The size of a file before the host wraps it. A gzip file that unpacks to nothing counts as 0 bytes.
pub(crate) async fn content_bytes(file: &SpoolFile) -> Result<u64, CallError> {
    // Enough for gzip's header with a file name in it.
    const LARGEST_EMPTY_GZIP: usize = 1024;
    if file.bytes() > LARGEST_EMPTY_GZIP as u64 {
        return Ok(file.bytes());
    }
    let whole = file.read_at(0, LARGEST_EMPTY_GZIP).await.map_err(|error| CallError::host(error.to_string()))?;
    Ok(if waybill_envelope::is_empty_gzip(&whole) { 0 } else { file.bytes() })
}

pub(crate) async fn seal(
    destination: &Destination,
    file: SpoolFile,
    label: FileLabel,
    origin: Origin,
    limit_bytes: u64,
    stop: &CancellationToken,
) -> Result<SpoolFile, CallError> {
    if !uses_openpgp(destination) && !destination.setting_is("compress", "gzip") {
        return Ok(file);
    }
    let start = file.read_at(0, 32).await.map_err(|error| CallError::host(error.to_string()))?;
    if origin == (Origin::Builder { may_encrypt: true }) && waybill_envelope::is_encrypted(&start) {
        let what = "it encrypts by itself, so the file cannot be signed inside; use a builder that leaves encryption to the host";
        return if destination.signing_key.is_some() {
            Err(CallError::Broke { what: what.to_owned() })
        } else {
            Ok(file)
        };
    }
    let (destination, stop) = (destination.clone(), stop.clone());
    let sealing = tokio::task::spawn_blocking(move || {
        let mut envelope =
            destination.envelope().map_err(|error| CallError::Host { what: error.why, remedy: Remedy::Person })?;
        envelope.gzip &= origin == Origin::Upload || !waybill_envelope::is_gzip(&start);
        let content = Stoppable(file.reader(), &stop);
        file.derive(limit_bytes, |output| envelope.wrap(&label, content, output)).map_err(|error| match error {
            _ if stop.is_cancelled() => CallError::Stopped,
            SpoolError::TooLarge { .. } => CallError::Limit { limit: LimitKind::Output, detail: error.to_string() },
            SpoolError::Full { .. } | SpoolError::Io { .. } => CallError::host(error.to_string()),
        })
    });
    sealing.await.map_err(|error| CallError::host(error.to_string()))?
}

impl Destination {
    /// Reads and checks the keys for signing and encrypting. It reads files, and so blocks.
    #[expect(clippy::disallowed_methods, reason = "a key ends by the calendar, also where there is no database")]
    pub fn envelope(&self) -> Result<Envelope, KeyError> {
        let now = OffsetDateTime::now_utc();
        let recipients = self.setting("recipients").map(|text| waybill_envelope::recipients(text, now));
        let signer = self.signing_key.as_ref().map(|signing| {
            let read = |secret: &waybill_remote::SecretRef| {
                secret.read().map_err(|error| KeyError::new(format!("for signing, {error}")))
            };
            let passphrase = signing.passphrase.as_ref().map(read).transpose()?.unwrap_or_default();
            Signer::read(&read(&signing.key)?, passphrase, now)
                .map_err(|error| KeyError { why: format!("the signing {}: {error}", signing.key), ..error })
        });
        Ok(Envelope {
            gzip: self.setting_is("compress", "gzip"),
            recipients: recipients
                .transpose()
                .map_err(|error| KeyError { why: format!("the setting \"recipients\": {error}"), ..error })?
                .unwrap_or_default(),
            signer: signer.transpose()?,
            compression: compression(self)?,
            armor: self.setting_is("armor", "yes") || self.setting_is("armor", "true"),
        })
    }
}

fn compression(destination: &Destination) -> Result<Compression, KeyError> {
    match destination.setting("openpgp_compression").map(|value| value.trim().to_lowercase()).as_deref() {
        None | Some("none") => Ok(Compression::None),
        Some("zip") => Ok(Compression::Zip),
        Some("zlib") => Ok(Compression::Zlib),
        Some(_) => Err(KeyError::new("the setting \"openpgp_compression\" must be one of: none, zip, zlib")),
    }
}

struct Stoppable<'a, R>(R, &'a CancellationToken);

impl<R: Read> Read for Stoppable<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.1.is_cancelled() { Err(io::Error::other("stopped")) } else { self.0.read(buffer) }
    }
}
