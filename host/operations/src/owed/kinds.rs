//! The kinds of things that need attention, with everything that the status, the doctor and mail say about each.

use waybill_rules::status::delivery::DeliveryStatus;

/// A kind of concern. Its code is also the name of the doctor's check.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Kind {
    pub code: &'static str,
    /// The word on its badge in the status.
    pub badge: &'static str,
    /// The subject of a mail.
    pub headline: &'static str,
    /// What the status says if no cause is recorded.
    pub meaning: &'static str,
    /// What the doctor recommends.
    pub advice: &'static str,
}

/// The most urgent kind comes first.
pub(crate) const KINDS: [Kind; 26] = [
    Kind {
        code: "unknown_outcomes",
        badge: DeliveryStatus::OutcomeUnknown.name(),
        headline: "The outcome of a delivery is unknown",
        meaning: "The partner may or may not have this file.",
        advice: "The partner may or may not have these files. See `waybill job list --status unknown`, then `waybill \
                 job explain`.",
    },
    Kind {
        code: "unclear_answer",
        badge: "Unclear answer",
        headline: "A partner's answer is unclear",
        meaning: "Waybill could not apply this answer to any delivery. It may be a refusal.",
        advice: "These files from the partner may be refusals. Read each one, and correct the job's outcome or \
                 [contract.acknowledgment]. The finding clears when a check no longer finds the file. If the file is \
                 harmless, snooze the finding.",
    },
    Kind {
        code: "answer_needs_person",
        badge: "Answer needs review",
        headline: "A partner's answer needs attention",
        meaning: "Part of the answer matches no job, was skipped by the reader, or was read differently after the reader changed. It may be a \
                  refusal.",
        advice: "These answers need review: they contain notices, read differently since the reader changed, or may \
                 be refusals that are unreadable or match no job. `waybill answer show` gives the reason and the \
                 next step.",
    },
    Kind {
        code: "answers_not_fetched",
        badge: "Answers not fetched",
        headline: "A partner's answers cannot be fetched",
        meaning: "A refusal may go unseen until this is fixed.",
        advice: "You may miss a refusal while answers cannot be fetched. Fix the cause, then run `waybill answer \
                 fetch`.",
    },
    Kind {
        code: "answer_overdue",
        badge: "Answer is overdue",
        headline: "A partner's answer is overdue",
        meaning: "The partner has not accepted or refused this file within the agreed time.",
        advice: "The partner has not accepted or refused these files within the agreed period. Ask them, and record \
                 what they say with `waybill answer add`.",
    },
    Kind {
        code: "needs_attention",
        badge: "Needs attention",
        headline: "Deliveries are blocked at a destination",
        meaning: "Jobs for this destination wait until the cause is fixed.",
        advice: "Jobs for these destinations are blocked. Fix the cause, then run `waybill partner resume`.",
    },
    Kind {
        code: "disabled_owes",
        badge: "Disabled",
        headline: "A partner is still disabled, and work is due",
        meaning: "Nothing is sent or checked until somebody resumes the partner.",
        advice: "These partners are disabled, and jobs, rows or a balance are due. Run `waybill partner resume \
                 NAME`, or `waybill partner retire NAME` if one is no longer used.",
    },
    Kind {
        code: "jobs_lost",
        badge: "Lost in a restore",
        headline: "A restore has lost jobs that were not sent",
        meaning: "Somebody must create these jobs again.",
        advice: "A restore lost these jobs. Create them again with the same keys. `waybill audit` lists each request \
                 with the outcome LostInRestore. If the remaining ones are no longer needed, or were sent under \
                 other keys, snooze this finding.",
    },
    Kind {
        code: "query_fails",
        badge: "Query fails",
        headline: "A query fails",
        meaning: "No file can be built until the query can run.",
        advice: "Correct the query, or undo the change. Jobs still start in the meantime. The finding clears once \
                 the query can run. To check now, run `waybill partner check DESTINATION`.",
    },
    Kind {
        code: "order_blocked",
        badge: "Blocks later jobs",
        headline: "A job blocks later jobs",
        meaning: "Later jobs wait until it is settled, retried or given up.",
        advice: "These jobs block later ones. Settle or retry them, or use `waybill job give-up`.",
    },
    Kind {
        code: "approval",
        badge: DeliveryStatus::NeedsApproval.name(),
        headline: "A file needs approval",
        meaning: "The file is ready, and will be sent once it is approved.",
        advice: "These files will be sent once they are approved. See `waybill job explain` for who can approve each \
                 one.",
    },
    Kind {
        code: "small_export",
        badge: DeliveryStatus::NeedsApproval.name(),
        headline: "An empty or unusually small export needs approval",
        meaning: "The export is empty, or much smaller than expected.",
        advice: "These exports are empty or much smaller than expected. Cancel them, or send them with `waybill job \
                 approve`.",
    },
    Kind {
        code: "serial_held",
        badge: "Serial number needed",
        headline: "A serial number must be confirmed after a restore",
        meaning: "The database was restored. Recover it first. If this item remains, enter the last serial number.",
        advice: "The database was restored. Ask the partner for the last serial number that may have reached them, \
                 and enter it with `waybill partner serial --last`.",
    },
    Kind {
        code: "rows_held",
        badge: "Ledger needs review",
        headline: "Jobs are blocked until a ledger is confirmed",
        meaning: "The ledger may be missing rows that were already sent. Skip those rows, then confirm the ledger.",
        advice: "Jobs are blocked because sent rows may be missing from the ledger. After a restore, first run \
                 `waybill database recover`. If this finding remains, ask the partner for the keys of \
                 the rows they received, and add the keys of rows that you wrote off (`waybill partner show` counts \
                 those). Record them with `waybill row skip DESTINATION --keys FILE`, then run `waybill partner \
                 resume DESTINATION --rows-complete --reason WHY`.",
    },
    Kind {
        code: "rows_question",
        badge: "Jobs wait",
        headline: "Jobs are blocked by a question about a ledger",
        meaning: "Confirm whether the ledger of sent rows still applies.",
        advice: "Jobs are blocked until you confirm whether earlier rows still count as sent. Read the question in \
                 `waybill partner show DESTINATION`, then run `waybill partner resume DESTINATION --answer yes|no`.",
    },
    Kind {
        code: "rows_missed",
        badge: "Rows owed",
        headline: "Rows were missed",
        meaning: "No run will pick up these rows. Run a balance check, then send them or write them off.",
        advice: "`waybill row owed DESTINATION` lists these rows. Send them with `waybill partner balance DESTINATION \
                 --send`, or use `--write-off` if they must never be sent. Rows that were possibly already sent go only \
                 by `waybill row resend`, once the partner says that they lack them.",
    },
    Kind {
        code: "rows_without_job",
        badge: "Rows owed",
        headline: "Owed rows have no job",
        meaning: "These rows are waiting for a job with matching parameters, and none has been created.",
        advice: "These owed rows were not included in a file in time. `waybill row owed DESTINATION` shows which \
                 deliveries they came from. Create a job with the same parameters, or write them off with `waybill \
                 row skip DESTINATION --keys FILE`. If another program creates the jobs, set its schedule under \
                 [destination.expected].",
    },
    Kind {
        code: "rows_backlog",
        badge: "Backlog",
        headline: "A backlog of rows is not shrinking",
        meaning: "The backlog is not shrinking, because max_rows limits each file.",
        advice: "If `max_rows` limits each file, raise it, or send files more often. If exports are skipped as too \
                 small, check the query, or set `small = \"wait\"` in the contract and approve the next one. The \
                 finding clears when a file reduces the backlog.",
    },
    Kind {
        code: "rows_limited",
        badge: "Rows cut off",
        headline: "A query's LIMIT may cut off rows",
        meaning: "The query's LIMIT may prevent some rows from ever being sent.",
        advice: "Rows that were already sent count toward the query's LIMIT, so new rows may never be sent. Remove \
                 the LIMIT, and set `max_rows` next to the query's `row_key`.",
    },
    Kind {
        code: "source_behind",
        badge: "Source lags",
        headline: "A source database lags",
        meaning: "Newer rows cannot be sent until the database replica catches up.",
        advice: "Newer rows cannot be sent while the source database's replication lags. Fix the replication, unless \
                 the finding suggests another step. The next build checks again.",
    },
    Kind {
        code: "balance_failed",
        badge: "Not balanced",
        headline: "A balance check needs attention",
        meaning: "Missed rows may go unnoticed until a balance check succeeds.",
        advice: "Run `waybill partner balance DESTINATION`, which gives the cause or lists the changed rows. To accept \
                 those changes, or a query that cannot be balanced, run `waybill doctor snooze balance_failed \
                 --matching TEXT --for 100y --reason WORDS`. Further changes are still reported.",
    },
    Kind {
        code: "standing_order_held",
        badge: "Retries paused",
        headline: "Automatic retries are paused after a restore",
        meaning: "The database was restored. Turn automatic retry on again.",
        advice: "Automatic retries are paused after a restore. Turn them back on with `waybill job retry \
                 --destination NAME --automatically`.",
    },
    Kind {
        code: "unknown_file",
        badge: "Unknown file",
        headline: "An unknown file blocks a destination",
        meaning: "A file that Waybill does not recognize blocks all deliveries. Have it removed, or adopt it to \
                  allow overwriting.",
        advice: "Every job fails because an unrecognized file at the destination already has this name. If that file \
                 may be overwritten, run `waybill job adopt`.",
    },
    Kind {
        code: "name_taken",
        badge: "Name is taken",
        headline: "A partner has not collected the previous file",
        meaning: "The job has waited over an hour for the partner to collect the previous file with the same name.",
        advice: "These jobs have waited over an hour because the previous file with the same name is still at the \
                 destination. Ask the partner to collect or remove it. The jobs then continue automatically.",
    },
    Kind {
        code: "retired_owes",
        badge: "Retired, not finished",
        headline: "A retired partner has unfinished work",
        meaning: "The partner is retired, and something is still owed.",
        advice: "These retired partners have unfinished work. `waybill partner retire NAME --dry-run` lists it, and \
                 says what to do.",
    },
    Kind {
        code: "schedule_stuck",
        badge: "Schedule waits",
        headline: "A scheduled run has no job",
        meaning: "No job was created for a scheduled run.",
        advice: "See `waybill partner show` for the cause.",
    },
];

