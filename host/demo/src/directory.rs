//! Where the demo keeps everything: a temporary directory, or one that the user names.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use waybill_embedded::{openssh, postgres};

/// Marks a directory that a demo made, and that the next demo may therefore empty.
const MARKER: &str = ".waybill-demo";

/// The directory of one run.
pub enum DemoDirectory {
    /// Removed at the end.
    Temporary(tempfile::TempDir),
    /// Left as it is at the end, and emptied by the next run.
    Named(PathBuf),
}

impl DemoDirectory {
    pub fn prepare(named: Option<&Path>) -> anyhow::Result<Self> {
        let directory = if let Some(path) = named {
            let resolved = fs::create_dir_all(path).and_then(|()| fs::canonicalize(path));
            Self::Named(resolved.with_context(|| format!("the directory {} cannot be created", path.display()))?)
        } else {
            let temporary = tempfile::Builder::new().prefix("waybill-demo-").tempdir();
            Self::Temporary(temporary.context("no temporary directory could be created")?)
        };
        directory.empty()?;
        fs::write(directory.path().join(MARKER), "").context("the demo's directory cannot be written to")?;
        // When root runs the demo, PostgreSQL runs under another account, which must pass through both directories.
        for path in [directory.path().to_owned(), directory.data()] {
            fs::create_dir_all(&path)
                .and_then(|()| fs::set_permissions(&path, fs::Permissions::from_mode(0o711)))
                .with_context(|| format!("{} cannot be made accessible to the database's account", path.display()))?;
        }
        Ok(directory)
    }

    pub fn path(&self) -> &Path {
        match self {
            Self::Temporary(directory) => directory.path(),
            Self::Named(path) => path,
        }
    }

    /// The hosts' data directory.
    pub fn data(&self) -> PathBuf {
        self.path().join("data")
    }

    pub fn postgres(&self) -> PathBuf {
        self.data().join("postgres")
    }

    pub fn partners(&self) -> PathBuf {
        self.path().join("partners")
    }

    /// Where the partners' servers keep their keys, logs and files.
    pub fn servers(&self) -> PathBuf {
        self.path().join("servers")
    }

    /// Where the checks put their copies of the partners' files.
    pub fn fetched(&self) -> PathBuf {
        self.path().join("fetched")
    }

    /// Removes what an earlier demo has left, and ends its servers if they still run.
    fn empty(&self) -> anyhow::Result<()> {
        let shown = self.path().display();
        let cannot = || format!("the directory {shown} cannot be emptied");
        let entries: Vec<_> = fs::read_dir(self.path()).and_then(Iterator::collect).with_context(cannot)?;
        if entries.is_empty() {
            return Ok(());
        }
        ensure!(
            self.path().join(MARKER).is_file(),
            "the directory {shown} is not empty and not from an earlier demo; choose another one"
        );
        postgres::stop_running(&self.postgres())?;
        for server in fs::read_dir(self.servers()).into_iter().flatten() {
            openssh::end_left_behind(&server.with_context(cannot)?.path())?;
        }
        for path in entries.iter().map(fs::DirEntry::path) {
            if path.is_dir() { fs::remove_dir_all(&path) } else { fs::remove_file(&path) }.with_context(cannot)?;
        }
        Ok(())
    }
}
