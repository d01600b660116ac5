//! Classifies the evidence on which recovery or the reconciler completes a job.
//!
//! The store's statement needs to know whether the evidence identifies this attempt, or only the file's content or
//! listing, which another attempt of the same delivery key could also explain.

use waybill_rules::job::verdict::{Proof, Publish};
use waybill_store::EvidenceKind;

use super::inspection::Inspection;

/// Returns the kind of evidence behind a proof. If the server confirmed this attempt's own publish, no other attempt of
/// the key can cast doubt on it.
pub(super) fn ground(proof: Proof, inspection: &Inspection) -> EvidenceKind {
    let acknowledged = inspection.facts.as_ref().is_some_and(|facts| matches!(facts.publish, Publish::Acknowledged(_)));
    match proof {
        Proof::AcknowledgedAttempt if names_the_attempt(inspection) => EvidenceKind::Attempt,
        Proof::Collected | Proof::DropBox => EvidenceKind::Attempt,
        Proof::Checksum | Proof::NewerTime if acknowledged => EvidenceKind::Attempt,
        Proof::AcknowledgedAttempt | Proof::Checksum => EvidenceKind::Content,
        Proof::AcknowledgedKey | Proof::Listing | Proof::NameAndSize | Proof::NewerTime => EvidenceKind::Listing,
    }
}

/// Returns true if a recorded or newly read acknowledgment names the attempt itself.
fn names_the_attempt(inspection: &Inspection) -> bool {
    let id = inspection.attempt.job.attempt.to_string();
    let recorded = inspection.attempt.evidence.iter().filter_map(waybill_rules::job::evidence::Evidence::look);
    recorded
        .chain(std::iter::once(&inspection.observation))
        .flat_map(|look| &look.acknowledgments)
        .any(|said| said.attempt.as_deref().is_some_and(|named| named.eq_ignore_ascii_case(&id)))
}
