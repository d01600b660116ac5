//! The documents in `export_attempt_events.detail`, which record what was done and seen for an attempt.
//!
//! They are read for years, so fields are only added, and each new one is optional. Fields named `reported` hold a
//! plugin's report. Everything else is what the host itself did or saw. Fields named `look` hold an observation of the
//! partner's server. Here, [`Answer`] is the server's reply to a request, and [`Receipt`] is what the host saw at one
//! check.

use serde::{Deserialize, Serialize};

use super::contract::Contract;
use super::facts::{Found, Listing};

/// The method by which a file gets its final name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PublishForm {
    /// A hard link to the final name (over SFTP `hardlink@openssh.com`). The temporary file is removed once the link is
    /// seen.
    Link,
    /// RENAME on a server that was shown to refuse an existing name.
    Rename,
    /// Exclusive creation of the final name, plus a trigger file, if the contract allows it. There is no temporary
    /// file.
    ExclusiveCreate,
    /// One request that creates the final name with its whole content or not at all, as in object stores. There is no
    /// temporary file.
    CreateWhole,
    /// A POSIX rename (over SFTP `posix-rename@openssh.com`): overwrites, by agreement only.
    PosixRename,
    /// RENAME on a server that was shown to replace: overwrites, by agreement only.
    RenameOver,
    /// The kernel's rename that refuses an existing name, in a directory: one step.
    LocalRename,
    /// An observation of the final name, then a RENAME that would replace a file. It needs `sole_writer`.
    LookThenRename,
    /// An observation of the final name, then an upload under it that appears whole. It needs `whole_at_close` or
    /// `sole_writer`.
    LookThenCreate,
}

impl PublishForm {
    /// True for the forms that replace an existing file.
    pub const fn overwrites(self) -> bool {
        match self {
            Self::PosixRename | Self::RenameOver => true,
            Self::Link
            | Self::Rename
            | Self::LocalRename
            | Self::LookThenRename
            | Self::ExclusiveCreate
            | Self::CreateWhole
            | Self::LookThenCreate => false,
        }
    }

    /// False for the forms that create the final name itself.
    pub const fn has_temporary(self) -> bool {
        match self {
            Self::ExclusiveCreate | Self::CreateWhole | Self::LookThenCreate => false,
            Self::Link
            | Self::Rename
            | Self::LocalRename
            | Self::LookThenRename
            | Self::PosixRename
            | Self::RenameOver => true,
        }
    }
}

/// The text that replaces the tenant's data in a plugin's report.
pub const A_VALUE: &str = "(a value)";

/// The server's reply to a request that changes something, or the lack of one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "answer")]
pub enum Answer {
    /// The partner's server said yes.
    Acknowledged,
    /// The partner's server refused, with the raw status code of its protocol and its own text.
    Refused { code: Option<u32>, text: String },
    /// There was no reply that can be trusted, so the request may have taken effect.
    Unanswered { why: String },
}

/// The `detail` of a `DeliveryEvidence` event.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "evidence")]
pub enum Evidence {
    /// The recorded baseline: the listing of the final name after cutoff 2 and before any byte is sent.
    Baseline {
        look: Listing,
        /// The name that the host chose for the temporary file. A form that needs none leaves it unused.
        temporary: Option<String>,
        /// Acknowledgment files that were already there, and so say nothing about this attempt. It is `None` if the
        /// contract has none or they could not be listed. No file that is found later is then known to be new.
        #[serde(skip_serializing_if = "Option::is_none")]
        acknowledgments: Option<Vec<String>>,
        #[serde(skip_serializing_if = "Option::is_none")]
        reported: Option<Listing>,
        /// The contract that this attempt works under. A later check uses the stricter of this one and the one that is
        /// active by then, and reads the partner's answers by both.
        #[serde(skip_serializing_if = "Option::is_none", default)]
        contract: Option<Box<Contract>>,
    },
    /// The server's reply to the one publish request of this attempt.
    Publish {
        form: PublishForm,
        #[serde(flatten)]
        answer: Answer,
    },
    /// What the delivering attempt found at its end.
    Receipt(Receipt),
    /// What the attempt saw while it ran, or what a later check found.
    Observation(Receipt),
    /// The reconciler, or the worker of a replacement, is about to remove the attempt's temporary file, so that it can
    /// no longer be published. This is committed before the request is sent.
    RemovalIntended { temporary: String },
    /// The server's reply to that removal. It is also recorded without a `RemovalIntended`, when the temporary file of
    /// an attempt that is proven to have published nothing is removed.
    RemovalAnswered {
        temporary: String,
        #[serde(flatten)]
        answer: Answer,
    },
}

impl Evidence {
    /// Returns the receipt that this evidence holds, if it has one.
    pub const fn look(&self) -> Option<&Receipt> {
        match self {
            Self::Receipt(receipt) | Self::Observation(receipt) => Some(receipt),
            Self::Baseline { .. }
            | Self::Publish { .. }
            | Self::RemovalIntended { .. }
            | Self::RemovalAnswered { .. } => None,
        }
    }
}

/// What the host observed at the end of an attempt, or at a later check.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Receipt {
    /// The final name, as the host saw it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub look: Option<Listing>,
    /// The temporary name, as the host saw it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub temporary: Option<Listing>,
    /// The temporary file was closed, and this size was read back before the publish.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes_read_back: Option<u64>,
    /// Auxiliary files and what became of each.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub auxiliary: Vec<AuxiliaryPut>,
    /// Acknowledgments that the host read itself, those that speak against the delivery first.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub acknowledgments: Vec<Acknowledged>,
    /// Why the partner's answers could not all be listed or read. If this is set, it is unknown what they say.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unread: Option<String>,
    /// A description of each file that should be the partner's answer, but could not be interpreted.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub not_understood: Vec<String>,
    /// Before sending: an older answer under the very name that this delivery's will have.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub old_answer: Option<Listing>,
    /// Trigger files as a later check saw them: those whose upload is not confirmed, or whose removal would confirm
    /// receipt.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub triggers: Vec<Listing>,
    /// After a publish by link: whether the server confirmed our removal of the temporary name. It is false if the name
    /// was already gone, or the removal was not confirmed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub temporary_removed: Option<bool>,
    /// Why the host did not let the plugin send at all.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub held_back: Option<String>,
    /// How the plugin's call ended, where it did not return normally.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub call: Option<String>,
    /// What the plugin reported, limited in size.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reported: Option<serde_json::Value>,
    /// A sentence for each difference between the plugin's report and the host's observation. Each raises an alert.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub differences: Vec<String>,
    /// What the host concluded and why.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub conclusion: Option<String>,
}

impl Receipt {
    /// True unless the temporary name was seen to be gone, or there is none.
    pub fn may_show_a_leftover(&self) -> bool {
        self.temporary_removed != Some(true) && self.temporary.as_ref().is_some_and(|look| look.found != Found::Absent)
    }
}

/// One auxiliary file that was put beside the data file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuxiliaryPut {
    pub name: String,
    pub trigger: bool,
    #[serde(flatten)]
    pub answer: Answer,
}

/// An acknowledgment file, as the host matched it: by its bytes, or by its name where that alone is the answer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Acknowledged {
    /// The file that carries it.
    pub name: String,
    /// `accepted`, `refused` or `duplicate`. A reader's answer may also say `received` or `partly_accepted`, and a removed
    /// trigger says `received`.
    pub says: String,
    /// The delivery key that the expression captured, or the only one that the file's name can mean.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub attempt: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sha256: Option<String>,
    /// The partner's reason, if the expression captured one. It is only shown to people.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}
