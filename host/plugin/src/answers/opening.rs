//! Unwraps an answer layer by layer (OpenPGP, then gzip or ZIP, then the encoding), writing each result to a file in the spool.
//!
//! Each file in an archive is called a report. Reports are unpacked one after another, while the reader is reading.

use std::io::{self, BufReader, Read, Seek, SeekFrom, Write};
use std::sync::OnceLock;

use encoding_rs::{Encoding, UTF_8};
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio_util::sync::{CancellationToken, DropGuard};
use waybill_bundle::{AnswerTerms, Packing};
use waybill_envelope::{self as envelope, OpenError, Opened};
use waybill_spool::{Spool, SpoolError, SpoolFile};

use super::{AnswerError, decoding, keys};
use crate::destination::Destination;

const BLOCK_BYTES: usize = 256 << 10;
/// The most nested OpenPGP messages. A partner may compress, sign and encrypt in three separate steps.
const MOST_MESSAGES: usize = 3;

/// What a reader gets in one call: the content of an answer, or one file of an archive.
pub struct AnswerReport {
    /// Its name in an archive of several files.
    pub name: Option<String>,
    pub content: SpoolFile,
    pub(super) was_encrypted: bool,
    /// The encoding from which the content was converted, if it was. An error says why no reader can get the content,
    /// which can still be searched.
    pub(super) encoding: Result<Option<&'static Encoding>, String>,
}

/// An answer that is being opened. It is whole only once [`Self::next_report`] has returned `None`.
pub struct OpenedAnswer {
    reports: mpsc::Receiver<AnswerReport>,
    thread: Option<JoinHandle<Result<Opened, AnswerError>>>,
    /// What decryption and verification found. It is known only once the whole answer has been opened.
    pub(super) protection: Opened,
    /// The thread must end too if the caller stops waiting.
    _stop: DropGuard,
}

impl OpenedAnswer {
    pub async fn next_report(&mut self) -> Result<Option<AnswerReport>, AnswerError> {
        let report = self.reports.recv().await;
        if let Some(thread) = self.thread.take_if(|_| report.is_none()) {
            self.protection = thread.await.map_err(|error| match error.try_into_panic() {
                Ok(_) => unreadable("it is damaged and cannot be opened; ask the partner to send it again"),
                Err(error) => AnswerError::Host(error.to_string()),
            })??;
        }
        Ok(report)
    }
}

pub(super) async fn open(
    terms: &AnswerTerms,
    destination: &Destination,
    fetched: SpoolFile,
    spool: &Spool,
) -> Result<OpenedAnswer, AnswerError> {
    let (stop, (sender, reports)) = (CancellationToken::new(), mpsc::channel(1));
    let layers = Layers {
        terms: terms.clone(),
        destination: destination.clone(),
        in_spool: spool.create(0).map_err(|error| host(&error))?.finish().await.map_err(|error| host(&error))?,
        stop: stop.clone(),
        failure: OnceLock::new(),
        reports: sender,
    };
    let thread = tokio::task::spawn_blocking(move || {
        let opened = layers.take_off(fetched);
        layers.failure.get().map_or(opened, |why| Err(AnswerError::Host(why.clone())))
    });
    Ok(OpenedAnswer { reports, thread: Some(thread), protection: Opened::default(), _stop: stop.drop_guard() })
}

struct Layers {
    terms: AnswerTerms,
    destination: Destination,
    /// Any file of the spool into which the layers are written.
    in_spool: SpoolFile,
    stop: CancellationToken,
    /// The first failure to read the spool. It takes precedence over other errors, because a library would report it as a
    /// damaged file.
    failure: OnceLock<String>,
    reports: mpsc::Sender<AnswerReport>,
}

impl Layers {
    fn take_off(&self, fetched: SpoolFile) -> Result<Opened, AnswerError> {
        let mut room = self.terms.most_bytes();
        if fetched.bytes() > room {
            return Err(self.too_large());
        }
        let (file, opened) = self.open_messages(fetched)?;
        let begins = start(&file)?;
        let found = [(Packing::Gzip, envelope::is_gzip(&begins)), (Packing::Zip, envelope::is_zip(&begins))];
        match (self.terms.unpack, found.into_iter().find_map(|(packing, is_it)| is_it.then_some(packing))) {
            (Some(Packing::Gzip), Some(Packing::Gzip)) => {
                self.hand_over(&opened, None, self.write(room, |output| envelope::gunzip(self.input(&file), output))?.0)
            }
            (Some(Packing::Zip), Some(Packing::Zip)) => envelope::unzip(self.input(&file), |mut packed| {
                let (content, ()) = self.write(room, |output| packed.write_to(output))?;
                room = room.saturating_sub(content.bytes());
                self.hand_over(&opened, packed.name, content)
            }),
            // A reader of workbooks wants the archive itself, and some partners compress only their large answers.
            (None, _) | (_, None) => self.hand_over(&opened, None, file),
            (Some(_), _) => Err(unreadable(
                "it is not packed as `unpack` under [answers] in partner.toml says; correct that, or ask the partner",
            )),
        }?;
        Ok(opened)
    }

