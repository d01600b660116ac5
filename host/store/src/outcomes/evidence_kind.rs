//! The kinds of evidence from which a job is recorded as Completed.

/// A kind of evidence, by how easily it could be about another job of the same delivery key.
///
/// The statement that records Completed itself checks that the evidence is not about another job, with the SQL function
/// `evidence_is_unambiguous`. A job that passes the publish fence after that statement began does not matter, because
/// the evidence is older than its publish. Nor can a reused name have gone to another delivery, because a name passes
/// on only once its holder is settled.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum EvidenceKind {
    /// Evidence that identifies this attempt, such as an acknowledgment that was matched to it.
    Attempt,
    /// A checksum. It counts only if no other attempt of the delivery may have arrived with the same content.
    Content,
    /// A directory listing, or an acknowledgment that names only the delivery key. It counts only if no other attempt
    /// of the delivery may have arrived.
    Listing,
}

impl EvidenceKind {
    /// The name that the statements compare with.
    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::Attempt => "attempt",
            Self::Content => "content",
            Self::Listing => "listing",
        }
    }
}
