//! Compresses, signs and encrypts a job's file as its destination requires, whether it was built or uploaded.
//!
//! The code calls these steps together "sealing" or "wrapping" the file.

use std::io::{self, Read, Write};

use time::{OffsetDateTime, UtcOffset};
use tokio_util::sync::CancellationToken;
use waybill_envelope::{Archive, ArchiveEntry, Compression, Envelope, FileLabel, KeyError, Signer};
use waybill_rules::job::names::check_name;
use waybill_rules::job::remedy::Remedy;
use waybill_spool::{Follower, ScratchFile, Spool, SpoolError, SpoolFile};

use crate::destination::Destination;
use crate::sandbox::call_error::{CallError, LimitKind};

/// This many bytes at the start of a file are enough to tell whether it is already compressed or encrypted.
pub(crate) const START_BYTES: usize = 32;

/// Where a file comes from. A builder may have compressed or encrypted it already.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Origin {
    Upload,
    Builder { may_encrypt: bool, may_compress: bool },
}

fn uses_openpgp(destination: &Destination) -> bool {
    destination.signing_key.is_some() || destination.setting("recipients").is_some()
}

/// The size of a file before the host wraps it. A gzip file that unpacks to nothing counts as 0 bytes.
pub(crate) async fn content_bytes(file: &ScratchFile) -> Result<u64, CallError> {
    // Enough for gzip's header with a file name in it.
    const LARGEST_EMPTY_GZIP: usize = 1024;
    if file.bytes() > LARGEST_EMPTY_GZIP as u64 {
        return Ok(file.bytes());
    }
    let whole = file.read_at(0, LARGEST_EMPTY_GZIP).await.map_err(|error| CallError::host(error.to_string()))?;
    Ok(if waybill_envelope::is_empty_gzip(&whole) { 0 } else { file.bytes() })
}

/// True if the destination compresses, signs or encrypts its files.
pub(crate) fn seals(destination: &Destination) -> bool {
    needs_name(destination) || destination.setting_is("compress", "gzip")
}

/// True if the compression or encryption format stores the file's name, which must then be known in advance.
pub(crate) fn needs_name(destination: &Destination) -> bool {
    uses_openpgp(destination) || destination.zips() || destination.zip_password.is_some()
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
    if !seals(destination) {
        return Ok(file);
    }
    let sealer = Sealer::new(destination, file.as_scratch().spool(), label, limit_bytes, stop);
    on_own_thread(move || Ok(sealer.seal(file.reader(), file.bytes(), origin)?.unwrap_or(file))).await
}

/// Begins at once to wrap a file that is still being written, and that will have at most `limit_bytes`.
pub(crate) fn seal_while_written(
    destination: &Destination,
    (spool, mut content): (&Spool, Follower),
    label: FileLabel,
    origin: Origin,
    limit_bytes: u64,
    stop: &CancellationToken,
) -> impl Future<Output = Result<SpoolFile, CallError>> + use<> {
    let sealer = Sealer::new(destination, spool, label, limit_bytes, stop);
    on_own_thread(move || {
        let start = Sealer::start_of(&mut content)?;
        let mut whole = Stoppable(start.as_slice().chain(content), &sealer.stop);
        match sealer.layers(&start, origin)? {
            Some(layers) => sealer.wrap(layers, whole, limit_bytes),
            None => sealer.fill(|output| io::copy(&mut whole, output).map(drop)),
        }
    })
}

/// Puts the files into one ZIP archive under these names, and then signs and encrypts it if the destination says so.
pub(crate) async fn seal_archive(
    destination: &Destination,
    entries: Vec<(String, SpoolFile)>,
    label: FileLabel,
    limit_bytes: u64,
    stop: &CancellationToken,
) -> Result<SpoolFile, CallError> {
    let (_, first) = entries.first().ok_or_else(|| CallError::host("there is no file to put into the archive"))?;
    let sealer = Sealer::new(destination, first.as_scratch().spool(), label, limit_bytes, stop);
    on_own_thread(move || {
        sealer.archive(entries.into_iter().map(|(name, file)| ArchiveEntry {
            name,
            bytes: file.bytes(),
            content: Stoppable(file.reader(), &sealer.stop),
        }))
    })
    .await
}

/// The archive, compression or encryption that is applied to a file.
enum Layers {
    Archive { entry: String },
    Envelope(Box<Envelope>),
}

/// Wraps one file. Its methods block.
struct Sealer {
    destination: Destination,
    spool: Spool,
    label: FileLabel,
    limit_bytes: u64,
    stop: CancellationToken,
}

