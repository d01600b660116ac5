//! The output of a reader. It outlives the reader's call, so that a person can see the text of an unreadable answer.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::Mutex;
use tokio::sync::mpsc::Sender;
use waybill_rules::answers::Finding;
use waybill_rules::answers::mentions::ReportedWords;
use waybill_spool::{Draft, SpoolError, SpoolFile};

#[derive(Clone)]
pub struct ReaderOutput {
    /// An empty chunk separates two reports of an archive.
    pub findings: Sender<Vec<Finding>>,
    pub text: ConvertedText,
    /// The identifiers, codes and reasons that the reader reported. It includes those of skipped records, which are not
    /// passed on as findings.
    pub words: Arc<Mutex<ReportedWords>>,
}

/// The text that a reader makes of all reports and pages of one answer.
#[derive(Clone)]
pub struct ConvertedText {
    draft: Arc<Mutex<Option<Draft>>>,
    was_encrypted: Arc<AtomicBool>,
}

impl ConvertedText {
    pub fn new(draft: Draft) -> Self {
        Self { draft: Arc::new(Mutex::new(Some(draft))), was_encrypted: Arc::default() }
    }

    /// False for an encrypted answer. It is stored encrypted, so storing its plain text would defeat the encryption.
    pub fn may_be_stored(&self) -> bool {
        !self.was_encrypted.load(Ordering::Relaxed)
    }

    /// Returns `None` if the reader has made no text.
    pub async fn finish(&self) -> Result<Option<SpoolFile>, SpoolError> {
        let Some(draft) = self.draft.lock().await.take().filter(|draft| draft.bytes() > 0) else { return Ok(None) };
        draft.finish().await.map(Some)
    }

    pub(crate) fn note_encryption(&self, was_encrypted: bool) {
        self.was_encrypted.fetch_or(was_encrypted, Ordering::Relaxed);
    }

    pub(crate) async fn append(&self, text: &str) -> Result<(), SpoolError> {
        match self.draft.lock().await.as_mut() {
            Some(draft) => draft.write(text.as_bytes()).await,
            None => Ok(()),
        }
    }
}
