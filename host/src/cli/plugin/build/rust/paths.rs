//! Keeps this machine's paths out of a component, where they would name the places of panics and change its digest.
//!
//! Cargo already names the bundle's own files by relative paths. Its setting `trim-paths` can replace this module once it is stable.

use std::path::{Path, PathBuf};

use tokio::process::Command;

/// Adds to the author's own flags for rustc. Cargo takes those from only one place, so ours must go to the same one.
pub(super) async fn remap(cargo: &mut Command, bundle: &Path, sources: &Path) {
    let home = variable("CARGO_HOME").or_else(|| Some(variable("HOME")? + "/.cargo")).map(|home| sources.join(home));
    let target = variable("CARGO_TARGET_DIR").map(|target| sources.join(target));
    let target = target.or_else(|| Some(bundle.canonicalize().ok()?.join("target")));
    let names = [
        home.clone().map(|home| (home, "/cargo".to_owned())),
        target.map(|target| (target, "/target".to_owned())),
        standard_library(sources).await,
    ];
    let ours = names.into_iter().flatten().map(|(path, name)| format!("--remap-path-prefix={}={name}", path.display()));
    let plain = || Some(variable("RUSTFLAGS")?.split_whitespace().collect::<Vec<_>>().join("\x1f"));
    if let Some(theirs) = variable("CARGO_ENCODED_RUSTFLAGS").or_else(plain) {
        let all: Vec<_> = [theirs].into_iter().filter(|flags| !flags.is_empty()).chain(ours).collect();
        cargo.env("CARGO_ENCODED_RUSTFLAGS", all.join("\x1f"));
        return;
    }
    let theirs = variable("CARGO_BUILD_RUSTFLAGS");
    let mut folders = sources.ancestors().map(|folder| folder.join(".cargo")).chain(home);
    if theirs.is_some() || folders.any(|folder| has_build_flags(&folder)) {
        // Cargo splits this variable at spaces, and appends it to the files' flags.
        let all: Vec<_> = theirs.into_iter().chain(ours.filter(|flag| !flag.contains(char::is_whitespace))).collect();
        cargo.env("CARGO_BUILD_RUSTFLAGS", all.join(" "));
    } else {
        let flags = toml::Value::from(ours.collect::<Vec<_>>());
        cargo.arg("--config").arg(format!("target.'cfg(all(target_family = \"wasm\"))'.rustflags={flags}"));
    }
}

/// Where the standard library's sources are if they are installed, and what rustc calls them if they are not.
async fn standard_library(sources: &Path) -> Option<(PathBuf, String)> {
    let root = printed(sources, "--print=sysroot").await?;
    let version = printed(sources, "-vV").await?;
    let commit = version.lines().find_map(|line| line.strip_prefix("commit-hash: "))?;
    Some((Path::new(root.trim()).join("lib/rustlib/src/rust"), format!("/rustc/{commit}")))
}

async fn printed(sources: &Path, option: &str) -> Option<String> {
    let done = Command::new("rustc").current_dir(sources).arg(option).kill_on_drop(true).output().await.ok()?;
    String::from_utf8(done.stdout).ok()
}

fn has_build_flags(folder: &Path) -> bool {
    let read = |name| std::fs::read_to_string(folder.join(name)).ok()?.parse::<toml::Table>().ok();
    let mut files = ["config.toml", "config"].into_iter().filter_map(read);
    files.any(|file| file.get("build").is_some_and(|build| build.get("rustflags").is_some()))
}

#[expect(clippy::disallowed_methods, reason = "these are the author's settings for cargo, and none of the host")]
fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok()
}
