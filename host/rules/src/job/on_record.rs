//! What the database has recorded about one attempt, and the contract by which the attempt is judged.
//!
//! Recovery and the reconciler use this when they check the partner's server.

use std::time::Duration;

use super::contract::Contract;
use super::evidence::{Evidence, PublishForm};
use super::facts::{FileFacts, Listing};
use super::model::{ClaimedJob, Digests};
use super::status::Status;
use super::verdict::stricter::stricter;

/// A folder at a partner's server, as cutoff 2 recorded it.
#[derive(Debug, Clone, PartialEq, Eq, serde::Deserialize)]
pub struct Folder {
    /// Host and port of the server.
    pub endpoint: String,
    /// As the server resolved it.
    pub directory: String,
}

/// One attempt, as read from its job's row and its events.
#[derive(Debug, Clone, PartialEq)]
pub struct AttemptOnRecord {
    /// The job's terms, which cannot change once an attempt is authorized.
    pub job: ClaimedJob,
    pub status: Status,
    /// The file that is to be delivered, as recorded at cutoff 2.
    pub expected: Option<FileFacts>,
    /// The folder of the final name at cutoff 2.
    pub folder: Option<Folder>,
    /// The form that the publish fence recorded. It is `None` if the attempt never passed the fence.
    pub publish_intended: Option<PublishForm>,
    /// `publish_intended_at` is set.
    pub fenced: bool,
    /// False after a failover or restore, until a person confirms that no publish fence was lost.
    pub fences_known: bool,
    /// What the attempt started with.
    pub digests: Option<Digests>,
    /// In the order of recording. Documents that this version cannot read are left out.
    pub evidence: Vec<Evidence>,
    /// How many entries of `evidence` existed when a person last recorded the outcome. It is zero if nobody has.
    pub weighed: usize,
    /// The time since the publish fence, by the database's clock when this was read.
    pub since_intended: Option<Duration>,
    /// The time since the latest of these, by the database's clock: the reply to the publish, the end of the attempt's
    /// ownership, and our removal of its temporary file. It is zero while the attempt owns the job.
    pub since_settled: Duration,
}

/// What is recorded about the other attempts that could have written the same final name.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct KeyHistory {
    /// The expected file of every other authorized attempt of the key, or `None` where that is unknown. For a reused
    /// name, this includes the attempts of the other keys that had the name.
    pub others: Vec<Option<FileFacts>>,
    /// Attempts of the key that passed the publish fence, this one included.
    pub past_fence: u32,
    /// Under a reused name: the file that was delivered there last.
    pub last: Option<FileFacts>,
}

/// The delivery that had a reused name last.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NameHolder {
    pub job: uuid::Uuid,
    /// None if it is another tenant's.
    pub key: Option<String>,
    /// A job of that key has not ended, or its outcome is unknown.
    pub busy: bool,
}

impl KeyHistory {
    /// The cautious assumption if the history cannot be read: another attempt with the same content has passed the
    /// fence.
    pub fn unreadable() -> Self {
        Self { others: vec![None], past_fence: 2, last: None }
    }
}

/// What an attempt's baseline recorded, and the contract that applies to the attempt.
#[derive(Debug, Clone, PartialEq)]
pub struct Recorded {
    /// The stricter of the contract that the attempt worked under and the active one.
    pub contract: Contract,
    /// The contract at the time of the claim, followed by the active one. Acknowledgments are read by both.
    pub then: Contract,
    pub now: Contract,
    pub baseline: Option<Listing>,
    pub temporary: Option<String>,
    /// Acknowledgment files that were there before; `None` where none were agreed or they could not be listed.
    pub acknowledgments: Option<Vec<String>>,
}

