//! Settles an unknown outcome by removing the temporary file, which can then no longer be published.
//!
//! If an attempt's publish was sent and got no reply, removing its temporary file can prove that it was not published
//! and never will be. [`worth_removing`] says when the removal is harmless and can settle something. [`after_removal`]
//! evaluates what later checks show, and leaves all other cases to [`conclude`].
//!
//! The file is never removed after a RENAME that the contract does not promise to be atomic. Such a server links the
//! final name, removes the temporary one, and undoes the link if that removal fails. Our removal between its two steps
//! would therefore take away a file that the partner may already have seen.

use super::conclude::conclude;
use super::conclusion::{Conclusion, NotDeliveredProof};
use super::facts::{Acceptance, Baseline, FinalName, Form, Publish, SinceBaseline, Temporary, VerdictFacts};

/// What the evidence says about our own removal of the temporary file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Removal {
    /// We tried no removal, or the server refused each one.
    NotByUs,
    /// The server confirmed that we removed it.
    Confirmed,
    /// A removal was intended, and its result is unknown.
    Unclear,
}

/// The terms of the contract that permit removing a temporary file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct RemovalPermission {
    /// We may remove our own temporary files.
    pub may_remove_temporaries: bool,
    /// A publish stays in one name space and never copies, so a removal cannot leave a partial copy.
    pub one_name_space: bool,
}

/// True if the temporary file of an attempt with an unknown outcome may be removed, and its removal can settle
/// something.
///
/// The final name must be absent. The exception is an agreed atomic overwrite, if the final name still has the file
/// from the baseline.
pub const fn worth_removing(facts: &VerdictFacts, leave: RemovalPermission) -> bool {
    let Publish::Unanswered(form) = facts.publish else { return false };
    leave.may_remove_temporaries
        && leave.one_name_space
        && matches!(facts.acceptance, Acceptance::None)
        && matches!(facts.temporary, Temporary::Whole | Temporary::There)
        && matches!(
            (form, facts.baseline, facts.final_name),
            (Form::Link | Form::Rename { one_step: true }, Baseline::Absent, FinalName::Absent)
                | (
                    Form::Over { one_step: true },
                    Baseline::Present(SinceBaseline::Unchanged),
                    FinalName::Present { .. }
                )
        )
}

/// Concludes at a check after our removal. The check must also come after the contract's `settle` time. An earlier one
/// shows neither that a file is absent nor that it is unchanged, and so proves nothing here.
pub const fn after_removal(facts: &VerdictFacts, removal: Removal) -> Conclusion {
    let Publish::Unanswered(form) = facts.publish else { return conclude(facts) };
    if !matches!(removal, Removal::Confirmed) || !matches!(facts.acceptance, Acceptance::None) {
        return conclude(facts);
    }
    let never_published = match (form, facts.baseline, facts.final_name) {
        // If the atomic rename had happened, there would have been nothing to remove.
        (Form::Rename { one_step: true }, Baseline::Absent, FinalName::Absent) => true,
        // Had the link been made, the final name would still be there.
        (Form::Link, Baseline::Absent, FinalName::Absent) => facts.promises.keeps_covers,
        // The file from the baseline is still there, and it is not ours.
        (Form::Over { one_step: true }, Baseline::Present(SinceBaseline::Unchanged), FinalName::Present { .. }) => {
            facts.final_name.differs()
        }
        _ => false,
    };
    if never_published { Conclusion::NotDelivered(NotDeliveredProof::TemporaryRemoved) } else { conclude(facts) }
}
