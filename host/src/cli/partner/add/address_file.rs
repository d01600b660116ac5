//! The private file for a database address that has a password.
//!
//! It decides whose rows are sent, and signatures cannot cover it. So it is kept in the data directory, out of the reach of
//! whoever can edit a bundle.

use std::io::Write as _;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;

use anyhow::Context as _;
use tempfile::NamedTempFile;

/// Dropping it removes the file, unless it is kept.
pub(super) struct AddressFile(NamedTempFile);

impl AddressFile {
    /// The name has a random part, because an earlier bundle of the same name may still use its own file.
    pub fn write(data: &Path, destination: &str, address: &str) -> anyhow::Result<Self> {
        let folder = std::path::absolute(data)?.join("secrets");
        let write = || {
            std::fs::create_dir_all(data)?;
            std::fs::DirBuilder::new().recursive(true).mode(0o700).create(&folder)?;
            let mut file = tempfile::Builder::new()
                .prefix(&format!("{destination}-"))
                .suffix(".database-url")
                .tempfile_in(&folder)?;
            file.write_all(address.as_bytes())?;
            std::io::Result::Ok(Self(file))
        };
        write().with_context(|| {
            format!(
                "{} cannot be written; run this command under the account that runs Waybill, or \
                 give the address with --from-file or --from-env",
                folder.display()
            )
        })
    }

    pub fn path(&self) -> &Path {
        self.0.path()
    }

    pub fn keep(&mut self) {
        self.0.disable_cleanup(true);
    }

    /// Its line in the summary of what was added.
    pub fn summary(&self) -> String {
        format!("  database  its address is in {}; every host needs that file", self.path().display())
    }
}
