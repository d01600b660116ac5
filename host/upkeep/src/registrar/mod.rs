//! The registrar keeps the served bundles, and the destinations in the database, in step with the partners directory.
//!
//! - It compares contents, not times. It accepts a change once two scans in a row agree, so that it does not read a
//!   bundle that is being copied.
//! - The old version of a bundle serves until the new one is compiled, and stays if the new one is refused, unless that
//!   asks for encryption, signing or approval that the old one lacks. The jobs of a removed bundle wait in the queue.
//! - Bundles that need compiling come last, one at a time, while the scans go on.
//! - A bundle that is refused because another one has its partner name, or a destination's id or name, is tried again
//!   at each scan.
//! - An error in one bundle or destination affects only that one. Any other error fails the run, and the next run tries
//!   again. An unreadable partners directory changes nothing.
//!
//! Hosts that share a database do not switch versions together: each follows its own directory.
//!
//! `environment` follows the database's environment, and `admission` decides what is served of a loaded bundle.
//! `joining` writes a bundle's destinations to the database, `comparison` compares the served versions with the active
//! ones, `signing` stops revoked and outdated copies, and `rivals` chooses between bundles with the same partner name.

mod admission;
mod changes;
mod comparison;
pub(crate) mod environment;
mod joining;
pub(crate) mod on_record;
pub(crate) mod proposal;
mod reports;
pub(crate) mod rivals;
mod signing;
mod start;
mod state;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Mutex, watch};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;
use waybill_bundle::{BundleError, BundleFault, UncheckedBundle};
use waybill_plugin::{Bundle, BundleDigests, PluginError, Plugins, Registry, Scanner};
use waybill_rules::job::facts::Sha256;
use waybill_store::hosts::{Refusals, RefusedProtection, Signer};
use waybill_store::{self as store, Pool, StoreError};

pub use self::changes::BundleChange;
pub use self::joining::registration_problem;
use self::state::{BundleState, Candidate, Compilation, State, unprotected};

/// The most transactions in which one scan registers new bundles. With fewer bundles than this, each gets its own.
const BATCHES: usize = 32;

/// The registrar duty. With the worker's database role it writes the destinations, and with recovery's it only compares
/// them.
pub struct Registrar {
    /// The id of its host.
    host: String,
    pool: Pool,
    plugins: Plugins,
    partners: PathBuf,
    registry: Registry,
    scan_every: Duration,
    stop: CancellationToken,
    state: Mutex<State>,
    /// A copy of the refusals in `state`, which is locked for the whole of a run.
    refusals: watch::Sender<Refusals>,
    refused_protection: watch::Sender<RefusedProtection>,
    signers: watch::Sender<Vec<Signer>>,
}

/// The results of a run so far.
#[derive(Default)]
struct RunReport {
    changes: Vec<BundleChange>,
    /// The first error that no bundle has caused.
    failed: Option<RegistrarError>,
}

