//! Reads a bundle without compiling it, and collects all its errors.
//!
//! A host refuses a bundle at its first error, but an author wants to see them all. The types of a plugin's imports and
//! exports are compared only during loading, so a bundle that passes here can still be refused.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use wasmtime::Engine;
use waybill_rules::job::facts::Sha256;

use super::scan::bundle_directories;
use crate::destination::Destination;
use crate::error::PluginError;
use crate::sandbox::component::{self, CheckedComponent, INTERFACE_VERSION, Validation};
use crate::sandbox::engine;
use waybill_bundle::signatures::SignaturePolicy;
use waybill_bundle::{
    BundleFacts, BundleFault, BundleIdentity, ComponentBytes, ComponentFile, DatabaseFacts, DestinationTexts, Limits,
    MANIFEST_FILE, Manifest, Part, RefusedDestination, World, check_conflicts, files, parse_destinations,
    parse_with_files, read_component, read_text,
};

/// The contents and errors of a bundle.
#[derive(Debug)]
pub struct ExaminedBundle {
    /// The name of its directory.
    pub bundle: String,
    pub manifest: Option<Manifest>,
    pub components: Vec<ExaminedComponent>,
    /// Their digests cover only the components that could be read.
    pub destinations: Vec<Destination>,
    /// The destinations that have errors, provided that at least one other destination is valid.
    pub refused: Vec<RefusedDestination>,
    /// The errors for which the whole bundle is refused.
    pub problems: Vec<BundleFault>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExaminedComponent {
    /// `builder`, `destination` or `answers`.
    pub world: &'static str,
    pub file: String,
    pub bytes: usize,
    pub sha256: Sha256,
    /// The version of the plugin interface that it was built for, or `None` if it does not match its world.
    pub version: Option<&'static str>,
    pub imports: Vec<String>,
}

/// Examines every bundle of a partners directory, sorted by name. If two bundles claim the same partner or destination, the
/// later one gets the error. `most` holds the operator's limits.
pub fn examine_all(partners_dir: &Path, most: &Limits) -> Result<Vec<ExaminedBundle>, PluginError> {
    examine_preferring(partners_dir, most, None, None, |_| ())
}

/// Groups the bundles that share a partner name.
pub fn namesakes(directories: &[PathBuf]) -> Result<Vec<Vec<ExaminedBundle>>, PluginError> {
    let mut by_partner: BTreeMap<String, Vec<&Path>> = BTreeMap::new();
    for directory in directories {
        if let Ok(Ok(manifest)) = read_text(directory, MANIFEST_FILE).map(|text| Manifest::parse(&text)) {
            by_partner.entry(manifest.partner).or_default().push(directory);
        }
    }
    let groups = by_partner.into_values().filter(|group| group.len() > 1);
    groups.map(|group| group.into_iter().map(|directory| examine(directory, true)).collect()).collect()
}

/// Like [`examine_all`], but in a conflict the bundle with the higher `rank` gets the error. With a `database`, only its
/// environment's destinations are read.
pub fn examine_preferring<R: Ord>(
    partners_dir: &Path,
    most: &Limits,
    database: Option<&DatabaseFacts>,
    signatures: Option<&SignaturePolicy>,
    rank: impl Fn(&ExaminedBundle) -> R,
) -> Result<Vec<ExaminedBundle>, PluginError> {
    let mut found = Vec::new();
    for directory in bundle_directories(partners_dir)? {
        let read = || examine_texts(&directory, Some(DestinationTexts::read(&directory)), database);
        let examined = match signatures {
            Some(policy) => {
                let (examined, reads) = files::recording(read);
                examined?.verified(&directory, policy, &reads)
            }
            None => read()?,
        };
        found.push((examined, directory));
    }
    found.sort_by_cached_key(|(examined, _)| rank(examined));
    let mut all: Vec<ExaminedBundle> = Vec::new();
    for (mut examined, directory) in found {
        if let Some(manifest) = &examined.manifest
            && let Ok(text) = read_text(&directory, MANIFEST_FILE)
        {
            examined.problems.extend(manifest.within(most, &text).map_err(BundleFault::Document).err());
        }
        let sound = || all.iter().filter(|other| other.problems.is_empty()).filter_map(ExaminedBundle::holder);
        while let Some(fault) =
            examined.holder().and_then(|own| check_conflicts(own.partner, own.destinations, sound()).err())
        {
            if let BundleFault::DestinationTaken { destination, .. } = fault
                && examined.destinations.len() > 1
            {
                let taken = examined.destinations.extract_if(.., |one| one.id == destination);
                examined.refused.extend(taken.map(|one| one.refused(fault.clone())));
            } else {
                examined.problems.push(fault);
                break;
            }
        }
        all.push(examined);
    }
    all.sort_by(|one, other| one.bundle.cmp(&other.bundle));
    Ok(all)
}

/// Examines one bundle, with its `destinations.toml` if `with_destinations` is set. It blocks to read files.
pub fn examine(directory: &Path, with_destinations: bool) -> Result<ExaminedBundle, PluginError> {
    examine_texts(directory, with_destinations.then(|| DestinationTexts::read(directory)), None)
}

/// Examines one bundle as if it had these destinations.
pub fn examine_texts(
    directory: &Path,
    texts: Option<Result<DestinationTexts, BundleFault>>,
    database: Option<&DatabaseFacts>,
) -> Result<ExaminedBundle, PluginError> {
    let engine = Engine::new(&engine::config()).map_err(PluginError::Engine)?;
    let bundle = directory.file_name().unwrap_or(directory.as_os_str()).to_string_lossy().into_owned();
    let mut examined = ExaminedBundle {
        bundle,
        manifest: None,
        components: Vec::new(),
        destinations: Vec::new(),
        refused: Vec::new(),
        problems: Vec::new(),
    };
    let (manifest, spellings) = match read_text(directory, MANIFEST_FILE)
        .and_then(|text| parse_with_files(directory, &text).map_err(BundleFault::Document))
    {
        Ok(manifest) => manifest,
        Err(fault) => {
            examined.problems.push(fault);
            return Ok(examined);
        }
    };
    examined.problems.extend(manifest.part.map(|part| BundleFault::OnePart { part }));
    let mut component = |part: Part, file| {
        if manifest.has(part) { examined.component(&engine, directory, file, part.into()) } else { None }
    };
    let builder = component(Part::Builder, &manifest.builder);
    let destination = component(Part::Destination, &manifest.destination);
    let mut member_builders = BTreeMap::new();
    for file in manifest
        .member_builders()
        .into_iter()
        .filter(|one| (&one.file, one.sha256) != (&manifest.builder.file, manifest.builder.sha256))
    {
        member_builders.extend(component(Part::Builder, file).map(|sha256| (file.file.clone(), sha256)));
    }
    member_builders.remove(&manifest.builder.file);
    let readers = (manifest.answers().iter())
        .map(|terms| examined.component(&engine, directory, &terms.reader, World::Answers).unwrap_or(Sha256([0; 32])))
        .collect();
    if let Some(texts) = texts {
        let none = Sha256([0; 32]);
        let (builder, destination) = (builder.unwrap_or(none), destination.unwrap_or(none));
        let described =
            BundleFacts { manifest: &manifest, spellings, builder, destination, readers, member_builders, directory };
        match texts.and_then(|texts| parse_destinations(&texts, &described, database).map_err(BundleFault::Document)) {
            Ok(list) if list.entries.is_empty() => {
                examined.problems.extend(list.refused.into_iter().map(|one| one.fault));
                // An error in `[shared]` is reported once for every destination, so the repeats are removed.
                examined.problems.dedup_by_key(|fault| fault.to_string());
            }
            Ok(list) => {
                examined.destinations =
                    list.entries.into_iter().map(|entry| Destination::new(entry, &manifest)).collect();
                examined.refused = list.refused;
            }
            Err(fault) => examined.problems.push(fault),
        }
    }
    examined.manifest = Some(manifest);
    Ok(examined)
}

impl ExaminedBundle {
    /// Verifies the signatures, and adds any error. This is skipped if another error may have prevented some files from
    /// being read.
    fn verified(mut self, directory: &Path, policy: &SignaturePolicy, reads: &files::Reads) -> Self {
        if self.problems.is_empty() {
            let versions = self.destinations.iter().map(Destination::version);
            self.problems.extend(policy.verify(directory, reads, versions, waybill_telemetry::wall_clock()).err());
        }
        self
    }

    fn holder(&self) -> Option<BundleIdentity<'_>> {
        let partner = &self.manifest.as_ref()?.partner;
        let destinations = self.destinations.iter().map(|destination| destination.id).collect();
        Some(BundleIdentity { bundle: &self.bundle, partner, destinations })
    }

    /// Examines one component, and returns its digest if the file could be read.
    fn component(
        &mut self,
        engine: &Engine,
        directory: &Path,
        component: &ComponentFile,
        world: World,
    ) -> Option<Sha256> {
        let ComponentBytes { file, bytes, sha256 } = match read_component(directory, component) {
            Ok(read) => read,
            Err(fault) => {
                self.problems.push(fault);
                return None;
            }
        };
        let length = bytes.len();
        let (version, imports) = match component::admit(engine, bytes, world, Validation::Needed) {
            Ok(CheckedComponent { imports, .. }) => (Some(INTERFACE_VERSION), imports),
            Err(what) => {
                self.problems.push(BundleFault::Component { file: file.clone(), what });
                (None, Vec::new())
            }
        };
        self.components.push(ExaminedComponent { world: world.name(), file, bytes: length, sha256, version, imports });
        Some(sha256)
    }
}
