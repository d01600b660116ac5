//! The registrar: keeps what is served, and the destinations in the database, in step with the partners directory.
//!
//! It compares contents, not times, and takes a change in once two looks in a row found it the same, so that a bundle is
//! not read while it is being copied. A new version is compiled beside the old one, which serves until then and, where
//! the new one is refused, goes on. Attempts keep the bundle that they started with. A bundle that is gone is served no
//! longer: its wake-ups are received by nobody here, and its jobs wait in the queue.
//!
//! Bundles do not wait for each other: what must be compiled comes last, one at a time, and meanwhile the directory is
//! looked at as ever. A host that starts only looks ([`Registrar::scan_once`]), and compiles in the runs that follow. A compile
//! whose bundle is gone or another one by then is waited for no longer. What a bundle is refused for because another has it (a
//! partner's name, a destination's id or name) is asked again at each look. Whatever is wrong with one bundle, in its files or in
//! the database, is that bundle's; an error that is not is the run's, and the next run comes back to what it left. A partners
//! directory that cannot be read leaves everything as it is. Not promised: that hosts which share a database change over
//! together; each follows its own directory.
//!
//! `changes` says what a run changed, `joining` holds a bundle against the destinations on record, and `comparison` keeps
//! comparing what is served with the versions in force.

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
use waybill_plugin::{
    Bundle, BundleError, BundleFault, Contents, Destination, PluginError, Plugins, Registry, Scanner,
};
use waybill_rules::job::facts::Sha256;
use waybill_store::versions::Occasion;
use waybill_store::{self as store, Joining, Pool, Presented, StoreError};

pub use self::changes::BundleChange;
pub use self::joining::registration_problem;
use self::joining::{joined, may_be_a_mixture, newer_in_database, refusal, warn_of_weaknesses};
use self::state::{Candidate, Compiling, Known, State, Waiting, conflict};

/// Many new bundles are taken in in so many transactions, and few one by one.
const BATCHES: usize = 32;

/// A registrar over the worker's login.
pub struct Registrar {
    /// The id of its host.
    host: String,
    pool: Pool,
    plugins: Plugins,
    partners: PathBuf,
    registry: Registry,
    look_every: Duration,
    stop: CancellationToken,
    state: Mutex<State>,
}

/// What came of joining bundles: of each destination, or the first bundle that is refused.
type Joined = Result<Vec<(Uuid, Joining)>, (usize, BundleFault)>;

/// What a run brought so far.
#[derive(Default)]
struct Run {
    changes: Vec<BundleChange>,
    /// The first error that was no bundle's.
    failed: Option<RegistrarError>,
}

