//! Remembers which sources a component was built from, so that an unchanged plugin is not built again. No two builds of
//! Python are identical, and a host must compile every component that it has not seen. For Rust, cargo does this itself.
//!
//! The tools directory holds a file that is named by the digests of the sources and of the component, so that two copies
//! of a bundle can each keep their own build. The sources are all files in the bundle's directories, except the tests and the
//! other plugins' files. The file contains the digest of what the build has read, which may lie outside the bundle.

use std::path::{Path, PathBuf};
use std::time::SystemTime;

use sha2::Digest as _;
use waybill_bundle::World;
use waybill_rules::job::facts::Sha256;

use crate::cli::plugin::sources::{files, inputs, modified};

pub(super) struct Made {
    kept: PathBuf,
    bundle: PathBuf,
    part: World,
    /// The digest of the last build's inputs, as they were before this build.
    inputs_before: Option<(Vec<PathBuf>, String)>,
    /// When a source was changed last.
    newest: Option<SystemTime>,
}

impl Made {
    /// `options` are the compiler's. Returns `None` if the sources cannot be read; the build then reports why.
    pub fn of(tools: &Path, bundle: &Path, part: World, options: &[&str]) -> Option<Self> {
        let apart = World::ALL.into_iter().filter(|other| *other != part).map(World::name).chain(["tests"]);
        let apart: Vec<PathBuf> = apart.map(|name| bundle.join(name)).collect();
        let mut sources = files(bundle);
        sources.retain(|path| path.parent() != Some(bundle) && !apart.iter().any(|apart| path.starts_with(apart)));
        let imported = inputs(bundle, part);
        let newest = sources.iter().chain(imported.iter().flatten()).filter_map(|path| modified(path)).max();
        let kept = tools.join("made").join(digest_of(bundle, sources, &[part.name(), &options.join(" ")].concat())?);
        let inputs_before = imported.and_then(|paths| Some((paths.clone(), digest_of(bundle, paths, "")?)));
        Some(Self { kept, bundle: bundle.to_owned(), part, inputs_before, newest })
    }

    /// The component's length and digest, if it was built from these sources. Its time is renewed, so that it does not seem
    /// outdated.
    pub fn is_there(&self, component: &Path) -> Option<(usize, Sha256)> {
        let bytes = std::fs::read(component).ok()?;
        let sha256 = Sha256(sha2::Sha256::digest(&bytes).into());
        if std::fs::read_to_string(self.mark(sha256)).ok()? != self.inputs_before.as_ref()?.1 {
            return None;
        }
        if self.newest > modified(component) {
            std::fs::File::options().write(true).open(component).ok()?.set_modified(self.newest?).ok()?;
        }
        Some((bytes.len(), sha256))
    }

    /// Records the component's digest. A failure is ignored, because it only means that the plugin is built again next time.
    pub fn keep(&self, component: Sha256) {
        let Some(read) = inputs(&self.bundle, self.part) else { return };
        // A file that was edited during the build must count as changed the next time.
        let before = self.inputs_before.clone().filter(|(paths, _)| *paths == read).map(|(_, digest)| digest);
        let Some(digest) = before.or_else(|| digest_of(&self.bundle, read, "")) else { return };
        let kept = self.kept.parent().map_or(Ok(()), std::fs::create_dir_all);
        if let Err(error) = kept.and_then(|()| std::fs::write(self.mark(component), digest)) {
            tracing::debug!(%error, path = %self.kept.display(), "the build could not be cached");
        }
    }

    fn mark(&self, component: Sha256) -> PathBuf {
        self.kept.with_extension(component.to_string())
    }
}

fn digest_of(bundle: &Path, mut paths: Vec<PathBuf>, options: &str) -> Option<String> {
    paths.sort();
    let mut digest = sha2::Sha256::new_with_prefix(options);
    for path in paths {
        digest.update(path.strip_prefix(bundle).ok()?.as_os_str().as_encoded_bytes());
        digest.update([0]);
        digest.update(sha2::Sha256::digest(std::fs::read(&path).ok()?));
    }
    Some(Sha256(digest.finalize().into()).to_string())
}
