//! The verdict: what the host concludes from the evidence about an attempt.
//!
//! These pure functions decide:
//!
//! - [`before_sending()`] decides whether an attempt may send at all.
//! - [`conclude()`] decides what became of an attempt, and [`conclude_own`] does so for the worker at the attempt's end.
//! - [`after_removal`] decides after we have removed the attempt's temporary file.
//! - [`without_fence`] decides for an attempt that never passed the publish fence.
//! - [`contradiction()`] finds what speaks against an outcome that is already recorded.
//!
//! Their facts are small enums, so tests enumerate every input and print tables for people to review (`golden/`).
//! [`compare`] turns evidence into these facts, [`acknowledgment`] reads a partner's acknowledgments, [`stricter`]
//! combines two versions of a contract, and [`differences`] compares a plugin's report with what the host saw.
//!
//! `Completed` needs evidence of a kind named in [`Proof`], `NotDelivered` needs a proof named in
//! [`NotDeliveredProof`], and everything else is `Unknown` with its reason. A plugin's report is no fact here, except
//! for a refusal, which [`crate::job::answers`] adds to the acknowledgments.
//!
//! These functions do not check that an observation is recent, that the host read an acknowledgment itself, or that the
//! database is unchanged. Callers repeat those conditions in the statement that records the conclusion.

pub mod acknowledgment;
mod answer;
mod api;
mod before_sending;
pub mod compare;
mod conclude;
mod conclusion;
mod contradiction;
pub mod differences;
mod facts;
#[cfg(test)]
pub(crate) mod space;
pub mod stricter;
mod temporary_fence;
#[cfg(test)]
mod tests;

pub use before_sending::{BeforeFacts, FinalNameState, Intent, Likeness, SendDecision, before_sending};
pub use conclude::{UnfencedFacts, conclude, conclude_own, without_fence};
pub use conclusion::{Conclusion, NotDeliveredProof, Proof, WhyUnknown};
pub use contradiction::{ANOTHER_FILE, GONE_EARLY, PUBLISH_UNDONE, REAPPEARED, contradiction};
pub use facts::{
    Acceptance, Baseline, Compared, CompetingAttempts, FinalName, Form, Promises, Publish, SinceBaseline, Temporary,
    Trigger, VerdictFacts,
};
pub use temporary_fence::{Removal, RemovalPermission, after_removal, worth_removing};
