//! `waybill job`: what operators do with jobs.
//!
//! Each command has a file. It turns its arguments into a request for `waybill_api`, and prints the response.

mod answers;
mod approve;
mod cancel;
mod cancel_many;
mod create;
mod download;
mod edit;
pub(super) mod file;
mod give_up;
mod kept;
mod list;
mod look;
mod replace_unsent;
mod resend;
mod retry;
mod selection;
mod settle;
mod show;
mod statements;
mod waiting;
mod watch;

pub(super) use waiting::Waiting;

use crate::cli::arguments::OneJob;
use crate::cli::backend::Backend;
use crate::cli::output::{Ended, Output};

#[derive(Debug, clap::Subcommand)]
pub(super) enum JobCommand {
    /// Create a job, which delivers one export as one file.
    #[command(after_help = "Example:\n  waybill job create --destination acme --scope region=emea --as \
ada@example.com\n  waybill job create --destination acme --scope region=emea --as ada@example.com \
--idempotency-key order-4711\n\nWith --idempotency-key, you can safely repeat the command: it creates one job and \
prints the same result.\n\nExit code 0: created; 3: no such destination; 4: the delivery key is taken (the output \
names the job that has it) or not one that the partner accepts, or the idempotency key was used for a different \
request; 5: another request with the same key is still in progress, try again. With --wait, 0 means delivered; 4 \
also that it ended otherwise or needs attention; 5 also that waiting was interrupted or timed out. A job that is \
still open continues in both cases, so do not create it again under another key.")]
    Create(create::Create),
    /// List a tenant's jobs, newest first.
    #[command(after_help = "Example:\n  waybill job list --status OutcomeUnknown --status Failed\n  \
waybill job list --key PO-4711\n  waybill job list --search 'partner:acme on:tuesday' --time-zone Europe/Berlin\n\n\
Exit code 0: listed, even if there are none; 3: no such destination.")]
    List(list::List),
    /// Explain what happened to a job and what to do next.
    #[command(after_help = "Example:\n  waybill job explain PO-4711\n\n\
Exit code 0: explained; 3: no such job.")]
    Explain(show::Explain),
    /// Follow a job until its outcome is settled.
    ///
    /// Prints each event as it happens, and follows retries, including automatic ones. If the outcome is unknown, it
    /// keeps watching until evidence settles it, or until the partner refuses the file and your decision is needed.
    #[command(after_help = "Example:\n  waybill job watch PO-4711\n\n\
With --json, each event is one line, and the last line has the job's status.\n\
Exit code 0: settled; 3: no such job; 4: it must be settled manually; 5: interrupted or timed out before that.")]
    Watch(watch::Watch),
    /// Approve a file, an unusually small export, or the changed query of a scheduled job.
    ///
    /// An approved file is sent exactly as you reviewed it. With `approval = true`, the approver must be a second
    /// person: somebody who has not created or edited the job, has the role approver, and uses their own token
    /// (`waybill login`).
    #[command(
        after_help = "Example:\n  waybill job approve PO-4711 --reason 'no orders on a holiday' --as ada@example.com\n  \
waybill job approve PAY-0612 --checksum SHA256 --reason 'the totals agree'\n\n\
Exit code 0: approved; 3: no such job; 4: refused, with the reason."
    )]
    Approve(approve::Approve),
    /// Retry a failed file, or the rows that the partner refused.
    ///
    /// For a failed file, this creates a replacement job with the same delivery key. It sends the stored copy if there
    /// is one, and otherwise rebuilds the file from current data. Nothing is overwritten unless the partner has agreed
    /// to that. A set continues from its first missing file. Refused rows go into the next file, so correct their data
    /// first.
    ///
    /// You cannot retry a file whose outcome is unknown. Ask the partner, and use `job settle`.
    #[command(
        after_help = "Example:\n  waybill job retry PO-4711 --reason 'their disk was full' --as ada@example.com --wait\n  \
waybill job retry --destination acme --reason 'their disk was full' --as ada@example.com\n\n\
Exit code 0: done (or delivered, with --wait); 3: no such job; 4: refused, with the reason; 5: result unknown, check before \
you try again."
    )]
    Retry(Box<retry::Retry>),
    /// Send a delivered file again, for example because the partner has deleted it.
    ///
    /// This is a new delivery. The first one stays Completed, and no new serial number is used. It overwrites nothing,
    /// so it fails if the partner still has a file of that name. It needs `keep_files` in the destination's rules.
    ///
    /// With --anyway, it also replaces a job whose outcome is unknown. Do that only if a second copy does no harm.
    #[command(
        after_help = "Example:\n  waybill job resend PO-4711 --reason 'they deleted it unread' --as ada@example.com --wait\n\n\
Exit code 0: created (or delivered, with --wait); 3: no such job or file; 4: refused, with the reason; 5: result unknown, \
check before you try again."
    )]
    Resend(resend::Resend),
    /// Record whether a file arrived, after asking the partner. A mistake can be corrected only once.
    ///
    /// Settles an unknown outcome, or closes a job that is paused after a restore. With --anyway, it corrects an
    /// outcome that turned out to be wrong. Nothing is sent. Closing a paused job that had not begun to deliver is
    /// final.
    #[command(
        after_help = "Example:\n  waybill job settle PO-4711 --outcome delivered --reason 'their import log names the file' \
--evidence 'ticket 4711' --as ada@example.com\n\n\
Exit code 0: recorded (or shown, with --dry-run); 3: no such job; 4: refused, with the reason; 5: result unknown, check \
before you try again."
    )]
    Settle(settle::Settle),
    /// Abandon a delivery, and unblock later ones.
    ///
    /// Cancels the delivery's open jobs and closes its problem. Use --rows to choose what happens to its rows.
    /// For a file of an incomplete set, it gives up the set. Approvers use this command to refuse a file, which leaves
    /// the delivery owed.
    #[command(
        after_help = "Example:\n  waybill job give-up PAY-0612 --rows written-off --reason 'paid by hand' --as ada@example.com\n  \
waybill job give-up PAY-0612 --rows held --reason 'wrong amounts' --dry-run\n\n\
Exit code 0: given up; 3: no such job; 4: it may have arrived, or --rows is needed; 5: it has not stopped yet, try again."
    )]
    GiveUp(Box<give_up::GiveUp>),
    /// Cancel unsent jobs, if that is still possible. The output says whether it was.
    ///
    /// This also stops automatic retries of the delivery, even if it is too late to cancel or the job has already
    /// failed. The rows stay owed. To write them off, or to unblock later jobs, use `job give-up`.
    #[command(after_help = "Example:\n  waybill job cancel PO-4711 --as ada@example.com --reason 'wrong region'\n  \
