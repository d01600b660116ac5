//! What a person reads before signing a bundle: how it differs from the active one.
//!
//! The bundle's own list of signed files is never the basis of that comparison. Whoever has edited the bundle can also
//! have edited the list, and so could hide a change. Nor is the database, which has only digests of queries and templates.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use waybill_bundle::signatures::{self, SignaturePolicy, Signed};
use waybill_bundle::{BundleFault, files};
use waybill_plugin::{Destination, ExaminedBundle, PluginError};
use waybill_rules::job::facts::Sha256;

use super::change::Change;

/// A bundle and the bytes that it was read from, so that a person is shown and signs the same files.
pub struct BundleCopy {
    directory: PathBuf,
    examined: ExaminedBundle,
    reads: files::Reads,
    files: BTreeMap<String, Vec<u8>>,
    faults: Vec<String>,
}

impl BundleCopy {
    /// It blocks to read files.
    pub fn read(directory: &Path) -> Result<Self, PluginError> {
        let (examined, reads) = files::recording(|| waybill_plugin::examine(directory, true));
        let examined = examined?;
        let mut faults: Vec<_> = examined.problems.iter().map(ToString::to_string).collect();
        faults.extend(examined.refused.iter().map(ToString::to_string));
        faults.extend(
            signatures::check_trust_files(directory, examined.destinations.iter().map(Destination::version)).err(),
        );
        let mut files = BTreeMap::new();
        for (name, bytes) in signatures::covered(directory, &reads) {
            if name.contains(char::is_control) {
                faults.push(format!("the name {name:?} has a control character; rename the file"));
            }
            if files.insert(name.clone(), bytes.to_vec()).is_some_and(|earlier| earlier != bytes) {
                faults.push(format!("{name} changed while it was read; try again"));
            }
        }
        Ok(Self { directory: directory.to_owned(), examined, reads, files, faults })
    }

    /// Why hosts would refuse it, however many people signed it.
    pub fn faults(&self) -> &[String] {
        &self.faults
    }

    pub fn partner(&self) -> Option<&str> {
        self.examined.manifest.as_ref().map(|manifest| manifest.partner.as_str())
    }

    pub fn digests(&self) -> BTreeMap<String, Sha256> {
        self.files.iter().map(|(name, bytes)| (name.clone(), signatures::digest_of(bytes))).collect()
    }

    /// Without a copy of the active bundle, every file is shown whole.
    pub fn changes(&self, active: Option<&Self>) -> Vec<Change> {
        let nothing = BTreeMap::new();
        let before = active.map_or(&nothing, |active| &active.files);
        let names: BTreeSet<_> = before.keys().chain(self.files.keys()).collect();
        let change = |name: &String| {
            let [before, after] = [before, &self.files].map(|files| files.get(name).map(Vec::as_slice));
            (before.map(signatures::digest_of) != after.map(signatures::digest_of))
                .then(|| Change::of(name, before, after))
        };
        names.into_iter().filter_map(change).collect()
    }

    /// Verifies its signatures as a host would, except that it cannot know of a newer copy.
    pub fn verify(&self, policy: &SignaturePolicy, now: time::OffsetDateTime) -> Result<Signed, BundleFault> {
        let versions = self.examined.destinations.iter().map(Destination::version);
        policy.verify(&self.directory, &self.reads, versions, now)
    }
}
