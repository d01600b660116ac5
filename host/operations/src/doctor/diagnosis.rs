//! The result of one of the doctor's checks, and which of its findings people have snoozed.

use std::collections::{BTreeMap, BTreeSet};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;
use waybill_rules::attention::AttentionKind;
use waybill_rules::stored_text;
use waybill_store::Timestamp;
use waybill_store::attention::findings::{RecordedFinding, Snooze, Snoozed};

use crate::attention::snoozes::{Snoozes, bounded};

/// One check, and what it found.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Diagnosis {
    /// The check's stable name.
    #[schemars(with = "String")]
    pub check: AttentionKind,
    /// Empty if all is well, or if all that it found is snoozed.
    pub findings: Vec<String>,
    /// The same findings, each with what it is about.
    #[serde(default)]
    pub items: Vec<Finding>,
    #[serde(default, rename = "acknowledged")]
    pub snoozed: Vec<SnoozedFinding>,
    /// False: what it finds is worth knowing, and may be intended.
    pub serious: bool,
    /// What a finding means, and what to do.
    pub advice: String,
}

/// One thing that a check has found.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "DoctorFinding")]
pub struct Finding {
    pub text: String,
    /// What stays the same about it while it lasts. A snooze is stored under this. It begins with the id of the
    /// destination, if there is one.
    pub subject: String,
    pub destinations: BTreeSet<Uuid>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tenant: Option<Uuid>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub job: Option<Uuid>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub answer: Option<Uuid>,
    /// The text without a figure that changes, under which releases up to 0.5.0 stored a snooze.
    #[serde(skip)]
    pub(super) wording: String,
}

/// A finding that raises no alert and sends no message for a time.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "AcknowledgedFinding")]
pub struct SnoozedFinding {
    pub finding: String,
    /// What the snooze is stored under.
    #[serde(default)]
    pub subject: String,
    pub until: Timestamp,
    pub by: String,
    pub reason: String,
}

impl SnoozedFinding {
    /// When the snooze ends. `None` if it is permanent.
    pub fn end(&self) -> Option<Timestamp> {
        Some(self.until).filter(|until| until.0.year() < 4000)
    }
}

impl From<String> for Finding {
    /// A finding that is a new one whenever anything about it changes.
    fn from(text: String) -> Self {
        let subject = bounded(&text).to_owned();
        Self { wording: subject.clone(), subject, text, ..Self::default() }
    }
}

impl Finding {
    /// A finding about the thing with this name, whose figure changes while it lasts.
    pub(super) fn measured(name: &str, figure: &str) -> Self {
        Self { text: format!("{name}: {figure}"), ..name.to_owned().into() }
    }

    /// Makes it a finding about these destinations, which reaches their tenants. `detail` tells it from their others.
    pub(super) fn at(self, destinations: impl IntoIterator<Item = Uuid>, detail: &str) -> Self {
        let destinations = BTreeSet::from_iter(destinations);
        let subject = destinations.iter().fold(String::new(), |ids, id| format!("{ids}{id}/")) + detail;
        Self { subject: bounded(&subject).to_owned(), destinations, ..self }
    }
}

impl Diagnosis {
    /// The findings whose snoozes are still stored under their wording, as releases up to 0.5.0 did.
    pub(super) fn snoozed_by_wording(&self, snoozes: &Snoozes) -> Vec<Snoozed> {
        let of_finding = |finding: &Finding| {
            let wording = stored_text::subjects_of_old_snooze(&self.check, &finding.wording)
                .find(|wording| *wording != finding.subject && snoozes.find(&self.check, wording).is_some())?;
            Some(Snoozed { check: self.check.clone(), wording: wording.to_owned(), identity: finding.subject.clone() })
        };
        self.items.iter().filter_map(of_finding).collect()
    }

    pub(super) fn apart_from(mut self, snoozes: &Snoozes) -> Self {
        for item in std::mem::take(&mut self.items) {
            match snoozes.find(&self.check, &item.subject).cloned() {
                Some(Snooze { until, by, reason, subject, .. }) => {
                    self.snoozed.push(SnoozedFinding { finding: item.text, subject, until, by, reason });
                }
                None => self.items.push(item),
            }
        }
        self.findings = self.items.iter().map(|item| item.text.clone()).collect();
        self
    }

    pub(super) fn recorded(&self) -> impl Iterator<Item = RecordedFinding> {
        self.items.iter().map(|item| RecordedFinding {
            check: self.check.clone(),
            subject: item.subject.clone(),
            finding: item.text.clone(),
            advice: self.advice.clone(),
            destinations: item.destinations.iter().copied().collect(),
        })
    }
}

/// The findings are sorted, and each is listed once. [`Diagnosis::apart_from`] fills in their texts.
pub(super) fn check(
    kind: AttentionKind,
    found: impl IntoIterator<Item = impl Into<Finding>>,
    advice: &str,
) -> Diagnosis {
    Diagnosis {
        serious: kind.is_serious(),
        check: kind,
        findings: Vec::new(),
        items: found.into_iter().map(Into::into).collect::<BTreeSet<_>>().into_iter().collect(),
        snoozed: Vec::new(),
        advice: advice.to_owned(),
    }
}

/// A check whose findings are each a destination, its name and a detail. Tenants that share a bundle share a finding.
pub(super) fn check_at<'a>(
    kind: AttentionKind,
    found: impl IntoIterator<Item = (Uuid, &'a String, String)>,
    advice: &str,
) -> Diagnosis {
    let mut alike = BTreeMap::<_, Vec<_>>::new();
    for (destination, name, detail) in found {
        alike.entry((name, detail)).or_default().push(destination);
    }
    let findings =
        alike.into_iter().map(|((name, detail), ids)| Finding::from(format!("{name}: {detail}")).at(ids, &detail));
    check(kind, findings, advice)
}
