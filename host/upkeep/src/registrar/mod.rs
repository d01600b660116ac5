//! The registrar keeps the served bundles, and the destinations in the database, in step with the partners directory.
//!
//! - It compares contents, not times. It accepts a change once two scans in a row agree, so that it does not read a
//!   bundle that is being copied.
//! - The old version of a bundle serves until the new one is compiled, and stays if the new one is refused. The jobs of
//!   a removed bundle wait in the queue.
//! - Bundles that need compiling come last, one at a time, while the scans go on.
//! - A bundle that is refused because another one has its partner name, or a destination's id or name, is tried again
//!   at each scan.
//! - A fault in one bundle affects only that bundle. Any other error fails the run, and the next run tries again. An
//!   unreadable partners directory changes nothing.
//!
//! Hosts that share a database do not switch versions together: each follows its own directory.
//!
//! `joining` writes a bundle's destinations to the database, `comparison` compares the served versions with those in
//! force, and `rivals` chooses between bundles with the same partner name.

mod changes;
mod comparison;
mod joining;
pub(crate) mod rivals;
mod start;
mod state;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Mutex;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;
use waybill_bundle::{BundleError, BundleFault};
use waybill_plugin::{Bundle, BundleDigests, Destination, PluginError, Plugins, Registry, Scanner};
use waybill_rules::job::facts::Sha256;
use waybill_store::versions::Occasion;
use waybill_store::{self as store, JoinOutcome, Pool, PresentedVersion, StoreError};

pub use self::changes::BundleChange;
pub use self::joining::registration_problem;
use self::joining::{destination_row, may_be_half_copied, newer_in_database, refusal, warn_of_weaknesses};
use self::state::{BlockedBundle, BundleState, Candidate, Compilation, State, conflict};

/// The most transactions in which one scan registers new bundles. With fewer bundles than this, each gets its own.
const BATCHES: usize = 32;

/// The registrar duty. With the worker's login it writes the destinations, and with recovery's it only compares them.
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
}

/// The result for each destination, or the index and fault of the first bundle that the database refuses.
type JoinResult = Result<Vec<(Uuid, JoinOutcome)>, (usize, BundleFault)>;

/// The results of a run so far.
#[derive(Default)]
struct RunReport {
    changes: Vec<BundleChange>,
    /// The first error that was not the fault of a bundle.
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
        Self {
            host: Uuid::now_v7().to_string(),
            pool,
            plugins,
            partners,
            registry,
            scan_every: Duration::from_secs(2),
            stop: CancellationToken::new(),
            state: Mutex::default(),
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
        run.into_result()
    }

    /// Returns the names of the bundles that wait to be compiled.
    pub async fn uncompiled(&self) -> Vec<String> {
        let state = self.state.lock().await;
        let compiling = state.compiling.iter().map(|compiling| &compiling.directory);
        compiling.chain(state.uncompiled.keys()).map(|directory| directory_name(directory)).collect()
    }

