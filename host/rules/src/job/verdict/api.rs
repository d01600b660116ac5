//! What the replies of a partner's API add to the facts of a verdict.
//!
//! A commit that proves the delivery is recorded as an acknowledgment of its attempt, and needs nothing here. A status
//! route that does not know a delivery proves nothing after an unanswered commit, which may still arrive.

use super::facts::{Acceptance, Baseline, FinalName, Publish, VerdictFacts};
use crate::api::{ApiRefusal, COMPLETE_UPLOAD, DELIVERY, commit_got_an_error, shows_only_a_size};
use crate::job::evidence::Evidence;
use crate::job::evidence_codes::{NO_ID_YET, NO_STATUS_ROUTE};
use crate::job::facts::{Found, Listing};

/// Adjusts the facts for a delivery to an API. Those of any other transport stay as they are.
///
/// `looks` are the observations of the final name after `baseline`. `is_sole` says that no other attempt of the key has
/// passed the publish fence.
pub(super) fn weigh(
    facts: VerdictFacts,
    evidence: &[Evidence],
    baseline: Option<&Listing>,
    looks: &[&Listing],
    is_sole: bool,
) -> VerdictFacts {
    let is_refused = matches!(facts.publish, Publish::Refused(_));
    // A size proves only that the bytes have arrived. It can stand in for a reply that never came, but not for an error.
    if looks.iter().copied().any(shows_only_a_size) && (is_refused || commit_got_an_error(evidence)) {
        return VerdictFacts { final_name: FinalName::NotVisible, ..facts };
    }
    let has_it = |look: &&Listing| matches!(&look.found, Found::Present(entry) if matches!(entry.kind.as_str(), DELIVERY | COMPLETE_UPLOAD));
    // An entry has the final name if it was looked up by our own identifiers, and otherwise the partner's id.
    let has_its_id =
        |look: &&Listing| has_it(look) && matches!(&look.found, Found::Present(entry) if entry.name != look.at);
    match (baseline.map(|look| &look.found), facts.publish) {
        // No other attempt has this id, and its import was open before the commit.
        (Some(Found::NotVisible { why }), _) if why == NO_ID_YET.text && looks.iter().any(has_it) => {
            let is_tied = looks.iter().any(has_its_id)
                && matches!(facts.acceptance, Acceptance::None | Acceptance::KeyOnly { .. });
            VerdictFacts { acceptance: if is_tied { Acceptance::Tied } else { facts.acceptance }, ..facts }
        }
        // Nothing could be observed beforehand, so an agreed refusal itself confirms that the partner has kept nothing.
        (Some(Found::NotVisible { why }), Publish::Refused(_))
            if why == NO_STATUS_ROUTE.text || why == NO_ID_YET.text =>
        {
            VerdictFacts { baseline: Baseline::Absent, final_name: FinalName::Absent, ..facts }
        }
        // The status route names the delivery, but neither an attempt nor its content.
        (Some(Found::Absent), _) if facts.acceptance == Acceptance::None && looks.iter().any(has_it) => {
            VerdictFacts { acceptance: Acceptance::KeyOnly { sole: is_sole }, ..facts }
        }
        // The status route agrees with the commit's refusal.
        (Some(Found::Absent), Publish::Refused(_))
            if looks.last().is_some_and(|look| ApiRefusal::seen_in(&look.found).is_some()) =>
        {
            VerdictFacts { final_name: FinalName::Absent, ..facts }
        }
        _ => facts,
    }
}
