//! The file of `--junit`. It is opened before anything is tested, so that a wrong path is reported at once and an old
//! report is never mistaken for the new one.

use std::fs::File;
use std::io::Write as _;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use waybill_rehearsal::{Report, untested_junit};

/// The open file, or `None` without `--junit`.
pub(super) struct Junit(Option<(File, PathBuf)>);

impl Junit {
    pub fn open(path: Option<PathBuf>) -> anyhow::Result<Self> {
        let Some(path) = path else { return Ok(Self(None)) };
        let file = File::create(&path).with_context(|| cannot(&path))?;
        Ok(Self(Some((file, path))))
    }

    pub fn tested(self, report: &Report) -> anyhow::Result<()> {
        self.write(|| Ok(report.to_junit()?))
    }

    /// Writes a report with a single test that failed for this reason.
    pub fn untested(self, bundle: &Path, why: &str) -> anyhow::Result<()> {
        self.write(|| Ok(untested_junit(&bundle.display().to_string(), why)?))
    }

    fn write(self, text: impl FnOnce() -> anyhow::Result<String>) -> anyhow::Result<()> {
        let Some((mut file, path)) = self.0 else { return Ok(()) };
        file.write_all(text()?.as_bytes()).with_context(|| cannot(&path))
    }
}

fn cannot(path: &Path) -> String {
    format!("the JUnit report cannot be written to {}", path.display())
}
