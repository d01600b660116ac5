//! Loads a bundle from its directory, or says in one sentence why it is refused.
//!
//! Compiling runs on low-priority threads, so that it does not delay deliveries or the renewal of leases. It cannot be
//! canceled; only the size limit on the file bounds its duration.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use tokio::time::Instant;
use wasmtime::component::{Component, InstancePre, Linker};
use wasmtime::{Engine, Strategy};
use waybill_bundle::signatures::SignaturePolicy;
use waybill_bundle::{
    BundleError, BundleFault, BundleIdentity, ComponentBytes, DatabaseFacts, DestinationList, DocumentTexts, Limits,
    World, read_component,
};

use super::bundle_files::BundleFiles;
use super::settings_check;
use crate::bundle::{Bundle, LoadedReader, MemberBuilder, Prepared};
use crate::destination::Destination;
use crate::error::PluginError;
use crate::sandbox::baseline::{BaselineTrial, LARGE_BYTES};
use crate::sandbox::bindings::answers::AnswersPre;
use crate::sandbox::bindings::builder::BuilderPre;
use crate::sandbox::bindings::destination::DestinationPre;
use crate::sandbox::cache::Cache;
use crate::sandbox::component::{self, CheckedComponent, Validation};
use crate::sandbox::declarations::Declarations;
use crate::sandbox::engine;
use crate::sandbox::exports::{AnswersWorld, BuilderWorld, DestinationWorld};
use crate::sandbox::linked::Linked;
use crate::sandbox::worlds::{State, link, wasi};

/// The niceness of a host's threads that compile.
const NICENESS: i32 = 10;
/// The start of the error message for a component if the compiler has failed, and if it has panicked.
const NOT_COMPILABLE: &str = "cannot be compiled";
const NOT_READABLE: &str = "could not be read";

#[derive(Debug, Clone)]
pub struct PluginSettings {
    /// Where compiled components are kept: private to this process's user, safe to delete.
    pub cache_dir: PathBuf,
    /// The highest limits that a manifest may ask for. `None` allows any, and is used by the commands for plugin authors.
    /// Those commands also compile at normal priority, because they have no deliveries that could be delayed.
    pub most: Option<Limits>,
}

impl PluginSettings {
    pub fn new(cache_dir: PathBuf) -> Self {
        Self { cache_dir, most: None }
    }
}

/// Loads bundles. A process needs only one.
#[derive(Clone)]
pub struct Plugins {
    shared: Arc<SharedParts>,
    /// Without it, the destinations of all environments are loaded.
    database: Option<Arc<DatabaseFacts>>,
    /// Without it, signatures are ignored.
    signatures: Option<SignaturePolicy>,
}

struct SharedParts {
    engine: Engine,
    trial: Option<BaselineTrial>,
    cache: Cache,
    builders: Linked<BuilderWorld>,
    destinations: Linked<DestinationWorld>,
    readers: Linked<AnswersWorld>,
    compilers: rayon::ThreadPool,
    most: Option<Limits>,
}

impl SharedParts {
    /// Compiles a component, and links the host's side of its world, and stubs for the WASI that it imports.
    fn link<Pre>(
        &self,
        read: ComponentBytes,
        world: World,
        bundle: &str,
        compiling: Compiling,
        with_exports: impl FnOnce(InstancePre<State>) -> wasmtime::Result<Pre>,
    ) -> Result<Arc<Pre>, BundleFault> {
        let file = read.file.clone();
        let component = self.compile(read, world, bundle, compiling)?;
        let mut linker = Linker::new(&self.engine);
        link::link(&mut linker, world)
            .and_then(|()| wasi::define(&mut linker, &component, world))
            .and_then(|()| with_exports(linker.instantiate_pre(&component)?))
            .map(Arc::new)
            .map_err(|error| types_differ(&file, world, &error))
    }
}

impl Plugins {
    pub fn open(settings: &PluginSettings) -> Result<Self, PluginError> {
        Self::with(engine::start()?, Cache::open(&settings.cache_dir)?, settings.most, None)
    }

    fn with(
        engine: Engine,
        cache: Cache,
        most: Option<Limits>,
        trial: Option<BaselineTrial>,
    ) -> Result<Self, PluginError> {
        let compilers = compilers(most.is_some()).map_err(PluginError::Compilers)?;
        Ok(Self {
            shared: Arc::new(SharedParts {
                engine,
                trial,
                cache,
                builders: Linked::new(),
                destinations: Linked::new(),
                readers: Linked::new(),
                compilers,
                most,
            }),
            database: None,
            signatures: None,
        })
    }

    /// A copy that loads only the destinations of this database's environment.
    #[must_use]
    pub fn for_database(&self, database: Arc<DatabaseFacts>) -> Self {
        Self { database: Some(database), ..self.clone() }
    }

    /// A copy that loads only the bundles whose signatures meet this policy, or all bundles if there is none.
    #[must_use]
    pub fn requiring(&self, signatures: Option<SignaturePolicy>) -> Self {
        Self { signatures, ..self.clone() }
    }

    pub const fn signature_policy(&self) -> Option<&SignaturePolicy> {
        self.signatures.as_ref()
    }

