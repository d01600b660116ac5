//! The kinds of evidence from which a job is recorded as Completed.

/// A kind of evidence, by how easily it could be about another job of the same delivery key.
///
/// The statement that records Completed rules that out itself, with the SQL function `evidence_is_unambiguous`. A job that
/// passes the publish fence after that statement began does not matter, because the evidence is older than its publish.
/// A reused name cannot have gone to another key either, because it is handed on only once its holder is settled.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum EvidenceKind {
    /// It names this attempt: an acknowledgment tied to it.
    Attempt,
    /// A checksum: no other attempt of the key may have arrived with the same content.
    Content,
    /// A listing, or an acknowledgment that names only the key: no other attempt of the key may have arrived.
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
