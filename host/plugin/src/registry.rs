//! From a bundle's directory to a bundle that can be called, or to one sentence that says why it is refused.
//!
//! What is compiled runs on threads of its own, which give way to deliveries and their leases. A compile cannot be ended before
//! its time; what bounds it is the size of the file.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use sha2::Digest as _;
use tokio::time::Instant;
use uuid::Uuid;
use wasmtime::Engine;
use wasmtime::component::{Component, Linker};
use waybill_rules::job::facts::Sha256;
use waybill_rules::text;

use super::bundle::{Bundle, Prepared};
use super::cache::Cache;
use super::component::{self, Admitted, ContractVersion};
use super::component_file::{ComponentFile, builtin_of};
use super::destinations::{self};
use super::document::DocumentError;
use super::error::{BundleError, BundleFault, PluginError};
use super::files::{self, ReadError};
use super::limits::Limits;
use super::manifest::{self};
use super::part::Part;
use super::worlds::{State, link, wasi};
use super::{engine, versions};
use crate::declarations::Declarations;
use crate::destination_version::Shared;
use crate::frozen_javascript;
use crate::linked::Linked;
use crate::settings_check::{self, Sources};

/// How far compiling stands back behind everything else that the host does.
const NICENESS: i32 = 10;

/// What the plugins of a process need.
#[derive(Debug, Clone)]
pub struct PluginSettings {
    /// Where compiled components are kept: private to this process's user, safe to delete.
    pub cache_dir: PathBuf,
    /// The most that a manifest may ask for. None for authors, who have no operator.
    pub most: Option<Limits>,
}

impl PluginSettings {
    pub fn new(cache_dir: PathBuf) -> Self {
        Self { cache_dir, most: None }
    }
}

/// Loads bundles. One a process: it owns the engine.
#[derive(Clone)]
pub struct Plugins {
    shared: Arc<SharedParts>,
}

struct SharedParts {
    engine: Engine,
    cache: Cache,
    builders: Linked<dyn versions::BuilderWorld>,
    destinations: Linked<dyn versions::DestinationWorld>,
    compilers: rayon::ThreadPool,
    most: Option<Limits>,
}

impl SharedParts {
    /// What the component is linked with: its world in its version, and an empty WASI as far as it imports that.
    fn linker(&self, component: &Component, world: Part, version: ContractVersion) -> wasmtime::Result<Linker<State>> {
        let mut linker = Linker::new(&self.engine);
        link::link(&mut linker, world, version)?;
        wasi::define(&mut linker, component, world)?;
        Ok(linker)
    }
}

impl Plugins {
    /// Sets up the engine and the cache.
    pub fn open(settings: &PluginSettings) -> Result<Self, PluginError> {
        let engine = engine::start()?;
        let cache = Cache::open(&settings.cache_dir)?;
        let compilers = compilers().map_err(PluginError::Compilers)?;
        Ok(Self {
            shared: Arc::new(SharedParts {
                engine,
                cache,
                builders: Linked::new(),
                destinations: Linked::new(),
                compilers,
                most: settings.most,
            }),
        })
    }

    /// Reads one bundle. For JavaScript and Python compiling takes some seconds to two minutes, by the machine.
    pub async fn load_one(&self, directory: &Path) -> Result<Bundle, BundleError> {
        self.load_from(directory, true, Compiling::Now).await
    }

    /// Reads one bundle, and refuses it with [`BundleFault::NotCompiled`] where a component is not in the cache.
    pub async fn load_compiled(&self, directory: &Path) -> Result<Bundle, BundleError> {
        self.load_from(directory, true, Compiling::Never).await
    }

    /// Reads a bundle as its author has it: without the operator's `destinations.toml`, and so without destinations.
    pub async fn load_alone(&self, directory: &Path) -> Result<Bundle, BundleError> {
        self.load_from(directory, false, Compiling::Now).await
    }

    async fn load_from(&self, directory: &Path, operated: bool, compiling: Compiling) -> Result<Bundle, BundleError> {
        let shown = directory.file_name().unwrap_or(directory.as_os_str()).to_string_lossy().into_owned();
        let shared = Arc::clone(&self.shared);
        let path = directory.to_owned();
        let loading = tokio::task::spawn_blocking(move || load_bundle(&shared, &path, operated, compiling)).await;
        let fault = match loading {
            Ok(Ok((bundle, sources))) => match futures::FutureExt::boxed(settings_check::check(bundle, &sources)).await
            {
                Ok(bundle) => return Ok(bundle),
                Err(fault) => fault,
            },
            Ok(Err(fault)) => fault,
            // Whatever still panics on hostile bytes costs this bundle only.
            Err(join) => {
                BundleFault::Component { file: "a component".to_owned(), what: format!("could not be read: {join}") }
            }
        };
        Err(BundleError { bundle: shown, fault })
    }
}

