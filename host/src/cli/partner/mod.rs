//! `waybill partner`: the bundles in the partners directory, checks of their servers, and enabling or disabling destinations.
//!
//! Each command has a file. Bundles are read from disk as the host reads them; the status of destinations comes from the database.

mod add;
mod check;
pub(super) mod details;
mod list;
pub(super) mod preview;
pub(super) mod run_now;
mod show;
pub(super) mod switch;

use crate::cli::backend::Backend;
use crate::cli::output::{Ended, Output};

#[derive(Debug, clap::Subcommand)]
pub(super) enum PartnerCommand {
    /// Add a partner. In a terminal, it asks for whatever the options leave open.
    #[command(after_long_help = add::HELP, mut_args = add::shorten_help)]
    Add(Box<add::Add>),
    /// List the bundles in the partners directory, with their destinations and any problems.
    #[command(after_help = "Example:\n  waybill partner list")]
    List,
    /// Show one bundle in full: contract, names, limits, destinations and server checks.
    #[command(after_help = "Example:\n  waybill partner show northwind\n\n\
Exit code 0: shown; 3: no such bundle; 4: shown, but hosts refuse it.")]
    Show(show::Show),
    /// Check a destination's server against its contract.
    ///
    /// Logs in, lists the directory, and tests with scratch files, which are removed again, how the server publishes. The result
    /// is recorded and counts until the server's banner or extensions, the endpoint or the names change. Queries are prepared by
    /// their databases but not run. Plugin settings, and which queries and columns the plugins read, are not checked: use
    /// `waybill plugin test` for those.
    #[command(after_help = "Example:\n  waybill partner check acme --as ada@example.com\n\n\
Exit code 0: nothing contradicts the contract; 3: no such destination; 4: something does, the server or a query cannot be used, \
or hosts refuse the bundle; 5: the server or a query's database could not be reached, try again.")]
    Check(check::Check),
    /// Enable a disabled destination. If its server was ever checked, the last check must agree with the contract.
    #[command(
        after_help = "Example:\n  waybill partner enable acme --reason 'checked, and their desk confirmed' --as ada@example.com\n\n\
Exit code 0: enabled; 3: no such destination; 4: refused, with what contradicts the contract; 5: it changed in the meantime, try again."
    )]
    Enable(switch::Switch),
    /// Disable a destination: its jobs wait until it is enabled. Deliveries in progress finish.
    #[command(
        after_help = "Example:\n  waybill partner disable acme --reason 'they move their server' --as ada@example.com\n\n\
Exit code 0: disabled; 3: no such destination."
    )]
    Disable(switch::Switch),
}

impl PartnerCommand {
    pub async fn run(self, backend: &Backend, output: Output) -> anyhow::Result<Ended> {
        match self {
            Self::Add(command) => Box::pin(command.run(&backend.config, backend.embedded, output)).await,
            Self::List => list::run(backend, output).await,
            Self::Show(command) => command.run(backend, output).await,
            Self::Check(command) => command.run(backend, output).await,
            Self::Enable(command) => command.enable(backend, output).await,
            Self::Disable(command) => command.disable(backend, output).await,
        }
    }
}
