//! Detects changes in the partners directory by the content of its files.
//!
//! A bundle consists of its `.toml` and `.wasm` files, its destinations' files, the files that those name, and its
//! signatures. Keys and passwords are never read here. A file's digest is reused while its metadata is unchanged, but only
//! after two reads have agreed: a write within one clock tick of the first read does not change the metadata.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use sha2::Digest as _;
use waybill_rules::job::facts::Sha256;

use crate::error::PluginError;
use waybill_bundle::files::{self, ReadError};
use waybill_bundle::signatures::{self, SignaturePolicy};

/// Each bundle's directory with a digest of its files' names and contents.
pub type BundleDigests = BTreeMap<PathBuf, Sha256>;

/// Scans a partners directory repeatedly, and remembers the digests of unchanged files.
#[derive(Debug, Default)]
pub struct Scanner {
    read: HashMap<PathBuf, Read>,
    /// It counts as a file of every bundle, so that an edit of it has them all verified again.
    allowed_signers: Option<PathBuf>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Stamp {
    device: u64,
    inode: u64,
    length: u64,
    modified: (i64, i64),
    changed: (i64, i64),
}

#[derive(Debug)]
struct Read {
    stamp: Stamp,
    digest: Sha256,
    /// Two reads with the same file metadata gave the same digest.
    confirmed: bool,
    /// For a manifest, its `[files]` and shared components. For destinations, their calendars.
    names: Vec<String>,
}

impl Scanner {
    #[doc(hidden)]
    pub fn watch_signers(&mut self, policy: Option<&SignaturePolicy>) {
        self.allowed_signers = policy.map(|policy| policy.allowed_signers.clone());
    }

    /// A scanner that watches the same files, and remembers none of them.
    #[doc(hidden)]
    #[must_use]
    pub fn emptied(&self) -> Self {
        Self { read: HashMap::new(), allowed_signers: self.allowed_signers.clone() }
    }

    /// Returns the current digest of each bundle. It blocks to read files.
    pub fn scan(&mut self, partners_dir: &Path) -> Result<BundleDigests, PluginError> {
        let mut contents = BundleDigests::new();
        let mut present = HashSet::new();
        for directory in bundle_directories(partners_dir)? {
            let (digest, files) = self.digest_of(&directory);
            present.extend(files);
            contents.insert(directory, digest);
        }
        self.read.retain(|file, _| present.contains(file));
        Ok(contents)
    }

    /// Returns the digest of one bundle, and its files.
    /// Read errors are hashed too, so the digest changes when a file becomes readable.
    pub fn digest_of(&mut self, directory: &Path) -> (Sha256, Vec<PathBuf>) {
        let mut whole = sha2::Sha256::new();
        let mut add = |text: &[u8]| {
            whole.update((text.len() as u64).to_be_bytes());
            whole.update(text);
        };
        let mut files = match files_of(directory) {
            Ok(files) => files,
            Err(error) => {
                add(error.to_string().as_bytes());
                Vec::new()
            }
        };
        match waybill_bundle::destination_files(directory) {
            Ok(names) => files.extend(names.iter().map(|name| directory.join(name))),
            Err(error) => add(error.to_string().as_bytes()),
        }
        if let Some(allowed_signers) = &self.allowed_signers {
            let names = signatures::signature_files(directory).unwrap_or_default();
            files.extend(names.iter().map(|name| directory.join(name)));
            files.extend([directory.join(signatures::LIST_FILE), allowed_signers.clone()]);
        }
        let mut index = 0;
        while let Some(file) = &files.get(index).cloned() {
            index += 1;
            add(file.as_os_str().as_encoded_bytes());
            match self.digest_of_file(file) {
                Ok(digest) => add(&digest.0),
                Err(error) => add(error.to_string().as_bytes()),
            }
            files.extend(self.read.get(file).iter().flat_map(|read| &read.names).map(|name| directory.join(name)));
        }
        (Sha256(whole.finalize().into()), files)
    }