/// The doctor's checks for files that are owed, each with its advice. The status shows these files by their states.
pub(crate) const CHECKS_OF_FILES: [(&str, &str); 6] = [
    (
        "undelivered",
        "These files were not delivered. See `waybill job explain` for how to deliver one. If it is no longer \
         needed, use `waybill job give-up`.",
    ),
    (
        "contradiction",
        "Read `waybill job explain`, and ask the partner. If the recorded outcome is wrong, correct it with `waybill \
         job settle --anyway`. If it is right, `waybill job give-up` closes the problem.",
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
        "rows_owed",
        "The partner is still owed these rows. `waybill row owed DESTINATION` lists them, and `waybill job explain` \
         says what to do.",
    ),
];

/// The place of a kind in the order of urgency. It is `None` for a check that lists no concerns.
pub(crate) fn urgency(code: &str) -> Option<usize> {
    KINDS.iter().position(|kind| kind.code == code)
}

pub(crate) fn find(code: &str) -> Option<Kind> {
    KINDS.into_iter().find(|kind| kind.code == code)
}

/// The subject of a mail about the findings of one of the doctor's checks.
pub fn headline(check: &str) -> String {
    let known = match check {
        "bundles" => Some("A host could not load a bundle"),
        "journal_gap" => Some("A host's journal has a gap, so the database needs a new backup"),
        "disk" => Some("A host's disk is nearly full"),
        "logins" => Some("A host cannot log in to the database"),
        "reload" => Some("A host has not reloaded its configuration"),
        "oldest_queued" | "unserved" => Some("Jobs are due but are not starting"),
        "expiry" => Some("A token, key or certificate expires soon or has expired"),
        "refused_recipients" => Some("Some recipients are not receiving Waybill's mail"),
        "restore" => Some("All jobs are blocked by recovery mode after a database restore"),
        other => find(other).map(|kind| kind.headline),
    };
    known.map_or_else(|| format!("The health check \"{}\" found a problem", check.replace('_', " ")), str::to_owned)
}
