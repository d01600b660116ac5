//! Concludes whether an attempt has delivered its file, at its end or at any later check of the partner's server.
//!
//! The facts are considered in the same order as in the golden table: what is known about the publish request, what the
//! partner said, what is under the final name, the trigger files, and only then what a listing may prove.

use super::conclusion::Conclusion::{self, Completed, NotDelivered, Unknown};
use super::conclusion::{NotDeliveredProof, Proof, WhyUnknown};
use super::facts::{
    Acceptance, Baseline, Compared, CompetingAttempts, FinalName, Form, Publish, SinceBaseline, Temporary, Trigger,
    VerdictFacts,
};

/// Concludes what became of an attempt that passed the publish fence, or that still owns its job.
///
/// Recovery and the reconciler use this at any check after the attempt has ended. The worker uses [`conclude_own`] at
/// the attempt's end. When recovery takes a job over, it records only `Completed` or `OutcomeUnknown`, whatever this
/// says.
pub const fn conclude(facts: &VerdictFacts) -> Conclusion {
    match facts.publish {
        Publish::NeverSent => never_sent(facts),
        Publish::Refused(form) => refused(form, facts),
        Publish::Acknowledged(form) => sent(form, true, facts),
        Publish::Unanswered(form) => sent(form, false, facts),
    }
}

/// Concludes for the delivering worker at the end of its attempt. `interrupted` says that the plugin's call did not
/// return normally, because of a trap, a time limit, a lost session, or a failure of its own.
///
/// The worker never completes an interrupted delivery whose publish was sent, or one whose publish got no reply,
/// whatever it observed. Recovery and the reconciler decide those after a check of their own. A proof that nothing was
/// published counts here too.
pub const fn conclude_own(facts: &VerdictFacts, interrupted: bool) -> Conclusion {
    match conclude(facts) {
        Completed(_) if interrupted || matches!(facts.publish, Publish::Unanswered(_)) => {
            Unknown(WhyUnknown::Interrupted)
        }
        conclusion @ (Completed(_) | NotDelivered(_) | Unknown(_)) => conclusion,
    }
}

/// The facts about an attempt for which no publish fence may have been recorded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct UnfencedFacts {
    /// Its ownership ended: by a committed takeover, or by its own terminal write.
    pub lost: bool,
    /// `publish_intended_at` is set.
    pub fenced: bool,
    /// The database is the same as at the claim and on the same timeline, or a person has confirmed what was lost.
    pub database_unchanged: bool,
}

/// Concludes for an attempt that lost its job, from the absence of its publish fence alone.
///
/// Without a fence, any file under the final name is somebody else's. The statement that records this conclusion checks
/// the same facts again.
pub const fn without_fence(facts: UnfencedFacts) -> Conclusion {
    if facts.fenced {
        Unknown(WhyUnknown::Fenced)
    } else if !facts.lost {
        Unknown(WhyUnknown::StillOwned)
    } else if facts.database_unchanged {
        NotDelivered(NotDeliveredProof::NoFence)
    } else {
        Unknown(WhyUnknown::DatabaseChanged)
    }
}

/// Concludes for a publish that was never sent. Any file under the final name is somebody else's, so listings do not
/// matter. An acknowledgment does, because the partner may have taken a file that was not published yet.
const fn never_sent(facts: &VerdictFacts) -> Conclusion {
    match facts.acceptance {
        Acceptance::None | Acceptance::KeyOnly { sole: false } => NotDelivered(NotDeliveredProof::NeverSent),
        Acceptance::Tied
        | Acceptance::KeyOnly { sole: true }
        | Acceptance::OtherContent
        | Acceptance::Refused
        | Acceptance::Duplicate => Unknown(WhyUnknown::AcknowledgedThoughNeverSent),
    }
}

/// What the partner said against the delivery, if it did.
const fn contradicted(acceptance: Acceptance) -> Option<WhyUnknown> {
    match acceptance {
        Acceptance::Refused => Some(WhyUnknown::PartnerRefused),
        Acceptance::Duplicate => Some(WhyUnknown::PartnerHadItBefore),
        Acceptance::OtherContent => Some(WhyUnknown::AcceptedOtherContent),
        Acceptance::None | Acceptance::Tied | Acceptance::KeyOnly { .. } => None,
    }
}

