//! Generates shell completions, man pages, and the configuration reference.

use std::path::PathBuf;

use anyhow::Context;

use super::output::{Ended, exact_line, line};

#[derive(Debug, clap::Subcommand)]
pub(super) enum ManualCommand {
    /// Print the completions for a shell.
    #[command(after_help = "Example:\n  source <(waybill completions bash)")]
    Completions { shell: clap_complete::Shell },
    /// Write a man page for each command into a directory.
    #[command(after_help = "Example:\n  waybill man ~/.local/share/man/man1")]
    Man { directory: PathBuf },
    /// Print every key of the configuration, with its default and meaning.
    #[command(after_help = "Example:\n  waybill config-reference | grep http")]
    ConfigReference,
}

impl ManualCommand {
    pub fn run(self, mut program: clap::Command) -> anyhow::Result<Ended> {
        match self {
            Self::Completions { shell } => {
                let mut script = Vec::new();
                clap_complete::generate(shell, &mut program, "waybill", &mut script);
                exact_line(&String::from_utf8(script)?)?;
            }
            Self::Man { directory } => {
                let written =
                    std::fs::create_dir_all(&directory).and_then(|()| clap_mangen::generate_to(program, &directory));
                written.with_context(|| format!("the pages cannot be written into {}", directory.display()))?;
            }
            Self::ConfigReference => line(waybill_service::reference::table().trim_end())?,
        }
        Ok(Ended::Done)
    }
}
