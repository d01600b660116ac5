//! Python: componentize-py, in a virtual environment of its own.
//!
//! pip installs the part's requirements into a temporary directory, anew for each build, because they may be unpinned or
//! name other files. The compiler starts from `python/entry.py`, which packs them into the component together with the
//! standard library.

mod leak;
mod requirements;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use semver::Version;
use tokio::process::Command;
use waybill_bundle::World;

use self::requirements::{local_paths, native_modules};
use super::steps::{BuildFault, Steps, answers, end_of, limited, says};
use super::tools;

/// Starts the compiler without its script. The script's first line holds its installation path, which breaks when a cache is moved.
const COMPONENTIZE: &str = "import sys; from componentize_py import script; sys.exit(script())";
/// The compiler's version, and the digests of its files.
const COMPILER: &str = include_str!("../../../../../plugins/python/requirements.txt");
const GUARDS: &str = include_str!("python/waybill_guards.py");
const DEFAULTS: &str = include_str!("python/waybill_defaults.py");
const ENTRY: &str = include_str!("python/entry.py");
/// What a component depends on, apart from its sources.
pub(super) const OPTIONS: [&str; 5] = [COMPILER, ENTRY, GUARDS, DEFAULTS, include_str!("python/leak.rs")];
const ENTRY_MODULE: &str = "waybill_entry";
const PIP_INSTALL: [&str; 5] = ["-m", "pip", "install", "--quiet", "--disable-pip-version-check"];

/// The oldest Python that the plugins of `plugin new` support.
const OLDEST: Version = Version::new(3, 10, 0);
const VERSION: &str = "import sys; print('%d.%d.%d' % sys.version_info[:3])";

/// Returns the local files and folders that the requirements name.
pub(super) async fn build(
    steps: &Steps,
    bundle: &Path,
    part: World,
    tools: &Path,
    into: &Path,
) -> Result<Vec<PathBuf>, BuildFault> {
    check_python().await?;
    let sources = bundle.join(part.name());
    let file = sources.join("requirements.txt");
    let text = std::fs::read(&file).and_then(waybill_rules::text::from_file);
    let text = text.with_context(|| format!("{} cannot be read", file.display()))?;
    let work = tempfile::tempdir().context("no temporary directory can be created")?;
    let environment = compiler(steps, tools, work.path()).await?;
    let python = environment.join("bin/python");

    let (packages, entry) = (work.path().join("packages"), work.path().join("entry"));
    for directory in [&packages, &entry] {
        std::fs::create_dir(directory).with_context(|| format!("{} cannot be created", directory.display()))?;
    }
    if text.lines().map(str::trim).any(|line| !line.is_empty() && !line.starts_with('#')) {
        let mut pip = Command::new(&python);
        pip.current_dir(&sources).args(PIP_INSTALL).args(["--no-compile", "--prefer-binary", "--target"]);
        pip.arg(&packages).arg("-r").arg(file);
        if let Some(said) = steps.run(&format!("installing the {}'s packages", part.noun()), &mut pip).await? {
            return Err(BuildFault::Sources {
                what: format!("pip cannot install {}/requirements.txt", part.name()),
                said,
            });
        }
    }
    let native = native_modules(&packages).context("the installed packages cannot be read")?;
    warn_of_native_code(steps, &native);
    // A JSON object of strings is a dictionary in Python too.
    let start = format!("{ENTRY}\n\nWitWorld = start(\"{}\", {})\n", part.name(), serde_json::json!(native));
    written(&entry, &format!("{ENTRY_MODULE}.py"), &start)?;

    written(&entry, "waybill_guards.py", GUARDS)?;
    written(&entry, "waybill_defaults.py", DEFAULTS)?;
    let mut componentize = limited(python);
    componentize
        .current_dir(&sources)
        .env("PYTHONDONTWRITEBYTECODE", "1")
        // The compiler would otherwise search through all packages of the machine's Python.
        .env("VIRTUAL_ENV", &environment)
        .args(["-c", COMPONENTIZE, "--quiet", "--wit-path"])
        .arg(bundle.join("wit"))
        .args(["--world", part.name(), "componentize", ENTRY_MODULE, "--output"])
        .arg(into);
    // `entry.py` relies on this order.
    for directory in [Path::new("."), &packages, &entry] {
        componentize.arg("--python-path").arg(directory);
    }
    if let Some(said) = steps.run(&format!("building the {} from Python", part.noun()), &mut componentize).await? {
        return Err(BuildFault::Sources { what: format!("{}/{0}.py does not build", part.name()), said });
    }
    let built = std::fs::read(into).with_context(|| format!("{} cannot be read", into.display()))?;
    let corrected = leak::corrected(&built).context("the compiler's component has an unexpected form")?;
    std::fs::write(into, corrected).with_context(|| format!("{} cannot be written", into.display()))?;
    Ok(local_paths(&sources))
}

async fn check_python() -> Result<(), BuildFault> {
    let Some(version) = says("python3", &["-c", VERSION]).await else {
        return Err(anyhow::anyhow!(
            "Python 3 with venv and pip was not found: install it (on Debian, the packages python3 and python3-venv)"
        )
        .into());
    };
    if version.parse::<Version>().is_ok_and(|version| version < OLDEST) {
        return Err(anyhow::anyhow!(
            "python3 is Python {version}, but 3.10 or later is needed: install it (on Debian 12, the packages python3 and python3-venv) and put it first in PATH"
        )
        .into());
    }
    if !answers("python3", &["-c", "import venv, ensurepip"]).await {
        return Err(anyhow::anyhow!(
            "Python {version} has no venv with pip: install it (on Debian, the package python3-venv)"
        )
        .into());
    }
    Ok(())
}

/// The virtual environment with the compiler.
async fn compiler(steps: &Steps, tools: &Path, work: &Path) -> Result<PathBuf, BuildFault> {
    let lock = written(work, "compiler.txt", COMPILER)?;
    let directory = tools::ready(tools, "python", &lock, async |directory| {
        let what = "installing the Python compiler (only once)";
        let environment = directory.join("venv");
        let mut venv = Command::new("python3");
        venv.args(["-m", "venv"]).arg(&environment);
        if let Some(said) = steps.run(what, &mut venv).await? {
            return Err(anyhow::anyhow!("python3 -m venv failed:\n{said}").into());
        }
        let mut pip = Command::new(environment.join("bin/python"));
        pip.args(PIP_INSTALL).args(["--require-hashes", "-r"]).arg(&lock);
        match steps.run(what, &mut pip).await? {
            None => Ok(()),
            Some(said) => Err(anyhow::anyhow!("pip could not install componentize-py:\n{}", end_of(&said)).into()),
        }
    })
    .await?;
    Ok(directory.join("venv"))
}

/// This is no error, because many packages fall back on Python. One that cannot fails when it is imported.
fn warn_of_native_code(steps: &Steps, native: &BTreeMap<String, String>) {
    for package in native.values().collect::<BTreeSet<_>>() {
        steps.warn(&format!(
            "the package {package} has native code, which cannot run in WebAssembly and is left out; only its parts in pure Python work"
        ));
    }
}

fn written(directory: &Path, name: &str, text: &str) -> anyhow::Result<PathBuf> {
    let path = directory.join(name);
    std::fs::write(&path, text).with_context(|| format!("{} cannot be written", path.display()))?;
    Ok(path)
}
