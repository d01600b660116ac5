//! The steps for a job that ended before anything was sent. Its delivery key is used up, so a job that follows an original
//! needs another key.

use waybill_rules::job::model::Job;

use super::offers::{Scope, create, look_at_original};
use super::replacement::replace;
use crate::action::Action;
use crate::explain::family::Family;
use crate::explain::step::{Condition, Step};
use crate::words::bounded;

/// Most characters of a delivery key.
const KEY: usize = 200;

/// The steps for a job that is Canceled or Stopped.
pub(super) fn ended(job: &Job, family: &Family) -> Vec<Step> {
    match job.replaces {
        // A file that was not approved is rebuilt under its own key. A new job could end up beside that retry.
        None => vec![replace(job, family).unwrap_or_else(|| create_anew(job))],
        Some(_) => vec![look_at_original(job)].into_iter().chain(replace(job, family)).collect(),
    }
}

/// The steps for a Rejected job. That state is final: neither an edit nor a replacement brings the job back.
pub(super) fn rejected(job: &Job, family: &Family) -> Vec<Step> {
    let code = job.rejection.as_ref().and_then(|rejection| rejection.get("code")).and_then(|code| code.as_str());
    if job.replaces.is_some() {
        let fix = (!matches!(code, Some("overtaken" | "delivery_canceled"))).then(|| {
            Step::elsewhere(
                "Fix the reason for the rejection. Every retry starts with the original's scope and destination, so \
                 if the destination's rules reject those, change the rules first.",
            )
        });
        return fix.into_iter().chain([look_at_original(job)]).chain(replace(job, family)).collect();
    }
    if code == Some("overtaken") {
        return Vec::new();
    }
    let used_up = format!(
        "Nothing was sent, but the delivery key {} cannot be reused, because a rejected job cannot be edited or \
         retried.",
        bounded(&job.delivery_key, KEY)
    );
    if matches!(code, Some("too_late" | "nothing_to_send")) {
        return vec![create_anew(job)];
    }
    if code == Some("destination_not_found") {
        let action = Action::Create { tenant: job.tenant, destination: None, needs_scope: true, needs_key: true };
        let instruction = format!("{used_up} Create a new job with another key, for one of the tenant's destinations.");
        return vec![Step::new(action, &instruction)];
    }
    let fix = match code {
        Some("scope_forbidden") => {
            "Remove the parameter from the scope, or allow it (`scope` under [destination.rules] in destinations.toml)."
        }
        Some("key_forbidden") => "Choose a key that matches the pattern.",
        Some(_) | None => "Fix the reason for the rejection.",
    };
    vec![create(job, Scope::Another, &format!("{used_up} {fix} Then create a new job with another key."))]
}

/// A new delivery of the same export.
pub(super) fn create_anew(job: &Job) -> Step {
    create(job, Scope::Same, "Create a new job with a new key (generated, or set with --key).")
        .when(Condition::StillNeeded)
}

/// Offers a new delivery with another scope, after a build has failed.
pub(super) fn with_another_scope(job: &Job) -> Step {
    create(job, Scope::Another, "Create a new job with a new key (generated, or set with --key).")
        .when(Condition::AnotherScopeWanted)
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use uuid::Uuid;
    use waybill_rules::job::status::{FailureReason, Status};

    use super::*;
    use crate::explain::status_text::tests::job;

    fn rejected_for(code: &str) -> Job {
        let rejection = json!({ "code": code, "sentence": "Because." });
        Job { rejection: Some(rejection), ..job(Status::Rejected, None, false, false) }
    }

    #[test]
    fn cli_01_a_rejected_original_is_followed_by_a_job_of_another_key() {
        for (code, says, command) in [
            ("scope_forbidden", "[destination.rules]", "--scope NAME=VALUE --key ANOTHER_KEY"),
            ("key_forbidden", "Choose a key that matches the pattern.", "--key ANOTHER_KEY"),
            ("scope_not_an_object", "Fix the reason for the rejection.", "--key ANOTHER_KEY"),
            ("destination_not_found", "for one of the tenant's destinations", "--destination DESTINATION"),
            ("of a later version", "Fix the reason for the rejection.", "--key ANOTHER_KEY"),
        ] {
            let steps = rejected(&rejected_for(code), &Family::default());
            let [step] = steps.as_slice() else { panic!("{steps:?}") };
            assert!(
                step.sentence().contains("key spring cannot be reused") && step.sentence().contains(says),
                "{step:?}"
            );
            assert!(step.command().is_some_and(|said| said.contains(command)), "{step:?}");
        }
    }

    #[test]
    fn rpl_01_a_rejected_replacement_is_followed_by_another_one_once_the_rules_allow_it() {
        let original = job(Status::Failed, Some(FailureReason::NotDelivered), true, true);
        let replacement =
            Job { id: Uuid::from_u128(7), replaces: Some(original.id), ..rejected_for("scope_forbidden") };
        let steps = rejected(&replacement, &Family::of(vec![replacement.clone(), original]));
        assert!(steps.iter().any(|step| step.sentence().contains("starts with the original's scope")), "{steps:?}");
        let commands: Vec<String> = steps.iter().filter_map(Step::command).collect();
        assert!(commands.iter().any(|command| command.starts_with("waybill job retry ")), "{commands:?}");
        assert!(!commands.iter().any(|command| command.starts_with("waybill job create ")), "{commands:?}");
    }
}