    /// Returns the reason for each bundle that is refused at present, or `None` while a run is under way.
    pub fn refusals(&self) -> Option<Vec<String>> {
        Some(self.state.try_lock().ok()?.known.values().filter_map(|known| known.refusal.clone()).collect())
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
        run.into_result()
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
        let found = match self.read_directory(state).await {
            Ok(found) => found,
            Err(error) => return run.fail(error),
        };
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
                is_stable(directory)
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
        for batch in new.chunks(new.len() / BATCHES + 1) {
            let loading = batch.iter().map(|(directory, _)| {
                let ready = read_ahead.remove(directory);
                async move {
                    if let Some(bundle) = ready { Ok(bundle) } else { self.plugins.load_compiled(directory).await }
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
            let (plugins, path) = (self.plugins.clone(), directory.clone());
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
            (Ok(_), Ok(bundle)) => return Some(Candidate { directory, contents, bundle: Arc::new(bundle) }),
            (Ok(_), Err(refused)) => refuse(state, run, directory, contents, None, &refused),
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
                    let (contents, bundle) = (known.contents, Arc::clone(&blocked.bundle));
                    waiting.push(Candidate { directory: directory.clone(), contents, bundle });
                }
            }
            if waiting.is_empty() || !self.admit(state, run, waiting).await {
                return;
            }
        }
    }

    /// Serves the candidates in place of their previous versions, and refuses those that conflict. Returns true if any
    /// is served.
    async fn admit(&self, state: &mut State, run: &mut RunReport, mut candidates: Vec<Candidate>) -> bool {
        let mut answers = Vec::new();
        while !candidates.is_empty() {
            let bundles: Vec<_> = candidates.iter().map(|candidate| Arc::clone(&candidate.bundle)).collect();
            let (index, fault) = match conflict(state, &candidates) {
                Some(conflict) => conflict,
                None => match self.join(&bundles, |one| self.occasion(one)).await {
                    Ok(Ok(joined)) => {
                        answers = joined;
                        break;
                    }
                    Ok(Err(refused)) => refused,
                    Err(error) => {
                        run.fail(error);
                        return false;
                    }
                },
            };
            // The other candidates are then checked again, because this one's old version keeps its names and ids.
            let Candidate { directory, contents, bundle } = candidates.remove(index);
            if state
                .known
                .get_mut(&directory)
                .and_then(|known| known.served.take_if(|served| may_be_half_copied(served, &bundle)))
                .is_some()
            {
                tracing::error!(
                    bundle = bundle.directory,
                    "the served revision has turned up with other plugins, so it may have been read while it was copied; its jobs wait"
                );
                self.update_registry(state);
            }
            let blocked = matches!(
                fault,
                BundleFault::NameTaken { .. } | BundleFault::PartnerTaken { .. } | BundleFault::DestinationTaken { .. }
            );
            let refused = BundleError { bundle: bundle.directory.clone(), fault };
            let blocked = blocked.then(|| BlockedBundle { bundle, why: refused.to_string() });
            refuse(state, run, directory, contents, blocked, &refused);
        }
        let any = !candidates.is_empty();
        let mut changed = Vec::new();
        for Candidate { directory, contents, bundle } in candidates {
            let (name, revision) = (directory_name(&directory), bundle.manifest.revision);
            warn_of_weaknesses(&bundle);
            let newer = newer_in_database(&bundle, &answers);
            let known = BundleState { refusal: None, contents, served: Some(Arc::clone(&bundle)), blocked: None };
            let old = state.known.insert(directory, known).and_then(|known| known.served);
            changed.extend(old.is_some().then_some(bundle));
            run.report(match (newer, old) {
                (Some(in_database), _) => BundleChange::Older { bundle: name, revision, in_database },
                (None, Some(_)) => BundleChange::Replaced { bundle: name, revision },
                (None, None) => BundleChange::Added { bundle: name, revision },
            });
        }
        if any {
            self.update_registry(state);
        }
        // Jobs that the old version's rules deferred may be able to start now.
        for destination in changed.iter().flat_map(|bundle| &bundle.destinations) {
            if let Err(error) = store::wake_waiting(&self.pool, destination.tenant, destination.id).await {
                run.fail(error.into());
            }
        }
        any
    }

    fn update_registry(&self, state: &State) {
        self.registry.replace(state.known.values().filter_map(|known| known.served.clone()).collect());
    }

    /// Writes the destinations of these bundles to the database, either all or none.
    async fn join(
        &self,
        bundles: &[Arc<Bundle>],
        occasion: impl Fn(&Destination) -> Occasion,
    ) -> Result<JoinResult, RegistrarError> {
        let (mut all, mut presented, host) = (Vec::new(), BTreeMap::new(), self.serving_host());
        for (index, bundle) in bundles.iter().enumerate() {
            for destination in &bundle.destinations {
                let version = comparison::served_version(bundle, destination, occasion(destination));
                let tenant_name = destination.tenant_name.as_ref();
                presented.insert(destination.id, PresentedVersion { host: &host, tenant_name, version });
                match destination_row(bundle, destination) {
                    Ok(joined) => all.push(joined),
                    Err(error) => {
                        let what = format!("the destination {} cannot be written as JSON: {error}", destination.id);
                        return Ok(Err((index, BundleFault::OnRecord { what })));
                    }
                }
            }
        }
        let answers = joining::join(&self.pool, &all, &presented).await?;
        let refused = answers.iter().find_map(|(id, joining)| {
            bundles.iter().enumerate().find_map(|(index, bundle)| Some((index, refusal(bundle, *id, joining)?)))
        });
        Ok(refused.map_or(Ok(answers), Err))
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

/// Records a refusal and keeps the previous version in service. A conflict is logged only once for each reason.
fn refuse(
    state: &mut State,
    run: &mut RunReport,
    directory: PathBuf,
    contents: Sha256,
    blocked: Option<BlockedBundle>,
    refused: &BundleError,
) {
    let bundle = directory_name(&directory);
    let old = state.known.remove(&directory);
    let logged_before = old.as_ref().filter(|old| old.contents == contents).and_then(|old| old.blocked.as_ref());
    let logged = blocked.as_ref().zip(logged_before).is_some_and(|(now, before)| now.why == before.why);
    let served = old.and_then(|old| old.served);
    let serving = served.is_some();
    state.known.insert(directory, BundleState { refusal: Some(refused.to_string()), contents, served, blocked });
    if !logged {
        run.report(BundleChange::Refused { bundle, why: refused.to_string(), serving });
    }
}

/// Runs `read` with the scanner on a thread that may block.
async fn with_scanner<T: Send + 'static>(
    state: &mut State,
    read: impl FnOnce(&mut Scanner) -> T + Send + 'static,
) -> Result<T, RegistrarError> {
    let mut scanner = std::mem::take(&mut state.scanner);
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
