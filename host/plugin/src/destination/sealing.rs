//! Compresses, signs and encrypts a job's file as its destination says, whoever made the file.

use std::io::{self, Read};

use time::{OffsetDateTime, UtcOffset};
use tokio_util::sync::CancellationToken;
use waybill_envelope::{Archive, ArchiveEntry, Compression, Envelope, FileLabel, KeyError, Signer};
use waybill_rules::job::names::check_name;
use waybill_rules::job::remedy::Remedy;
use waybill_spool::{SpoolError, SpoolFile};

use crate::destination::Destination;
use crate::sandbox::call_error::{CallError, LimitKind};

/// Where a file comes from. A builder may have compressed or encrypted it already.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Origin {
    Upload,
    Builder { may_encrypt: bool, may_compress: bool },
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

/// Wraps one file. If the destination neither compresses, signs nor encrypts, the file stays as it is.
pub(crate) async fn seal(
    destination: &Destination,
    file: SpoolFile,
    label: FileLabel,
    origin: Origin,
    limit_bytes: u64,
    stop: &CancellationToken,
) -> Result<SpoolFile, CallError> {
    let has_password = destination.zip_password.is_some();
    if !(uses_openpgp(destination) || destination.setting_is("compress", "gzip") || destination.zips() || has_password)
    {
        return Ok(file);
    }
    let start = file.read_at(0, 32).await.map_err(|error| CallError::host(error.to_string()))?;
    if matches!(origin, Origin::Builder { may_encrypt: true, .. }) && waybill_envelope::is_encrypted(&start) {
        let lost = match (&destination.signing_key, has_password) {
            (Some(_), _) => "be signed",
            (None, true) => "get its ZIP password",
            (None, false) => return Ok(file),
        };
        let what = format!(
            "it encrypts by itself, so the file cannot {lost} inside; use a builder that leaves encryption to the host"
        );
        return Err(CallError::Broke { what });
    }
    let is_zipped = matches!(origin, Origin::Builder { may_compress: true, .. }) && waybill_envelope::is_zip(&start);
    if has_password || (destination.zips() && !is_zipped) {
        let name = entry_name(destination.setting("zip_entry"), label.unzipped_name())
            .map_err(|what| CallError::Host { what, remedy: Remedy::Person })?;
        return seal_archive(destination, vec![(name, file)], label, limit_bytes, stop).await;
    }
    let is_gzipped = origin != Origin::Upload && waybill_envelope::is_gzip(&start);
    on_own_thread(destination, stop, move |destination, stop| {
        let mut envelope = destination.envelope().map_err(needs_person)?;
        envelope.gzip &= !is_gzipped;
        wrap(&envelope, file, &label, limit_bytes, stop)
    })
    .await
}

/// Puts the files into one ZIP archive under these names, and then signs and encrypts it if the destination says so.
pub(crate) async fn seal_archive(
    destination: &Destination,
    entries: Vec<(String, SpoolFile)>,
    label: FileLabel,
    limit_bytes: u64,
    stop: &CancellationToken,
) -> Result<SpoolFile, CallError> {
    on_own_thread(destination, stop, move |destination, stop| {
        let (_, first) = entries.first().ok_or_else(|| CallError::host("there is no file to put into the archive"))?;
        let archive = destination.archive().map_err(needs_person)?;
        let envelope = destination.envelope().map_err(needs_person)?;
        let zone = destination.rules.time_zone.clone().unwrap_or_default();
        let offset = UtcOffset::from_whole_seconds(zone.at(label.date).offset().seconds()).unwrap_or(UtcOffset::UTC);
        let entries = entries.iter().map(|(name, file)| ArchiveEntry {
            name: name.clone(),
            bytes: file.bytes(),
            content: Stoppable(file.reader(), stop),
        });
        let zipped = first
            .derive(limit_bytes, |output| archive.write(entries, label.date.to_offset(offset), output))
            .map_err(|error| failure(&error, stop))?;
        wrap(&envelope, zipped, &label, limit_bytes, stop)
    })
    .await
}

/// The name of a single file in its archive. `pattern` is the setting `zip_entry`, in which `{name}` stands for `name`.
pub(crate) fn entry_name(pattern: Option<&str>, name: &str) -> Result<String, String> {
    let pattern = pattern.unwrap_or("{name}");
    let entry = pattern.replace("{name}", name);
    if pattern.replace("{name}", "").contains(['{', '}']) || check_name(&entry).is_err() {
        return Err("the setting \"zip_entry\" must be a file's name, in which only {name} is filled in, such as \"{name}.csv\"".to_owned());
    }
    Ok(entry)
}

async fn on_own_thread(
    destination: &Destination,
    stop: &CancellationToken,
    work: impl FnOnce(&Destination, &CancellationToken) -> Result<SpoolFile, CallError> + Send + 'static,
) -> Result<SpoolFile, CallError> {
    let (destination, stop) = (destination.clone(), stop.clone());
    let working = tokio::task::spawn_blocking(move || work(&destination, &stop));
    working.await.map_err(|error| CallError::host(error.to_string()))?
}

fn wrap(
    envelope: &Envelope,
    file: SpoolFile,
    label: &FileLabel,
    limit_bytes: u64,
    stop: &CancellationToken,
) -> Result<SpoolFile, CallError> {
    if !envelope.gzip && !envelope.is_openpgp() {
        return Ok(file);
    }
    let content = Stoppable(file.reader(), stop);
    file.derive(limit_bytes, |output| envelope.wrap(label, content, output)).map_err(|error| failure(&error, stop))
}

fn needs_person(error: KeyError) -> CallError {
    CallError::Host { what: error.why, remedy: Remedy::Person }
}

fn failure(error: &SpoolError, stop: &CancellationToken) -> CallError {
    match error {
        _ if stop.is_cancelled() => CallError::Stopped,
        SpoolError::TooLarge { .. } => CallError::Limit { limit: LimitKind::Output, detail: error.to_string() },
        SpoolError::Full { .. } | SpoolError::Io { .. } => CallError::host(error.to_string()),
    }
}

impl Destination {
    /// True if its files leave in ZIP archives.
    pub fn zips(&self) -> bool {
        self.setting_is("compress", "zip")
    }

    /// True if its files leave encrypted, by OpenPGP or by an archive's password.
    pub fn encrypts(&self) -> bool {
        self.setting("recipients").is_some() || self.zip_password.is_some()
    }

    /// Reads the password for ZIP archives, if it has one. It reads a file, and so blocks.
    ///
    /// A password without `compress = "zip"` is refused here and not when the bundle is loaded, because the bundle's
    /// earlier version would then go on sending clear text.
    pub fn archive(&self) -> Result<Archive, KeyError> {
        if self.zip_password.is_some() && !self.zips() && !self.seals_by_member() {
            return Err(KeyError::new(
                "there is a ZIP password, but no archive that it could protect; add the setting compress = \"zip\", or remove zip_password_file or zip_password_env",
            ));
        }
        let password = self.zip_password.as_ref().map(waybill_remote::SecretRef::read).transpose();
        Ok(Archive { password: password.map_err(|error| KeyError::new(format!("for the ZIP archive, {error}")))? })
    }

    /// Reads and checks the keys for signing and encrypting. It reads files, and so blocks.
    pub fn envelope(&self) -> Result<Envelope, KeyError> {
        let now = time_for_keys();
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

/// The moment at which keys must be valid.
#[expect(clippy::disallowed_methods, reason = "a key ends by the calendar, also where there is no database")]
pub(crate) fn time_for_keys() -> OffsetDateTime {
    OffsetDateTime::now_utc()
}