    /// Loads one bundle. Compiling a JavaScript or Python plugin takes from a few seconds to two minutes.
    pub async fn load_one(&self, directory: &Path) -> Result<Bundle, BundleError> {
        self.load_from(directory, true, Compiling::Now).await
    }

    /// Loads one bundle without compiling. Fails with [`BundleFault::NotCompiled`] if a component is not cached.
    pub async fn load_compiled(&self, directory: &Path) -> Result<Bundle, BundleError> {
        self.load_from(directory, true, Compiling::Never).await
    }

    /// Loads a bundle as its author has it, without `destinations.toml`.
    pub async fn load_alone(&self, directory: &Path) -> Result<Bundle, BundleError> {
        self.load_from(directory, false, Compiling::Now).await
    }

    /// Like [`Self::load_alone`], but a bundle with a large component that is not cached gets the baseline compiler.
    pub async fn load_for_trial(&self, directory: &Path, trial: &BaselineTrial) -> Result<Bundle, BundleError> {
        match self.load_from(directory, false, Compiling::IfSmall).await {
            Err(BundleError { fault: BundleFault::NotCompiled { .. }, .. }) => {}
            loaded => return loaded,
        }
        let baseline = engine::start_with(Strategy::Winch)
            .and_then(|engine| Self::with(engine, self.shared.cache.for_baseline()?, None, Some(trial.clone())));
        let why = match baseline {
            Ok(plugins) => match plugins.load_alone(directory).await {
                Err(BundleError { fault: BundleFault::Component { what, .. }, .. })
                    if what.starts_with(NOT_COMPILABLE) || what.starts_with(NOT_READABLE) =>
                {
                    what
                }
                loaded => return loaded,
            },
            Err(error) => error.to_string(),
        };
        tracing::debug!(why, "the baseline compiler cannot be used");
        self.load_alone(directory).await
    }

    async fn load_from(
        &self,
        directory: &Path,
        with_destinations: bool,
        compiling: Compiling,
    ) -> Result<Bundle, BundleError> {
        let shown = directory.file_name().unwrap_or(directory.as_os_str()).to_string_lossy().into_owned();
        let plugins = self.clone();
        let path = directory.to_owned();
        let loading =
            tokio::task::spawn_blocking(move || load_bundle(&plugins, &path, with_destinations, compiling)).await;
        let fault = match loading {
            Ok(Ok((bundle, sources))) => match futures::FutureExt::boxed(settings_check::check(bundle, &sources)).await
            {
                Ok(bundle) => return Ok(bundle),
                Err(fault) => fault,
            },
            Ok(Err(fault)) => fault,
            // A panic on a malformed component refuses only this bundle.
            Err(join) => {
                BundleFault::Component { file: "a component".to_owned(), what: format!("{NOT_READABLE}: {join}") }
            }
        };
        Err(BundleError { bundle: shown, fault })
    }
}

/// Starts one thread for each core. In a host they have a low priority (Linux keeps a niceness for each thread), and get
/// about a tenth of a core that a delivery keeps busy.
fn compilers(is_in_host: bool) -> Result<rayon::ThreadPool, rayon::ThreadPoolBuildError> {
    let give_way = move |_| {
        if is_in_host && let Err(error) = rustix::process::nice(NICENESS) {
            tracing::warn!(%error, "deliveries may be slow while plugins are compiled: the priority of compiling cannot be lowered");
        }
    };
    let named = |number| format!("plugin-compile-{number}");
    rayon::ThreadPoolBuilder::new().thread_name(named).start_handler(give_way).build()
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Compiling {
    Now,
    IfSmall,
    Never,
}

impl Bundle {
    pub fn holder(&self) -> BundleIdentity<'_> {
        BundleIdentity {
            bundle: &self.directory,
            partner: &self.partner,
            destinations: self.destinations.iter().map(|destination| destination.id).collect(),
        }
    }
}

