//! What a person reads before signing a bundle: how it differs from the active one.
//!
//! The bundle's own list of signed files is never the basis of that comparison. Whoever has edited the bundle can also
//! have edited the list, and so could hide a change. Nor is the database, which has only digests of queries and templates.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use serde::Serialize;
use waybill_bundle::signatures::{self, SignaturePolicy, Signed};
use waybill_bundle::{BundleFault, Outline, files};
use waybill_plugin::{Destination, ExaminedBundle, PluginError};
use waybill_rules::job::facts::Sha256;

use crate::plan::lines::{self, Line};

/// A bundle and the bytes that it was read from, so that a person is shown and signs the same files.
pub struct BundleCopy {
    directory: PathBuf,
    examined: ExaminedBundle,
    reads: files::Reads,
    files: BTreeMap<String, Vec<u8>>,
    faults: Vec<String>,
}

#[derive(Debug, Serialize)]
pub struct Change {
    pub file: String,
    /// Each line begins with `- ` if it is removed, and with `+ ` if it is added.
    pub lines: Vec<String>,
    /// The same lines in their context. Before them, a line that begins with `@ ` has their number and destination.
    pub diff: Vec<String>,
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

    pub fn warnings(&self) -> Vec<String> {
        signatures::unsigned_url_files(&self.directory, self.examined.destinations.iter().map(Destination::version))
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

impl Change {
    fn of(file: &str, before: Option<&[u8]>, after: Option<&[u8]>) -> Self {
        let [old, new] = [before, after].map(|bytes| bytes.map(lines_of).unwrap_or_default());
        let [old_parts, new_parts] = [&old, &new].map(|lines| Outline::of(&lines.join("\n")));
        let place = |line| match line {
            Line::Removed(number, _) => (number, old_parts.part_at(number)),
            Line::Added(number, _) | Line::Same(number, _) => (number, new_parts.part_at(number)),
        };
        let (mut changed, mut diff) = (Vec::new(), Vec::new());
        for hunk in lines::hunks(&old, &new) {
            // The context before a change stands under that change's heading, so it must not show another destination.
            let first = hunk.iter().find(|line| line.is_changed()).map(|line| place(*line).1);
            let mut named = None;
            for line in hunk.iter().copied().skip_while(|line| !line.is_changed() && Some(place(*line).1) != first) {
                let (number, part) = place(line);
                if named.replace(part) != Some(part) {
                    diff.push(format!("@ line {number}{}", part.map(|part| format!(", {part}")).unwrap_or_default()));
                }
                diff.push(line.marked());
                changed.extend(line.is_changed().then(|| line.marked()));
            }
        }
        if diff.is_empty() {
            diff.push(
                match (before, after) {
                    (None, _) => "@ added, and empty",
                    (_, None) => "@ removed; it was empty",
                    _ => "@ only its encoding or its line ends have changed",
                }
                .to_owned(),
            );
        }
        Self { file: file.to_owned(), lines: changed, diff }
    }
}

fn lines_of(bytes: &[u8]) -> Vec<String> {
    match waybill_rules::text::decode(bytes.to_vec()) {
        Ok(text) => text.lines().map(str::to_owned).collect(),
        Err(_) => vec![format!("(a binary file with the SHA-256 {})", signatures::digest_of(bytes))],
    }
}
