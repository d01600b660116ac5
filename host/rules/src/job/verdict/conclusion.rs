//! Conclusions and their reasons: a stable code for logic and alerts, and a sentence for people.

use crate::job::status::{FailureReason, Status};

/// What the host concludes about one attempt's delivery.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[must_use]
pub enum Conclusion {
    Completed(Proof),
    NotDelivered(NotDeliveredProof),
    Unknown(WhyUnknown),
}

/// Declares reasons with their codes and sentences in one place.
macro_rules! reasons {
    ($(#[$meta:meta])* $name:ident { $($variant:ident = $code:literal: $sentence:literal),+ $(,)? }) => {
        $(#[$meta])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
        pub enum $name { $(#[doc = $sentence] $variant),+ }

        impl $name {
            pub const ALL: &'static [Self] = &[$(Self::$variant),+];

            /// The stable code.
            pub const fn as_str(self) -> &'static str {
                match self { $(Self::$variant => $code),+ }
            }

            /// The reason in plain words.
            pub const fn sentence(self) -> &'static str {
                match self { $(Self::$variant => $sentence),+ }
            }
        }
    };
}

reasons! {
    /// The kinds of evidence that complete a delivery.
    Proof {
        AcknowledgedAttempt = "acknowledged_attempt":
            "The partner's acknowledgment identifies this upload, or a file with exactly the same content.",
        AcknowledgedKey = "acknowledged_key":
            "The partner acknowledged the delivery key, and only this attempt could have published it.",
        Checksum = "checksum":
            "The file under the final name has the expected checksum, and this attempt put it there.",
        Listing = "listing":
            "A new file with the final name and the expected size appeared, and the contract says that only complete \
             files get a final name.",
        NameAndSize = "name_and_size":
            "A new file with the final name and the expected size appeared, which the contract accepts as proof of \
             delivery.",
        NewerTime = "newer_time":
            "The replaced file has the expected size and a newer modification time, which the contract accepts as \
             proof of the overwrite.",
        Collected = "collected":
            "The server confirmed that the complete file was published, and the contract says that the partner \
             collects files immediately.",
        DropBox = "drop_box":
            "The server confirmed that the file was uploaded and published. The server does not list files, so the \
             contract accepts that as proof of delivery.",
    }
}

reasons! {
    /// The proofs that the final name was never written by this attempt.
    NotDeliveredProof {
        NeverSent = "never_sent":
            "This attempt never asked the server to publish the file.",
        RefusedAndUnchanged = "refused_and_unchanged":
            "The server refused to publish the file. Nothing changed under the final name, and the temporary file, if \
             any, is still complete.",
        TemporaryRemoved = "temporary_removed":
            "The publish request got no conclusive reply. Waybill then removed the temporary file, and nothing \
             changed under the final name, so the file was not published and no longer can be.",
        NoFence = "no_fence":
            "The job was taken over before this attempt was allowed to publish the file, so the attempt did not and \
             cannot deliver it.",
    }
}

reasons! {
    /// Why the outcome stays open.
    WhyUnknown {
        PartnerRefused = "partner_refused":
            "The partner refused the delivery.",
        PartnerHadItBefore = "partner_had_it_before":
            "The partner reported the delivery as a duplicate.",
        AcceptedOtherContent = "accepted_other_content":
            "The partner acknowledged this delivery key, but with a checksum that does not match our file.",
        AcknowledgedThoughNeverSent = "acknowledged_though_never_sent":
            "The partner sent an answer about this delivery, although Waybill never asked the server to publish the \
             file.",
        AcceptedThoughRefused = "accepted_though_refused":
            "The partner acknowledged the delivery, although its server refused to publish it.",
        SizeDiffers = "size_differs":
            "The file under the final name does not have the expected size.",
        ChecksumDiffers = "checksum_differs":
            "The file under the final name does not have the expected checksum.",
        TriggerNotConfirmed = "trigger_not_confirmed":
            "Waybill could not confirm that the trigger file required by the contract was written.",
        Interrupted = "interrupted":
            "The delivery was interrupted after the request to publish the file. Waybill will check the partner's \
             server for evidence.",
        TemporaryTaken = "temporary_taken":
            "Nothing was published, but the uploaded file is gone from its temporary name, or an API calls it complete: the partner may have taken it.",
        LookFailed = "look_failed":
            "Waybill could not check for the file on the server, or checked too early for the result to be reliable.",
        NotVisible = "not_visible":
            "The server does not let Waybill see the file, and there is no other proof of delivery.",
        AcknowledgedButAbsent = "acknowledged_but_absent":
            "The server confirmed that the file was published, but the file is not there, and nothing shows where it \
             went.",
        UnansweredAndAbsent = "unanswered_and_absent":
            "Waybill got no conclusive reply to its request to publish the file, and there is no file under the final \
             name.",
        BaselineNotKnown = "baseline_not_known":
            "A file with this name may have existed before the upload, so finding one now does not prove delivery.",
        StillTheBaseline = "still_the_baseline":
            "The file under the final name is still the earlier one.",
        OverwriteNotProven = "overwrite_not_proven":
            "A file with this name existed before the upload. Telling the two apart requires a checksum, an \
             acknowledgment, or a modification time that the contract accepts.",
        SizeNotShown = "size_not_shown":
            "The server does not show the size of the file under the final name.",
        AnotherAttempt = "another_attempt":
            "Another attempt may have used the same file name, so the file on the server could be from either attempt.",
        NotPromisedWhole = "not_promised_whole":
            "The size is as expected, but the contract does not accept name and size as proof.",
        TemporaryNotGone = "temporary_not_gone":
            "The file has the expected size, but Waybill could not confirm that it is the file that was uploaded.",
        NotAsBefore = "not_as_before":
            "The server refused to publish the file, but Waybill could not confirm that nothing changed under the \
             final name.",
        TemporaryNotWhole = "temporary_not_whole":
            "The server refused to publish the file, but Waybill could not confirm that the temporary file is still \
             complete, so the file may have arrived anyway.",
        NotOneStep = "not_one_step":
            "The server refused to publish, but it publishes in two steps, and the partner may have collected the \
             file in between.",
        StillOwned = "still_owned":
            "The attempt has not ended, so it may still deliver the file.",
        Fenced = "fenced":
            "The attempt already had permission to publish the file, so the file may have arrived.",
        DatabaseChanged = "database_changed":
            "The database may have lost its latest commits, so the file may have been published even though that is \
             not recorded.",
    }
}

impl Conclusion {
    /// The stable code of the reason.
    pub const fn code(self) -> &'static str {
        match self {
            Self::Completed(by) => by.as_str(),
            Self::NotDelivered(by) => by.as_str(),
            Self::Unknown(because) => because.as_str(),
        }
    }

    /// The reason in plain words.
    pub const fn sentence(self) -> &'static str {
        match self {
            Self::Completed(by) => by.sentence(),
            Self::NotDelivered(by) => by.sentence(),
            Self::Unknown(because) => because.sentence(),
        }
    }

    /// The status that records it, with the code that a failure carries.
    pub const fn status(self) -> (Status, Option<FailureReason>) {
        match self {
            Self::Completed(_) => (Status::Completed, None),
            Self::NotDelivered(_) => (Status::Failed, Some(FailureReason::NotDelivered)),
            Self::Unknown(_) => (Status::OutcomeUnknown, None),
        }
    }
}

