//! A directory of this machine as the partner's place. The tests check its contents.

mod delivered;
mod interrupted;
mod session;

use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use tempfile::TempDir;
use waybill_rules::job::evidence::PublishForm;

use super::behaviours::keeps_every_promise;
use super::place::{Before, Fresh, Place, names, read};

/// A directory of the test's own.
pub struct Directory {
    pub path: PathBuf,
    _around: TempDir,
}

impl Directory {
    pub fn file(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }
}

impl Place for Directory {
    fn lines(&self) -> String {
        format!("path = '{}'", self.path.display())
    }

    fn names(&self) -> anyhow::Result<Vec<String>> {
        names(&self.path)
    }

    fn read(&self, name: &str) -> anyhow::Result<Option<Vec<u8>>> {
        read(&self.file(name))
    }

    fn write(&self, name: &str, content: &[u8]) -> anyhow::Result<()> {
        Ok(std::fs::write(self.file(name), content)?)
    }
}

impl Fresh for Directory {
    const FORM: PublishForm = PublishForm::LocalRename;

    async fn fresh() -> anyhow::Result<Self> {
        let around = tempfile::tempdir()?;
        let path = around.path().join("outbox");
        std::fs::create_dir(&path)?;
        Ok(Self { path, _around: around })
    }

    /// The path is canonical and in lower case, because all paths to a directory are one place, and names are compared
    /// without case.
    fn on_record(&self) -> anyhow::Result<(String, String)> {
        Ok(("file://".to_owned(), std::fs::canonicalize(&self.path)?.to_string_lossy().to_lowercase()))
    }
}

/// A host that delivers to a directory.
type Outbox = Before<Directory>;

pub fn mode(path: &Path) -> anyhow::Result<u32> {
    Ok(std::fs::metadata(path)?.permissions().mode() & 0o777)
}

#[tokio::test]
async fn a_directory_keeps_every_promise() -> anyhow::Result<()> {
    keeps_every_promise(&Directory::fresh().await?).await
}
