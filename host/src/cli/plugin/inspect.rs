//! `waybill plugin inspect`: describes a bundle, with everything that a host would refuse it for.

use std::path::PathBuf;

use anyhow::Context as _;
use waybill_bundle::{DestinationTexts, DocumentTexts, MANIFEST_FILE, read_text};
use waybill_operations::partners::describe;
use waybill_plugin::{PluginSettings, Plugins, examine};

use super::cached::Compiled;
use super::inspect_component;
use super::sources::outdated;
use crate::cli::output::{Ended, Output};

pub(super) const HELP: &str = "Example:\n  waybill plugin inspect partners/northwind\n\n\
destinations.toml is checked and shown too, if there is one; texts that might contain a secret, such as queries \
and settings, appear as their digests. Without that file, the plugins validate the manifest's options. Which \
queries and columns the plugins read is up to the plugins and not checked here: use `waybill plugin test` for \
those.\n\nFor a file NAME.wasm, the command shows the kind of plugin, its interface version, imports and checksum, and \
checks the names of its imports and exports.\n\nExit code 0: a host would serve it; 3: no such directory or .wasm file; 4: a host would refuse it.";

/// Says what an inspection cannot find out.
const UNKNOWN: &str =
    "\nNot checked: the queries and columns that the plugins read. `waybill plugin test` checks those.";

/// Introduces an error that the operator's settings may still fix.
const UNLESS: &str = "a host would refuse it, unless the settings in destinations.toml fix this";

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Inspect {
    /// The bundle: a directory with partner.toml, and its components unless they are built in. Or one plugin's .wasm file.
    #[arg(value_name = "DIR")]
    directory: PathBuf,
    #[command(flatten)]
    compiled: Compiled,
}

impl Inspect {
    pub async fn run(self, output: Output) -> anyhow::Result<Ended> {
        let directory = self.directory;
        if directory.is_file() && directory.extension().is_some_and(|extension| extension == "wasm") {
            return inspect_component::run(&directory, output);
        }
        if !directory.is_dir() {
            output.answer(&serde_json::json!({ "bundle": directory, "outcome": "NotFound" }), || {
                format!(
                    "NotFound: {} is neither a directory nor a .wasm file; specify the directory that contains partner.toml",
                    directory.display()
                )
            })?;
            return Ok(Ended::NotFound);
        }
        // `.` and `..` have no name of their own.
        let directory = directory.canonicalize().with_context(|| format!("{} cannot be read", directory.display()))?;
        let operated = directory.join("destinations.toml").exists();
        let path = directory.clone();
        let examined = tokio::task::spawn_blocking(move || examine(&path, operated)).await??;
        let mut described = describe(&examined);
        let now = waybill_telemetry::wall_clock();
        let mut warnings: Vec<_> = examined.destinations.iter().flat_map(|one| one.schedule_warnings(now)).collect();
        let mut serves_others = false;
        if examined.problems.is_empty() {
            // Some errors show only when the components are linked.
            let own = tempfile::tempdir().context("no temporary directory for compiled components could be created")?;
            let cache_dir = self.compiled.directory().unwrap_or_else(|| own.path().join("compiled"));
            let plugins = Plugins::open(&PluginSettings::new(cache_dir))?;
            let loaded =
                if operated { plugins.load_one(&directory).await } else { plugins.load_alone(&directory).await };
            warnings.extend(loaded.iter().flat_map(waybill_plugin::Bundle::warnings));
            if let Some(bundle) = loaded.as_ref().ok().filter(|_| !operated) {
                let texts = DocumentTexts {
                    manifest: read_text(&directory, MANIFEST_FILE)?,
                    destinations: DestinationTexts::default(),
                };
                match bundle.check_options(&texts).await {
                    Ok(curable) => warnings.extend(curable.iter().map(|what| format!("{UNLESS}: {what}"))),
                    Err(fault) => described.problems.push(fault.to_string()),
                }
            }
            if let Some(bundle) = loaded.as_ref().ok().filter(|bundle| !bundle.refused.is_empty()) {
                described.problems = bundle.refused.iter().map(ToString::to_string).collect();
                serves_others = true;
            }
            described.problems.extend(loaded.err().map(|refused| refused.fault.to_string()));
        }
        let serves = described.problems.is_empty();
        let document = serde_json::json!({ "outcome": if serves { "Sound" } else { "Refused" }, "bundle": &described, "warnings": &warnings });
        output.answer(&document, || {
            let end = match (serves, operated) {
                (true, true) => "Sound: the bundle is valid, and a host would serve it.",
                (true, false) => {
                    "Sound: the bundle is valid, and a host would serve it once the operator adds destinations.toml (destinations.example.toml shows how)."
                }
                (false, _) if serves_others => "Refused: a host would serve only its other destinations.",
                (false, _) => "Refused: a host would not serve it.",
            };
            format!("{}\n{end}{}", described.in_words(), if serves { UNKNOWN } else { "" })
        })?;
        for warning in outdated(&directory).into_iter().chain(warnings) {
            output.notice(&warning);
        }
        Ok(if serves { Ended::Done } else { Ended::Refused })
    }
}
