//! `waybill plugin`: what the authors of a partner's bundle do on their own machine, without database or configuration. Only two
//! things need the network: `build` fetches compilers and crates, and `test --record` delivers to the server that it is given.
//! Every other test stays on loopback.
//!
//! Each command has a file. `template` has the files of a new bundle, `sdk` the library for plugins in Rust, `sources`
//! what `inspect` and `test` warn about, and `cached` what is kept for the next run.

mod build;
mod cached;
mod inspect;
mod inspect_component;
mod library;
mod list;
mod new;
mod sdk;
mod sources;
mod template;
mod test;

pub(super) use cached::{Compiled, compiled_directory};

use super::output::Output;
use crate::cli::output::Ended;

#[derive(Debug, clap::Subcommand)]
pub(super) enum PluginCommand {
    /// List the plugins that are built into this program.
    #[command(after_help = "Example:\n  waybill plugin list")]
    List,
    /// Create a bundle with a short plugin of your own, a contract and a first test.
    #[command(after_help = new::HELP)]
    New(new::New),
    /// Build a bundle's plugins from their sources.
    #[command(after_help = build::HELP)]
    Build(build::Build),
    /// Test a bundle with simulated servers. Needs no database.
    #[command(after_help = test::HELP)]
    Test(test::Test),
    /// Describe a bundle or a plugin's file, and show what a host would refuse or warn about.
    #[command(after_help = inspect::HELP)]
    Inspect(inspect::Inspect),
}

impl PluginCommand {
    pub async fn run(self, output: Output) -> anyhow::Result<Ended> {
        match self {
            Self::List => list::run(output),
            Self::New(command) => command.run(output),
            Self::Build(command) => command.run(output).await,
            Self::Test(command) => Box::pin(command.run(output)).await,
            Self::Inspect(command) => command.run(output).await,
        }
    }
}
