//! Represents the reply of an API's status route as an observation of the final name, as for a file server.
//!
//! The stored form of evidence has no variants for an API. So these facts are stored in an entry's kind, or as a
//! fixed prefix of the reason why nothing was seen.

use super::ApiRefusal;
use crate::job::evidence::{Answer, Evidence};
use crate::job::evidence_codes::{IMPORT_FAILED, IMPORT_REFUSED};
use crate::job::facts::{Found, Listing};
use crate::stored_text::quotes_a_reply;

/// The kind of the entry by which a status route says that the partner has a delivery. Evidence stores it.
pub const DELIVERY: &str = "delivery";
/// The kind of the entry by which a status route says only that all bytes of an upload are stored. Evidence stores it.
pub const COMPLETE_UPLOAD: &str = "complete_upload";
/// The end of an observation's reason if the API has replied with something that the manifest does not list.
pub const UNLISTED_STATUS: &str = "which is not a conclusive reply under [api.status]";
/// Why a destination needs attention after [`UncommittedUpload::Taken`].
pub const COMPLETED_EARLY: &str = "the status route reports the import as delivered before its commit; ask the partner \
    whether they have acted on it, and set `field` under [api.status] to distinguish open imports from delivered ones";

/// What the status route says about an upload whose commit was never sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UncommittedUpload {
    /// Contrary to the agreement, the API reports the upload as complete, so the partner may have acted on it.
    Taken,
    NotTaken,
    /// The API is unavailable or has not decided, so it must be asked again.
    Unclear,
}

impl UncommittedUpload {
    pub fn of(look: &Listing) -> Self {
        match &look.found {
            Found::Present(_) => Self::Taken,
            // A manifest need not list the states of a half-finished upload, and asking again would not change them.
            Found::Unknown { why } if why.ends_with(UNLISTED_STATUS) => Self::NotTaken,
            Found::Unknown { .. } => Self::Unclear,
            Found::Absent | Found::NotVisible { .. } => Self::NotTaken,
        }
    }
}

impl ApiRefusal {
    /// The observation that records this refusal.
    pub fn found(&self) -> Found {
        let beginning = if self.kept_nothing { IMPORT_REFUSED.text } else { IMPORT_FAILED.text };
        let words = self.words.as_ref().map(|words| format!(": {words}"));
        Found::NotVisible { why: format!("{beginning}{}", words.unwrap_or_default()) }
    }

    /// The refusal that an observation records, if it records one.
    pub fn seen_in(found: &Found) -> Option<Self> {
        let Found::NotVisible { why } = found else { return None };
        [(IMPORT_REFUSED, true), (IMPORT_FAILED, false)].into_iter().find_map(|(code, kept_nothing)| {
            let words = why.strip_prefix(code.text)?.strip_prefix(": ").map(str::to_owned);
            Some(Self { kept_nothing, words })
        })
    }
}

/// True if the observation shows only that all bytes have arrived.
pub fn shows_only_a_size(look: &Listing) -> bool {
    matches!(&look.found, Found::Present(entry) if entry.kind == COMPLETE_UPLOAD)
}

/// True if the commit has got a reply that does not confirm it. A server stores the last chunk before it imports the file, so
/// after such a reply a complete size does not show that the import has succeeded.
pub fn commit_got_an_error(evidence: &[Evidence]) -> bool {
    evidence.iter().any(|one| match one {
        Evidence::Publish { answer: Answer::Refused { .. }, .. } => true,
        Evidence::Publish { answer: Answer::Unanswered { why }, .. } => quotes_a_reply(why),
        _ => false,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::job::facts::Entry;

    fn look(found: Found) -> Listing {
        Listing { at: "a.csv".to_owned(), found, sha256: None, hashed_by: None }
    }

    #[test]
    fn a_refusal_is_read_back_from_its_observation() {
        for kept_nothing in [false, true] {
            for words in [None, Some("Invalid header: id".to_owned())] {
                let refusal = ApiRefusal { kept_nothing, words };
                assert_eq!(ApiRefusal::seen_in(&refusal.found()), Some(refusal));
            }
        }
        assert_eq!(ApiRefusal::seen_in(&Found::NotVisible { why: "permission denied".to_owned() }), None);
    }

    #[test]
    fn an_uncommitted_upload_is_cleared_only_by_a_reply() {
        let entry = Entry { name: "id 7".to_owned(), kind: DELIVERY.to_owned(), bytes: None, modified: None };
        for (found, expected) in [
            (Found::Present(entry), UncommittedUpload::Taken),
            (Found::Absent, UncommittedUpload::NotTaken),
            (Found::Unknown { why: format!("GET /7 got 200 OK, {UNLISTED_STATUS}") }, UncommittedUpload::NotTaken),
            (Found::Unknown { why: "connection refused".to_owned() }, UncommittedUpload::Unclear),
        ] {
            assert_eq!(UncommittedUpload::of(&look(found)), expected);
        }
    }
}
