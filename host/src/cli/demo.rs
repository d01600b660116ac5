//! `waybill demo`.

use std::path::PathBuf;

use super::output::{self, Output};
use crate::cli::output::Ended;

/// Starts a private PostgreSQL and private OpenSSH servers, loads 50,000 contacts of two tenants, runs 16 jobs for four
/// partners, takes servers down, kills a worker before and after a publish, and checks everything that it reports.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  waybill demo\n  waybill demo --keep     (leave everything running afterwards, to explore)\n\n\
Exit code 0: everything it reports was checked and is true; 1: something is not, or the demo could not run.\n\n\
It needs PostgreSQL's server and client, and OpenSSH's server and client. It listens on \
loopback only, and takes everything down at its end."
)]
pub struct Demo {
    /// Also pay through a bank and deliver a set. Then leave everything running until Ctrl-C, with work to do in the console.
    #[arg(long)]
    keep: bool,
    /// Use csv-builder.wasm and sftp-destination.wasm of this directory instead of the built-in plugins.
    #[arg(long, value_name = "DIR")]
    plugins: Option<PathBuf>,
    /// Store everything in this directory and keep it [default: a temporary directory].
    #[arg(long, value_name = "DIR")]
    directory: Option<PathBuf>,
}

impl Demo {
    pub(super) async fn run(self, output: Output) -> anyhow::Result<Ended> {
        let Self { keep, plugins, directory } = self;
        let print = if output.is_json() { output::exact_line } else { output::line };
        let output = waybill_demo::Output { json: output.is_json(), print };
        waybill_demo::Demo { keep, plugins, directory }.run(output).await?;
        Ok(Ended::Done)
    }
}
