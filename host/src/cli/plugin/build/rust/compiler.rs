//! Finds a compiler and a target. Crates get a clock, randomness and standard streams only with WASI, so the bare target is
//! used only if the author chooses it, or if WASI's standard library cannot be had.

use std::path::Path;
use std::time::Duration;

use tokio::process::Command;

use crate::cli::plugin::build::steps::{Steps, answers, says};

pub(super) const WASI: &str = "wasm32-wasip2";
pub(super) const BARE: &str = "wasm32-unknown-unknown";
/// Debian's cargo, by its full path, because rustup's would come first in `PATH`.
const DEBIAN_CARGO: &str = "/usr/bin/cargo";
const DEBIAN_RUSTC: &str = "/usr/bin/rustc";
/// Behind a firewall, rustup may never get an answer.
const DOWNLOAD: Duration = Duration::from_secs(60);

#[derive(Clone, Copy)]
pub(super) enum Compiler {
    /// The cargo in `PATH`, which has the standard library of this target.
    Installed(&'static str),
    /// Debian's cargo, which builds the standard library of the bare target from its sources.
    Debian,
}

impl Compiler {
    /// `sources` may pin a toolchain, so every question is asked there.
    pub async fn find(steps: &Steps, sources: &Path, chosen: Option<&'static str>) -> anyhow::Result<Self> {
        let target = chosen.unwrap_or(WASI);
        if has_target(sources, target).await {
            return Ok(Self::Installed(target));
        }
        if target == BARE && has_debians().await {
            return Ok(Self::Debian);
        }
        let Err(why) = add_target(steps, sources, target).await else { return Ok(Self::Installed(target)) };
        if chosen.is_none() && has_target(sources, BARE).await {
            return Ok(Self::Installed(BARE));
        }
        if chosen.is_none() && has_debians().await {
            return Ok(Self::Debian);
        }
        anyhow::bail!(
            "no compiler for {target} was found: install Rust with rustup and run `rustup target add {target}`; for {BARE}, Debian's packages rustc-web, cargo-web, rust-web-src and lld also do ({why})"
        )
    }

    pub const fn target(self) -> &'static str {
        match self {
            Self::Installed(target) => target,
            Self::Debian => BARE,
        }
    }

    pub const fn rustc(self) -> &'static str {
        if matches!(self, Self::Debian) { DEBIAN_RUSTC } else { "rustc" }
    }

    /// A command of cargo for the crate in `sources` and this target.
    pub fn cargo(self, sources: &Path, command: &str) -> Command {
        let mut cargo = Command::new(if matches!(self, Self::Debian) { DEBIAN_CARGO } else { "cargo" });
        cargo.current_dir(sources).args([command, "--target", self.target(), "--color", "never"]);
        cargo.stdin(std::process::Stdio::null()).kill_on_drop(true);
        if matches!(self, Self::Debian) {
            // A stable compiler needs these settings to build the standard library.
            cargo
                .arg("-Zbuild-std=std,panic_abort")
                .env("RUSTC", DEBIAN_RUSTC)
                .env("RUSTC_BOOTSTRAP", "1")
                .env("CARGO_TARGET_WASM32_UNKNOWN_UNKNOWN_LINKER", "wasm-ld")
                .env_remove("RUSTUP_TOOLCHAIN");
        }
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

async fn has_debians() -> bool {
    let has_sources = |root: String| Path::new(&root).join("lib/rustlib/src/rust/library/std").is_dir();
    answers(DEBIAN_CARGO, &["--version"]).await
        && answers("wasm-ld", &["--version"]).await
        && says(DEBIAN_RUSTC, &["--print", "sysroot"]).await.is_some_and(has_sources)
}
