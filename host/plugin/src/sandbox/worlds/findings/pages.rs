//! Caches the most recently used pages of an answer, so that extracting a value rarely waits for the disk.

use waybill_spool::{SpoolError, SpoolFile};

/// The longest span, including the blanks around its value. Pages overlap by this much, so a span always lies within one
/// page.
pub(super) const MOST_SPAN_BYTES: usize = 8 << 10;
const PAGE_BYTES: usize = 128 << 10;
const PAGES: usize = 16;

pub(super) struct Pages {
    file: SpoolFile,
    /// Each with its offset. The one that was used last is at the end.
    kept: Vec<(u64, Vec<u8>)>,
}

impl Pages {
    pub const fn new(file: SpoolFile) -> Self {
        Self { file, kept: Vec::new() }
    }

    pub fn file_bytes(&self) -> u64 {
        self.file.bytes()
    }

    /// The span must lie within the file, and have at most [`MOST_SPAN_BYTES`].
    pub async fn cut(&mut self, at: u64, length: usize) -> Result<&[u8], SpoolError> {
        let within = at % PAGE_BYTES as u64;
        let offset = at - within;
        let page = match self.kept.iter().rposition(|(kept, _)| *kept == offset) {
            Some(index) => self.kept.remove(index),
            None => (offset, self.file.read_at(offset, PAGE_BYTES + MOST_SPAN_BYTES).await?.into()),
        };
        if self.kept.len() == PAGES {
            self.kept.remove(0);
        }
        self.kept.push(page);
        let start = usize::try_from(within).unwrap_or_default();
        Ok(self.kept.last().and_then(|(_, page)| page.get(start..start + length)).unwrap_or_default())
    }
}