/// Concludes for a publish that the server refused. This never completes a delivery, and it proves "not delivered" only
/// if everything is as it was before. If the baseline already showed a file, it is no contradiction that this file is
/// still there and differs from ours.
const fn refused(form: Form, facts: &VerdictFacts) -> Conclusion {
    if let Some(why) = contradicted(facts.acceptance) {
        return Unknown(why);
    }
    if matches!(facts.acceptance, Acceptance::Tied | Acceptance::KeyOnly { sole: true }) {
        return Unknown(WhyUnknown::AcceptedThoughRefused);
    }
    match (facts.final_name, facts.baseline) {
        (FinalName::Absent, Baseline::Absent)
        | (FinalName::Present { .. }, Baseline::Present(SinceBaseline::Unchanged)) => {}
        (FinalName::Unknown, _) => return Unknown(WhyUnknown::LookFailed),
        (FinalName::NotVisible, _) => return Unknown(WhyUnknown::NotVisible),
        (FinalName::Absent | FinalName::Present { .. }, _) => return Unknown(WhyUnknown::NotAsBefore),
    }
    let one_step = match form {
        // There is no temporary file that could show that nothing was written.
        Form::ExclusiveCreate | Form::Dropped => return Unknown(WhyUnknown::TemporaryNotWhole),
        // A store keeps no part of an object that it refused.
        Form::CreateWhole => return NotDelivered(NotDeliveredProof::RefusedAndUnchanged),
        Form::Link => false,
        Form::Rename { one_step } | Form::Over { one_step } => one_step,
    };
    if !matches!(facts.temporary, Temporary::Whole) {
        Unknown(WhyUnknown::TemporaryNotWhole)
    } else if one_step || facts.promises.keeps_covers {
        NotDelivered(NotDeliveredProof::RefusedAndUnchanged)
    } else {
        Unknown(WhyUnknown::NotOneStep)
    }
}

/// Concludes for a publish that the server confirmed (`acknowledged`), or that may have taken effect.
const fn sent(form: Form, acknowledged: bool, facts: &VerdictFacts) -> Conclusion {
    if let Some(why) = contradicted(facts.acceptance) {
        return Unknown(why);
    }
    if let FinalName::Present { size, checksum } = facts.final_name {
        if matches!(checksum, Compared::Different) {
            return Unknown(WhyUnknown::ChecksumDiffers);
        }
        if matches!(size, Compared::Different) {
            return Unknown(WhyUnknown::SizeDiffers);
        }
    }
    match facts.acceptance {
        Acceptance::Tied => return Completed(Proof::AcknowledgedAttempt),
        Acceptance::KeyOnly { sole: true } => return Completed(Proof::AcknowledgedKey),
        Acceptance::None
        | Acceptance::KeyOnly { sole: false }
        | Acceptance::OtherContent
        | Acceptance::Refused
        | Acceptance::Duplicate => {}
    }
    match (facts.trigger, form) {
        (Trigger::NotConfirmed, _) | (Trigger::NoneAgreed, Form::ExclusiveCreate) => {
            return Unknown(WhyUnknown::TriggerNotConfirmed);
        }
        (Trigger::NoneAgreed | Trigger::Confirmed, _) => {}
    }
    match facts.final_name {
        FinalName::Unknown => Unknown(WhyUnknown::LookFailed),
        FinalName::Absent | FinalName::NotVisible if acknowledged && dropped(form, facts) => Completed(Proof::DropBox),
        FinalName::Absent | FinalName::NotVisible if collected(form, acknowledged, facts) => {
            Completed(Proof::Collected)
        }
        FinalName::NotVisible => Unknown(WhyUnknown::NotVisible),
        FinalName::Absent if acknowledged => Unknown(WhyUnknown::AcknowledgedButAbsent),
        FinalName::Absent => Unknown(WhyUnknown::UnansweredAndAbsent),
        FinalName::Present { checksum: Compared::Same, .. } => by_checksum(acknowledged, facts),
        FinalName::Present { size, .. } => match facts.baseline {
            Baseline::NotVisible | Baseline::Unknown => Unknown(WhyUnknown::BaselineNotKnown),
            Baseline::Present(since) => by_time(form, acknowledged, size, since, facts),
            Baseline::Absent if form.overwrites() => Unknown(WhyUnknown::OverwriteNotProven),
            Baseline::Absent => by_listing(form, acknowledged, size, facts),
        },
    }
}

/// Concludes for a file with the expected checksum. That proves this delivery, unless the file may have been there
/// before, or another attempt had the same content. The server's confirmation of the publish removes both doubts,
/// except where the file is unchanged since the baseline.
const fn by_checksum(acknowledged: bool, facts: &VerdictFacts) -> Conclusion {
    match facts.baseline {
        Baseline::Unknown => return Unknown(WhyUnknown::BaselineNotKnown),
        Baseline::Present(SinceBaseline::Unchanged) => return Unknown(WhyUnknown::StillTheBaseline),
        Baseline::Present(SinceBaseline::NotShown) if !acknowledged => return Unknown(WhyUnknown::OverwriteNotProven),
        Baseline::Present(SinceBaseline::Newer | SinceBaseline::Changed | SinceBaseline::NotShown)
        | Baseline::Absent
        | Baseline::NotVisible => {}
    }
    match facts.others {
        CompetingAttempts::SameContent if !acknowledged => Unknown(WhyUnknown::AnotherAttempt),
        CompetingAttempts::None | CompetingAttempts::OtherContent | CompetingAttempts::SameContent => {
            Completed(Proof::Checksum)
        }
    }
}