waybill job cancel --search 'partner:acme since:today' --reason 'wrong prices' --as ada@example.com\n\n\
Exit code 0: canceled, or asked to stop; 3: no such job; 4: too late, or it had already ended; 5: result unknown, repeat \
with the same --request-id. For several jobs, 0 means that none of them is sent.")]
    Cancel(cancel::Cancel),
    /// Change the destination, scope or start time of a queued job.
    ///
    /// Anything you do not specify stays the same. If someone else edited the job after you read it, or a worker claimed it,
    /// nothing is changed.
    #[command(
        disable_version_flag = true,
        after_help = "Example:\n  waybill job edit PO-4711 --version 1 --scope region=apac --no-not-before --as ada@example.com\n\n\
Exit code 0: changed; 3: no such job; 4: not changed, with the reason; 5: result unknown, check before you try again."
    )]
    Edit(edit::Edit),
    /// Check the partner's server for a job's file now, and show the result.
    ///
    /// Use this when the partner says that they do not have the file, when they have removed one that was in the way,
    /// or when they have answered. The check is made by a running host that serves the destination. It can be repeated,
    /// and sends nothing.
    #[command(after_help = "Example:\n  waybill job look PO-4711 --as ada@example.com\n\n\
Exit code 0: checked (or asked for, with --wait 0); 3: no such job; 4: nothing to check, with the reason; 5: no \
host has finished the check yet, or one is in progress.")]
    Look(look::Look),
    /// Print a delivery receipt: when and where the file was delivered, and the evidence.
    #[command(after_help = "Example:\n  waybill job receipt PO-4711\n\n\
