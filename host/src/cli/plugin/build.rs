//! `waybill plugin build`: compiles a bundle's sources into its components.
//!
//! Each plugin is built into a temporary file and checked against the plugin interface. The files get their final names
//! only when all plugins are built, so a bundle never mixes a new component with one whose build failed.

mod javascript;
mod made;
mod pins;
mod python;
mod reason;
mod rust;
mod steps;
mod tools;

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use sha2::Digest as _;
use waybill_bundle::World;
use waybill_plugin::check_component;
use waybill_rules::job::facts::Sha256;

use self::made::Made;
use self::pins::Pins;
use self::steps::{BuildFault, Steps};
use super::sources::{built_before, language_of, note_inputs};
use super::template::Language;
use crate::cli::output::{Ended, Output};

pub(super) const HELP: &str = "\
Examples:
  waybill plugin build partners/acme
  waybill plugin build partners/acme --whole
  waybill plugin build partners/acme --locked

The sources are in the directories `builder`, `destination` and `answers`, each with a Cargo.toml (Rust), a package.json (JavaScript or TypeScript) or a \
requirements.txt (Python). The compilers for JavaScript and Python are installed into the tools directory, once per lock file; you \
can delete it at any time. A part in JavaScript or Python whose sources did not change is not built again; delete its component to \
force a build. If partner.toml pins a component with `sha256`, the new digest is written there. The library for Rust, \
.waybill/waybill-guest, is written or brought up to date for a plugin that depends on it there.

Exit code 0: built; 1: a tool is missing or could not be installed; 3: no such bundle; 4: a part does not build, is not a \
plugin, or would change its pin under --locked.";

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Build {
    /// The bundle: a directory with the sources in builder/, destination/ or answers/.
    #[arg(value_name = "DIR")]
    directory: PathBuf,
    /// Where the compilers for JavaScript and Python are installed [default: waybill/tools in the user's cache directory].
    #[arg(long, env = "WAYBILL_TOOLS", value_name = "DIR")]
    tools: Option<PathBuf>,
    /// If a part fails to build, show the compiler's full output.
    #[arg(long)]
    whole: bool,
    /// Refuse to change a pin in partner.toml, and leave the components as they were. Use this in CI.
    #[arg(long)]
    locked: bool,
}

/// One part as it was built.
#[derive(Debug, serde::Serialize)]
struct Built {
    part: World,
    language: Language,
    file: PathBuf,
    bytes: usize,
    sha256: Sha256,
    seconds: f64,
    /// True if the sources have not changed since the component was built.
    unchanged: bool,
}

impl Build {
    pub async fn run(self, output: Output) -> anyhow::Result<Ended> {
        let directory = match std::path::absolute(&self.directory) {
            Ok(directory) if directory.is_dir() => directory,
            _ => return not_found(output, &self.directory, "it is not a directory"),
        };
        let mut parts = Vec::new();
        for part in World::ALL {
            if let Some(language) = language_of(&directory.join(part.name())) {
                parts.push((part, language));
            }
        }
        if parts.is_empty() {
            let why = "it has no sources: neither builder/ nor destination/ nor answers/ has a Cargo.toml, a package.json or a requirements.txt; create them with `waybill plugin new`";
            return not_found(output, &self.directory, why);
        }
        let tools = match self.tools {
            Some(tools) => {
                std::path::absolute(tools).context("the path of the tools directory cannot be determined")?
            }
            None => tools::default_directory()?,
        };
        let steps = Steps::new(output);
        let mut built = Vec::new();
        let mut files = Vec::new();
        for (part, language) in parts {
            if let Some(library) = language.library().filter(|_| part == World::Builder)
                && let Some(warning) =
                    library.warning(&directory).with_context(|| format!("builder/{} cannot be read", library.name))?
            {
                steps.warn(&warning);
            }
            let made = match language {
                Language::Rust => None,
                Language::Javascript | Language::Typescript => {
                    Made::of(&tools, &directory, part, &javascript::options())
                }
                Language::Python => Made::of(&tools, &directory, part, &python::OPTIONS),
            };
            let file = PathBuf::from(part.component());
            if let Some((bytes, sha256)) = made.as_ref().and_then(|made| made.is_there(&directory.join(&file))) {
                built.push(Built { part, language, file, bytes, sha256, seconds: 0.0, unchanged: true });
                continue;
            }
            match build(&steps, &directory, part, language, &tools).await {
                Ok((file, one)) => {
                    files.push((part, file, made.map(|made| (made, one.sha256))));
                    built.push(one);
                }
                Err(BuildFault::Sources { what, said }) => {
                    steps.end();
                    let reason = reason::reason(language, &said);
                    let before = built_before(&directory);
                    let document = serde_json::json!({
                        "bundle": self.directory, "outcome": "Refused", "part": part, "why": what, "said": said,
                        "reason": reason, "of_an_earlier_build": before,
                    });
                    let (reason, more) = if self.whole || reason.len() == said.len() {
                        (&said, "")
                    } else {
                        (&reason, " (--whole shows the compiler's full output)")
                    };
                    output.answer(&document, || format!("{reason}\nRefused: {what}{more}{}", left(&before)))?;
                    return Ok(Ended::Refused);
                }
                Err(BuildFault::Tools(error)) => return Err(error),
            }
        }
        steps.end();
        let pins = Pins::compare(&directory, built.iter().map(|one| (one.part, one.sha256)))?;
        if let Some(why) = pins.refusal().filter(|_| self.locked) {
            let document = serde_json::json!({ "bundle": self.directory, "outcome": "Refused", "why": why, "changed_pins": pins.changed });
            output.answer(&document, || format!("Refused: {why}"))?;
            return Ok(Ended::Refused);
        }
        for (part, file, made) in files {
            let to = directory.join(part.component());
            file.persist(&to).with_context(|| format!("{} cannot be written", to.display()))?;
            if let Some((made, sha256)) = made {
                made.keep(sha256);
            }
        }
        // This comes last. Until it is done, the old checksums in the manifest refuse the new components.
        pins.write()?;
        if let Some(warning) = pins.warning(self.locked) {
            steps.warn(&warning);
        }
        let document = serde_json::json!({ "bundle": self.directory, "outcome": "Built", "parts": built, "changed_pins": pins.changed });
        output.answer(&document, || told(&self.directory, &built))?;
        Ok(Ended::Done)
    }
}