/// Why a run of the registrar failed. The next run tries again.
#[derive(Debug, thiserror::Error)]
pub enum RegistrarError {
    #[error(transparent)]
    Plugins(#[from] PluginError),
    #[error("the destinations in the database could not be synchronized with the partners directory")]
    Store(#[from] StoreError),
    #[error("the partners directory could not be checked: {why}")]
    Interrupted { why: String },
}

impl Registrar {
    pub fn new(pool: Pool, plugins: Plugins, partners: PathBuf, registry: Registry) -> Self {
        let mut state = State::default();
        state.scanner.watch_signers(plugins.signature_policy());
        Self {
            host: Uuid::now_v7().to_string(),
            pool,
            plugins,
            partners,
            registry,
            scan_every: Duration::from_secs(2),
            stop: CancellationToken::new(),
            state: Mutex::new(state),
            refusals: watch::Sender::default(),
            refused_protection: watch::Sender::default(),
            signers: watch::Sender::default(),
        }
    }

    /// Sets the id under which the registrar's host sends its heartbeat.
    #[must_use]
    pub fn for_host(self, host: &str) -> Self {
        Self { host: host.to_owned(), ..self }
    }

    /// Sets how often a run scans while it waits for a compilation. The default is two seconds.
    #[must_use]
    pub fn scanning_every(self, scan_every: Duration) -> Self {
        Self { scan_every, ..self }
    }

    /// Ends a run that waits for a compilation once `stop` is canceled. The compilation goes on, but only fills the
    /// cache.
    #[must_use]
    pub fn until(self, stop: CancellationToken) -> Self {
        Self { stop, ..self }
    }

    /// Scans once and applies the changes that need no compilation. The next run compiles the rest.
    pub async fn scan_once(&self) -> Result<Vec<BundleChange>, RegistrarError> {
        let mut state = self.state.lock().await;
        let mut run = RunReport::default();
        self.scan_and_compare(&mut state, &mut run).await;
        self.finish(&mut state, run).await
    }

    /// Returns the names of the bundles that wait to be compiled.
    pub async fn uncompiled(&self) -> Vec<String> {
        let state = self.state.lock().await;
        let compiling = state.compiling.iter().map(|compiling| &compiling.directory);
        compiling.chain(state.uncompiled.keys()).map(|directory| directory_name(directory)).collect()
    }

    /// Scans and applies all changes. It returns when nothing is left to compile.
    pub async fn run_once(&self) -> Result<Vec<BundleChange>, RegistrarError> {
        let mut state = self.state.lock().await;
        let mut run = RunReport::default();
        if !std::mem::take(&mut state.has_just_scanned) {
            self.scan_and_compare(&mut state, &mut run).await;
        }
        while let Some(compiling) = self.compile_next(&mut state) {
            tokio::select! {
                () = self.stop.cancelled() => break,
                loaded = &mut compiling.task => {
                    let loaded = loaded.map_err(|error| RegistrarError::Interrupted { why: error.to_string() });
                    if let Some(Compilation { directory, contents, .. }) = state.compiling.take() {
                        match loaded {
                            Ok(loaded) => {
                                let candidate = self.candidate(&mut state, &mut run, directory, contents, loaded).await;
                                self.admit(&mut state, &mut run, Vec::from_iter(candidate)).await;
                            }
                            Err(error) => run.fail(error),
                        }
                        self.admit_blocked(&mut state, &mut run).await;
                    }
                }
                () = tokio::time::sleep(self.scan_every) => self.scan_and_compare(&mut state, &mut run).await,
            }
        }
        self.finish(&mut state, run).await
    }

    /// Scans the directory, and then compares what is served with the database.
    async fn scan_and_compare(&self, state: &mut State, run: &mut RunReport) {
        self.scan(state, run).await;
        if let Err(error) = self.compare(&mut state.comparison).await {
            run.fail(error);
        }
    }

    /// Drops the bundles that are gone, serves the changed ones that need no compilation, and retries those that had a
    /// conflict.
    async fn scan(&self, state: &mut State, run: &mut RunReport) {
        let mut read_ahead = std::mem::take(&mut state.read_ahead);
        let found = self.read_directory(state).await;
        // A signer is revoked even while the partners directory cannot be read.
        let may_verify = self.follow_signing(state).await.map_err(|error| run.fail(error)).unwrap_or_default();
        let found = match found {
            Ok(found) => found,
            Err(error) => return run.fail(error),
        };
        let environment = state.database.environment;
        let has_to_load = found.iter().any(|(at, now)| state.known.get(at).is_none_or(|known| known.contents != *now));
        // Without the database nothing is loaded, but a removed bundle is still dropped.
        let may_load = self.follow_database(state, has_to_load).await.map_err(|error| run.fail(error.into())).is_ok();
        if state.database.environment != environment {
            read_ahead.clear();
        }
        let before = state.last_scan.replace(found.clone()).unwrap_or_default();
        state.uncompiled.retain(|directory, contents| found.get(directory) == Some(&*contents));
        if let Some(compiling) = state.compiling.take_if(|one| found.get(&one.directory) != Some(&one.contents)) {
            state.abandoned = Some(compiling.task);
        }
        let is_stable = |directory: &Path| before.get(directory) == found.get(directory);
        let gone: Vec<PathBuf> =
            state.known.keys().filter(|known| !found.contains_key(*known) && is_stable(known)).cloned().collect();
        let new: Vec<(PathBuf, Sha256)> = found
            .iter()
            .filter(|(directory, contents)| {
                let known = state.known.get(*directory);
                may_load
                    && may_verify
                    && is_stable(directory)
                    && known.is_none_or(|known| known.contents != **contents)
                    && !state.is_to_be_compiled(directory, **contents)
            })
            .map(|(directory, contents)| (directory.clone(), *contents))
            .collect();
        if !(new.is_empty() && gone.is_empty()) {
            match self.outranked(found.keys().cloned().collect()).await {
                Ok(outranked) => state.outranked = outranked,
                Err(error) => return run.fail(error),
            }
        }
        // Removals come first, because a bundle's directory may only have been renamed.
        for directory in gone {
            state.known.remove(&directory);
            self.update_registry(state);
            run.report(BundleChange::Removed { bundle: directory_name(&directory) });
        }
        let plugins = &self.loader(state);
        for batch in new.chunks(new.len() / BATCHES + 1) {
            let loading = batch.iter().map(|(directory, _)| {
                let ready = read_ahead.remove(directory);
                async move {
                    if let Some(bundle) = ready { Ok(bundle) } else { plugins.load_compiled(directory).await }
                }
            });
            let loaded = futures::future::join_all(loading).await;
            let mut candidates = Vec::new();
            for ((directory, contents), loaded) in batch.iter().cloned().zip(loaded) {
                match loaded {
                    Err(BundleError { fault: BundleFault::NotCompiled { .. }, .. }) => {
                        state.uncompiled.insert(directory, contents);
                    }
                    loaded => candidates.extend(self.candidate(state, run, directory, contents, loaded).await),
                }
            }
            self.admit(state, run, candidates).await;
        }
        self.admit_blocked(state, run).await;
    }

    /// Stops the copies whose signatures no longer count, or that are outdated. Returns true if bundles can be verified.
    async fn follow_signing(&self, state: &mut State) -> Result<bool, RegistrarError> {
        let Some(policy) = self.plugins.signature_policy() else { return Ok(true) };
        let own = policy.clone();
        let read = tokio::task::spawn_blocking(move || own.read_signers()).await;
        let read = read.map_err(|error| RegistrarError::Interrupted { why: error.to_string() })?;
        if state.signing.follow_signers(policy, read) {
            self.registry.set_trust(state.signing.trust());
            self.update_registry(state);
        }
        let has_learned = state.signing.exchange(&self.pool).await;
        if !matches!(has_learned, Ok(false)) || state.stopped.values().any(Option::is_some) {
            self.update_registry(state);
        }
        has_learned?;
        Ok(state.signing.can_verify())
    }

    async fn outranked(&self, directories: Vec<PathBuf>) -> Result<BTreeMap<String, String>, RegistrarError> {
        let reading = tokio::task::spawn_blocking(move || waybill_plugin::namesakes(&directories));
        let namesakes = reading.await.map_err(|error| RegistrarError::Interrupted { why: error.to_string() })??;
        let known = if namesakes.is_empty() { Vec::new() } else { store::all_destinations(&self.pool).await? };
        Ok(rivals::outranked(&namesakes, &known))
    }

    /// Returns the compilation under way, and starts the next one if there is none.
    fn compile_next<'s>(&self, state: &'s mut State) -> Option<&'s mut Compilation> {
        if state.abandoned.as_ref().is_some_and(|task| !task.is_finished()) {
            return None;
        }
        if state.compiling.is_none()
            && let Some((directory, contents)) = state.uncompiled.pop_first()
        {
            let (plugins, path) = (self.loader(state), directory.clone());
            let task = tokio::spawn(async move { plugins.load_one(&path).await });
            state.compiling = Some(Compilation { directory, contents, task });
        }
        state.compiling.as_mut()
    }

