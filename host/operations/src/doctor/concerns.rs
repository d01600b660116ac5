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
        "These files were not delivered. `waybill job explain` says how to deliver one. If it is no longer needed, use `waybill job give-up`.",
    ),
    (
        "contradiction",
        "Read `waybill job explain`, and ask the partner. If the record is wrong, correct it with `waybill job settle --anyway`. If it is right, `waybill job give-up` closes the problem.",
    ),
    (
        "rows_refused",
        "The partner may have processed some of the rows, so do not send these files again. `waybill job answers` lists what they have said, and `waybill job explain` says how to send only what they lack.",
    ),
    (
        "missing_file",
        "Check the program that creates these jobs. `waybill status` shows how to dismiss a file that will not come.",
    ),
    ("deadline_missed", "These files should be there by now. Deliver them, or use `waybill job give-up`."),
    ("small_export", "These exports are empty or much smaller than expected. `waybill job approve` or cancel them."),
    (
        "approval",
        "These files are built, and leave once a person approves them. `waybill job explain` says why each waits, and who can approve it.",
    ),
    (
        "unclear_answer",
        "Such a file may be a refusal. Read it, and correct the job's record or [contract.acknowledgment]. The finding ends when a check no longer finds the file. If it is harmless, snooze the finding.",
    ),
    (
        "answer_needs_person",
        "These files of partners have notices, were read differently by a changed reader, or may be refusals that cannot be read or are tied to no job. `waybill answer show` gives the reasons, and how to tie or dismiss one.",
    ),
    ("answers_not_fetched", "A refusal may go unseen until this is fixed. Then try again with `waybill answer fetch`."),
    (
        "answer_overdue",
        "The partner has not decided on these files within the agreed period. Ask them, and record what they say with `waybill answer add`.",
    ),
    ("order_blocked", "Later jobs wait for these. Settle or replace them, or use `waybill job give-up`."),
    ("serial_held", "After a restore, state the last number with `waybill partner serial --last`."),
    (
        "rows_held",
        "The record may lack these rows, so the destination's jobs wait. Get the keys of the sent rows from the partner, and add those of the rows that you wrote off, which `waybill partner show` counts. Record them with `waybill row skip DESTINATION --keys FILE`, then run `waybill partner resume DESTINATION --rows-complete --reason WORDS`.",
    ),
    (
        "standing_order_held",
        "After a restore, these replace nothing until you give them again with `waybill job retry --destination NAME --automatically`.",
    ),
    (
        "unknown_file",
        "A file that Waybill does not know has this name, so every job fails. If it may be overwritten, `waybill job adopt` it; `waybill job explain` says more.",
    ),
    (
        "name_taken",
        "These jobs have waited for over an hour for their file's name. Ask the partner to take or remove our previous file, and they leave by themselves.",
    ),
    (
        "retired_owes",
        "These partners are retired, and something is unfinished. `waybill partner retire NAME --dry-run` lists it, and says what to do.",
    ),
    (
        "disabled_owes",
        "These partners are disabled, and jobs, rows or a balance are due. Run `waybill partner resume NAME`, or `waybill partner retire NAME` if one is no longer used.",
    ),
    (
        "jobs_lost",
        "Create these jobs again with the same keys. `waybill audit` has each request, with the outcome LostInRestore. Once all that remain are no longer needed, or were sent under other keys, snooze this finding.",
    ),
    ("schedule_stuck", "`waybill partner show` says what is wrong."),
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
