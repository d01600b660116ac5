//! The doctor's checks for concerns: single files, answers and destinations that wait for a person.

use std::collections::{BTreeSet, HashMap, HashSet};

use waybill_rules::attention::{AttentionKind, Source};
use waybill_rules::shown::literal;
use waybill_store::health::{Concern, DestinationHealth};

use super::diagnosis::{Diagnosis, Finding, check};
use crate::attention::kinds;
use crate::attention::snoozes::bounded;

/// The findings of each check keep the order of the concerns, which is the newest first.
pub(super) fn diagnoses(concerns: &[Concern], destinations: &[DestinationHealth]) -> Vec<Diagnosis> {
    let tenants: HashMap<_, _> = destinations.iter().map(|one| (one.id, &one.tenant)).collect();
    let has_several_tenants = tenants.values().collect::<HashSet<_>>().len() > 1;
    let in_words = |one: &Concern| {
        finding(one, tenants.get(&one.destination).filter(|_| has_several_tenants).map(|name| name.as_str()))
    };
    let diagnose = |kind: &AttentionKind| {
        let items = concerns.iter().filter(|one| one.kind == *kind).map(|concern| Finding {
            subject: bounded(&concern.identity).to_owned(),
            destinations: [concern.destination].into(),
            tenant: Some(concern.tenant),
            job: concern.job,
            answer: concern.answer,
            ..in_words(concern).into()
        });
        Diagnosis { items: items.collect(), ..check(kind.clone(), None::<Finding>, kinds::advice(kind)) }
    };
    // A concern gets a check even if its kind is not expected here.
    let expected = AttentionKind::ALL.iter().filter(|kind| lists_each(kind));
    let found = concerns.iter().map(|one| &one.kind).filter(|kind| !is_counted(kind));
    expected.chain(found).collect::<BTreeSet<_>>().into_iter().map(diagnose).collect()
}

/// True if the check has a finding for each problem or concern.
pub(super) fn lists_each(kind: &AttentionKind) -> bool {
    kind.treatment().source != Source::Check && !is_counted(kind)
}

/// The doctor has one finding for each destination with concerns of these kinds, which counts its jobs.
const fn is_counted(kind: &AttentionKind) -> bool {
    matches!(kind, AttentionKind::UnknownOutcomes | AttentionKind::NeedsAttention)
}

/// The `tenant` is named only in an installation that has several.
fn finding(concern: &Concern, tenant: Option<&str>) -> String {
    let tenant = tenant.map_or_default(|tenant| format!(" of {tenant}"));
    let job = concern.job.map_or_default(|job| format!(" (job {job})"));
    let answer = concern.answer.map_or_default(|answer| format!(" (answer {answer})"));
    let why = concern.why.as_ref().map_or_default(|why| format!(": {why}"));
    // The subject is then a delivery key or the name of a file.
    let is_named = concern.job.or(concern.answer).is_some();
    let subject = if is_named { literal(&concern.subject) } else { concern.subject.clone() };
    format!("{}{tenant}: {subject}{job}{answer}{why}", concern.destination_name)
}