    /// Turns a loaded bundle into a candidate, unless it is refused or its files have changed meanwhile.
    async fn candidate(
        &self,
        state: &mut State,
        run: &mut RunReport,
        directory: PathBuf,
        contents: Sha256,
        loaded: Result<Bundle, BundleError>,
    ) -> Option<Candidate> {
        match (self.contents_of(state, &directory).await, loaded) {
            (Err(error), _) => run.fail(error),
            (Ok(now), _) if now != contents => {}
            (Ok(_), Ok(bundle)) => return Some(Candidate::new(directory, contents, Arc::new(bundle))),
            (Ok(_), Err(refused)) => {
                refuse(state, run, directory, contents, None, &refused);
                self.update_refusals(state);
            }
        }
        None
    }

    /// Retries the bundles that had a conflict, until no more of them can be served. They are tried together, so that
    /// two bundles can swap names.
    async fn admit_blocked(&self, state: &mut State, run: &mut RunReport) {
        loop {
            let is_there = |directory: &Path, known: &BundleState| {
                state.last_scan.as_ref().is_some_and(|found| found.get(directory) == Some(&known.contents))
            };
            let mut waiting = Vec::new();
            for (directory, known) in state.known.iter().filter(|(directory, known)| is_there(directory, known)) {
                if let Some(blocked) = &known.blocked {
                    waiting.push(Candidate::new(directory.clone(), known.contents, Arc::clone(blocked)));
                }
            }
            if waiting.is_empty() || !self.admit(state, run, waiting).await {
                return;
            }
        }
    }

