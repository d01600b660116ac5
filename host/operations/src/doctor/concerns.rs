//! The doctor's checks for concerns: single files, answers and destinations that wait for a person.

use std::collections::{HashMap, HashSet};

use waybill_rules::shown::literal;
use waybill_store::health::{Concern, DestinationHealth};

use super::diagnosis::{Diagnosis, problem};
use crate::owed::kinds::{CHECKS_OF_FILES, KINDS};

/// The doctor counts these by destination, and does not list each one.
const COUNTED: [&str; 2] = ["unknown_outcomes", "needs_attention"];

/// Each check that lists concerns, with its advice.
fn checks() -> impl Iterator<Item = (&'static str, &'static str)> {
    let listed = KINDS.into_iter().filter(|kind| !COUNTED.contains(&kind.code));
    CHECKS_OF_FILES.into_iter().chain(listed.map(|kind| (kind.code, kind.advice)))
}

/// The findings of each check keep the order of the concerns, which is the newest first.
pub(super) fn diagnoses(concerns: &[Concern], destinations: &[DestinationHealth]) -> Vec<Diagnosis> {
    let tenants: HashMap<_, _> = destinations.iter().map(|one| (one.id, &one.tenant)).collect();
    let has_several_tenants = tenants.values().collect::<HashSet<_>>().len() > 1;
    let in_words = |one: &Concern| {
        finding(one, tenants.get(&one.destination).filter(|_| has_several_tenants).map(|name| name.as_str()))
    };
    let diagnose = |(kind, advice)| {
        let mut diagnosis = problem(kind, [], advice);
        for concern in concerns.iter().filter(|one| one.kind == kind) {
            diagnosis.findings.push(in_words(concern));
            diagnosis.identities.insert(in_words(concern), concern.identity.clone());
        }
        diagnosis
    };
    checks().map(diagnose).collect()
}

pub(super) fn has_check(check: &str) -> bool {
    checks().any(|(kind, _)| kind == check)
}

/// The `tenant` is named only in an installation that has several.
fn finding(concern: &Concern, tenant: Option<&str>) -> String {
    let tenant = tenant.map(|tenant| format!(" of {tenant}")).unwrap_or_default();
    let job = concern.job.map(|job| format!(" (job {job})")).unwrap_or_default();
    let answer = concern.answer.map(|answer| format!(" (answer {answer})")).unwrap_or_default();
    let why = concern.why.as_ref().map(|why| format!(": {why}")).unwrap_or_default();
    // The subject is then a delivery key or the name of a file.
    let is_named = concern.job.or(concern.answer).is_some();
    let subject = if is_named { literal(&concern.subject) } else { concern.subject.clone() };
    format!("{}{tenant}: {subject}{job}{answer}{why}", concern.destination_name)
}