impl Recorded {
    /// `now` is the active contract, and `digest` is its digest.
    pub fn of(attempt: &AttemptOnRecord, now: &Contract, digest: &str) -> Self {
        let unchanged = attempt.digests.as_ref().is_some_and(|then| then.contract == digest);
        // An attempt that ended before its baseline has recorded no contract. If the contract has changed since then,
        // assume that nothing was promised.
        let mut then = if unchanged { now.clone() } else { Contract::default() };
        let (mut baseline, mut temporary, mut acknowledgments) = (None, None, None);
        for evidence in &attempt.evidence {
            let Evidence::Baseline { look, temporary: minted, acknowledgments: there, contract, .. } = evidence else {
                continue;
            };
            baseline = Some(look.clone());
            temporary.clone_from(minted);
            acknowledgments.clone_from(there);
            if let Some(contract) = contract {
                then.clone_from(contract);
            }
        }
        Self { contract: stricter(&then, now), then, now: now.clone(), baseline, temporary, acknowledgments }
    }

    /// How long to wait for an acknowledgment: the longer of the periods in the two contracts.
    pub fn acknowledgment_period(&self) -> Option<Duration> {
        self.then.acknowledgment_period().max(self.now.acknowledgment_period())
    }
}

#[cfg(test)]
pub(super) mod tests {
    use time::OffsetDateTime;
    use uuid::Uuid;

    use super::*;
    use crate::job::facts::Found;

    const NOW: &str = "digest of now";

    pub fn attempt(contract: &str, evidence: Vec<Evidence>) -> AttemptOnRecord {
        let digest = |of: &str| of.to_owned();
        AttemptOnRecord {
            job: ClaimedJob {
                id: Uuid::nil(),
                tenant: Uuid::nil(),
                attempt: Uuid::nil(),
                attempt_count: 1,
                destination: Uuid::nil(),
                delivery_key: "spring".to_owned(),
                created_at: OffsetDateTime::UNIX_EPOCH,
                version: 1,
                scope: serde_json::Value::Null,
                replacement: None,
            },
            status: Status::OutcomeUnknown,
            expected: None,
            folder: None,
            publish_intended: None,
            fenced: false,
            fences_known: true,
            digests: Some(Digests {
                builder: digest("b"),
                destination: digest("d"),
                manifest: digest("m"),
                settings: digest("s"),
                contract: contract.to_owned(),
                checked: digest("k"),
            }),
            evidence,
            weighed: 0,
            since_intended: None,
            since_settled: Duration::ZERO,
        }
    }

    pub fn baseline(contract: Option<Contract>) -> Evidence {
        let look = Listing { at: "a.csv".to_owned(), found: Found::Absent, sha256: None, hashed_by: None };
        Evidence::Baseline {
            look,
            temporary: Some(".part".to_owned()),
            acknowledgments: Some(vec!["old.ack".to_owned()]),
            reported: None,
            contract: contract.map(Box::new),
        }
    }

    #[test]
    fn vrd_06_the_stricter_contract_counts_and_without_one_on_record_only_an_unchanged_one() {
        let promises = Contract { publishes_whole: true, collects: true, ..Contract::default() };
        let fewer = Contract { publishes_whole: true, ..Contract::default() };
        for (digest, evidence, counts) in [
            (NOW, vec![], &promises),
            ("another", vec![], &Contract::default()),
            (NOW, vec![baseline(None)], &promises),
            ("another", vec![baseline(None)], &Contract::default()),
            ("another", vec![baseline(Some(promises.clone()))], &promises),
        ] {
            assert_eq!(Recorded::of(&attempt(digest, evidence), &promises, NOW).contract, *counts, "{digest}");
        }
        let then = attempt("another", vec![baseline(Some(fewer))]);
        assert!(!Recorded::of(&then, &promises, NOW).contract.collects, "what was not promised then is not promised");
    }

    #[test]
    fn names_and_later_checks_use_the_recorded_baseline() {
        let recorded = Recorded::of(&attempt(NOW, vec![baseline(None)]), &Contract::default(), NOW);
        assert_eq!(recorded.temporary.as_deref(), Some(".part"));
        assert_eq!(recorded.baseline.map(|look| look.found), Some(Found::Absent));
        assert_eq!(recorded.acknowledgments, Some(vec!["old.ack".to_owned()]));
    }
}
