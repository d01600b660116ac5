//! Checks that the server shows what it has confirmed.

use waybill_rules::job::evidence::Receipt;
use waybill_rules::job::facts::{Entry, Found, Listing};

use super::Inner;
use super::effects::wrong_size;
use crate::error::RemoteError;

impl Inner {
    /// Verifies that a link made the final name, with the size that was sent.
    pub(super) async fn confirm_link(&self, shown: Option<Entry>) -> Result<(), RemoteError> {
        let name = &self.parts.names.final_name;
        let found = match shown {
            Some(entry) => {
                self.linked.remember(entry.clone());
                Ok(Found::Present(entry))
            }
            None => self.parts.session.stat(name).await,
        };
        let why = match found {
            Ok(Found::Present(Entry { bytes: Some(bytes), .. })) if bytes != self.parts.file.bytes() => {
                format!("the server linked the final name, but shows it with {bytes} bytes")
            }
            Ok(found @ Found::Present(_)) => {
                let listing = Listing { at: name.clone(), found, sha256: None, hashed_by: None };
                self.parts.journal.saw(Receipt { look: Some(listing), ..Receipt::default() }).await;
                return Ok(());
            }
            Ok(Found::Absent) => "the server confirmed the link, but shows no file under the final name".to_owned(),
            Ok(Found::NotVisible { why } | Found::Unknown { why }) => {
                format!("the server confirmed the link, but the final name could not be checked: {why}")
            }
            Err(error) => format!("the server confirmed the link, but checking the final name failed: {error}"),
        };
        Err(RemoteError::Unknown { why })
    }

    /// Returns true if the server shows the expected size, and false if the contract says that it hides our files and
    /// it shows none.
    pub(super) async fn confirm_size(&self, name: &str, bytes: u64) -> Result<bool, RemoteError> {
        let unseen = |why: String| {
            if self.parts.listing_hidden { Ok(false) } else { Err(RemoteError::Refused { code: None, text: why }) }
        };
        match self.parts.session.stat(name).await? {
            Found::Present(Entry { bytes: Some(shown), .. }) if shown == bytes => Ok(true),
            Found::Present(Entry { bytes: Some(shown), .. }) => Err(wrong_size(shown, bytes)),
            Found::Present(Entry { bytes: None, .. }) => {
                unseen("the server does not report the stored size".to_owned())
            }
            Found::Absent => unseen("the server shows no file after the upload".to_owned()),
            Found::NotVisible { why } | Found::Unknown { why } => {
                unseen(format!("the size cannot be read back: {why}"))
            }
        }
    }
}
