//! What an author's commands keep for the next run, in the user's cache directory: compilers, and compiled components.

use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

/// Where compiled components are kept.
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Compiled {
    /// Where compiled components are cached; other users must not have access [default: waybill/compiled in the user's cache
    /// directory].
    #[arg(long, env = "WAYBILL_PLUGIN_CACHE", value_name = "DIR")]
    cache: Option<PathBuf>,
}

impl Compiled {
    /// The directory for compiled components. `None` if this user has no cache directory, or cannot write there.
    pub fn directory(self) -> Option<PathBuf> {
        self.cache.or_else(compiled_directory)
    }
}

/// The default directory for compiled components.
pub(in crate::cli) fn compiled_directory() -> Option<PathBuf> {
    directory("compiled").filter(|directory| can_be_made(directory))
}

/// A directory of this program's in the user's cache directory; `None` where the user has none.
#[expect(clippy::disallowed_methods, reason = "an author's own cache directory is no setting of the host")]
pub(super) fn directory(name: &str) -> Option<PathBuf> {
    let named = |variable: &str| std::env::var_os(variable).filter(|value| !value.is_empty()).map(PathBuf::from);
    let cache = named("XDG_CACHE_HOME").or_else(|| named("HOME").map(|home| home.join(".cache")))?;
    Some(cache.join("waybill").join(name))
}

fn can_be_made(directory: &Path) -> bool {
    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(directory).is_ok()
}