/// Why the partners directory could not be followed; the next run tries again.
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
            look_every: Duration::from_secs(2),
            stop: CancellationToken::new(),
            state: Mutex::default(),
        }
    }

    /// Sets the id under which the registrar's host sends its heartbeat.
    #[must_use]
    pub fn for_host(self, host: &str) -> Self {
        Self { host: host.to_owned(), ..self }
    }

    /// How often it looks while a run waits for a compiler; two seconds unless told.
    #[must_use]
    pub fn scanning_every(self, look_every: Duration) -> Self {
        Self { look_every, ..self }
    }

    /// A run that waits for a compiler is left when this says so. The compile itself cannot be ended, and does nothing but fill
    /// the cache.
    #[must_use]
    pub fn until(self, stop: CancellationToken) -> Self {
        Self { stop, ..self }
    }

    /// Takes in what has changed, is settled, and is compiled already; for a host that starts. The next run compiles the rest.
    pub async fn scan_once(&self) -> Result<Vec<BundleChange>, RegistrarError> {
        let mut state = self.state.lock().await;
        let mut run = Run::default();
        self.look(&mut state, &mut run).await;
        run.ended()
    }

    /// The bundles that are not taken in before they are compiled.
    pub async fn uncompiled(&self) -> Vec<String> {
        let state = self.state.lock().await;
        let compiling = state.compiling.iter().map(|compiling| &compiling.directory);
        compiling.chain(state.uncompiled.keys()).map(|directory| name(directory)).collect()
    }

    /// Returns the reason for each bundle that is refused at present, or `None` while a run is under way.
    pub fn refusals(&self) -> Option<Vec<String>> {
        Some(self.state.try_lock().ok()?.known.values().filter_map(|known| known.refusal.clone()).collect())
    }

    /// Takes in what has changed and is settled. It ends when nothing is left to be compiled.
    pub async fn run_once(&self) -> Result<Vec<BundleChange>, RegistrarError> {
        let mut state = self.state.lock().await;
        let mut run = Run::default();
        if !std::mem::take(&mut state.has_just_looked) {
            self.look(&mut state, &mut run).await;
        }
        while let Some(compiling) = self.compile_next(&mut state) {
            tokio::select! {
                () = self.stop.cancelled() => break,
                loaded = &mut compiling.task => {
                    let loaded = loaded.map_err(|error| RegistrarError::Interrupted { why: error.to_string() });
                    if let Some(Compiling { directory, contents, .. }) = state.compiling.take() {
                        match loaded {
                            Ok(loaded) => {
                                let candidate = self.candidate(&mut state, &mut run, directory, contents, loaded).await;
                                self.admit(&mut state, &mut run, Vec::from_iter(candidate)).await;
                            }
                            Err(error) => run.fails(error),
                        }
                        self.admit_waiting(&mut state, &mut run).await;
                    }
                }
                () = tokio::time::sleep(self.look_every) => self.look(&mut state, &mut run).await,
            }
        }
        run.ended()
    }

    /// One look at the directory, and one at the database.
    async fn look(&self, state: &mut State, run: &mut Run) {
        self.look_at_directory(state, run).await;
        if let Err(error) = self.compare(&mut state.comparison).await {
            run.fails(error);
        }
    }

    /// What is gone, what is new and need not be compiled, and what waited for either.
    async fn look_at_directory(&self, state: &mut State, run: &mut Run) {
        let mut read_ahead = std::mem::take(&mut state.read_ahead);
        let found = match self.scan(state).await {
            Ok(found) => found,
            Err(error) => return run.fails(error),
        };
        let before = state.before.replace(found.clone()).unwrap_or_default();
        state.uncompiled.retain(|directory, contents| found.get(directory) == Some(&*contents));
        if let Some(compiling) = state.compiling.take_if(|one| found.get(&one.directory) != Some(&one.contents)) {
            state.abandoned = Some(compiling.task);
        }
        let settled = |directory: &Path| before.get(directory) == found.get(directory);
        let gone: Vec<PathBuf> =
            state.known.keys().filter(|known| !found.contains_key(*known) && settled(known)).cloned().collect();
        let new: Vec<(PathBuf, Sha256)> = found
            .iter()
            .filter(|(directory, contents)| {
                let known = state.known.get(*directory);
                settled(directory)
                    && known.is_none_or(|known| known.contents != **contents)
                    && !state.is_to_be_compiled(directory, **contents)
            })
            .map(|(directory, contents)| (directory.clone(), *contents))
            .collect();
        if !(new.is_empty() && gone.is_empty()) {
            match self.outranked(found.keys().cloned().collect()).await {
                Ok(outranked) => state.outranked = outranked,
                Err(error) => return run.fails(error),
            }
        }
        // What is gone first: a bundle may have been given another directory name.
        for directory in gone {
            state.known.remove(&directory);
            self.publish(state);
            run.tell(BundleChange::Removed { bundle: name(&directory) });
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
        self.admit_waiting(state, run).await;
    }

    async fn outranked(&self, directories: Vec<PathBuf>) -> Result<BTreeMap<String, String>, RegistrarError> {
        let reading = tokio::task::spawn_blocking(move || waybill_plugin::namesakes(&directories));
        let namesakes = reading.await.map_err(|error| RegistrarError::Interrupted { why: error.to_string() })??;
        let known = if namesakes.is_empty() { Vec::new() } else { store::all_destinations(&self.pool).await? };
        Ok(rivals::outranked(&namesakes, &known))
    }

    /// What is being compiled; the next one where nothing is.
    fn compile_next<'s>(&self, state: &'s mut State) -> Option<&'s mut Compiling> {
        if state.abandoned.as_ref().is_some_and(|task| !task.is_finished()) {
            return None;
        }
        if state.compiling.is_none()
            && let Some((directory, contents)) = state.uncompiled.pop_first()
        {
            let (plugins, path) = (self.plugins.clone(), directory.clone());
            let task = tokio::spawn(async move { plugins.load_one(&path).await });
            state.compiling = Some(Compiling { directory, contents, task });
        }
        state.compiling.as_mut()
    }

    /// A bundle that was loaded, unless it is refused or has changed meanwhile.
    async fn candidate(
        &self,
        state: &mut State,
        run: &mut Run,
        directory: PathBuf,
        contents: Sha256,
        loaded: Result<Bundle, BundleError>,
    ) -> Option<Candidate> {
        match (self.contents_of(state, &directory).await, loaded) {
            (Err(error), _) => run.fails(error),
            (Ok(now), _) if now != contents => {}
            (Ok(_), Ok(bundle)) => return Some(Candidate { directory, contents, bundle: Arc::new(bundle) }),
            (Ok(_), Err(refused)) => refuse(state, run, directory, contents, None, &refused),
        }
        None
    }

    /// Bundles that waited for what another held, for as long as one of them is served by it. They are looked at together,
    /// so that two may change names.
    async fn admit_waiting(&self, state: &mut State, run: &mut Run) {
        loop {
            let is_there = |directory: &Path, known: &Known| {
                state.before.as_ref().is_some_and(|found| found.get(directory) == Some(&known.contents))
            };
            let mut waiting = Vec::new();
            for (directory, known) in state.known.iter().filter(|(directory, known)| is_there(directory, known)) {
                if let Some(waits) = &known.waits {
                    let (contents, bundle) = (known.contents, Arc::clone(&waits.bundle));
                    waiting.push(Candidate { directory: directory.clone(), contents, bundle });
                }
            }
            if waiting.is_empty() || !self.admit(state, run, waiting).await {
                return;
            }
        }
    }

    /// Serves these bundles in the place of what their directories served, but for those that cannot be. True if any is.
    async fn admit(&self, state: &mut State, run: &mut Run, mut candidates: Vec<Candidate>) -> bool {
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
                        run.fails(error);
                        return false;
                    }
                },
            };
            // Without it the others are looked at again: what it would have given up, its old version holds.
            let Candidate { directory, contents, bundle } = candidates.remove(index);
            if state
                .known
                .get_mut(&directory)
                .and_then(|known| known.served.take_if(|served| may_be_a_mixture(served, &bundle)))
                .is_some()
            {
                tracing::error!(
                    bundle = bundle.directory,
                    "the served revision has turned up with other plugins, so it may have been read while it was copied; its jobs wait"
                );
                self.publish(state);
            }
            let waits = matches!(
                fault,
                BundleFault::NameTaken { .. } | BundleFault::PartnerTaken { .. } | BundleFault::DestinationTaken { .. }
            );
            let refused = BundleError { bundle: bundle.directory.clone(), fault };
            let waits = waits.then(|| Waiting { bundle, why: refused.to_string() });
            refuse(state, run, directory, contents, waits, &refused);
        }
        let any = !candidates.is_empty();
        let mut changed = Vec::new();
        for Candidate { directory, contents, bundle } in candidates {
            let (name, revision) = (name(&directory), bundle.manifest.revision);
            warn_of_weaknesses(&bundle);
            let newer = newer_in_database(&bundle, &answers);
            let known = Known { refusal: None, contents, served: Some(Arc::clone(&bundle)), waits: None };
            let old = state.known.insert(directory, known).and_then(|known| known.served);
            changed.extend(old.is_some().then_some(bundle));
            run.tell(match (newer, old) {
                (Some(in_database), _) => BundleChange::Older { bundle: name, revision, in_database },
                (None, Some(_)) => BundleChange::Replaced { bundle: name, revision },
                (None, None) => BundleChange::Added { bundle: name, revision },
            });
        }
        if any {
            self.publish(state);
        }
        // What the old version's rules put off may start now.
        for destination in changed.iter().flat_map(|bundle| &bundle.destinations) {
            if let Err(error) = store::wake_waiting(&self.pool, destination.tenant, destination.id).await {
                run.fails(error.into());
            }
        }
        any
    }

    fn publish(&self, state: &State) {
        self.registry.replace(state.known.values().filter_map(|known| known.served.clone()).collect());
    }

    /// Brings the destinations in the database in step with these bundles, all or none: what came of each destination, or a
    /// bundle's position and what speaks against it there.
    async fn join(
        &self,
        bundles: &[Arc<Bundle>],
        occasion: impl Fn(&Destination) -> Occasion,
    ) -> Result<Joined, RegistrarError> {
        let (mut all, mut presented, host) = (Vec::new(), BTreeMap::new(), self.serving_host());
        for (index, bundle) in bundles.iter().enumerate() {
            for destination in &bundle.destinations {
                let version = comparison::served_version(bundle, destination, occasion(destination));
                let tenant_name = destination.tenant_name.as_ref();
                presented.insert(destination.id, Presented { host: &host, tenant_name, version });
                match joined(bundle, destination) {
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

    async fn scan(&self, state: &mut State) -> Result<Contents, RegistrarError> {
        let partners = self.partners.clone();
        Ok(with_scanner(state, move |scanner| scanner.scan(&partners)).await??)
    }

    async fn contents_of(&self, state: &mut State, directory: &Path) -> Result<Sha256, RegistrarError> {
        let directory = directory.to_owned();
        with_scanner(state, move |scanner| scanner.digest_of(&directory).0).await
    }
}

impl Run {
    fn tell(&mut self, change: BundleChange) {
        change.log();
        // What was refused only until another gave it up was not refused.
        let bundle = change.bundle();
        self.changes.retain(|told| !(matches!(told, BundleChange::Refused { .. }) && told.bundle() == bundle));
        self.changes.push(change);
    }

    fn fails(&mut self, error: RegistrarError) {
        self.failed.get_or_insert(error);
    }

    fn ended(self) -> Result<Vec<BundleChange>, RegistrarError> {
        match self.failed {
            None => Ok(self.changes),
            Some(error) => Err(error),
        }
    }
}

/// Remembers a refusal, under which the version before goes on. One that waits is told of once for each reason.
fn refuse(
    state: &mut State,
    run: &mut Run,
    directory: PathBuf,
    contents: Sha256,
    waits: Option<Waiting>,
    refused: &BundleError,
) {
    let bundle = name(&directory);
    let old = state.known.remove(&directory);
    let told_before = old.as_ref().filter(|old| old.contents == contents).and_then(|old| old.waits.as_ref());
    let told = waits.as_ref().zip(told_before).is_some_and(|(now, before)| now.why == before.why);
    let served = old.and_then(|old| old.served);
    let serving = served.is_some();
    state.known.insert(directory, Known { refusal: Some(refused.to_string()), contents, served, waits });
    if !told {
        run.tell(BundleChange::Refused { bundle, why: refused.to_string(), serving });
    }
}

/// Lends the scanner to a thread that may block.
async fn with_scanner<T: Send + 'static>(
    state: &mut State,
    read: impl FnOnce(&mut Scanner) -> T + Send + 'static,
) -> Result<T, RegistrarError> {
    let mut scanner = std::mem::take(&mut state.scanner);
    let reading = tokio::task::spawn_blocking(move || {
        let read = read(&mut scanner);
        (scanner, read)
    });
    // A scanner that is lost with its thread is made anew, and reads everything again.
    let (scanner, read) = reading.await.map_err(|error| RegistrarError::Interrupted { why: error.to_string() })?;
    state.scanner = scanner;
    Ok(read)
}

fn name(directory: &Path) -> String {
    directory.file_name().unwrap_or(directory.as_os_str()).to_string_lossy().into_owned()
}