/// A thread for each core. Beside a busy delivery one gets a tenth of its core, and otherwise all of it: Linux keeps a
/// niceness for each thread.
fn compilers() -> Result<rayon::ThreadPool, rayon::ThreadPoolBuildError> {
    let give_way = |_| {
        if let Err(error) = rustix::process::nice(NICENESS) {
            tracing::warn!(%error, "deliveries may be slow while plugins are compiled: the priority of compiling cannot be lowered");
        }
    };
    let named = |number| format!("plugin-compile-{number}");
    rayon::ThreadPoolBuilder::new().thread_name(named).start_handler(give_way).build()
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Compiling {
    Now,
    Never,
}

/// A partner's name and a destination's id are one bundle's only. What speaks against one beside these others.
pub fn check_conflicts<'a>(
    partner: &str,
    destinations: impl IntoIterator<Item = Uuid>,
    others: impl IntoIterator<Item = Holder<'a>>,
) -> Result<(), BundleFault> {
    let mut holders: HashMap<Uuid, &str> = HashMap::new();
    for other in others {
        if other.partner == partner {
            return Err(BundleFault::PartnerTaken { partner: partner.to_owned(), holder: other.bundle.to_owned() });
        }
        holders.extend(other.destinations.into_iter().map(|destination| (destination, other.bundle)));
    }
    let taken = destinations.into_iter().find_map(|id| holders.get(&id).map(|holder| (id, (*holder).to_owned())));
    match taken {
        Some((destination, holder)) => Err(BundleFault::DestinationTaken { destination, holder }),
        None => Ok(()),
    }
}

/// A bundle as far as others may not have the same.
#[derive(Debug, Clone)]
pub struct Holder<'a> {
    /// The name of its directory.
    pub bundle: &'a str,
    pub partner: &'a str,
    pub destinations: Vec<Uuid>,
}

impl Bundle {
    pub fn holder(&self) -> Holder<'_> {
        Holder {
            bundle: &self.directory,
            partner: &self.partner,
            destinations: self.destinations.iter().map(|destination| destination.id).collect(),
        }
    }
}

fn load_bundle(
    shared: &SharedParts,
    directory: &Path,
    operated: bool,
    compiling: Compiling,
) -> Result<(Bundle, Sources), BundleFault> {
    let name = directory.file_name().and_then(|name| name.to_str()).ok_or(BundleFault::DirectoryName)?;
    let text = read_text(directory, manifest::FILE)?;
    let (manifest, spellings) = crate::manifest_files::parse(directory, &text).map_err(BundleFault::Document)?;
    if let Some(most) = &shared.most {
        manifest.within(most, &text).map_err(BundleFault::Document)?;
    }
    if let Some(part) = manifest.part.filter(|_| operated) {
        return Err(BundleFault::OnePart { part });
    }
    // Texts first: their faults are told without waiting for a compiler.
    let destinations_text = if operated { Some(read_text(directory, destinations::FILE)?) } else { None };
    let read = |part, file| manifest.has(part).then(|| read_component(directory, file)).transpose();
    let builder = read(Part::Builder, &manifest.builder)?;
    let destination = read(Part::Destination, &manifest.destination)?;
    let sha256 = |read: &Option<Read>| read.as_ref().map_or(Sha256([0; 32]), |read| read.sha256);
    let described = Shared {
        manifest: &manifest,
        spellings,
        builder: sha256(&builder),
        destination: sha256(&destination),
        directory,
    };
    let destinations = match &destinations_text {
        Some(text) => destinations::parse(text, &described).map_err(BundleFault::Document)?,
        None => Vec::new(),
    };

    let warnings = [&builder, &destination].into_iter().flatten();
    let warnings = warnings.filter_map(|read| frozen_javascript::warning(&read.file, &read.bytes)).collect();
    let builder = builder
        .map(|read| {
            shared.builders.get_or_link(read.sha256, || {
                let (compiled, version) = read.compile(shared, Part::Builder, name, compiling)?;
                let prepared = shared
                    .linker(&compiled, Part::Builder, version)
                    .and_then(|linker| versions::builder(version, linker.instantiate_pre(&compiled)?));
                prepared.map_err(|error| types_differ(&manifest.builder, Part::Builder, &error))
            })
        })
        .transpose()?;
    let destination = destination
        .map(|read| {
            shared.destinations.get_or_link(read.sha256, || {
                let (compiled, version) = read.compile(shared, Part::Destination, name, compiling)?;
                let prepared = shared
                    .linker(&compiled, Part::Destination, version)
                    .and_then(|linker| versions::destination(version, linker.instantiate_pre(&compiled)?));
                prepared.map_err(|error| types_differ(&manifest.destination, Part::Destination, &error))
            })
        })
        .transpose()?;
    let bundle = Bundle {
        directory: name.to_owned(),
        partner: manifest.partner.clone(),
        manifest,
        destinations: destinations.into_iter().map(Arc::new).collect(),
        prepared: Prepared {
            engine: shared.engine.clone(),
            declarations: Declarations::default(),
            warnings,
            builder,
            destination,
        },
    };
    Ok((bundle, Sources { manifest: text, destinations: destinations_text.unwrap_or_default() }))
}