/// `Completed(listing)`, as the golden tables, events and logs show it.
impl Conclusion {
    /// Returns every possible conclusion.
    pub fn all() -> impl Iterator<Item = Self> {
        let completed = Proof::ALL.iter().copied().map(Self::Completed);
        let not_delivered = NotDeliveredProof::ALL.iter().copied().map(Self::NotDelivered);
        completed.chain(not_delivered).chain(WhyUnknown::ALL.iter().copied().map(Self::Unknown))
    }
}

impl std::fmt::Display for Conclusion {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let name = match self {
            Self::Completed(_) => "Completed",
            Self::NotDelivered(_) => "NotDelivered",
            Self::Unknown(_) => "Unknown",
        };
        write!(f, "{name}({})", self.code())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_are_told_apart_and_sentences_end() {
        let all = || {
            let proofs = Proof::ALL.iter().map(|reason| (reason.as_str(), reason.sentence()));
            let not = NotDeliveredProof::ALL.iter().map(|reason| (reason.as_str(), reason.sentence()));
            let unknown = WhyUnknown::ALL.iter().map(|reason| (reason.as_str(), reason.sentence()));
            proofs.chain(not).chain(unknown)
        };
        let codes: std::collections::BTreeSet<_> = all().map(|(code, _)| code).collect();
        assert_eq!(codes.len(), all().count());
        assert!(all().all(|(_, sentence)| sentence.ends_with('.')));
    }
}
