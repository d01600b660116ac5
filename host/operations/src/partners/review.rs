//! What a person reads before signing a bundle: how it differs from the active one.
//!
//! The bundle's own list of signed files is never the basis of that comparison. Whoever has edited the bundle can also
//! have edited the list, and so could hide a change.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde::Serialize;
use waybill_bundle::{files, signatures};
use waybill_plugin::{Destination, ExaminedBundle, PluginError};
use waybill_rules::job::facts::Sha256;
use waybill_store::in_force::InForce;

use crate::plan::lines::changed_lines;

/// A bundle and the bytes that it was read from, so that a person is shown and signs the same files.
pub struct BundleCopy {
    examined: ExaminedBundle,
    files: BTreeMap<String, Vec<u8>>,
    faults: Vec<String>,
}

/// What a bundle is compared with.
pub enum Baseline {
    Copy(Box<BundleCopy>),
    /// The destinations in the database.
    Database(Vec<InForce>),
    /// Every file is shown whole.
    Nothing,
}

#[derive(Debug, Serialize)]
pub struct Change {
    /// A file or a destination.
    pub subject: String,
    /// Each line begins with `- ` if it is removed, and with `+ ` if it is added.
    pub lines: Vec<String>,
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
        Ok(Self { examined, files, faults })
    }

    /// Why hosts would refuse it, however many people signed it.
    pub fn faults(&self) -> &[String] {
        &self.faults
    }

    pub fn digests(&self) -> BTreeMap<String, Sha256> {
        self.files.iter().map(|(name, bytes)| (name.clone(), signatures::digest_of(bytes))).collect()
    }

    pub fn changes(&self, baseline: &Baseline) -> Vec<Change> {
        let partner = self.examined.manifest.as_ref().map(|manifest| &manifest.partner);
        let mut changes = match baseline {
            Baseline::Copy(copy) => self.of_files(&copy.files),
            Baseline::Database(all) => match all.iter().filter(|one| Some(&one.partner) == partner).collect::<Vec<_>>()
            {
                active if active.is_empty() => self.of_files(&BTreeMap::new()),
                active => self.of_settings(&active),
            },
            Baseline::Nothing => self.of_files(&BTreeMap::new()),
        };
        changes.retain(|change| !change.lines.is_empty());
        changes
    }

    fn of_files(&self, before: &BTreeMap<String, Vec<u8>>) -> Vec<Change> {
        let names: BTreeSet<_> = before.keys().chain(self.files.keys()).collect();
        let change = |name: &String| {
            let [before, after] = [before, &self.files].map(|files| files.get(name).map(|bytes| lines_of(bytes)));
            let lines = changed_lines(&before.unwrap_or_default(), &after.unwrap_or_default());
            Change { subject: name.clone(), lines }
        };
        names.into_iter().map(change).collect()
    }

    fn of_settings(&self, active: &[&InForce]) -> Vec<Change> {
        let (here, nothing) = (&self.examined.destinations, BTreeMap::new());
        let changed = here.iter().map(|one| {
            let before = active.iter().find(|known| known.id == one.id).map_or(&nothing, |known| &known.description.0);
            let after = &one.version().description;
            let keys: BTreeSet<_> = before.keys().chain(after.keys()).collect();
            let lines = keys.into_iter().filter(|key| before.get(*key) != after.get(*key)).flat_map(|key| {
                let new = after.get(key).map(|stored| self.free_text(one, key).unwrap_or(stored));
                let lines = new.into_iter().flat_map(|text| text.trim().lines()).map(|line| format!("+ {key}: {line}"));
                before.get(key).map(|old| format!("- {key}: {old}")).into_iter().chain(lines).collect::<Vec<_>>()
            });
            Change { subject: format!("destination {}", one.name), lines: lines.collect() }
        });
        let gone = active.iter().filter(|known| known.is_served.is_some() && here.iter().all(|one| one.id != known.id));
        let gone = gone.map(|known| Change {
            subject: format!("destination {}", known.name),
            lines: vec!["- the whole destination".to_owned()],
        });
        changed.chain(gone).collect()
    }

    /// The text of a query, setting or template, of which the database has only a digest.
    fn free_text<'a>(&'a self, destination: &'a Destination, key: &str) -> Option<&'a String> {
        match key.split_once('.')? {
            ("queries", rest) => destination.version().query_texts.get(rest.strip_suffix(".sql")?),
            ("settings", name) => destination.settings.iter().find(|(own, _)| own == name).map(|(_, text)| text),
            _ => self.examined.manifest.as_ref()?.options.get(key.strip_prefix("partner.toml.options.")?),
        }
    }
}

fn lines_of(bytes: &[u8]) -> Vec<String> {
    match waybill_rules::text::decode(bytes.to_vec()) {
        Ok(text) => text.lines().map(str::to_owned).collect(),
        Err(_) => vec![format!("(a binary file with the SHA-256 {})", signatures::digest_of(bytes))],
    }
}
