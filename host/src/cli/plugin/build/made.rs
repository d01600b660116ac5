//! What a part's component was made from: one whose sources did not change is not built again. No two builds of Python are the
//! same, and a host compiles whatever it has not seen. Of Rust cargo knows it by itself.
//!
//! Beside the tools stands, by the digest of the sources, that of the component. The sources are all that lies in directories of
//! the bundle, lock files and plugin interface included, but for the other part's and the tests.

use std::path::{Path, PathBuf};
use std::time::SystemTime;

use sha2::Digest as _;
use waybill_bundle::Part;
use waybill_rules::job::facts::Sha256;

use crate::cli::plugin::sources::{files, modified};

pub(super) struct Made {
    kept: PathBuf,
    /// When a source was changed last.
    newest: Option<SystemTime>,
}

impl Made {
    /// `options` are the compiler's. `None` where the sources cannot be read: the build says what is wrong with them.
    pub fn of(tools: &Path, bundle: &Path, part: Part, options: &[&str]) -> Option<Self> {
        let apart = Part::ALL.into_iter().filter(|other| *other != part).map(Part::name).chain(["tests"]);
        let apart: Vec<PathBuf> = apart.map(|name| bundle.join(name)).collect();
        let mut sources = files(bundle);
        sources.retain(|path| path.parent() != Some(bundle) && !apart.iter().any(|apart| path.starts_with(apart)));
        sources.sort();
        let newest = sources.iter().filter_map(|path| modified(path)).max();
        let mut digest = sha2::Sha256::new();
        digest.update(part.name());
        digest.update(options.join(" "));
        for path in sources {
            let of_file = sha2::Sha256::digest(std::fs::read(&path).ok()?);
            digest.update(path.strip_prefix(bundle).ok()?.as_os_str().as_encoded_bytes());
            digest.update([0]);
            digest.update(of_file);
        }
        Some(Self { kept: tools.join("made").join(Sha256(digest.finalize().into()).to_string()), newest })
    }

    /// The component's length and digest, if it is what these sources made. It is as new as they are then, or seems outdated.
    pub fn is_there(&self, component: &Path) -> Option<(usize, Sha256)> {
        let made = std::fs::read_to_string(&self.kept).ok()?;
        let bytes = std::fs::read(component).ok()?;
        let sha256 = Sha256(sha2::Sha256::digest(&bytes).into());
        if made != sha256.to_string() {
            return None;
        }
        if self.newest > modified(component) {
            std::fs::File::options().write(true).open(component).ok()?.set_modified(self.newest?).ok()?;
        }
        Some((bytes.len(), sha256))
    }

    /// Where this is not kept the part is built again next time, and that is all.
    pub fn keep(&self, component: Sha256) {
        let kept = self.kept.parent().map_or(Ok(()), std::fs::create_dir_all);
        if let Err(error) = kept.and_then(|()| std::fs::write(&self.kept, component.to_string())) {
            tracing::debug!(%error, path = %self.kept.display(), "what was built is not remembered");
        }
    }
}
