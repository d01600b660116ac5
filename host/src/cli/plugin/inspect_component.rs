//! `waybill plugin inspect FILE.wasm`: describes a plugin that is not part of a bundle yet.

use std::path::Path;

use serde_json::json;
use sha2::Digest as _;
use waybill_bundle::{World, files};
use waybill_operations::partners::Component;
use waybill_plugin::identify_component;
use waybill_rules::job::facts::Sha256;

use crate::cli::output::{Ended, Output};

/// Says what only an inspection of a bundle finds out, because it compiles and calls the plugin.
const UNKNOWN: &str =
    "Not checked: the types of its functions, and its settings. To check those, inspect a bundle that uses it.";

pub(super) fn run(file: &Path, output: Output) -> anyhow::Result<Ended> {
    match examine(file) {
        Ok((world, component)) => {
            output.answer(&json!({ "outcome": "Sound", "component": &component }), || {
                format!(
                    "{}Sound: it has the imports and exports of a {} plugin, for [{}] in partner.toml.\n{UNKNOWN}",
                    component.in_words(),
                    world.noun(),
                    world.name()
                )
            })?;
            Ok(Ended::Done)
        }
        Err(why) => {
            let why = format!("{} {why}", file.display());
            let document = json!({ "outcome": "Refused", "component": { "file": file }, "why": why });
            output.answer(&document, || format!("Refused: {why}"))?;
            Ok(Ended::Refused)
        }
    }
}

/// The error continues a sentence that begins with the file's name.
fn examine(file: &Path) -> Result<(World, Component), String> {
    let content = files::read(file, files::limit(file)).map_err(|error| match error {
        files::ReadError::Io(error) => format!("cannot be read: {error}"),
        other => other.to_string(),
    })?;
    let (bytes, sha256) = (content.len(), Sha256(sha2::Sha256::digest(&content).into()).to_string());
    let found = identify_component(content)?;
    let component = Component {
        world: found.world.name(),
        file: file.display().to_string(),
        bytes,
        sha256,
        version: Some(waybill_plugin::INTERFACE_VERSION),
        imports: found.imports,
    };
    Ok((found.world, component))
}
