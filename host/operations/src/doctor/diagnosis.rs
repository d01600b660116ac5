//! The result of one of the doctor's checks, and which of its findings people have snoozed ("acknowledged").

use std::collections::{BTreeSet, HashMap};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;
use waybill_rules::attention::AttentionKind;
use waybill_store::Timestamp;
use waybill_store::owed::findings::{Acknowledgment, RecordedFinding, Snoozed};

use crate::owed::snoozes::{Snoozes, bounded};

/// One check, and what it found.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Diagnosis {
    /// The check's stable name.
    #[schemars(with = "String")]
    pub check: AttentionKind,
    /// Empty if all is well, or if all that it found is acknowledged.
    pub findings: Vec<String>,
    #[serde(default)]
    pub acknowledged: Vec<AcknowledgedFinding>,
    /// False: what it finds is worth knowing, and may be intended.
    pub serious: bool,
    /// What a finding means, and what to do.
    pub advice: String,
    /// The destinations that each finding concerns.
    #[serde(skip)]
    pub(super) destinations: HashMap<String, BTreeSet<Uuid>>,
    /// The identities of the findings that are concerns.
    #[serde(skip)]
    pub(super) identities: HashMap<String, String>,
}

/// A finding that raises no alert and sends no message for a time.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct AcknowledgedFinding {
    pub finding: String,
    pub until: Timestamp,
    pub by: String,
    pub reason: String,
}

impl AcknowledgedFinding {
    /// When the snooze ends. `None` if it is permanent.
    pub fn end(&self) -> Option<Timestamp> {
        Some(self.until).filter(|until| until.0.year() < 4000)
    }
}

impl Diagnosis {
    /// True if its findings end in a colon and a figure, which changes while the finding lasts.
    const fn has_figure(&self) -> bool {
        matches!(
            self.check,
            AttentionKind::RefusedRecipients
                | AttentionKind::UnknownOutcomes
                | AttentionKind::NeedsAttention
                | AttentionKind::Unserved
                | AttentionKind::OldestQueued
                | AttentionKind::SweptOften
                | AttentionKind::SerialRunsOut
                | AttentionKind::QueryChanged
                | AttentionKind::DeadLetters
                | AttentionKind::Retries
                | AttentionKind::Undrained
                | AttentionKind::UnsentEvents
                | AttentionKind::ExpiredClaims
                | AttentionKind::FrequentReclaims
                | AttentionKind::Clock
                | AttentionKind::Disk
        )
    }

    fn without_figure<'a>(&self, finding: &'a str) -> &'a str {
        bounded(finding.rsplit_once(": ").filter(|_| self.has_figure()).map_or(finding, |(subject, _)| subject))
    }

    /// What stays the same about a finding while it lasts. It begins with the id of the destination, if there is one.
    pub(super) fn identity(&self, finding: &str) -> String {
        // A finding about a bundle begins with the bundle's name, and may concern any number of destinations.
        let destinations = self.destinations.get(finding).filter(|_| self.check != AttentionKind::Bundles);
        let identity = match (self.identities.get(finding), destinations) {
            (Some(identity), _) => identity.clone(),
            (None, Some(destinations)) => {
                let ids: Vec<_> = destinations.iter().map(Uuid::to_string).collect();
                let after_name = finding.split_once(": ").filter(|_| !self.has_figure()).map(|(_, rest)| rest);
                format!("{}/{}", ids.join("/"), after_name.unwrap_or_default())
            }
            (None, None) => self.without_figure(finding).to_owned(),
        };
        bounded(&identity).to_owned()
    }

    /// The findings whose snoozes are still stored under their wording, as releases up to 0.5.0 did.
    pub(super) fn snoozed_by_wording(&self, snoozes: &Snoozes) -> Vec<Snoozed> {
        let of_finding = |finding: &String| {
            let identity = self.identity(finding);
            // Version 0.5.0 worded some findings of these checks without the cause at their end.
            let lacked_cause = matches!(
                self.check,
                AttentionKind::AnswerNeedsPerson
                    | AttentionKind::SmallExport
                    | AttentionKind::RowsHeld
                    | AttentionKind::RowsQuestion
            );
            let shorter =
                finding.rmatch_indices(": ").filter(|_| lacked_cause).filter_map(|(end, _)| finding.get(..end));
            let mut wordings = std::iter::once(self.without_figure(finding)).chain(shorter);
            let wording =
                wordings.find(|wording| *wording != identity && snoozes.find(&self.check, wording).is_some())?;
            Some(Snoozed { check: self.check.clone(), wording: wording.to_owned(), identity })
        };
        self.findings.iter().filter_map(of_finding).collect()
    }

    pub(super) fn apart_from(mut self, snoozes: &Snoozes) -> Self {
        for finding in std::mem::take(&mut self.findings) {
            match snoozes.find(&self.check, &self.identity(&finding)) {
                Some(Acknowledgment { until, by, reason, .. }) => {
                    self.acknowledged.push(AcknowledgedFinding {
                        finding,
                        until: *until,
                        by: by.clone(),
                        reason: reason.clone(),
                    });
                }
                None => self.findings.push(finding),
            }
        }
        self
    }

    pub(super) fn recorded(&self) -> impl Iterator<Item = RecordedFinding> {
        self.findings.iter().map(|finding| RecordedFinding {
            check: self.check.clone(),
            subject: self.identity(finding),
            finding: finding.clone(),
            advice: self.advice.clone(),
            destinations: self.destinations.get(finding).into_iter().flatten().copied().collect(),
        })
    }
}

pub(super) fn check(kind: AttentionKind, findings: impl IntoIterator<Item = String>, advice: &str) -> Diagnosis {
    let findings = BTreeSet::from_iter(findings).into_iter().collect();
    Diagnosis {
        serious: kind.is_serious(),
        check: kind,
        findings,
        acknowledged: Vec::new(),
        advice: advice.to_owned(),
        destinations: HashMap::new(),
        identities: HashMap::new(),
    }
}

/// A check whose findings concern destinations, and therefore reach their tenants.
pub(super) fn check_at(
    kind: AttentionKind,
    findings: impl IntoIterator<Item = (Uuid, String)>,
    advice: &str,
) -> Diagnosis {
    let mut destinations = HashMap::<_, BTreeSet<_>>::new();
    for (destination, finding) in findings {
        destinations.entry(finding).or_default().insert(destination);
    }
    let diagnosis = check(kind, destinations.keys().cloned(), advice);
    Diagnosis { destinations, ..diagnosis }
}
