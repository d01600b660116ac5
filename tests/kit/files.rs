//! The repository's own files, as tests read and regenerate them.

use std::path::{Path, PathBuf};

use anyhow::Context as _;

/// The root of the repository.
pub fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// A shell command that prints the dump of a database that this released version has used.
pub fn released_dump(version: &str) -> String {
    format!("/bin/gzip -dc '{}/tests/released/waybill-{version}.sql.gz'", repository().display())
}

/// Whether `WAYBILL_BLESS` is set, which asks tests to write the generated files that they otherwise compare.
#[expect(clippy::disallowed_methods, reason = "a switch of the tests; the host never reads it")]
pub fn blessing() -> bool {
    std::env::var_os("WAYBILL_BLESS").is_some_and(|value| !value.is_empty())
}

/// Checks that a generated file of the repository has this text, or with `WAYBILL_BLESS` writes it.
#[track_caller]
#[allow(clippy::unwrap_used, reason = "a panic is the failed test")]
pub fn is_current(file: &str, text: &str) {
    let path = repository().join(file);
    if blessing() {
        std::fs::write(&path, text).unwrap();
    }
    let stored = std::fs::read_to_string(path).unwrap();
    let difference = stored.lines().zip(text.lines()).find(|(stored, new)| stored != new);
    assert!(stored == text, "{file} is outdated; run this test with WAYBILL_BLESS=1. First change: {difference:#?}");
}

/// Copies a directory with all that is in it.
pub fn copy(from: &Path, to: &Path) -> anyhow::Result<()> {
    std::fs::create_dir_all(to)?;
    for entry in std::fs::read_dir(from).with_context(|| from.display().to_string())? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy(&entry.path(), &target)?;
        } else {
            std::fs::copy(entry.path(), target)?;
        }
    }
    Ok(())
}
