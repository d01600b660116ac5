//! Keeps compiled components in a private directory between starts.
//!
//! Compiled code is trusted: wasmtime would run an artefact with a flipped byte. So only this process's user can access
//! the directory, every file carries the artefact's digest, and exactly the hashed bytes are loaded. After any mismatch
//! the component is compiled again. Files are written under a temporary name and then renamed. The key is the digest of
//! the component's bytes, never a name that an author supplies.
//!
//! Each component has a file lock, so a second host reuses what the first one compiled, and a small component does not
//! wait for a large one. After compiling, a process deletes half-written files and artefacts that were unused for a
//! month, unless another process still compiles.

use std::collections::HashSet;
use std::fs::{File, TryLockError};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::io::Write as _;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, SystemTime};

use rustix::fs::{Timespec, Timestamps, UTIME_NOW};
use wasmtime::Engine;
use wasmtime::component::Component;
use waybill_rules::job::facts::Sha256;
use waybill_spool::FileHasher;

use crate::error::PluginError;

const DIGEST_BYTES: usize = 32;
/// How long an unused artefact is kept.
const UNUSED: Duration = Duration::from_hours(30 * 24);
/// The same for the baseline compiler, whose artefacts are large and outdated by the next edit.
const UNUSED_BASELINE: Duration = Duration::from_hours(1);
/// The file that is shared while compiling, and locked exclusively while cleaning up. It is also the extension of each
/// component's own lock.
const LOCK: &str = "lock";
const COMPILED: &str = "compiled";
const TEMPORARY: &str = "temporary";

#[derive(Debug)]
pub(crate) struct Cache {
    directory: PathBuf,
    kept_for: Duration,
    /// The artefacts that this process has used, which it never deletes.
    used: Mutex<HashSet<PathBuf>>,
}

impl Cache {
    /// Opens the directory, creates it with mode 0700 where it is missing, and refuses one that others can reach.
    pub(crate) fn open(directory: &Path) -> Result<Self, PluginError> {
        let failed = |source| PluginError::Cache { directory: directory.to_owned(), source };
        std::fs::DirBuilder::new().recursive(true).mode(0o700).create(directory).map_err(failed)?;
        let metadata = std::fs::metadata(directory).map_err(failed)?;
        let mode = metadata.mode() & 0o777;
        if mode & 0o077 != 0 || metadata.uid() != rustix::process::geteuid().as_raw() {
            return Err(PluginError::CacheOpen { directory: directory.to_owned(), mode, owner: metadata.uid() });
        }
        Ok(Self { directory: directory.to_owned(), kept_for: UNUSED, used: Mutex::default() })
    }

    /// Opens the baseline compiler's cache, in a folder that no host reads.
    pub(crate) fn for_baseline(&self) -> Result<Self, PluginError> {
        Ok(Self { kept_for: UNUSED_BASELINE, ..Self::open(&self.directory.join("baseline"))? })
    }

    pub(crate) fn find(&self, engine: &Engine, digest: Sha256) -> Option<Component> {
        let path = self.path(engine, digest);
        let compiled = load(engine, &path)?;
        self.mark_used(path);
        Some(compiled)
    }

    /// Compiles and caches a component, unless another process has done so in the meantime.
    pub(crate) fn compile(
        &self,
        engine: &Engine,
        digest: Sha256,
        compile: impl FnOnce() -> wasmtime::Result<Component>,
    ) -> wasmtime::Result<Component> {
        let path = self.path(engine, digest);
        let locks = self.lock(&path);
        if let Some(compiled) = self.find(engine, digest) {
            return Ok(compiled);
        }
        let compiled = compile()?;
        if let Err(error) = self.store(&path, &compiled) {
            // The plugin still works; only the next start is slower.
            tracing::warn!(path = %path.display(), error = %error, "a compiled component could not be cached");
        }
        self.mark_used(path);
        drop(locks);
        if let Err(error) = self.remove_unused() {
            tracing::warn!(directory = %self.directory.display(), %error, "the cache of compiled components could not be cleaned up");
        }
        Ok(compiled)
    }

    /// Waits until no other process compiles this artefact. If locking fails, the only cost is duplicate work.
    fn lock(&self, artefact: &Path) -> Option<[File; 2]> {
        let lock = || {
            let shared = File::create(self.directory.join(LOCK))?;
            shared.lock_shared()?;
            let own = File::create(artefact.with_extension(LOCK))?;
            own.lock().map(|()| [own, shared])
        };
        let warn = |error: &std::io::Error| {
            tracing::warn!(directory = %self.directory.display(), %error, "compiling without a lock");
        };
        lock().inspect_err(warn).ok()
    }

