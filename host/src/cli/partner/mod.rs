//! `waybill partner`: every command about a partner, its bundle and its destinations.
//!
//! Each command has a file. Bundles are read from disk as the host reads them; the status of destinations comes from the database.

mod add;
mod baseline;
mod check;
mod destination_list;
mod details;
mod disable;
mod list;
mod preview;
mod resume;
mod retire;
mod run_now;
mod sample;
mod show;
mod sign;
mod statement;

use crate::cli::backend::Backend;
use crate::cli::output::{Ended, Output};

#[derive(Debug, clap::Subcommand)]
pub(super) enum PartnerCommand {
    /// Add a partner. In a terminal, it asks for any missing settings.
    #[command(after_long_help = add::HELP, mut_args = add::shorten_help)]
    Add(Box<add::Add>),
    /// List the bundles in the partners directory, with their destinations and any problems.
    #[command(after_help = "Example:\n  waybill partner list")]
    List(list::List),
    /// Show a partner's status, server, keys, query and schedules, and which files to edit.
    #[command(after_help = "Example:\n  waybill partner show northwind\n\n\
Exit code 0: shown; 3: no such destination or bundle; 4: shown, but hosts refuse it.")]
    Show(show::Show),
    /// Show what has changed in a bundle, and sign it with your SSH key.
    ///
    /// Hosts with `[signatures]` in their configuration serve a bundle only if enough people have signed it. The
    /// signature is made by `ssh-keygen`, and saved as a file in the bundle.
    #[command(after_help = "Example:\n  waybill partner sign partners/acme --key ~/.ssh/id_ed25519\n\n\
Exit code 0: signed, or shown; 4: the bundle has an error, or you did not confirm.")]
    Sign(sign::Sign),
    /// Check a destination's server against its contract.
    ///
    /// Logs in, lists the directory, and uploads and removes scratch files to test how the server behaves. The result
    /// is recorded and stays valid until the server's banner or extensions, the endpoint or the names change. Queries
    /// are prepared by their databases but not run. Plugin settings, and which queries and columns the plugins read,
    /// are not checked: use `waybill plugin test` for those.
    #[command(after_help = "Example:\n  waybill partner check acme --as ada@example.com\n\n\
Exit code 0: nothing contradicts the contract; 3: no such destination; 4: something does, the server or a query cannot be used, \
or hosts refuse the bundle; 5: the server or a query's database could not be reached, try again.")]
    Check(check::Check),
    /// Build a partner's next file, and show its name, size and first lines. Nothing is sent.
    ///
    /// No job is created, and no serial number is used. With a schedule, it is the file of the next run.
    #[command(after_help = "Example:\n  waybill partner preview acme --as ada@example.com\n\n\
Exit code 0: built; 3: no such destination; 4: the file cannot be built, or has more than 64 MiB; 5: the query's database \
could not be reached, or it took more than 30 s.")]
    Preview(preview::Preview),
    /// Send a partner's file now.
    ///
    /// With a schedule, the file covers the period since the last run, and the next scheduled run starts where it ends.
    /// Without one, this creates an ordinary job.
    #[command(after_help = "Example:\n  waybill partner run acme --as ada@example.com --wait\n\n\
Exit code 0: the job is created (with --wait: delivered, or nothing was due); 3: no such destination or schedule; 4: refused, with the reason; \
5: a scheduled run is due, try again.")]
    Run(run_now::RunAhead),
    /// Compare your database with the ledger of sent rows, to find rows that were missed.
    ///
    /// Counts the rows that are delivered, in progress, owed and written off. It also finds rows that no regular run
    /// would select, such as those committed late. Nothing is sent.
    #[command(after_help = "Example:\n  waybill partner balance acme\n  waybill partner balance acme --send --reason \
'entered late'\n\nExit code 0: no owed row needs attention; 4: some do; 5: the source could not be read.")]
    Balance(super::owed_rows::Balance),
    /// Show the files, rows, sums and approvers of a month.
    #[command(after_help = "Examples:\n  waybill partner statement bank\n  \
waybill partner statement bank --month 2026-12 --csv > bank-2026-12.csv\n\n\
Exit code 0: shown; 3: no such destination.")]
    Statement(statement::Statement),
    /// Resume a partner's jobs after a fix, a restore, `partner disable` or `partner retire`.
    ///
    /// If you need to confirm something first, the command tells you what. If the destination's server has been
    /// checked, the latest check must agree with the contract before the destination can be enabled.
    #[command(after_help = "Example:\n  waybill partner resume acme --reason 'they have a new password' --as \
ada@example.com\n\nExit code 0: resumed, or your confirmation is recorded; 3: no such destination; 4: they still \
wait, with the reason.")]
    Resume(resume::Resume),
    /// Show the next serial number, or set the last used one after a restore.
    #[command(
        after_help = "Example:\n  waybill partner serial acme\n  waybill partner serial acme --last 4711 --reason 'their import log' --as ada@example.com\n\n\
Exit code 0: shown or recorded; 3: no such destination or job; 4: a file has had a higher number, the number does not fit, \
or an open job needs --keep or --renumber."
    )]
    Serial(super::holds::Serial),
    /// Disable a destination: its jobs wait until you resume it. Deliveries in progress finish.
    #[command(
        after_help = "Example:\n  waybill partner disable acme --reason 'they move their server' --as ada@example.com\n\n\
Exit code 0: disabled; 3: no such destination."
    )]
    Disable(disable::Disable),
    /// Retire a destination that is no longer used, and show what is still owed.
    ///
    /// Its schedules and expected files end, it accepts no new jobs, and it is hidden from lists. Nothing is canceled
    /// or written off, its history stays, and its answers are read for as long as hosts have its bundle. `waybill
    /// partner resume` undoes it.
    #[command(after_help = "Examples:\n  waybill partner retire acme --dry-run --as ada@example.com\n  \
waybill partner retire acme --reason 'the contract has ended' --as ada@example.com\n\n\
Exit code 0: retired, or shown; 3: no such destination.")]
    Retire(retire::Retire),
}

impl PartnerCommand {
    pub async fn run(self, backend: &Backend, output: Output) -> anyhow::Result<Ended> {
        match self {
            Self::Add(command) => Box::pin(command.run(&backend.config, backend.embedded, output)).await,
            Self::List(command) => command.run(backend, output).await,
            Self::Preview(command) => Box::pin(command.run(backend, output)).await,
            Self::Run(command) => Box::pin(command.run(backend, output)).await,
            Self::Resume(command) => Box::pin(command.run(backend, output)).await,
            Self::Balance(command) => Box::pin(command.run(backend, output)).await,
            Self::Serial(command) => Box::pin(command.run(backend, output)).await,
            Self::Show(command) => Box::pin(command.run(backend, output)).await,
            Self::Sign(command) => Box::pin(command.run(backend, output)).await,
            Self::Statement(command) => command.run(backend, output).await,
            Self::Check(command) => command.run(backend, output).await,
            Self::Retire(command) => command.run(backend, output).await,
            Self::Disable(command) => command.run(backend, output).await,
        }
    }
}
