//! Which snooze covers which finding.
//!
//! A snooze is stored under the finding's identity, which does not change with its wording. The view `active_snoozes`
//! leaves out a snooze once the finding affects a job or a row that the person has not seen.

use std::collections::HashMap;

use waybill_rules::attention::AttentionKind;
use waybill_store::attention::findings::{self, Snooze};
use waybill_store::health::Concern;
use waybill_store::{Pool, StoreError};

/// An identity is a key of an index, which has a limit.
const LONGEST_IDENTITY: usize = 1000;

/// The active snoozes, by their checks and identities.
#[derive(Debug, Default)]
pub(crate) struct Snoozes(HashMap<AttentionKind, HashMap<String, Snooze>>);

impl Snoozes {
    pub(crate) async fn read(pool: &Pool) -> Result<Self, StoreError> {
        let mut all = Self::default();
        for one in findings::snoozes(pool).await? {
            all.0.entry(one.check.clone()).or_default().insert(one.subject.clone(), one);
        }
        Ok(all)
    }

    pub(crate) fn find(&self, check: &AttentionKind, identity: &str) -> Option<&Snooze> {
        self.0.get(check)?.get(bounded(identity))
    }

    pub(crate) fn covers(&self, concern: &Concern) -> bool {
        self.find(&concern.kind, &concern.identity).is_some()
    }

    /// The number of snoozes of the check that has the most.
    pub(crate) fn most_of_a_check(&self) -> usize {
        self.0.values().map(HashMap::len).max().unwrap_or_default()
    }
}

pub(crate) fn bounded(identity: &str) -> &str {
    identity.get(..identity.floor_char_boundary(LONGEST_IDENTITY)).unwrap_or(identity)
}