    /// Sets the file's modification time, which records its last use.
    fn mark_used(&self, path: PathBuf) {
        if let Err(error) = File::open(&path).and_then(|file| touch(&file)) {
            tracing::debug!(path = %path.display(), %error, "the use of a cached component could not be recorded");
        }
        self.used.lock().unwrap_or_else(PoisonError::into_inner).insert(path);
    }

    /// Deletes unused artefacts, temporary files and locks. Writers share the directory's lock, so all those are leftovers.
    fn remove_unused(&self) -> std::io::Result<()> {
        let lock = File::create(self.directory.join(LOCK))?;
        match lock.try_lock() {
            Ok(()) => touch(&lock)?,
            Err(TryLockError::WouldBlock) => return Ok(()),
            Err(TryLockError::Error(error)) => return Err(error),
        }
        // The file system's clock is used, because it also set the times of the other files.
        let now = lock.metadata()?.modified()?;
        let used = self.used.lock().unwrap_or_else(PoisonError::into_inner).clone();
        for entry in std::fs::read_dir(&self.directory)? {
            let path = entry?.path();
            let ends = |extension: &str| path.extension().is_some_and(|found| found == extension);
            let is_old = ends(COMPILED) && !used.contains(&path) && unused_for(&path, now)? > self.kept_for;
            if ends(TEMPORARY) || ends(LOCK) || is_old {
                std::fs::remove_file(&path)?;
            }
        }
        Ok(())
    }

    fn path(&self, engine: &Engine, digest: Sha256) -> PathBuf {
        let mut hasher = DefaultHasher::new();
        engine.precompile_compatibility_hash().hash(&mut hasher);
        self.directory.join(format!("{digest}-{:016x}.{COMPILED}", hasher.finish()))
    }

    fn store(&self, path: &Path, compiled: &Component) -> Result<(), Box<dyn std::error::Error>> {
        let artefact = compiled.serialize()?;
        // Created with mode 0600.
        let mut file = tempfile::Builder::new().suffix(&format!(".{TEMPORARY}")).tempfile_in(&self.directory)?;
        file.write_all(&FileHasher::digest(&artefact).0)?;
        file.write_all(&artefact)?;
        file.as_file().sync_all()?;
        file.persist(path)?;
        Ok(())
    }
}

fn touch(file: &File) -> std::io::Result<()> {
    let now = Timespec { tv_sec: 0, tv_nsec: UTIME_NOW };
    Ok(rustix::fs::futimens(file, &Timestamps { last_access: now, last_modification: now })?)
}

fn unused_for(path: &Path, now: SystemTime) -> std::io::Result<Duration> {
    let used = std::fs::metadata(path)?.modified()?;
    Ok(now.duration_since(used).unwrap_or_default())
}

/// Loads the artefact if its file exists and matches its digest.
fn load(engine: &Engine, path: &Path) -> Option<Component> {
    let bytes = std::fs::read(path).ok()?;
    let (digest, artefact) = bytes.split_at_checked(DIGEST_BYTES)?;
    if FileHasher::digest(artefact).0[..] != *digest {
        tracing::warn!(path = %path.display(), "a compiled component was changed on disk; compiling it again");
        return None;
    }
    match deserialize(engine, artefact) {
        Ok(compiled) => Some(compiled),
        Err(error) => {
            tracing::debug!(path = %path.display(), error = %error, "a compiled component does not match this engine; compiling it again");
            None
        }
    }
}