    fn open_messages(&self, mut file: SpoolFile) -> Result<(SpoolFile, Opened), AnswerError> {
        let mut all = Opened::default();
        // An author's sample may be the plain content of an answer.
        if !envelope::is_openpgp(&start(&file)?) && (self.terms.signed_by.is_none() || self.destination.is_rehearsed())
        {
            return Ok((file, all));
        }
        let opener =
            keys::opener(&self.destination, &self.terms).map_err(|error| AnswerError::Unreadable(error.why))?;
        for _ in 0..MOST_MESSAGES {
            let (content, one) =
                self.write(self.terms.most_bytes(), |output| opener.open(self.input(&file), output))?;
            envelope::require_single_message(self.input(&file))?;
            all = Opened {
                was_encrypted: all.was_encrypted || one.was_encrypted,
                signed_by: all.signed_by.or(one.signed_by),
            };
            if !envelope::is_openpgp(&start(&content)?) {
                opener.require_signature(&all)?;
                return Ok((content, all));
            }
            file = content;
        }
        Err(unreadable("it has more than three nested OpenPGP messages; ask the partner to sign and encrypt it once"))
    }

    fn hand_over(&self, opened: &Opened, name: Option<String>, mut content: SpoolFile) -> Result<(), AnswerError> {
        let encoding = self.decode(&mut content)?;
        self.reports
            .blocking_send(AnswerReport { name, content, was_encrypted: opened.was_encrypted, encoding })
            .map_err(|_| AnswerError::Host("the opening was stopped".to_owned()))
    }

    /// Replaces the content with its text in UTF-8, and returns the value for [`AnswerReport::encoding`].
    fn decode(&self, content: &mut SpoolFile) -> Result<Result<Option<&'static Encoding>, String>, AnswerError> {
        let begins = start(content)?;
        let encodings = match decoding::candidates(&self.terms, &begins) {
            Ok(encodings) => encodings,
            Err(why) => return Ok(Err(why)),
        };
        let (mut result, mark_bytes) = (Ok(None), Encoding::for_bom(&begins).map_or(0, |(_, length)| length));
        for encoding in encodings {
            let convert = |output: &mut dyn Write| {
                let mut input = self.input(content);
                input.get_mut().offset = mark_bytes as u64;
                decoding::convert(encoding, input, output).map_err(|error| AnswerError::Host(error.to_string()))
            };
            let (text, invalid_at) = if encoding == UTF_8 && mark_bytes == 0 {
                (content.clone(), convert(&mut io::sink())?)
            } else {
                self.write(content.bytes() * decoding::MOST_GROWTH, convert)?
            };
            let Some(offset) = invalid_at else {
                *content = text;
                return Ok(Ok(Some(encoding)));
            };
            result = Err(decoding::why_unreadable(&begins, encoding, offset + mark_bytes as u64));
        }
        Ok(result)
    }

    fn input<'a>(&'a self, file: &'a SpoolFile) -> BufReader<Input<'a>> {
        BufReader::with_capacity(BLOCK_BYTES, Input { file, offset: 0, failure: &self.failure, stop: &self.stop })
    }

    /// Writes what lies under one layer into the spool.
    fn write<T, E: Into<AnswerError>>(
        &self,
        most_bytes: u64,
        converter: impl FnOnce(&mut dyn Write) -> Result<T, E>,
    ) -> Result<(SpoolFile, T), AnswerError> {
        let mut converted = None;
        let written = self.in_spool.derive(most_bytes, |output| {
            converted = Some(converter(output));
            Ok(())
        });
        match (written, converted) {
            (Err(SpoolError::TooLarge { .. }), _) => Err(self.too_large()),
            (Err(error), _) => Err(host(&error)),
            (Ok(file), Some(result)) => Ok((file, result.map_err(Into::into)?)),
            (Ok(_), None) => Err(AnswerError::Host("the answer was not opened".to_owned())),
        }
    }

    fn too_large(&self) -> AnswerError {
        AnswerError::Unreadable(format!(
            "it has more than {} MiB, before or after it is unpacked; if that size is expected, raise most_mib under [answers] in partner.toml",
            self.terms.most_mib
        ))
    }
}

fn start(file: &SpoolFile) -> Result<Vec<u8>, AnswerError> {
    Handle::current().block_on(file.read_at(0, 256)).map(Vec::from).map_err(|error| host(&error))
}

impl From<OpenError> for AnswerError {
    fn from(error: OpenError) -> Self {
        Self::Unreadable(error.to_string())
    }
}

fn unreadable(why: &str) -> AnswerError {
    AnswerError::Unreadable(why.to_owned())
}

fn host(error: &SpoolError) -> AnswerError {
    AnswerError::Host(error.to_string())
}

/// A file of the spool for code that blocks. It keeps the first failure, which libraries wrap in errors of their own.
#[derive(Debug)]
struct Input<'a> {
    file: &'a SpoolFile,
    offset: u64,
    failure: &'a OnceLock<String>,
    stop: &'a CancellationToken,
}

impl Read for Input<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let failed = |why: String| io::Error::other(self.failure.get_or_init(|| why).clone());
        if self.stop.is_cancelled() {
            return Err(failed("the opening was stopped".to_owned()));
        }
        let block = Handle::current().block_on(self.file.read_at(self.offset, buffer.len()));
        let read = block.map_err(|error| failed(error.to_string()))?.as_ref().read(buffer)?;
        self.offset += read as u64;
        Ok(read)
    }
}

impl Seek for Input<'_> {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        let offset = match to {
            SeekFrom::Start(offset) => Some(offset),
            SeekFrom::End(by) => self.file.bytes().checked_add_signed(by),
            SeekFrom::Current(by) => self.offset.checked_add_signed(by),
        };
        self.offset = offset.ok_or(io::ErrorKind::InvalidInput)?;
        Ok(self.offset)
    }
}
