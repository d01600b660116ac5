//! JavaScript: `ComponentizeJS`, in the version of the part's lock file. Of WASI it keeps randomness and the clock,
//! which the host answers as it does for Python. Without them the compiler would put constants in their place.

use std::path::Path;

use anyhow::Context as _;
use semver::Version;
use tokio::process::Command;
use waybill_bundle::World;

use super::steps::{Fault, Steps, answers, end_of, says};
use super::{node, tools};

/// The second way works with Debian 12's npm, whose own Node.js is too old for what `plugin new` writes.
const INSTALL: &str = "install it from nodejs.org, or run `npm install --prefix ~/node node@22` and put ~/node/node_modules/node/bin first in PATH (Debian 12's own package is version 18)";

/// A component that was made with other options is built again.
pub(super) const OPTIONS: [&str; 4] = ["--disable", "http", "fetch-event", "stdio"];

pub(super) async fn build(steps: &Steps, bundle: &Path, part: World, tools: &Path, into: &Path) -> Result<(), Fault> {
    let Some(version) = says("node", &["--version"]).await else {
        return Err(anyhow::anyhow!("Node.js, which JavaScript plugins need, was not found: {INSTALL}").into());
    };
    let sources = bundle.join(part.name());
    let lock = sources.join("package-lock.json");
    if !lock.is_file() {
        return Err(Fault::Sources {
            what: format!("{} is missing: run `npm install --package-lock-only` there", lock.display()),
            said: String::new(),
        });
    }
    is_usable(&version, &lock)?;
    if !answers("npm", &["--version"]).await {
        return Err(anyhow::anyhow!(
            "npm, which JavaScript plugins need, was not found: install it (it comes with Node.js from nodejs.org; on Debian, the package npm)"
        )
        .into());
    }
    let directory = tools::ready(tools, "javascript", &lock, async |directory| {
        for file in ["package.json", "package-lock.json"] {
            let from = sources.join(file);
            std::fs::copy(&from, directory.join(file))
                .with_context(|| format!("{} cannot be copied", from.display()))?;
        }
        let mut npm = Command::new("npm");
        npm.args(["ci", "--no-audit", "--no-fund", "--ignore-scripts"]).current_dir(&directory);
        match steps.run("installing the JavaScript compiler (only once)", &mut npm).await? {
            None => Ok(()),
            Some(said) => Err(anyhow::anyhow!("npm could not install {}:\n{}", lock.display(), end_of(&said)).into()),
        }
    })
    .await?;
    let program = directory.join("node_modules/.bin/componentize-js");
    if !program.exists() {
        return Err(Fault::Sources {
            what: format!("{} does not contain @bytecodealliance/componentize-js", lock.display()),
            said: String::new(),
        });
    }
    let mut componentize = Command::new(program);
    componentize
        .current_dir(&sources)
        .arg(format!("{}.js", part.name()))
        .arg("--wit")
        .arg(bundle.join("wit"))
        .args(["--world-name", part.name()])
        .args(OPTIONS)
        .arg("--out")
        .arg(into);
    let Some(mut said) = steps.run(&format!("building the {} from JavaScript", part.noun()), &mut componentize).await?
    else {
        return Ok(());
    };
    // The compiler only counts syntax errors, so Node.js is asked where they are.
    let mut check = Command::new("node");
    check.current_dir(&sources).args(["--check", &format!("{}.js", part.name())]);
    if let Some(checked) = steps.run("looking for the mistake", &mut check).await? {
        said = format!("{checked}\n{said}");
    }
    Err(Fault::Sources { what: format!("{}/{0}.js does not build", part.name()), said })
}

/// Refuses a Node.js with which the compiler of the lock file does not run.
fn is_usable(version: &str, lock: &Path) -> Result<(), Fault> {
    let text = std::fs::read_to_string(lock).with_context(|| format!("{} cannot be read", lock.display()))?;
    let version = version.trim_start_matches('v');
    // A version that is not written as Node.js writes its own is left to npm.
    let Ok(parsed) = version.parse::<Version>() else { return Ok(()) };
    let unmet = node::unmet(&text, &parsed).map_err(|error| Fault::Sources {
        what: format!("{} is not an npm lock file: run `npm install --package-lock-only` there", lock.display()),
        said: error.to_string(),
    })?;
    if unmet.is_empty() {
        return Ok(());
    }
    let asked: Vec<_> = unmet.iter().map(|(range, package)| format!("{package} requires {range}")).collect();
    Err(anyhow::anyhow!(
        "Node.js {version} cannot run the compiler in {} ({}): {INSTALL}",
        lock.display(),
        asked.join("; "),
    )
    .into())
}
