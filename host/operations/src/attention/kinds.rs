//! What the status, the doctor and mail say about each kind of thing that needs attention.

use waybill_rules::attention::AttentionKind;
use waybill_rules::status::delivery::DeliveryStatus;

/// The texts of a kind of concern.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Texts {
    /// The word on its badge in the status.
    pub badge: &'static str,
    /// The subject of a mail.
    headline: &'static str,
    /// What the status says if no cause is recorded.
    pub meaning: &'static str,
    /// What the doctor recommends.
    advice: &'static str,
}

const UNRECOGNIZED: Texts = Texts {
    badge: "Needs attention",
    headline: "",
    meaning: "This version of Waybill does not recognize this kind of item.",
    advice: "This version of Waybill does not recognize these items. Run the doctor of the newest version that you have installed.",
};

pub(crate) fn texts(kind: &AttentionKind) -> Texts {
    of_concern(kind).unwrap_or(UNRECOGNIZED)
}

/// What the doctor recommends for a problem or a concern. Its other checks have their advice beside their code.
pub(crate) fn advice(kind: &AttentionKind) -> &'static str {
    match kind {
        AttentionKind::Undelivered => {
            "These files were not delivered. See `waybill job explain` for how to deliver one. If it is no longer \
             needed, use `waybill job give-up`."
        }
        AttentionKind::Contradiction => {
            "Read `waybill job explain`, and ask the partner. If the recorded outcome is wrong, correct it with `waybill \
             job settle --anyway`. If it is right, `waybill job give-up` closes the problem."
        }
        AttentionKind::RowsRefused => {
            "The partner may have processed some of the rows, so do not send these files again. See `waybill job \
             explain` for how to send only the missing rows."
        }
        AttentionKind::MissingFile => {
            "Check the program that creates these jobs. `waybill status` shows how to dismiss a file that will not come."
        }
        AttentionKind::DeadlineMissed => "These files are overdue. Deliver them, or use `waybill job give-up`.",
        AttentionKind::RowsOwed => {
            "The partner is still owed these rows. `waybill row owed DESTINATION` lists them, and `waybill job explain` \
             says what to do."
        }
        other => texts(other).advice,
    }
}

/// The subject of a mail about the findings of one kind.
pub fn headline(kind: &AttentionKind) -> String {
    let known = match kind {
        AttentionKind::Bundles => Some("A host could not load a bundle"),
        AttentionKind::JournalGap => Some("A host's journal has a gap, so the database needs a new backup"),
        AttentionKind::Disk => Some("A host's disk is nearly full"),
        AttentionKind::Logins => Some("A host cannot log in to the database"),
        AttentionKind::Reload => Some("A host has not reloaded its configuration"),
        AttentionKind::OldestQueued | AttentionKind::Unserved => Some("Jobs are due but are not starting"),
        AttentionKind::Expiry => Some("A token, key or certificate expires soon or has expired"),
        AttentionKind::RefusedRecipients => Some("Some recipients are not receiving Waybill's mail"),
        AttentionKind::Restore => Some("All jobs are blocked by recovery mode after a database restore"),
        other => of_concern(other).map(|texts| texts.headline),
    };
    known.map_or_else(
        || format!("The health check \"{}\" found a problem", kind.code().replace('_', " ")),
        str::to_owned,
    )
}