Exit code 0: printed; 3: no such job; 4: no delivery is recorded.")]
    Receipt(OneJob),
    /// List the partner's answers to a job, and the rows that they have not accepted.
    ///
    /// The rows' keys and reasons need the role downloader, and seeing them is recorded in the audit log.
    #[command(after_help = "Example:\n  waybill job answers PAY-0612 --as ada@example.com\n\n\
Exit code 0: listed, even if there are none; 3: no such job.")]
    Answers(answers::Answers),
    /// Show the first lines of a job's kept file, or of the files of its set.
    ///
    /// Requires the downloader role, and is recorded in the audit log.
    #[command(after_help = "Example:\n  waybill job preview PO-4711 --as ada@example.com\n\n\
Exit code 0: shown; 3: no such job or file; 4: nothing is kept, with the reason.")]
    Preview(kept::Preview),
    /// Save a job's kept file, or all files of its set, byte for byte.
    ///
    /// Requires the downloader role, and is recorded in the audit log. Only you can read what is saved. It overwrites
    /// nothing, and saves a file only if its checksum matches.
    #[command(after_help = "Example:\n  waybill job download PO-4711 --output sent.csv --as ada@example.com\n\n\
Exit code 0: saved; 2: the output exists; 3: no such job or file; 4: nothing is kept, with the reason; 5: interrupted.")]
    Download(download::Download),
    /// Delete Waybill's stored copy of a delivery before it expires. This cannot be undone.
    ///
    /// It covers all files of a set, their clear text and the uploaded file. Nothing is removed at the partner.
    #[command(
        after_help = "Example:\n  waybill job remove-file PO-4711 --reason 'erasure request 88' --as ada@example.com\n\n\
Exit code 0: removed; 3: no such job; 4: nothing is kept, or it may still be needed."
    )]
    RemoveFile(super::holds::WaitingJob),
    /// Allow the next delivery to overwrite an existing file that blocked a job.
    ///
    /// Use this for a job that failed as `FinalNameOccupied` after a restore, or after moving from another tool. It
    /// needs `overwrites_last` in the contract, covers only the exact file that the job saw, and sends nothing. Jobs
    /// that failed on that file can then be retried.
    #[command(
        after_help = "Example:\n  waybill job adopt PO-4711 --reason 'the last file of our old tool' --as ada@example.com\n\n\
Exit code 0: adopted; 3: no such job; 4: refused, with the reason."
    )]
    Adopt(super::holds::WaitingJob),
}

impl JobCommand {
    pub async fn run(self, backend: &Backend, output: Output) -> anyhow::Result<Ended> {
        match self {
            Self::Create(command) => Box::pin(command.run(backend, output)).await,
            Self::List(command) => Box::pin(command.run(backend, output)).await,
            Self::Look(command) => Box::pin(command.run(backend, output)).await,
            Self::Edit(command) => Box::pin(command.run(backend, output)).await,
            Self::Cancel(command) => Box::pin(command.run(backend, output)).await,
            Self::GiveUp(command) => Box::pin(command.run(backend, output)).await,
            Self::Retry(command) => Box::pin(command.run(backend, output)).await,
            Self::Settle(command) => Box::pin(command.run(backend, output)).await,
            Self::Resend(command) => Box::pin(command.run(backend, output)).await,
            Self::Answers(command) => Box::pin(command.run(backend, output)).await,
            Self::Preview(command) => Box::pin(command.run(backend, output)).await,
            Self::Download(command) => Box::pin(command.run(backend, output)).await,
            Self::RemoveFile(command) => Box::pin(command.remove_file(backend, output)).await,
            Self::Approve(command) => Box::pin(command.run(backend, output)).await,
            Self::Adopt(command) => command.adopt(backend, output).await,
            Self::Explain(command) => show::explain(backend, command, output).await,
            Self::Receipt(target) => show::receipt(backend, target, output).await,
            Self::Watch(command) => command.run(backend, output).await,
        }
    }
}
