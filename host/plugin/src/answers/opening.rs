//! Takes the layers off an answer, each into a file of the spool: OpenPGP, then gzip or ZIP, then UTF-16.

use std::io::{self, BufReader, Read, Seek, SeekFrom, Write};
use std::sync::OnceLock;

use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use waybill_bundle::{AnswerTerms, Packing};
use waybill_envelope::{self as envelope, OpenError, Opened};
use waybill_spool::{Spool, SpoolError, SpoolFile};

use super::{AnswerError, keys};
use crate::destination::Destination;

const BLOCK_BYTES: usize = 256 << 10;

pub(super) async fn open(
    terms: &AnswerTerms,
    destination: &Destination,
    fetched: SpoolFile,
    spool: &Spool,
) -> Result<(SpoolFile, Opened), AnswerError> {
    let stop = CancellationToken::new();
    // The thread must end too if the caller stops waiting.
    let _stop_on_drop = stop.clone().drop_guard();
    let empty = spool.create(0).map_err(|error| host(&error))?.finish().await.map_err(|error| host(&error))?;
    let layers = Layers { terms: terms.clone(), destination: destination.clone(), in_spool: empty, stop };
    let opening = tokio::task::spawn_blocking(move || layers.take_off(fetched));
    opening.await.map_err(|error| match error.try_into_panic() {
        Ok(_) => {
            AnswerError::Unreadable("it is damaged and cannot be opened; ask the partner to send it again".to_owned())
        }
        Err(error) => AnswerError::Host(error.to_string()),
    })?
}

struct Layers {
    terms: AnswerTerms,
    destination: Destination,
    /// Any file of the spool into which the layers are written.
    in_spool: SpoolFile,
    stop: CancellationToken,
}

impl Layers {
    fn take_off(&self, mut file: SpoolFile) -> Result<(SpoolFile, Opened), AnswerError> {
        if file.bytes() > self.terms.most_bytes() {
            return Err(self.too_large());
        }
        // An author's sample may be the plain content of an answer.
        let is_sample = self.destination.is_rehearsed();
        let mut opened = Opened::default();
        if envelope::is_openpgp(&start(&file)?) || (self.terms.signed_by.is_some() && !is_sample) {
            let opener =
                keys::opener(&self.destination, &self.terms).map_err(|error| AnswerError::Unreadable(error.why))?;
            (file, opened) = self.convert(&file, |input, output| opener.open(input, output))?;
        }
        let begins = start(&file)?;
        let found = [(Packing::Gzip, envelope::is_gzip(&begins)), (Packing::Zip, envelope::is_zip(&begins))];
        match (self.terms.unpack, found.into_iter().find_map(|(packing, is_it)| is_it.then_some(packing))) {
            (Some(Packing::Gzip), Some(Packing::Gzip)) => {
                file = self.convert(&file, |input, output| envelope::gunzip(input, output))?.0;
            }
            (Some(Packing::Zip), Some(Packing::Zip)) => {
                file = self.convert(&file, |input, output| envelope::unzip(input, output))?.0;
            }
            // A reader of workbooks, for example, wants the archive itself.
            (None, _) => {}
            (Some(_), None) if is_sample => {}
            (Some(_), _) => {
                let why = "it is not packed as `unpack` under [answers] in partner.toml says; correct that, or ask the partner";
                return Err(AnswerError::Unreadable(why.to_owned()));
            }
        }
        if envelope::is_utf16(&start(&file)?) {
            file = self.convert(&file, |input, output| envelope::utf16_to_utf8(input, output))?.0;
        }
        Ok((file, opened))
    }

    /// Takes off one layer. A failure of the spool comes first, because the converter takes it for a damaged file.
    fn convert<T>(
        &self,
        file: &SpoolFile,
        converter: impl FnOnce(BufReader<Input<'_>>, &mut dyn Write) -> Result<T, OpenError>,
    ) -> Result<(SpoolFile, T), AnswerError> {
        let (failure, mut converted) = (OnceLock::new(), None);
        let input = Input { file, offset: 0, failure: &failure, stop: &self.stop };
        let written = self.in_spool.derive(self.terms.most_bytes(), |output| {
            converted = Some(converter(BufReader::with_capacity(BLOCK_BYTES, input), output));
            Ok(())
        });
        match (failure.into_inner(), written, converted) {
            (Some(why), ..) => Err(AnswerError::Host(why)),
            (None, Err(SpoolError::TooLarge { .. }), _) => Err(self.too_large()),
            (None, Err(error), _) => Err(host(&error)),
            (None, Ok(file), Some(Ok(result))) => Ok((file, result)),
            (None, Ok(_), Some(Err(error))) => Err(AnswerError::Unreadable(error.to_string())),
            (None, Ok(_), None) => Err(AnswerError::Host("the answer was not opened".to_owned())),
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