#[expect(clippy::too_many_lines, reason = "a table of texts")]
fn of_concern(kind: &AttentionKind) -> Option<Texts> {
    Some(match kind {
        AttentionKind::UnknownOutcomes => Texts {
            badge: DeliveryStatus::OutcomeUnknown.name(),
            headline: "The outcome of a delivery is unknown",
            meaning: "The partner may or may not have this file.",
            advice: "The partner may or may not have these files. See `waybill job list --status unknown`, then `waybill \
                     job explain`.",
        },
        AttentionKind::UnclearAnswer => Texts {
            badge: "Unclear answer",
            headline: "A partner's answer is unclear",
            meaning: "Waybill could not apply this answer to any delivery. It may be a refusal.",
            advice: "These files from the partner may be refusals. Read each one, and correct the job's outcome or \
                     [contract.acknowledgment]. The finding clears when a check no longer finds the file. If the file is \
                     harmless, snooze the finding.",
        },
        AttentionKind::AnswerNeedsPerson => Texts {
            badge: "Answer needs review",
            headline: "A partner's answer needs attention",
            meaning: "Part of the answer matches no job, was skipped by the reader, or was read differently after the reader changed. It may be a \
                      refusal.",
            advice: "These answers need review: they contain notices, read differently since the reader changed, or may \
                     be refusals that are unreadable or match no job. `waybill answer show` gives the reason and the \
                     next step.",
        },
        AttentionKind::AnswersNotFetched => Texts {
            badge: "Answers not fetched",
            headline: "A partner's answers cannot be fetched",
            meaning: "A refusal may go unseen until this is fixed.",
            advice: "You may miss a refusal while answers cannot be fetched. Fix the cause, then run `waybill answer \
                     fetch DESTINATION`.",
        },
        AttentionKind::OtherFilesTaken => Texts {
            badge: "Other files taken",
            headline: "Fetching answers removes other files from a partner's folder",
            meaning: "The server removes each file once it is read, and some were not answers. Another program may be \
                      waiting for them.",
            advice: "The server removed files from these folders when Waybill read them, and they were not answers. \
                     Find them with `waybill answer list`, and save them with `waybill answer download`. Then narrow \
                     `name` under [answers] in partner.toml, or snooze this if nobody needs such files.",
        },
        AttentionKind::AnswerOverdue => Texts {
            badge: "Answer is overdue",
            headline: "A partner's answer is overdue",
            meaning: "The partner has not accepted or refused this file within the agreed time.",
            advice: "The partner has not accepted or refused these files within the agreed period. Ask them, and record \
                     what they say with `waybill answer add`.",
        },
        AttentionKind::NeedsAttention => Texts {
            badge: "Needs attention",
            headline: "Deliveries are blocked at a destination",
            meaning: "Jobs for this destination wait until the cause is fixed.",
            advice: "Jobs for these destinations are blocked. Fix the cause, then run `waybill partner resume`.",
        },
        AttentionKind::DisabledOwes => Texts {
            badge: "Disabled",
            headline: "A partner is still disabled, and work is due",
            meaning: "Nothing is sent or checked until somebody resumes the partner.",
            advice: "These partners are disabled, and jobs, rows or a balance are due. Run `waybill partner resume \
                     NAME`, or `waybill partner retire NAME` if one is no longer used.",
        },
        AttentionKind::JobsLost => Texts {
            badge: "Lost in a restore",
            headline: "A restore has lost jobs that were not sent",
            meaning: "Somebody must create these jobs again.",
            advice: "A restore lost these jobs. Create them again with the same keys. `waybill audit` lists each request \
                     with the outcome LostInRestore. If the remaining ones are no longer needed, or were sent under \
                     other keys, snooze this finding.",
        },
        AttentionKind::QueryFails => Texts {
            badge: "Query fails",
            headline: "A query fails",
            meaning: "No file can be built until the query can run.",
            advice: "Correct the query, or undo the change. Jobs still start in the meantime. The finding clears once \
                     the query can run. To check now, run `waybill partner check DESTINATION`.",
        },
        AttentionKind::OrderBlocked => Texts {
            badge: "Blocks later jobs",
            headline: "A job blocks later jobs",
            meaning: "Later jobs wait until it is settled, retried or given up.",
            advice: "These jobs block later ones. Settle or retry them, or use `waybill job give-up`.",
        },
        AttentionKind::Approval => Texts {
            badge: DeliveryStatus::NeedsApproval.name(),
            headline: "A file needs approval",
            meaning: "The file is ready, and will be sent once it is approved.",
            advice: "These files will be sent once they are approved. See `waybill job explain` for who can approve each \
                     one.",
        },
        AttentionKind::SmallExport => Texts {
            badge: DeliveryStatus::NeedsApproval.name(),
            headline: "An empty or unusually small export needs approval",
            meaning: "The export is empty, or much smaller than expected.",
            advice: "These exports are empty or much smaller than expected. Cancel them, or send them with `waybill job \
                     approve`.",
        },
        AttentionKind::SerialHeld => Texts {
            badge: "Serial number needed",
            headline: "A serial number must be confirmed after a restore",
            meaning: "The database was restored. Recover it first. If this item remains, enter the last serial number.",
            advice: "The database was restored. Ask the partner for the last serial number that may have reached them, \
                     and enter it with `waybill partner serial --last`.",
        },
        AttentionKind::RowsHeld => Texts {
            badge: "Ledger needs review",
            headline: "Jobs are blocked until a ledger is confirmed",
            meaning: "The ledger may be missing rows that were already sent. Skip those rows, then confirm the ledger.",
            advice: "Jobs are blocked because sent rows may be missing from the ledger. After a restore, first run \
                     `waybill database recover`. If this finding remains, ask the partner for the keys of \
                     the rows they received, and add the keys of rows that you wrote off (`waybill partner show` counts \
                     those). Record them with `waybill row skip DESTINATION --keys FILE`, then run `waybill partner \
                     resume DESTINATION --rows-complete --reason WHY`. If the ledger is new and the partner has none of \
                     the rows, skip none, and only confirm the ledger with that last step.",
        },
        AttentionKind::RowsQuestion => Texts {
            badge: "Jobs wait",
            headline: "Jobs are blocked by a question about a ledger",
            meaning: "Confirm whether the ledger of sent rows still applies.",
            advice: "Jobs are blocked until you confirm whether earlier rows still count as sent. Read the question in \
                     `waybill partner show DESTINATION`, then run `waybill partner resume DESTINATION --answer yes|no`.",
        },
        AttentionKind::RowsMissed => Texts {
            badge: "Rows owed",
            headline: "Rows were missed",
            meaning: "No run will pick up these rows. Run a balance check, then send them or write them off.",
            advice: "`waybill row owed DESTINATION` lists these rows. Send them with `waybill partner balance DESTINATION \
                     --send`, or use `--write-off` if they must never be sent. Rows that were possibly already sent go only \
                     by `waybill row resend`, once the partner says that they lack them.",
        },
        AttentionKind::RowsWithoutJob => Texts {
            badge: "Rows owed",
            headline: "Owed rows have no job",
            meaning: "These rows are waiting for a job with matching parameters, and none has been created.",
            advice: "These owed rows were not included in a file in time. `waybill row owed DESTINATION` shows which \
                     deliveries they came from. Create a job with the same parameters, or write them off with `waybill \
                     row skip DESTINATION --keys FILE`. If another program creates the jobs, set its schedule under \
                     [destination.expected].",
        },
        AttentionKind::RowsBacklog => Texts {
            badge: "Backlog",
            headline: "A backlog of rows is not shrinking",
            meaning: "The backlog is not shrinking, because max_rows limits each file.",
            advice: "If `max_rows` limits each file, raise it, or send files more often. If exports are skipped as too \
                     small, check the query, or set `small = \"wait\"` in the contract and approve the next one. The \
                     finding clears when a file reduces the backlog.",
        },
        AttentionKind::RowsLimited => Texts {
            badge: "Rows cut off",
            headline: "A query's LIMIT may cut off rows",
            meaning: "The query's LIMIT may prevent some rows from ever being sent.",
            advice: "Rows that were already sent count toward the query's LIMIT, so new rows may never be sent. Remove \
                     the LIMIT, and set `max_rows` next to the query's `row_key`.",
        },
        AttentionKind::SourceBehind => Texts {
            badge: "Source lags",
            headline: "A source database lags",
            meaning: "Newer rows cannot be sent until the database replica catches up.",
            advice: "Newer rows cannot be sent while the source database's replication lags. Fix the replication, unless \
                     the finding suggests another step. The next build checks again.",
        },
        AttentionKind::PeriodMayLackRows => Texts {
            badge: "May lack rows",
            headline: "The file of a period may lack rows",
            meaning: "The file was built while a transaction that spans the end of its period was still open.",
            advice: "No later run sends the rows that such a transaction adds to these periods. Once it has ended, run \
                     `waybill partner balance DESTINATION` if the query has a `row_key`. Otherwise compare the file with \
                     your database, and give the partner any missing rows. Then run `waybill doctor snooze \
                     period_may_lack_rows --reason WORDS`.",
        },
        AttentionKind::BalanceFailed => Texts {
            badge: "Not balanced",
            headline: "A balance check needs attention",
            meaning: "Missed rows may go unnoticed until a balance check succeeds.",
            advice: "Run `waybill partner balance DESTINATION`, which gives the cause or lists the changed rows. To accept \
                     those changes, or a balance that cannot finish, run `waybill doctor snooze balance_failed \
                     --matching TEXT --reason WORDS`. Further changes are still reported.",
        },
        AttentionKind::AutomaticRetryPaused => Texts {
            badge: "Retries paused",
            headline: "Automatic retries are paused after a restore",
            meaning: "The database was restored. Turn automatic retry on again.",
            advice: "Automatic retries are paused after a restore. Turn them back on with `waybill job retry \
                     --destination NAME --automatically`.",
        },
        AttentionKind::UnknownFile => Texts {
            badge: "Unknown file",
            headline: "An unknown file blocks a destination",
            meaning: "A file that Waybill does not recognize blocks all deliveries. Have it removed, or adopt it to \
                      allow overwriting.",
            advice: "Every job fails because an unrecognized file at the destination already has this name. If that file \
                     may be overwritten, run `waybill job adopt`.",
        },
        AttentionKind::NameTaken => Texts {
            badge: "Name is taken",
            headline: "A partner has not collected the previous file",
            meaning: "The job has waited over an hour for the partner to collect the previous file with the same name.",
            advice: "These jobs have waited over an hour because the previous file with the same name is still at the \
                     destination. Ask the partner to collect or remove it. The jobs then continue automatically.",
        },
        AttentionKind::RetiredOwes => Texts {
            badge: "Retired, not finished",
            headline: "A retired partner has unfinished work",
            meaning: "The partner is retired, and something is still owed.",
            advice: "These retired partners have unfinished work. `waybill partner retire NAME --dry-run` lists it, and \
                     says what to do.",
        },
        AttentionKind::ScheduleStuck => Texts {
            badge: "Schedule waits",
            headline: "A scheduled run has no job",
            meaning: "No job was created for a scheduled run.",
            advice: "See `waybill partner show` for the cause.",
        },
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use waybill_rules::attention::Source;

    use super::*;

    #[test]
    fn every_problem_and_concern_has_its_own_texts() {
        for kind in AttentionKind::ALL {
            let source = kind.treatment().source;
            assert_eq!(of_concern(kind).is_some(), source == Source::Concern, "{kind}");
            assert_eq!(advice(kind) == UNRECOGNIZED.advice, source == Source::Check, "{kind}");
        }
    }
}