    async fn read_directory(&self, state: &mut State) -> Result<BundleDigests, RegistrarError> {
        let partners = self.partners.clone();
        Ok(with_scanner(state, move |scanner| scanner.scan(&partners)).await??)
    }

    async fn contents_of(&self, state: &mut State, directory: &Path) -> Result<Sha256, RegistrarError> {
        let directory = directory.to_owned();
        with_scanner(state, move |scanner| scanner.digest_of(&directory).0).await
    }
}

impl RunReport {
    fn report(&mut self, change: BundleChange) {
        change.log();
        // A refusal is not reported if the same run goes on to serve the bundle.
        let bundle = change.bundle();
        self.changes.retain(|logged| !(matches!(logged, BundleChange::Refused { .. }) && logged.bundle() == bundle));
        self.changes.push(change);
    }

    fn fail(&mut self, error: RegistrarError) {
        self.failed.get_or_insert(error);
    }

    fn into_result(self) -> Result<Vec<BundleChange>, RegistrarError> {
        match self.failed {
            None => Ok(self.changes),
            Some(error) => Err(error),
        }
    }
}

/// Records a refusal and keeps the previous version. A conflict is logged only once for each reason.
fn refuse(
    state: &mut State,
    run: &mut RunReport,
    directory: PathBuf,
    contents: Sha256,
    blocked: Option<Arc<Bundle>>,
    refused: &BundleError,
) {
    let bundle = directory_name(&directory);
    let old = state.known.remove(&directory);
    let earlier: Vec<_> = old.iter().flat_map(BundleState::accepted).cloned().collect();
    // An outdated copy must not hold up the newer one by asking for protection that the signers have given up.
    let origin = state.signing.origin_of(&directory);
    let is_outdated = state.signing.is_outdated(origin.as_ref());
    let files = UncheckedBundle::read(&directory);
    let (suspended, consequence) = unprotected(&files, if is_outdated { &[] } else { &earlier });
    let is_valid = earlier.iter().all(|served| state.signing.objection(served).is_none());
    let mut affected: Vec<_> = earlier.iter().flat_map(|served| &served.destinations).map(|one| one.id).collect();
    let (why, serving) = (format!("{refused}{consequence}"), !affected.is_empty() && suspended.is_empty() && is_valid);
    if affected.is_empty() && blocked.is_none() {
        affected.extend(files.destinations().filter(|id| state.lacks(*id)));
    }
    let asked = state.asked_by(&files, &affected);
    let refusals = Refusals::from([(why.clone(), affected)]);
    let logged = old.as_ref().is_some_and(|old| old.contents == contents && old.refusals.keys().eq(refusals.keys()));
    let (served, kept) = old.map_or_default(|old| (old.served, old.kept));
    state.known.insert(directory, BundleState { refusals, contents, served, kept, blocked, suspended, asked, origin });
    if !logged {
        run.report(BundleChange::Refused { bundle, why, serving });
    }
}

/// Runs `read` with the scanner on a thread that may block.
async fn with_scanner<T: Send + 'static>(
    state: &mut State,
    read: impl FnOnce(&mut Scanner) -> T + Send + 'static,
) -> Result<T, RegistrarError> {
    let empty = state.scanner.emptied();
    let mut scanner = std::mem::replace(&mut state.scanner, empty);
    let reading = tokio::task::spawn_blocking(move || {
        let read = read(&mut scanner);
        (scanner, read)
    });
    // If the thread panics, the state keeps an empty scanner, which reads everything again.
    let (scanner, read) = reading.await.map_err(|error| RegistrarError::Interrupted { why: error.to_string() })?;
    state.scanner = scanner;
    Ok(read)
}

fn directory_name(directory: &Path) -> String {
    directory.file_name().unwrap_or(directory.as_os_str()).to_string_lossy().into_owned()
}