fn not_found(output: Output, directory: &Path, why: &str) -> anyhow::Result<Ended> {
    let document = serde_json::json!({ "bundle": directory, "outcome": "NotFound", "why": why });
    output.answer(&document, || format!("NotFound: {}: {why}", directory.display()))?;
    Ok(Ended::NotFound)
}

/// Says which components of an earlier build remain after a failed one.
fn left(before: &[&str]) -> String {
    if before.is_empty() {
        return String::new();
    }
    format!("\nTests still use the earlier build of {}, until this one succeeds.", before.join(", "))
}

fn told(directory: &Path, built: &[Built]) -> String {
    let mut text = String::new();
    for Built { language, file, bytes, seconds, unchanged, .. } in built {
        if *unchanged {
            text += &format!("Unchanged: {}, {bytes} bytes\n", file.display());
            continue;
        }
        let language = match language {
            Language::Rust => "Rust",
            Language::Javascript => "JavaScript",
            Language::Typescript => "TypeScript",
            Language::Python => "Python",
        };
        text += &format!("Built: {}, {bytes} bytes, from {language} in {seconds:.1} s\n", file.display());
    }
    text + &format!("Next:\n  waybill plugin test {}", directory.display())
}

/// Builds one plugin into a temporary file in the bundle's directory.
async fn build(
    steps: &Steps,
    directory: &Path,
    part: World,
    language: Language,
    tools: &Path,
) -> Result<(tempfile::NamedTempFile, Built), BuildFault> {
    let began = tokio::time::Instant::now();
    let file = tempfile::Builder::new()
        .prefix(&format!(".{}-", part.name()))
        .suffix(".unfinished")
        .permissions(std::os::unix::fs::PermissionsExt::from_mode(0o644))
        .tempfile_in(directory)
        .with_context(|| format!("{} is not writable", directory.display()))?;
    let inputs = match language {
        Language::Rust => rust::build(steps, directory, part, file.path()).await?,
        Language::Javascript | Language::Typescript => {
            javascript::build(steps, directory, part, tools, file.path()).await?
        }
        Language::Python => python::build(steps, directory, part, tools, file.path()).await?,
    };
    note_inputs(directory, part, &inputs).with_context(|| format!("{} is not writable", directory.display()))?;
    let bytes = std::fs::read(file.path()).with_context(|| format!("{} cannot be read", file.path().display()))?;
    let (length, sha256) = (bytes.len(), Sha256(sha2::Sha256::digest(&bytes).into()));
    check_component(bytes, part)
        .map_err(|why| BuildFault::Sources { what: format!("the built {} {why}", part.noun()), said: String::new() })?;
    let built = Built {
        part,
        language,
        file: PathBuf::from(part.component()),
        bytes: length,
        sha256,
        seconds: began.elapsed().as_secs_f64(),
        unchanged: false,
    };
    Ok((file, built))
}
