//! Rust: cargo makes a component for wasm32-wasip2, or a core module for wasm32-unknown-unknown.

mod compiler;
mod paths;
mod unfit;

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use waybill_bundle::World;

use self::compiler::{BARE, Compiler, WASI};
use super::steps::{BuildFault, Steps};
use crate::cli::plugin::sdk;

/// Returns the sources that cargo has compiled, apart from those of published crates.
pub(super) async fn build(steps: &Steps, bundle: &Path, part: World, into: &Path) -> Result<Vec<PathBuf>, BuildFault> {
    let sources = bundle.join(part.name());
    sdk::refresh(bundle, &sources)?;
    let Package { library, target } = Package::read(&sources)?;
    let compiler = Compiler::find(steps, &sources, target).await?;
    if target.is_none() && compiler.target() == BARE {
        steps.warn(&format!(
            "{WASI} could not be installed, so the {} is built for {BARE}, where crates have no clock or randomness and nothing is printed; to have them, run `rustup target add {WASI}`",
            part.noun()
        ));
    }
    // Each plugin gets its own call of cargo. One call would enable the features of both, and a plugin must not contain the
    // other's interface.
    let mut cargo = compiler.cargo(&sources, "build");
    cargo.args(["--release", "--message-format", "json-render-diagnostics"]);
    paths::remap(&mut cargo, bundle, &sources).await;
    steps.begin(&format!("building the {} from Rust", part.noun()));
    let done = cargo.output().await.context("cargo cannot be run")?;
    let failed = format!("{}/ does not build", part.name());
    if !done.status.success() {
        let said = String::from_utf8_lossy(&done.stderr).into_owned();
        let why = unfit::in_failure(compiler, &sources, &said).await.map(|why| format!(": {why}"));
        return Err(BuildFault::Sources { what: failed + &why.unwrap_or_default(), said });
    }
    let Some(module) = artefact(&done.stdout, &library) else {
        return Err(BuildFault::Sources {
            what: format!(
                "{}/Cargo.toml does not build a module: set crate-type = [\"cdylib\"] under [lib]",
                part.name()
            ),
            said: String::new(),
        });
    };
    if wraps_unasked(&done.stdout, &[bundle, sources.as_path()]) {
        steps.warn(&format!(
            "in the {}, integer overflow silently produces a wrong number; add `overflow-checks = true` under \
             [profile.release] in Cargo.toml",
            part.noun()
        ));
    }
    let inputs = listed_sources(&module.with_extension("d"));
    let module = std::fs::read(&module).with_context(|| format!("{} cannot be read", module.display()))?;
    if let Some(why) = unfit::in_module(compiler, &sources, &module).await {
        return Err(BuildFault::Sources { what: format!("{failed}: {why}"), said: String::new() });
    }
    std::fs::write(into, module).with_context(|| format!("{} cannot be written", into.display()))?;
    Ok(inputs)
}

/// True if cargo has built without overflow checks, and no `Cargo.toml` in these folders has chosen that.
fn wraps_unasked(messages: &[u8], folders: &[&Path]) -> bool {
    let mut manifests = folders.iter().filter_map(|folder| std::fs::read_to_string(folder.join("Cargo.toml")).ok());
    !String::from_utf8_lossy(messages).contains("\"overflow_checks\":true")
        && !manifests.any(|text| text.contains("overflow-checks"))
}

/// Reads the rule for make that cargo writes beside a module. Without it, only a warning is lost: cargo decides what to build.
fn listed_sources(rule: &Path) -> Vec<PathBuf> {
    let text = std::fs::read_to_string(rule).unwrap_or_default().replace("\\ ", "\0");
    text.split_whitespace().skip(1).map(|name| name.replace('\0', " ").into()).collect()
}

/// What the build needs of a plugin's `Cargo.toml`.
struct Package {
    /// The name by which cargo reports what it made.
    library: String,
    /// The author's choice, if there is one.
    target: Option<&'static str>,
}

impl Package {
    fn read(sources: &Path) -> Result<Self, BuildFault> {
        let path = sources.join("Cargo.toml");
        let text = std::fs::read_to_string(&path).with_context(|| format!("{} cannot be read", path.display()))?;
        let wrong =
            |what: &str| BuildFault::Sources { what: format!("{}: {what}", path.display()), said: String::new() };
        let manifest: toml::Table = text.parse().map_err(|error: toml::de::Error| wrong(error.message()))?;
        let name_in = |table: &str| manifest.get(table)?.get("name")?.as_str();
        let name = name_in("lib").or_else(|| name_in("package")).ok_or_else(|| wrong("it has no package name"))?;
        let chosen = manifest.get("package").and_then(|package| package.get("metadata")?.get("waybill")?.get("target"));
        let target = [WASI, BARE].into_iter().find(|target| chosen.and_then(toml::Value::as_str) == Some(*target));
        if chosen.is_some() && target.is_none() {
            return Err(wrong(&format!("set `target` under [package.metadata.waybill] to \"{WASI}\" or \"{BARE}\"")));
        }
        Ok(Self { library: name.replace('-', "_"), target })
    }
}

/// Finds the built module in cargo's messages, which are one JSON document a line.
fn artefact(messages: &[u8], library: &str) -> Option<PathBuf> {
    let messages = messages.split(|byte| *byte == b'\n').filter_map(|line| serde_json::from_slice(line).ok());
    messages
        .filter(|message: &serde_json::Value| {
            message
                .pointer("/target/name")
                .and_then(|name| name.as_str())
                .is_some_and(|name| name.replace('-', "_") == library)
        })
        .filter_map(|message| message.get("filenames")?.as_array().cloned())
        .flatten()
        .filter_map(|file| Some(PathBuf::from(file.as_str()?)))
        .find(|file| file.extension().is_some_and(|extension| extension == "wasm"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_project_without_overflow_checks_is_warned_unless_it_has_chosen_that() {
        let (folder, unchecked) = (tempfile::tempdir().unwrap(), br#"{"profile":{"overflow_checks":false}}"#);
        assert!(wraps_unasked(unchecked, &[folder.path()]));
        assert!(!wraps_unasked(br#"{"profile":{"overflow_checks":true}}"#, &[folder.path()]));
        std::fs::write(folder.path().join("Cargo.toml"), "profile.release.overflow-checks = false").unwrap();
        assert!(!wraps_unasked(unchecked, &[folder.path()]));
    }

    #[test]
    fn the_module_is_found_among_cargos_messages() {
        let messages = concat!(
            "{\"reason\":\"compiler-artifact\",\"target\":{\"name\":\"csv\"},\"filenames\":[\"/t/libcsv.rlib\"]}\n",
            "not json\n",
            "{\"reason\":\"compiler-artifact\",\"target\":{\"name\":\"acme-builder\"},\"filenames\":[\"/t/acme_builder.d\",\"/t/acme_builder.wasm\"]}\n",
        );
        assert_eq!(artefact(messages.as_bytes(), "acme_builder"), Some(PathBuf::from("/t/acme_builder.wasm")));
        assert_eq!(artefact(messages.as_bytes(), "csv"), None);
    }
}