/// Concludes without a checksum when the baseline already showed a file. Only a newer modification time tells the two
/// files apart, and only if the contract accepts that. If there is another attempt, the server must also have confirmed
/// this attempt's publish.
const fn by_time(
    form: Form,
    acknowledged: bool,
    size: Compared,
    since: SinceBaseline,
    facts: &VerdictFacts,
) -> Conclusion {
    match since {
        SinceBaseline::Unchanged => Unknown(WhyUnknown::StillTheBaseline),
        SinceBaseline::Changed | SinceBaseline::NotShown => Unknown(WhyUnknown::OverwriteNotProven),
        SinceBaseline::Newer if !form.overwrites() || !facts.promises.time_proves_overwrite => {
            Unknown(WhyUnknown::OverwriteNotProven)
        }
        SinceBaseline::Newer if !matches!(size, Compared::Same) => Unknown(WhyUnknown::SizeNotShown),
        SinceBaseline::Newer if !acknowledged && !matches!(facts.others, CompetingAttempts::None) => {
            Unknown(WhyUnknown::AnotherAttempt)
        }
        SinceBaseline::Newer => Completed(Proof::NewerTime),
    }
}

/// Concludes without a checksum when the name was absent at the baseline, and now has a file that may be ours.
const fn by_listing(form: Form, acknowledged: bool, size: Compared, facts: &VerdictFacts) -> Conclusion {
    if !matches!(facts.others, CompetingAttempts::None) {
        if collected(form, acknowledged, facts) {
            return Completed(Proof::Collected);
        }
        return Unknown(WhyUnknown::AnotherAttempt);
    }
    if matches!(size, Compared::Same) {
        let became_it = match form {
            // The file was not published by link or rename, so `publishes_whole` does not apply.
            Form::ExclusiveCreate | Form::Dropped => false,
            // There is no temporary file that could be gone, so only the server's reply links the file to this attempt.
            Form::CreateWhole => acknowledged,
            // After a link, the temporary file stays until we remove it. The server's reply says that the link was
            // made.
            Form::Link if acknowledged => true,
            // If the temporary file is still there, the rename did not happen, whatever the server replied.
            Form::Rename { .. } | Form::Over { .. } if acknowledged => {
                !matches!(facts.temporary, Temporary::Whole | Temporary::There)
            }
            Form::Link | Form::Rename { .. } | Form::Over { .. } => matches!(facts.temporary, Temporary::Gone { .. }),
        };
        if facts.promises.publishes_whole && became_it {
            return Completed(Proof::Listing);
        }
        // If an exclusive create was interrupted, the file may be incomplete.
        let may_identify = acknowledged || !matches!(form, Form::ExclusiveCreate | Form::Dropped);
        if facts.promises.name_and_size_identify && may_identify {
            return Completed(Proof::NameAndSize);
        }
        if collected(form, acknowledged, facts) {
            return Completed(Proof::Collected);
        }
        let has_temporary = !matches!(form, Form::ExclusiveCreate | Form::CreateWhole);
        return Unknown(if facts.promises.publishes_whole && has_temporary {
            WhyUnknown::TemporaryNotGone
        } else {
            WhyUnknown::NotPromisedWhole
        });
    }
    if collected(form, acknowledged, facts) {
        return Completed(Proof::Collected);
    }
    Unknown(WhyUnknown::SizeNotShown)
}

/// True if the delivery is proven although the partner takes files at once, so that nothing need remain under the final
/// name. The server must have confirmed one of these: the rename of a file that was read back whole and is gone from
/// its temporary name, a link that was then seen, or the creation of a whole object.
const fn collected(form: Form, acknowledged: bool, facts: &VerdictFacts) -> bool {
    let whole = match form {
        Form::Rename { .. } => matches!(facts.temporary, Temporary::Gone { read_back: true }),
        Form::Link => matches!(facts.final_name, FinalName::Present { size: Compared::Same, .. }),
        Form::CreateWhole => true,
        Form::ExclusiveCreate | Form::Dropped | Form::Over { .. } => false,
    };
    facts.promises.collects && acknowledged && matches!(facts.baseline, Baseline::Absent) && whole
}

/// True if nothing that the drop box did show contradicts its confirmation.
const fn dropped(form: Form, facts: &VerdictFacts) -> bool {
    matches!(
        (form, facts.baseline, facts.temporary),
        (Form::Dropped, Baseline::Absent | Baseline::NotVisible, Temporary::Gone { .. } | Temporary::NotShown)
    )
}
