//! Finds a compiler and a target. Crates get a clock, randomness and standard streams only with WASI, so the bare target is
//! used only if the author chooses it, or if WASI's standard library cannot be had.

use std::path::Path;
use std::time::Duration;

use tokio::process::Command;

use crate::cli::plugin::build::steps::Steps;

pub(super) const WASI: &str = "wasm32-wasip2";
pub(super) const BARE: &str = "wasm32-unknown-unknown";
/// Behind a firewall, rustup may never get an answer.
const DOWNLOAD: Duration = Duration::from_secs(60);

/// The cargo in `PATH`, with a target whose standard library it has.
#[derive(Clone, Copy)]
pub(super) struct Compiler(&'static str);

impl Compiler {
    /// `sources` may pin a toolchain, so every question is asked there.
    pub async fn find(steps: &Steps, sources: &Path, chosen: Option<&'static str>) -> anyhow::Result<Self> {
        let target = chosen.unwrap_or(WASI);
        if has_target(sources, target).await {
            return Ok(Self(target));
        }
        let Err(why) = add_target(steps, sources, target).await else { return Ok(Self(target)) };
        if chosen.is_none() && has_target(sources, BARE).await {
            return Ok(Self(BARE));
        }
        anyhow::bail!(
            "no compiler for {target} was found: install Rust with rustup and run `rustup target add {target}` ({why})"
        )
    }

    pub const fn target(self) -> &'static str {
        self.0
    }

    /// A command of cargo for the crate in `sources` and this target.
    pub fn cargo(self, sources: &Path, command: &str) -> Command {
        let mut cargo = Command::new("cargo");
        cargo.current_dir(sources).args([command, "--target", self.target(), "--color", "never"]);
        cargo.stdin(std::process::Stdio::null()).kill_on_drop(true);
        cargo
    }
}

async fn has_target(sources: &Path, target: &str) -> bool {
    let mut rustc = Command::new("rustc");
    rustc.current_dir(sources).args(["--print", "target-libdir", "--target", target]).kill_on_drop(true);
    rustc.output().await.is_ok_and(|printed| Path::new(String::from_utf8_lossy(&printed.stdout).trim()).is_dir())
}

/// The error says why rustup did not add it.
async fn add_target(steps: &Steps, sources: &Path, target: &str) -> Result<(), String> {
    let mut rustup = Command::new("rustup");
    rustup.current_dir(sources).args(["target", "add", target]);
    match tokio::time::timeout(DOWNLOAD, steps.run(&format!("installing {target} with rustup"), &mut rustup)).await {
        Ok(Ok(None)) => Ok(()),
        Ok(Ok(Some(said))) => Err(said),
        Ok(Err(_)) => Err("rustup was not found".to_owned()),
        Err(_) => Err(format!("rustup did not finish within {} s", DOWNLOAD.as_secs())),
    }
}
