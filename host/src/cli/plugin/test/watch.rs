//! `--watch`: builds and tests a bundle again after each change of its files.
//!
//! Each run is a process of its own, so that nothing of one run stays in memory for the next.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use anyhow::Context as _;
use tokio::process::Command;
use waybill_bundle::World;

use crate::cli::output::{Ended, Output};
use crate::cli::plugin::sources::{files, inputs, language_of, modified};

const LOOK_EVERY: Duration = Duration::from_millis(300);

type Stamps = BTreeMap<PathBuf, Option<SystemTime>>;

/// `arguments` are those of each `plugin test`. It runs until it is interrupted.
pub(super) async fn run(bundle: &Path, arguments: &[OsString], output: Output) -> anyhow::Result<Ended> {
    let program = std::env::current_exe().context("this program's own path cannot be determined")?;
    let succeeds = async |verb: &str, arguments: &[OsString]| {
        let mut command = Command::new(&program);
        command.args(["plugin", verb]).arg(bundle).args(arguments).args(output.is_json().then_some("--json"));
        let status = command.kill_on_drop(true).status().await;
        status.map(|status| status.success()).with_context(|| format!("{} cannot be run", program.display()))
    };
    loop {
        let mut seen = stamps(bundle);
        let has_sources = World::ALL.iter().any(|world| language_of(&bundle.join(world.name())).is_some());
        let is_built = !has_sources || succeeds("build", &[]).await?;
        // A build writes components, pins and a lock file beside the manifest. Those are no reason for another run.
        seen.extend(stamps(bundle).into_iter().filter(|(path, _)| path.parent() == Some(bundle)));
        if is_built {
            succeeds("test", arguments).await?;
        }
        output.notice(&format!("waiting for a change in {}; Ctrl-C ends this", bundle.display()));
        while stamps(bundle) == seen {
            tokio::time::sleep(LOOK_EVERY).await;
        }
        // An editor may save several files, or one in several steps.
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

fn stamps(bundle: &Path) -> Stamps {
    let imported = World::ALL.into_iter().filter_map(|part| inputs(bundle, part)).flatten();
    files(bundle).into_iter().chain(imported).map(|path| (path.clone(), modified(&path))).collect()
}
