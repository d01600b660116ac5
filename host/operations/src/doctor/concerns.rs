//! The checks for single files, answers and destinations that wait for a person.

use std::collections::{HashMap, HashSet};

use waybill_store::health::{Concern, DestinationHealth};
use waybill_store::owed::findings::Acknowledgment;

use super::diagnosis::{Diagnosis, problem};
use super::rows;

/// Each kind of concern, with what to do about it.
const ADVICE: [(&str, &str); 21] = [
    (
        "undelivered",
        "These files were not delivered. See `waybill job explain` for how to deliver one. If it is no longer \
         needed, use `waybill job give-up`.",
    ),
    (
        "contradiction",
        "Read `waybill job explain`, and ask the partner. If the recorded outcome is wrong, correct it with \
         `waybill job settle --anyway`. If it is right, `waybill job give-up` closes the problem.",
    ),
    (
        "rows_refused",
        "The partner may have processed some of the rows, so do not send these files again. See `waybill job \
         explain` for how to send only the missing rows.",
    ),
    (
        "missing_file",
        "Check the program that creates these jobs. `waybill status` shows how to dismiss a file that will not come.",
    ),
    ("deadline_missed", "These files are overdue. Deliver them, or use `waybill job give-up`."),
    (
        "small_export",
        "These exports are empty or much smaller than expected. Cancel them, or send them with `waybill job approve`.",
    ),
    (
        "approval",
        "These files will be sent once they are approved. See `waybill job explain` for who can approve each one.",
    ),
    (
        "unclear_answer",
        "These files from the partner may be refusals. Read each one, and correct the job's outcome or \
         [contract.acknowledgment]. The finding clears when a check no longer finds the file. If the file is \
         harmless, snooze the finding.",
    ),
    (
        "answer_needs_person",
        "These answers need review: they contain notices, read differently since the reader changed, or may be \
         refusals that are unreadable or match no job. `waybill answer show` gives the reason and the next step.",
    ),
    (
        "answers_not_fetched",
        "You may miss a refusal while answers cannot be fetched. Fix the cause, then run `waybill answer fetch`.",
    ),
    (
        "answer_overdue",
        "The partner has not accepted or refused these files within the agreed period. Ask them, and record what \
         they say with `waybill answer add`.",
    ),
    ("order_blocked", "These jobs block later ones. Settle or retry them, or use `waybill job give-up`."),
    (
        "serial_held",
        "The database was restored. Ask the partner for the last serial number that may have reached them, and enter it with \
         `waybill partner serial --last`.",
    ),
    (
        "rows_held",
        "Jobs are blocked because sent rows may be missing from the ledger. Ask the partner for the keys of the \
         rows they received, and add the keys of rows that you wrote off (`waybill partner show` counts those). \
         Record them with `waybill row skip DESTINATION --keys FILE`, then run `waybill partner resume DESTINATION \
         --rows-complete --reason WHY`.",
    ),
    (
        "standing_order_held",
        "Automatic retries are paused after a restore. Turn them back on with `waybill job retry --destination \
         NAME --automatically`.",
    ),
    (
        "unknown_file",
        "Every job fails because an unrecognized file at the destination already has this name. If that file may \
         be overwritten, run `waybill job adopt`.",
    ),
    (
        "name_taken",
        "These jobs have waited over an hour because the previous file with the same name is still at the \
         destination. Ask the partner to collect or remove it. The jobs then continue automatically.",
    ),
    (
        "retired_owes",
        "These retired partners have unfinished work. `waybill partner retire NAME --dry-run` lists it, and says \
         what to do.",
    ),
    (
        "disabled_owes",
        "These partners are disabled, and jobs, rows or a balance are due. Run `waybill partner resume NAME`, or `waybill partner retire NAME` if one is no longer used.",
    ),
    (
        "jobs_lost",
        "A restore lost these jobs. Create them again with the same keys. `waybill audit` lists each request with \
         the outcome LostInRestore. If the remaining ones are no longer needed, or were sent under other keys, \
         snooze this finding.",
    ),
    ("schedule_stuck", "See `waybill partner show` for the cause."),
];

/// The findings of each check keep the order of the concerns, which is the newest first.
pub(super) fn diagnoses(concerns: &[Concern], destinations: &[DestinationHealth]) -> Vec<Diagnosis> {
    let tenants: HashMap<_, _> = destinations.iter().map(|one| (one.id, &one.tenant)).collect();
    let has_several_tenants = tenants.values().collect::<HashSet<_>>().len() > 1;
    let in_words = |one: &Concern| {
        finding(one, tenants.get(&one.destination).filter(|_| has_several_tenants).map(|name| name.as_str()))
    };
    let diagnose = |(kind, advice)| Diagnosis {
        findings: concerns.iter().filter(|one| one.kind == kind).map(in_words).collect(),
        ..problem(kind, [], advice)
    };
    ADVICE.into_iter().chain(rows::CONCERNS).map(diagnose).collect()
}

pub(super) fn has_check(check: &str) -> bool {
    ADVICE.into_iter().chain(rows::CONCERNS).any(|(kind, _)| kind == check)
}

/// The `tenant` is named only in an installation that has several.
fn finding(concern: &Concern, tenant: Option<&str>) -> String {
    let tenant = tenant.map(|tenant| format!(" of {tenant}")).unwrap_or_default();
    let job = concern.job.map(|job| format!(" (job {job})")).unwrap_or_default();
    let answer = concern.answer.map(|answer| format!(" (answer {answer})")).unwrap_or_default();
    let why = concern.why.as_ref().map(|why| format!(": {why}")).unwrap_or_default();
    format!("{}{tenant}: {}{job}{answer}{why}", concern.destination_name, concern.subject)
}

pub(crate) fn is_snoozed(concern: &Concern, tenant: Option<&str>, snoozed: &[Acknowledgment]) -> bool {
    problem(&concern.kind, [finding(concern, tenant)], "").apart_from(snoozed).findings.is_empty()
}