fn load_bundle(
    Plugins { shared, database, signatures }: &Plugins,
    directory: &Path,
    with_destinations: bool,
    compiling: Compiling,
) -> Result<(Bundle, DocumentTexts), BundleFault> {
    let name = directory.file_name().and_then(|name| name.to_str()).ok_or(BundleFault::DirectoryName)?;
    let read = || BundleFiles::read(directory, shared.most.as_ref(), database.as_deref(), with_destinations);
    // No component is compiled or run before this point, so a component without the required signatures never runs.
    let BundleFiles { text, manifest, destinations_text, builder, destination, readers, others, list, signed } =
        match signatures {
            Some(policy) => BundleFiles::verified(directory, policy, read)?,
            None => read()?,
        };
    let DestinationList { entries, refused } = list;
    let warnings = Vec::from_iter(destinations_text.as_ref().and_then(|texts| texts.warning.clone()));
    let link_builder = |read: ComponentBytes| {
        let exports = |linked| BuilderPre::new(linked).map(BuilderWorld);
        shared.builders.get_or_link(read.sha256, || shared.link(read, World::Builder, name, compiling, exports))
    };
    let builder = builder.map(link_builder).transpose()?;
    let mut worlds = Vec::from_iter(builder.clone().map(|world| (manifest.builder.file.clone(), world)));
    for read in others {
        worlds.push((read.file.clone(), link_builder(read)?));
    }
    let member_builders = (worlds.into_iter())
        .filter(|(file, _)| manifest.member_builders().iter().any(|used| used.file == *file))
        .map(|(file, world)| (file, MemberBuilder { world, declarations: Declarations::default() }))
        .collect();
    let link_destination = |read: ComponentBytes| {
        let exports = |linked| DestinationPre::new(linked).map(DestinationWorld);
        shared.destinations.get_or_link(read.sha256, || shared.link(read, World::Destination, name, compiling, exports))
    };
    let mut destination = destination.map(link_destination).transpose()?;
    let readers =
        readers.into_iter().map(|read| shared.link_reader(read, name, compiling)).collect::<Result<_, _>>()?;
    let signer = match destination {
        Some(_) if *manifest.sender() != manifest.destination => {
            destination.replace(link_destination(read_component(directory, manifest.sender())?)?)
        }
        _ => None,
    };
    let mut bundle = Bundle {
        directory: name.to_owned(),
        partner: manifest.partner.clone(),
        manifest,
        destinations: Vec::new(),
        refused,
        prepared: Arc::new(Prepared {
            engine: shared.engine.clone(),
            trial: shared.trial.clone(),
            declarations: Declarations::default(),
            warnings,
            signed,
            builder,
            destination,
            signer,
            member_builders,
            readers,
        }),
    };
    let served = |entry| Arc::new(bundle.with_signing(Destination::new(entry, &bundle.manifest)));
    bundle.destinations = entries.into_iter().map(served).collect();
    Ok((bundle, DocumentTexts { manifest: text, destinations: destinations_text.unwrap_or_default() }))
}

fn types_differ(file: &str, world: World, error: &wasmtime::Error) -> BundleFault {
    let chain: Vec<String> = error.chain().map(|cause| component::one_line(&cause.to_string())).collect();
    BundleFault::Component {
        file: file.to_owned(),
        what: format!(
            "does not match the world `{}`, so it was built from a modified copy of the plugin interface ({}); build it against the released wit folder",
            world.name(),
            component::one_line(&chain.join(": "))
        ),
    }
}

impl SharedParts {
    fn link_reader(
        &self,
        read: ComponentBytes,
        bundle: &str,
        compiling: Compiling,
    ) -> Result<LoadedReader, BundleFault> {
        let (sha256, exports) = (read.sha256, |linked| AnswersPre::new(linked).map(AnswersWorld));
        let world = self.readers.get_or_link(sha256, || self.link(read, World::Answers, bundle, compiling, exports))?;
        Ok(LoadedReader { world, sha256, meanings: Arc::default() })
    }

    fn compile(
        &self,
        read: ComponentBytes,
        world: World,
        bundle: &str,
        compiling: Compiling,
    ) -> Result<Component, BundleFault> {
        let ComponentBytes { file, bytes, sha256 } = read;
        let cached = self.cache.find(&self.engine, sha256);
        if cached.is_none() && compiling == Compiling::IfSmall && bytes.len() >= LARGE_BYTES {
            return Err(BundleFault::NotCompiled { file });
        }
        let validation = if cached.is_some() { Validation::Done } else { Validation::Needed };
        let CheckedComponent { component, .. } = match component::admit(&self.engine, bytes, world, validation) {
            Ok(admitted) => admitted,
            Err(what) => return Err(BundleFault::Component { file, what }),
        };
        if let Some(compiled) = cached {
            return Ok(compiled);
        }
        if compiling == Compiling::Never {
            return Err(BundleFault::NotCompiled { file });
        }
        let compile = || -> wasmtime::Result<Component> {
            let begun = Instant::now();
            tracing::info!(bundle, file, bytes = component.len(), "compiling a component that is not in the cache yet");
            let compiled = self.compilers.install(|| Component::from_binary(&self.engine, &component))?;
            let seconds = begun.elapsed().as_secs_f64();
            tracing::info!(bundle, file, "compiled in {seconds:.1} s and cached");
            Ok(compiled)
        };
        self.cache.compile(&self.engine, sha256, compile).map_err(|error| {
            let what = format!("{NOT_COMPILABLE}: {}", component::one_line(&error.root_cause().to_string()));
            BundleFault::Component { file: file.clone(), what }
        })
    }
}

#[cfg(test)]
mod tests {
    use rustix::process::getpriority_process;

    use super::*;

    #[test]
    fn plg_01_compiling_gives_way_to_deliveries() {
        let own = getpriority_process(None).unwrap();
        let compiling = compilers(true).unwrap().broadcast(|_| getpriority_process(None).unwrap());
        assert!(compiling.iter().all(|niceness| *niceness == (own + NICENESS).min(19)), "{compiling:?} beside {own}");
        assert_eq!(getpriority_process(None).unwrap(), own);
        let for_authors = compilers(false).unwrap().broadcast(|_| getpriority_process(None).unwrap());
        assert!(for_authors.iter().all(|niceness| *niceness == own), "{for_authors:?} beside {own}");
    }
}
