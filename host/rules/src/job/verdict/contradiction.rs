//! Finds out whether a later check contradicts an outcome that is already recorded.
//!
//! A contradiction changes no state, because an outcome is recorded once and only a named person can correct it. It is
//! appended to the evidence, and raises an alert.

use super::facts::{Acceptance, Baseline, Compared, CompetingAttempts, FinalName, SinceBaseline, VerdictFacts};

pub const ANOTHER_FILE: &str = "The file under the final name is not the one recorded as delivered.";
pub const GONE_EARLY: &str = "The delivered file is gone, although the partner agreed to keep it for longer.";
pub const PUBLISH_UNDONE: &str = "The delivered file is gone and its temporary name is back, so the partner's server \
    has probably lost power. The partner may have collected the file all the same, so ask them whether they have it.";
pub const REAPPEARED: &str = "The lost file is back on the partner's server, so the decision to send its rows again is \
    withdrawn. If another file has delivered them meanwhile, they may have arrived twice.";

/// Describes what contradicts a delivery that is recorded as Completed (if `completed`) or as Failed.
pub const fn contradiction(completed: bool, facts: &VerdictFacts) -> Option<&'static str> {
    if completed { of_completed(facts) } else { of_failed(facts) }
}

const fn of_completed(facts: &VerdictFacts) -> Option<&'static str> {
    match facts.acceptance {
        Acceptance::Refused => {
            return Some("The partner refused a delivery that is recorded as delivered.");
        }
        Acceptance::Duplicate => {
            return Some("The partner reported a duplicate for a delivery that is recorded as delivered.");
        }
        Acceptance::OtherContent => {
            return Some("The partner acknowledged different content for a delivery that is recorded as delivered.");
        }
        Acceptance::None | Acceptance::Tied | Acceptance::KeyOnly { .. } => {}
    }
    match (facts.final_name, facts.others) {
        // Another attempt may have put its own file there since.
        (FinalName::Present { .. }, CompetingAttempts::None) if facts.final_name.differs() => Some(ANOTHER_FILE),
        _ => None,
    }
}

const fn of_failed(facts: &VerdictFacts) -> Option<&'static str> {
    match facts.acceptance {
        Acceptance::Tied | Acceptance::KeyOnly { sole: true } => {
            return Some("The partner acknowledged a delivery that is recorded as Failed.");
        }
        Acceptance::Refused | Acceptance::Duplicate | Acceptance::OtherContent => {
            return Some("The partner answered about a delivery that is recorded as Failed.");
        }
        Acceptance::None | Acceptance::KeyOnly { sole: false } => {}
    }
    match (facts.final_name, facts.baseline, facts.others) {
        (
            FinalName::Present { checksum: Compared::Same, .. },
            Baseline::Absent | Baseline::Present(SinceBaseline::Newer | SinceBaseline::Changed),
            CompetingAttempts::None | CompetingAttempts::OtherContent,
        ) => Some("The delivery is recorded as Failed, but its file is on the server under the final name."),
        _ => None,
    }
}
