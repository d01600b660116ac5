//! JavaScript and TypeScript: installs the tools and the plugin's npm packages, and runs the scripts in the folder
//! `javascript`, which check the types, bundle the plugin and hand it to `ComponentizeJS`.
//!
//! The tools are those of a lock file in the program, so that all plugins share one installation.

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use semver::Version;
use serde_json::Value;
use tokio::process::Command;
use waybill_bundle::World;

use super::reason::JAVASCRIPT_WHOLE;
use super::steps::{BuildFault, Steps, answers, end_of, limited, says};
use super::tools;
use crate::cli::plugin::sources::is_typescript;

/// The second way works with Debian 12's npm, whose own Node.js is too old for the tools.
const INSTALL: &str = "install it from nodejs.org, or run `npm install --prefix ~/node node@26` and put ~/node/node_modules/node/bin first in PATH (Debian 12's own package is version 18)";
const OLDEST_NODE: u64 = 26;
const LOCK: &str = include_str!("../../../../../plugins/javascript/package-lock.json");

/// What the directory of a build starts with.
const FILES: [(&str, &str); 13] = [
    ("async-functions.js", include_str!("javascript/async-functions.js")),
    ("promises.js", include_str!("javascript/promises.js")),
    ("package.json", include_str!("../../../../../plugins/javascript/package.json")),
    ("package-lock.json", LOCK),
    ("bindings.js", include_str!("javascript/bindings.js")),
    ("build.js", include_str!("javascript/build.js")),
    ("bundle.js", include_str!("javascript/bundle.js")),
    ("compiler.js", include_str!("javascript/compiler.js")),
    ("defaults.js", include_str!("javascript/defaults.js")),
    ("exceptions.js", include_str!("javascript/exceptions.js")),
    ("runtime.js", include_str!("javascript/runtime.js")),
    ("trial.js", include_str!("javascript/trial.js")),
    ("types.js", include_str!("javascript/types.js")),
];

/// A component that was made with other tools or scripts is built again.
pub(super) fn options() -> [&'static str; FILES.len()] {
    FILES.map(|(_, text)| text)
}

/// Returns the files that the bundler has read.
pub(super) async fn build(
    steps: &Steps,
    bundle: &Path,
    part: World,
    tools: &Path,
    into: &Path,
) -> Result<Vec<PathBuf>, BuildFault> {
    check_node().await?;
    let sources = bundle.join(part.name());
    let work = tempfile::tempdir().context("a temporary directory cannot be created")?;
    for (name, text) in FILES {
        std::fs::write(work.path().join(name), text).context("a temporary file cannot be written")?;
    }
    let ours = installed(steps, work.path(), tools).await?;
    std::os::unix::fs::symlink(ours.join("node_modules"), work.path().join("node_modules"))
        .context("the tools cannot be linked into a temporary directory")?;
    install_packages(steps, &sources).await?;

    let (language, extension) = if is_typescript(&sources) { ("TypeScript", "ts") } else { ("JavaScript", "js") };
    let entry = format!("{}.{extension}", part.name());
    // The bundler names files by their real paths.
    let real = sources.canonicalize().with_context(|| format!("{} cannot be read", sources.display()))?;
    let request = serde_json::json!({
        "sources": real.to_string_lossy(), "wit": bundle.join("wit").to_string_lossy(), "part": part.name(),
        "entry": entry, "tools": ours.to_string_lossy(),
        "marker": JAVASCRIPT_WHOLE, "into": into.to_string_lossy(),
    });
    let mut script = limited("node");
    script.current_dir(work.path()).arg("build.js").arg(request.to_string());
    match steps.run(&format!("building the {} from {language}", part.noun()), &mut script).await? {
        None => Ok(serde_json::from_value(json(&work.path().join("inputs.json"))?)
            .context("the list of the plugin's modules cannot be read")?),
        Some(said) => Err(BuildFault::Sources { what: format!("{}/{entry} does not build", part.name()), said }),
    }
}

/// The directory of the tools that the lock file in `folder` names.
async fn installed(steps: &Steps, folder: &Path, tools: &Path) -> Result<PathBuf, BuildFault> {
    let lock = folder.join("package-lock.json");
    if !answers("npm", &["--version"]).await {
        return Err(anyhow::anyhow!(
            "npm, which JavaScript plugins need, was not found: install it (it comes with Node.js from nodejs.org; on Debian, the package npm)"
        )
        .into());
    }
    tools::ready(tools, "javascript", &lock, async |directory| {
        for file in ["package.json", "package-lock.json"] {
            let from = folder.join(file);
            std::fs::copy(&from, directory.join(file))
                .with_context(|| format!("{} cannot be copied", from.display()))?;
        }
        match steps.run("installing the JavaScript compiler (only once)", &mut npm("ci", &directory)).await? {
            None => Ok(()),
            Some(said) => Err(anyhow::anyhow!("npm could not install the compiler:\n{}", end_of(&said)).into()),
        }
    })
    .await
}

/// Brings `node_modules` up to date, if the plugin has packages and no other package manager looks after them.
async fn install_packages(steps: &Steps, sources: &Path) -> Result<(), BuildFault> {
    let manifest = json(&sources.join("package.json"))?;
    let kinds = ["dependencies", "devDependencies", "optionalDependencies"];
    let has_packages = kinds.iter().filter_map(|kind| manifest.get(kind)?.as_object()).any(|names| !names.is_empty());
    if !has_packages || ["pnpm-lock.yaml", "yarn.lock", "bun.lock"].iter().any(|lock| sources.join(lock).exists()) {
        return Ok(());
    }
    match steps.run("installing the plugin's packages", &mut npm("install", sources)).await? {
        None => Ok(()),
        Some(said) => {
            let manifest = sources.join("package.json");
            Err(anyhow::anyhow!("npm could not install the packages of {}:\n{said}", manifest.display()).into())
        }
    }
}

/// No script of a package is run.
fn npm(command: &str, directory: &Path) -> Command {
    let mut npm = Command::new("npm");
    npm.args([command, "--no-audit", "--no-fund", "--ignore-scripts", "--include=dev"]).current_dir(directory);
    npm
}

fn json(path: &Path) -> Result<Value, BuildFault> {
    let text = std::fs::read(path)
        .and_then(waybill_rules::text::from_file)
        .with_context(|| format!("{} cannot be read", path.display()))?;
    serde_json::from_str(&text).map_err(|error| BuildFault::Sources {
        what: format!("{} is not JSON", path.display()),
        said: error.to_string(),
    })
}

async fn check_node() -> anyhow::Result<()> {
    let Some(version) = says("node", &["--version"]).await else {
        anyhow::bail!("Node.js, which JavaScript plugins need, was not found: {INSTALL}");
    };
    let version = version.trim_start_matches('v');
    if version.parse::<Version>().is_ok_and(|version| version.major < OLDEST_NODE) {
        anyhow::bail!("node is Node.js {version}, but {OLDEST_NODE} or later is needed: {INSTALL}");
    }
    Ok(())
}
