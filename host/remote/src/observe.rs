//! The host's own observation of a name. Unlike a plugin's report, it counts as evidence.

use tracing::debug;
use waybill_rules::job::facts::{Entry, Found, Listing};
use waybill_rules::job::read_back::NOT_SEEN_AFTER_READ;

use crate::session::Session;

impl Session {
    /// Observes a name, and hashes the file by reading it back if it has at most `read_back_up_to` bytes. With 0, no
    /// file is opened. The name counts as absent only if the server said so, and as unknown if the request failed.
    ///
    /// Some servers remove a file once it is read, so the name is observed again after a read, and that result is
    /// returned.
    pub async fn observe(&self, name: &str, read_back_up_to: u64) -> Listing {
        match self.observe_and_read(name, read_back_up_to).await {
            (listing, true) => self.observe_after_read(listing).await,
            (listing, false) => listing,
        }
    }

    /// The first half of [`Self::observe`]. If the flag is true, the file was read, and [`Self::observe_after_read`]
    /// must follow.
    pub async fn observe_and_read(&self, name: &str, read_back_up_to: u64) -> (Listing, bool) {
        self.read_if_small(self.listing(name).await, read_back_up_to).await
    }

    /// Like [`Self::observe_and_read`], for a file that the server has just shown. Unless it is read, it is observed anew.
    pub async fn read_shown_file(&self, shown: Entry, read_back_up_to: u64) -> (Listing, bool) {
        let first = Listing { at: shown.name.clone(), found: Found::Present(shown), sha256: None, hashed_by: None };
        match self.read_if_small(first, read_back_up_to).await {
            (unread, false) => (self.listing(&unread.at).await, false),
            read => read,
        }
    }

    async fn listing(&self, name: &str) -> Listing {
        Listing { at: name.to_owned(), found: self.stat_or_unknown(name).await, sha256: None, hashed_by: None }
    }

    async fn read_if_small(&self, first: Listing, read_back_up_to: u64) -> (Listing, bool) {
        let Found::Present(Entry { kind, bytes: Some(bytes), .. }) = &first.found else { return (first, false) };
        // A recorded session expects the requests that it has recorded, which include the read of an empty file.
        let is_off = read_back_up_to == 0 && !self.capabilities().is_recorded;
        if is_off || *bytes > read_back_up_to || !matches!(kind.as_str(), "file" | "unknown") {
            return (first, false);
        }
        let sha256 = match self.read_digest(&first.at, *bytes).await {
            Ok((sha256, read)) if read == *bytes => Some(sha256),
            Ok((_, read)) => {
                debug!(
                    shown = bytes,
                    read, "the file's length differs from what the server reports, so it is not hashed"
                );
                None
            }
            // It was gone before we could open it.
            Err(error) if error.says_absent() => return (first, false),
            Err(error) => {
                debug!(%error, "the file could not be read back");
                None
            }
        };
        (Listing { sha256, hashed_by: sha256.map(|_| "read_back".to_owned()), ..first }, true)
    }

    /// Observes a file again after it was read. Returns `before` if the file is still there with the same size.
    pub async fn observe_after_read(&self, before: Listing) -> Listing {
        // A recorded session expects the requests that it has recorded.
        if self.capabilities().is_recorded {
            return before;
        }
        let found = self.stat_or_unknown(&before.at).await;
        let hashed_by = match (&before.found, &found) {
            (Found::Present(then), Found::Present(now)) if then.bytes == now.bytes => return before,
            (_, Found::Present(_)) => None,
            (_, Found::Absent | Found::NotVisible { .. } | Found::Unknown { .. }) => {
                Some(NOT_SEEN_AFTER_READ.to_owned())
            }
        };
        Listing { at: before.at, found, sha256: None, hashed_by }
    }

    async fn stat_or_unknown(&self, name: &str) -> Found {
        self.stat(name).await.unwrap_or_else(|error| Found::Unknown { why: error.to_string() })
    }
}
