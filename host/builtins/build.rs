//! Compiles the ready-made plugins with `plugins/build.sh`.
#![expect(clippy::disallowed_methods, reason = "a build script is configured by its environment")]

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;

/// What the plugins are made from, relative to the repository.
const SOURCES: [&str; 7] = [
    "Cargo.lock",
    "wit",
    "plugins/build.sh",
    "plugins/sdk",
    "plugins/builders",
    "plugins/destinations",
    "plugins/readers",
];

/// Settings for the host's build, which mean nothing or the wrong thing for WebAssembly.
const FOR_THE_HOST: [&str; 4] =
    ["CARGO_ENCODED_RUSTFLAGS", "RUSTFLAGS", "RUSTC_WORKSPACE_WRAPPER", "CARGO_BUILD_TARGET"];

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let repository = Path::new("../..");
    for source in SOURCES {
        println!("cargo::rerun-if-changed={}", repository.join(source).display());
    }
    let out = PathBuf::from(env::var_os("OUT_DIR").ok_or("OUT_DIR is not set")?);
    let mut build = Command::new("sh");
    build.arg(repository.join("plugins/build.sh")).arg(&out).arg("builtin");
    // A checkout shares one directory among profiles and lints (.cargo/config.toml); an installation stays in its own.
    if env::var_os("GUEST_TARGET_DIR").is_none() {
        build.env("GUEST_TARGET_DIR", out.join("guests"));
    }
    for variable in FOR_THE_HOST {
        build.env_remove(variable);
    }
    if build.status()?.success() { Ok(()) } else { Err("the ready-made plugins could not be built; see above".into()) }
}