fn types_differ(file: &ComponentFile, world: Part, error: &wasmtime::Error) -> BundleFault {
    let chain: Vec<String> = error.chain().map(|cause| component::one_line(&cause.to_string())).collect();
    BundleFault::Component {
        file: file.file.clone(),
        what: format!(
            "does not match the world `{}`, so it was built from a modified copy of the contract ({}); build it against the released wit folder",
            world.name(),
            component::one_line(&chain.join(": "))
        ),
    }
}

pub(super) fn read_text(directory: &Path, file: &'static str) -> Result<String, BundleFault> {
    let bytes = files::read(&directory.join(file), files::DOCUMENT_BYTES).map_err(|error| unreadable(file, &error))?;
    text::decode(bytes)
        .map_err(|fault| BundleFault::Document(DocumentError { file, line: fault.line, what: fault.what.to_owned() }))
}

fn unreadable(file: &str, error: &ReadError) -> BundleFault {
    let file = file.to_owned();
    match error {
        ReadError::Io(error) => BundleFault::Unreadable { file, why: error.to_string() },
        ReadError::NoFile | ReadError::TooLarge { .. } => BundleFault::Component { file, what: error.to_string() },
    }
}

/// A component's file with its digest, checked against the manifest's pin.
pub(super) struct Read {
    pub file: String,
    pub bytes: Vec<u8>,
    pub sha256: Sha256,
}

pub(super) fn read_component(directory: &Path, component: &ComponentFile) -> Result<Read, BundleFault> {
    let bytes = match builtin_of(component) {
        Some(builtin) => builtin.module.to_vec(),
        None => files::read(&directory.join(&component.file), files::COMPONENT_BYTES)
            .map_err(|error| unreadable(&component.file, &error))?,
    };
    let sha256 = Sha256(sha2::Sha256::digest(&bytes).into());
    if let Some(pinned) = component.sha256
        && pinned != sha256
    {
        return Err(BundleFault::Digest {
            file: component.file.clone(),
            pinned: pinned.to_string(),
            found: sha256.to_string(),
        });
    }
    Ok(Read { file: component.file.clone(), bytes, sha256 })
}

impl Read {
    fn compile(
        self,
        shared: &SharedParts,
        world: Part,
        bundle: &str,
        compiling: Compiling,
    ) -> Result<(Component, ContractVersion), BundleFault> {
        let Self { file, bytes, sha256 } = self;
        let Admitted { component, version, .. } = match component::admit(&shared.engine, bytes, world) {
            Ok(admitted) => admitted,
            Err(what) => return Err(BundleFault::Component { file, what }),
        };
        if let Some(compiled) = shared.cache.find(&shared.engine, sha256) {
            return Ok((compiled, version));
        }
        if compiling == Compiling::Never {
            return Err(BundleFault::NotCompiled { file });
        }
        let compile = || -> wasmtime::Result<Component> {
            let begun = Instant::now();
            tracing::info!(bundle, file, bytes = component.len(), "compiling a component that is not in the cache yet");
            let compiled = shared.compilers.install(|| Component::from_binary(&shared.engine, &component))?;
            let seconds = begun.elapsed().as_secs_f64();
            tracing::info!(bundle, file, "compiled in {seconds:.1} s and cached");
            Ok(compiled)
        };
        match shared.cache.compile(&shared.engine, sha256, compile) {
            Ok(compiled) => Ok((compiled, version)),
            Err(error) => {
                let what = format!("cannot be compiled: {}", component::one_line(&error.root_cause().to_string()));
                Err(BundleFault::Component { file, what })
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use rustix::process::getpriority_process;

    use super::*;

    #[test]
    fn plg_01_compiling_gives_way_to_deliveries() {
        let own = getpriority_process(None).unwrap();
        let compiling = compilers().unwrap().broadcast(|_| getpriority_process(None).unwrap());
        assert!(compiling.iter().all(|niceness| *niceness == (own + NICENESS).min(19)), "{compiling:?} beside {own}");
        assert_eq!(getpriority_process(None).unwrap(), own);
    }
}
