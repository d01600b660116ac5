//! What one check found, and which of its findings people have acknowledged.

use std::collections::{BTreeSet, HashMap};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;
use waybill_store::Timestamp;
use waybill_store::owed::findings::{Acknowledgment, RecordedFinding};

/// The checks for files that are owed. Each such file is delivered or dismissed, and not merely put off.
const CHECKS_OF_FILES: [&str; 7] =
    ["rows_owed", "rows_missed", "undelivered", "contradiction", "rows_refused", "missing_file", "deadline_missed"];

/// The checks whose findings end in a colon and a figure, which changes while the finding lasts.
const CHECKS_WITH_A_FIGURE: [&str; 16] = [
    "refused_recipients",
    "unknown_outcomes",
    "needs_attention",
    "unserved",
    "oldest_queued",
    "swept_often",
    "serial_runs_out",
    "query_changed",
    "dead_letters",
    "retries",
    "undrained",
    "unsent_events",
    "expired_claims",
    "frequent_reclaims",
    "clock",
    "disk",
];

/// One check, and what it found.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Diagnosis {
    /// Stable.
    pub check: String,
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
}

/// A finding that raises no alert and sends no message for a time.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct AcknowledgedFinding {
    pub finding: String,
    pub until: Timestamp,
    pub by: String,
    pub reason: String,
}

impl Diagnosis {
    pub fn can_be_acknowledged(&self) -> bool {
        !CHECKS_OF_FILES.contains(&self.check.as_str())
    }

    /// What stays the same about a finding while it lasts.
    pub(super) fn subject<'a>(&self, finding: &'a str) -> &'a str {
        let has_figure = CHECKS_WITH_A_FIGURE.contains(&self.check.as_str());
        let subject = finding.rsplit_once(": ").filter(|_| has_figure).map_or(finding, |(subject, _)| subject);
        // A subject is a key of an index, which has a limit.
        subject.get(..subject.floor_char_boundary(1000)).unwrap_or(subject)
    }

    pub(super) fn apart_from(mut self, acknowledgments: &[Acknowledgment]) -> Self {
        let own: HashMap<_, _> = acknowledgments
            .iter()
            .filter(|one| one.check == self.check)
            .map(|one| (one.subject.as_str(), one))
            .collect();
        for finding in std::mem::take(&mut self.findings) {
            match own.get(self.subject(&finding)) {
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
            subject: self.subject(finding).to_owned(),
            finding: finding.clone(),
            advice: self.advice.clone(),
            destinations: self.destinations.get(finding).into_iter().flatten().copied().collect(),
        })
    }
}

pub(super) fn problem(check: &str, findings: impl IntoIterator<Item = String>, advice: &str) -> Diagnosis {
    let findings = BTreeSet::from_iter(findings).into_iter().collect();
    Diagnosis {
        check: check.to_owned(),
        findings,
        acknowledged: Vec::new(),
        serious: true,
        advice: advice.to_owned(),
        destinations: HashMap::new(),
    }
}

/// A problem whose findings concern destinations, and therefore reach their tenants.
pub(super) fn problem_at(check: &str, findings: impl IntoIterator<Item = (Uuid, String)>, advice: &str) -> Diagnosis {
    let mut destinations = HashMap::<_, BTreeSet<_>>::new();
    for (destination, finding) in findings {
        destinations.entry(finding).or_default().insert(destination);
    }
    let diagnosis = problem(check, destinations.keys().cloned(), advice);
    Diagnosis { destinations, ..diagnosis }
}

pub(super) fn note_at(check: &str, findings: impl IntoIterator<Item = (Uuid, String)>, advice: &str) -> Diagnosis {
    Diagnosis { serious: false, ..problem_at(check, findings, advice) }
}

pub(super) fn note(check: &str, findings: impl IntoIterator<Item = String>, advice: &str) -> Diagnosis {
    Diagnosis { serious: false, ..problem(check, findings, advice) }
}