#[expect(
    unsafe_code,
    reason = "the bytes were written by this module into a directory that only this user can reach, and their digest was just checked"
)]
fn deserialize(engine: &Engine, artefact: &[u8]) -> wasmtime::Result<Component> {
    // SAFETY: `deserialize` demands bytes that `serialize` made; see the reason above. The bytes are copied, not mapped.
    unsafe { Component::deserialize(engine, artefact) }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    /// The smallest component.
    const EMPTY: &[u8] = b"\0asm\x0d\0\x01\0";

    fn one_file(directory: &Path) -> PathBuf {
        let files = std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
        let files: Vec<PathBuf> = files.filter(|path| path.file_name().unwrap() != LOCK).collect();
        let [only] = files.as_slice() else { panic!("{files:?}") };
        only.clone()
    }

    fn compile(cache: &Cache, engine: &Engine, digest: Sha256) {
        if cache.find(engine, digest).is_none() {
            cache.compile(engine, digest, || Component::from_binary(engine, EMPTY)).unwrap();
        }
    }

    #[test]
    fn plg_01_what_nobody_used_for_a_month_and_what_a_killed_process_left_is_removed() {
        let directory = tempfile::tempdir().unwrap();
        let engine = crate::sandbox::engine::start().unwrap();
        let (old, recent, served) = (Sha256([1; 32]), Sha256([2; 32]), Sha256([3; 32]));
        let earlier = Cache::open(&directory.path().join("cache")).unwrap();
        for digest in [old, recent, served] {
            compile(&earlier, &engine, digest);
        }
        let cache = Cache::open(&directory.path().join("cache")).unwrap();
        let age = |digest, days: u64| {
            let path = cache.path(&engine, digest);
            let file = File::options().write(true).open(&path).unwrap();
            let used = file.metadata().unwrap().modified().unwrap();
            file.set_modified(used - Duration::from_hours(24 * days)).unwrap();
            path
        };
        assert!(cache.find(&engine, served).is_some());
        let (old, recent, served) = (age(old, 31), age(recent, 29), age(served, 31));
        let (left, foreign) = (cache.directory.join(".x.temporary"), cache.directory.join("README"));
        std::fs::write(&left, "half").unwrap();
        std::fs::write(&foreign, "a person's").unwrap();
        compile(&cache, &engine, Sha256([4; 32]));
        let is = |path: &PathBuf| path.exists();
        assert_eq!([&old, &left, &recent, &served, &foreign].map(is), [false, false, true, true, true]);
    }

    #[test]
    fn plg_01_a_use_is_noted_and_another_process_that_compiles_is_waited_for() {
        let directory = tempfile::tempdir().unwrap();
        let cache = Cache::open(&directory.path().join("cache")).unwrap();
        let engine = crate::sandbox::engine::start().unwrap();
        let digest = Sha256([7; 32]);
        compile(&cache, &engine, digest);
        let path = one_file(&cache.directory);
        let long_ago = SystemTime::UNIX_EPOCH;
        File::options().write(true).open(&path).unwrap().set_modified(long_ago).unwrap();
        assert!(cache.find(&engine, digest).is_some());
        assert_ne!(std::fs::metadata(&path).unwrap().modified().unwrap(), long_ago);
        // A component that was cached during the wait for the lock is not compiled again.
        cache.compile(&engine, digest, || panic!("it was compiled twice")).unwrap();
    }

    #[test]
    fn a_component_does_not_wait_for_another_and_leaves_its_files_alone() {
        let directory = tempfile::tempdir().unwrap();
        let cache = Cache::open(&directory.path().join("cache")).unwrap();
        let engine = crate::sandbox::engine::start().unwrap();
        let half_written = cache.directory.join(".x.temporary");
        let slow = || {
            std::fs::write(&half_written, "half").unwrap();
            compile(&cache, &engine, Sha256([2; 32]));
            assert!(half_written.exists());
            Component::from_binary(&engine, EMPTY)
        };
        cache.compile(&engine, Sha256([1; 32]), slow).unwrap();
        assert_eq!(std::fs::read_dir(&cache.directory).unwrap().count(), 3, "two artefacts and the lock");
    }

    #[test]
    fn a_flipped_byte_is_compiled_again_and_never_loaded() {
        let directory = tempfile::tempdir().unwrap();
        let cache = Cache::open(&directory.path().join("cache")).unwrap();
        let engine = crate::sandbox::engine::start().unwrap();
        let digest = Sha256([7; 32]);
        compile(&cache, &engine, digest);
        let path = one_file(&cache.directory);
        let good = std::fs::read(&path).unwrap();
        assert!(load(&engine, &path).is_some());
        for at in [0, DIGEST_BYTES, good.len() / 2, good.len() - 1] {
            let mut bad = good.clone();
            bad[at] ^= 1;
            std::fs::write(&path, &bad).unwrap();
            assert!(load(&engine, &path).is_none(), "byte {at}");
            compile(&cache, &engine, digest);
            assert_eq!(std::fs::read(&path).unwrap(), good, "byte {at} was mended");
        }
        std::fs::write(&path, &good[..10]).unwrap();
        assert!(load(&engine, &path).is_none());
    }

    #[test]
    fn the_directory_is_private_or_refused() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("cache");
        Cache::open(&path).unwrap();
        assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o700);
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o750)).unwrap();
        let error = Cache::open(&path).unwrap_err();
        assert!(error.to_string().contains("chmod 700"), "{error}");
    }
}
