//! Predicts what a change of settings does to queued jobs. Policy judges each of them as it would after the change.

use std::collections::BTreeMap;
use std::time::Duration;

use waybill_plugin::ServedDestination;
use waybill_rules::policy::{self, Decision, FileTerms, Rejection};
use waybill_store::active_versions::ActiveVersion;

use super::Change;
use super::dry_run::{DryRun, QueuedJob};
use super::report::{DestinationPlan, Level};
use crate::jobs::job_parameters::require_parameters;
use crate::text::words::counted;

/// How many delivery keys a sentence names.
const NAMED: usize = 3;

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Fate {
    Rejected(String),
    LacksParameter,
    AwaitsQueryApproval,
    AwaitsApproval,
    KeepsFile,
    TakesChange,
}

impl QueuedJob {
    fn fate(&self, before: Option<&Self>, served: &ServedDestination) -> Fate {
        let (conditions, version) = (&self.facts.conditions, served.destination.version());
        let awaits_approval = |job: &Self| job.facts.conditions.file_to_approve().is_some();
        let required = version.required_parameters.as_deref().unwrap_or_default();
        if self.bound.as_ref().is_some_and(|bound| bound.awaits_approval) {
            Fate::AwaitsQueryApproval
        } else if let Some(rejection) = self.rejection(served) {
            Fate::Rejected(rejection.sentence)
        } else if awaits_approval(self) && !before.is_some_and(awaits_approval) {
            Fate::AwaitsApproval
        } else if conditions.fixed_file().is_some() {
            Fate::KeepsFile
        } else if conditions.upload.is_none()
            && require_parameters(&self.facts.scope, required, &version.typed_parameters).is_err()
        {
            Fate::LacksParameter
        } else {
            Fate::TakesChange
        }
    }

    /// Judges the job as a worker would once its start time has come.
    fn rejection(&self, served: &ServedDestination) -> Option<Rejection> {
        let (conditions, manifest) = (&self.facts.conditions, &served.bundle.manifest);
        let mut rules = served.destination.rules.clone();
        rules.scope.take_if(|_| conditions.fixed_file().is_some());
        if let Some((allowed, bound)) = rules.scope.as_mut().zip(self.bound.as_ref()) {
            allowed.extend(bound.scope_keys.clone());
        }
        let mut input = self.facts.policy_input(&rules);
        input.starts_in = Duration::ZERO;
        input.destination.as_mut()?.keys = manifest.names.key.as_ref();
        if let Decision::Reject(rejection) = policy::decide(&input, conditions) {
            return Some(rejection);
        }
        let terms = FileTerms { takes_files: rules.files != Some(false), most_bytes: manifest.limits.output_bytes() };
        terms.refusal(conditions.upload.as_ref()?.bytes)
    }
}

impl Fate {
    /// The words follow the jobs' names.
    fn in_words(&self) -> (Level, &'static str, String) {
        let (level, code, words) = match self {
            Self::Rejected(why) => return (Level::Warning, "jobs_rejected", format!("would be rejected. {why}")),
            Self::LacksParameter => (Level::Warning, "jobs_fail", "would fail because a query parameter is missing."),
            Self::AwaitsQueryApproval => (
                Level::Warning,
                "jobs_wait",
                "would wait for `waybill partner resume --new-query`, because a scheduled job keeps the query that it was created for.",
            ),
            Self::AwaitsApproval => (Level::Warning, "jobs_wait", "would need a new approval."),
            Self::KeepsFile => (Level::Note, "jobs_keep_file", "would send what is already built, without the change."),
            Self::TakesChange => (Level::Note, "jobs_change", "would run with the change."),
        };
        (level, code, words.to_owned())
    }
}

pub(super) fn compare(change: &Change<'_>, tried: &DryRun, plan: &mut DestinationPlan) {
    let Some(known) = change.before else { return };
    let (mut by_fate, mut unjudged) = (BTreeMap::<_, (u64, Vec<_>)>::new(), known.queued_jobs.unsigned_abs());
    for (id, job) in tried.after.jobs.iter().filter(|(_, job)| job.facts.destination == known.id) {
        let (count, keys) = by_fate.entry(job.fate(tried.before.jobs.get(id), change.new)).or_default();
        (*count, unjudged) = (*count + 1, unjudged.saturating_sub(1));
        if keys.len() <= NAMED {
            keys.push(if keys.len() < NAMED { job.facts.delivery_key.as_str() } else { "…" });
        }
    }
    for (fate, (count, keys)) in by_fate {
        let (level, code, words) = fate.in_words();
        plan.say_of(count, level, code, format!("{} ({}) {words}", counted(count, "waiting job"), keys.join(", ")));
    }
    if unjudged > 0 {
        let sentence = format!("The plan did not check {}.", counted(unjudged, "other waiting job"));
        plan.say_of(unjudged, Level::Note, "jobs_not_judged", sentence);
    }
    if known.receiver.as_ref().is_some_and(|old| *old != change.new.destination.receiver(&change.new.bundle.manifest)) {
        of_unknown_outcomes(known, plan);
    }
}

pub(super) fn of_removal(known: &ActiveVersion, plan: &mut DestinationPlan) {
    if known.enabled {
        let sentence = "No host would serve this destination, but its files would still be owed. If you no longer send to \
             this partner, run `waybill partner retire` first.";
        plan.say(Level::Warning, "not_retired", sentence.to_owned());
    }
    if known.rules.get("answers").is_some() {
        plan.say(Level::Note, "answers_end", "The partner's answers would no longer be read.".to_owned());
    }
    if let count @ 1.. = known.queued_jobs.unsigned_abs() {
        plan.say_of(
            count,
            Level::Warning,
            "jobs_wait",
            format!("{} would wait until the destination is added back.", counted(count, "job")),
        );
    }
    of_unknown_outcomes(known, plan);
}

fn of_unknown_outcomes(known: &ActiveVersion, plan: &mut DestinationPlan) {
    if let count @ 1.. = known.unknown_outcomes.unsigned_abs() {
        let sentence = format!(
            "Hosts may no longer find the proof for {} at the present address. Use `waybill job settle` first.",
            counted(count, "unknown outcome")
        );
        plan.say_of(count, Level::Warning, "unknown_outcomes", sentence);
    }
}