    fn digest_of_file(&mut self, file: &Path) -> Result<Sha256, ReadError> {
        let metadata = std::fs::metadata(file)?;
        let stamp = Stamp {
            device: metadata.dev(),
            inode: metadata.ino(),
            length: metadata.len(),
            modified: (metadata.mtime(), metadata.mtime_nsec()),
            changed: (metadata.ctime(), metadata.ctime_nsec()),
        };
        let before = self.read.get(file).filter(|read| read.stamp == stamp);
        if let Some(Read { digest, confirmed: true, .. }) = before {
            return Ok(*digest);
        }
        let bytes = files::read(file, files::limit(file))?;
        let digest = Sha256(sha2::Sha256::digest(&bytes).into());
        let text = || waybill_rules::text::decode(&bytes).unwrap_or_default();
        let names = match file.file_name().and_then(|name| name.to_str()) {
            Some(waybill_bundle::MANIFEST_FILE) => {
                let text = text();
                [waybill_bundle::option_file_names(&text), waybill_bundle::shared_component_files(&text)].concat()
            }
            _ if file.extension().is_some_and(|ending| ending.eq_ignore_ascii_case("toml")) => {
                waybill_bundle::calendar_file_names(&text())
            }
            _ => Vec::new(),
        };
        let confirmed = before.is_some_and(|before| before.digest == digest);
        self.read.insert(file.to_owned(), Read { stamp, digest, confirmed, names });
        Ok(digest)
    }
}

/// The id and name of the tenant of each destination in a partners directory.
pub fn declared_tenants(partners_dir: &Path) -> Result<Vec<(uuid::Uuid, Option<String>)>, PluginError> {
    Ok(bundle_directories(partners_dir)?.iter().flat_map(|bundle| waybill_bundle::declared_tenants(bundle)).collect())
}

/// Hidden entries, plain files and the folder of shared components are not bundles.
pub(crate) fn bundle_directories(partners_dir: &Path) -> Result<Vec<PathBuf>, PluginError> {
    let failed = |source| PluginError::Partners { directory: partners_dir.to_owned(), source };
    let mut directories = Vec::new();
    for entry in std::fs::read_dir(partners_dir).map_err(failed)? {
        let path = entry.map_err(failed)?.path();
        if path.is_dir() && !is_hidden(&path) && !waybill_bundle::is_components_folder(&path) {
            directories.push(path);
        }
    }
    directories.sort();
    Ok(directories)
}

fn files_of(directory: &Path) -> std::io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(directory)? {
        let path = entry?.path();
        let part = path.extension().is_some_and(|extension| extension == "toml" || extension == "wasm");
        if part && !is_hidden(&path) {
            files.push(path);
        }
    }
    files.sort();
    Ok(files)
}

fn is_hidden(path: &Path) -> bool {
    path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"."))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plg_02_a_pipe_or_a_device_in_a_bundle_does_not_block_the_scanner() {
        let directory = tempfile::tempdir().unwrap();
        let bundle = directory.path().join("acme");
        std::fs::create_dir(&bundle).unwrap();
        let made = std::process::Command::new("mkfifo").arg(bundle.join("partner.toml")).status().unwrap();
        assert!(made.success());
        std::os::unix::fs::symlink("/dev/zero", bundle.join("builder.wasm")).unwrap();
        let mut scanner = Scanner::default();
        let odd = scanner.scan(directory.path()).unwrap();
        assert_eq!(scanner.scan(directory.path()).unwrap(), odd);
        std::fs::remove_file(bundle.join("builder.wasm")).unwrap();
        std::fs::write(bundle.join("builder.wasm"), "a file").unwrap();
        assert_ne!(scanner.scan(directory.path()).unwrap(), odd, "what cannot be read is content too");
    }

    #[test]
    fn plg_01_content_counts_and_not_the_time_of_a_write() {
        let directory = tempfile::tempdir().unwrap();
        let bundle = directory.path().join("acme");
        std::fs::create_dir(&bundle).unwrap();
        std::fs::create_dir(directory.path().join(".acme.new")).unwrap();
        let manifest = bundle.join("partner.toml");
        std::fs::write(&manifest, "one").unwrap();
        let mut scanner = Scanner::default();
        let mut scan = || scanner.scan(directory.path()).unwrap();
        let first = scan();
        assert_eq!(first.keys().collect::<Vec<_>>(), [&bundle]);
        assert_eq!(scan(), first);
        // Rewriting the same text, adding a secret and adding an editor's swap file do not change the digest.
        std::fs::write(&manifest, "one").unwrap();
        std::fs::write(bundle.join("password"), "hunter2").unwrap();
        std::fs::write(bundle.join(".partner.toml.swp"), "tw").unwrap();
        assert_eq!(scan(), first);
        // This write changes neither the length, the inode nor the modification time.
        let stamp = std::fs::metadata(&manifest).unwrap().modified().unwrap();
        let file = std::fs::OpenOptions::new().write(true).open(&manifest).unwrap();
        std::io::Write::write_all(&mut &file, b"two").unwrap();
        file.set_modified(stamp).unwrap();
        let second = scan();
        assert_ne!(second, first);
        std::fs::rename(&manifest, bundle.join("other.toml")).unwrap();
        assert_ne!(scan(), second, "names count");
        std::fs::remove_dir_all(&bundle).unwrap();
        assert!(scan().is_empty());
    }
}