impl Sealer {
    fn new(
        destination: &Destination,
        spool: &Spool,
        label: FileLabel,
        limit_bytes: u64,
        stop: &CancellationToken,
    ) -> Self {
        Self { destination: destination.clone(), spool: spool.clone(), label, limit_bytes, stop: stop.clone() }
    }

    /// Returns `None` if the file stays as it is.
    fn seal(&self, mut content: impl Read, bytes: u64, origin: Origin) -> Result<Option<SpoolFile>, CallError> {
        let start = Self::start_of(&mut content)?;
        let whole = Stoppable(start.as_slice().chain(content), &self.stop);
        self.layers(&start, origin)?.map(|layers| self.wrap(layers, whole, bytes)).transpose()
    }

    fn start_of(content: impl Read) -> Result<Vec<u8>, CallError> {
        let mut start = Vec::new();
        let read = content.take(START_BYTES as u64).read_to_end(&mut start);
        read.map(|_| start).map_err(|error| CallError::host(format!("the built file cannot be read: {error}")))
    }

    /// Returns `None` if the builder has already done all that the destination asks for.
    fn layers(&self, start: &[u8], origin: Origin) -> Result<Option<Layers>, CallError> {
        let destination = &self.destination;
        let has_password = destination.zip_password.is_some();
        if matches!(origin, Origin::Builder { may_encrypt: true, .. }) && waybill_envelope::is_encrypted(start) {
            let lost = match (&destination.signing_key, has_password) {
                (Some(_), _) => "be signed",
                (None, true) => "get its ZIP password",
                (None, false) => return Ok(None),
            };
            let what = format!(
                "it encrypts by itself, so the file cannot {lost} inside; use a builder that leaves encryption to the host"
            );
            return Err(CallError::Broke { what });
        }
        let is_zipped = matches!(origin, Origin::Builder { may_compress: true, .. }) && waybill_envelope::is_zip(start);
        if has_password || (destination.zips() && !is_zipped) {
            let entry = entry_name(destination.setting("zip_entry"), self.label.unzipped_name())
                .map_err(|what| CallError::Host { what, remedy: Remedy::Person })?;
            return Ok(Some(Layers::Archive { entry }));
        }
        let mut envelope = destination.envelope().map_err(needs_person)?;
        envelope.gzip &= origin == Origin::Upload || !waybill_envelope::is_gzip(start);
        Ok((envelope.gzip || envelope.is_openpgp()).then(|| Layers::Envelope(Box::new(envelope))))
    }

    fn wrap(&self, layers: Layers, content: impl Read, bytes: u64) -> Result<SpoolFile, CallError> {
        match layers {
            Layers::Archive { entry } => self.archive([ArchiveEntry { name: entry, bytes, content }]),
            Layers::Envelope(envelope) => self.fill(|output| envelope.wrap(&self.label, content, output)),
        }
    }

    fn archive(&self, entries: impl IntoIterator<Item = ArchiveEntry<impl Read>>) -> Result<SpoolFile, CallError> {
        let Self { destination, label, stop, .. } = self;
        let archive = destination.archive().map_err(needs_person)?;
        let envelope = destination.envelope().map_err(needs_person)?;
        let zone = destination.rules.time_zone.clone().unwrap_or_default();
        let offset = UtcOffset::from_whole_seconds(zone.at(label.date).offset().seconds()).unwrap_or(UtcOffset::UTC);
        let zipped = self.fill(|output| archive.write(entries, label.date.to_offset(offset), output))?;
        if !envelope.gzip && !envelope.is_openpgp() {
            return Ok(zipped);
        }
        self.fill(|output| envelope.wrap(label, Stoppable(zipped.reader(), stop), output))
    }

    fn fill(&self, write: impl FnOnce(&mut dyn Write) -> io::Result<()>) -> Result<SpoolFile, CallError> {
        self.spool.fill(self.limit_bytes, write).map_err(|error| failure(&error, &self.stop))
    }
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

/// The work begins at once, and not only when its result is awaited.
fn on_own_thread<W>(work: W) -> impl Future<Output = Result<SpoolFile, CallError>> + use<W>
where
    W: FnOnce() -> Result<SpoolFile, CallError> + Send + 'static,
{
    let working = tokio::task::spawn_blocking(work);
    async { working.await.map_err(|error| CallError::host(error.to_string()))? }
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
    /// True if its files are sent in ZIP archives.
    pub fn zips(&self) -> bool {
        self.setting_is("compress", "zip")
    }

    /// True if its files are sent encrypted, with OpenPGP or an archive's password.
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
