//! Tests a bundle alone, with the same code that delivers. Such a test run is called a rehearsal.
//! It needs no database, `destinations.toml` or network beyond
//! loopback. Only [`record_session`] connects to a real server.
//!
//! `waybill plugin test DIR` calls [`rehearse`], which reads the bundle's cases (`tests/NAME.toml`), checks the builder
//! and the names, and delivers each case once under every injected fault. For this, [`waybill_attempt`] runs against a
//! [simulated server](waybill_simulated), with its state in memory and under the manifest's limits. The report says
//! what the plugin did, what the host concluded, and whether the server's log agrees. An unknown outcome never counts
//! as false; the result of a later check is reported beside it. The files of a set are built once and delivered from
//! stored copies, and so is one resend of each case. A reader of answers is run alone on the samples in
//! `tests/answers/`.
//!
//! A bundle fails if a conclusion is false, if a call traps, hangs or exceeds a limit, or if the plugin makes a
//! forbidden request or reports something other than the host observes. It also fails if its file or final name is not
//! repeatable, if a declared auxiliary file is missing, if a file differs from its golden file, or if a required row does
//! not reach the file.
//!
//! A real partner may behave differently. `waybill partner check` tests the real server, and a recorded session is
//! replayed in every later rehearsal. The simulated server speaks SFTP, or HTTP if the manifest has `[api]`. It shows
//! changes at once, so the contract's `settle` time is skipped. Overwriting is rehearsed if a case sets `last`; replacements are not.

mod answers;
mod api;
mod build;
mod case;
mod changed_values;
mod checks;
mod deliveries;
mod every_row;
mod fault;
mod findings;
mod folders;
mod golden;
mod injection;
mod junit;
mod kept_bytes;
mod labels;
mod later;
mod loaded;
mod many_rows;
mod record;
mod report;
mod row_probe;
mod rows;
mod runner;
mod sessions;
mod set_checks;
mod template;
mod terms;
mod ties;
mod truth;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use case::Case;
pub use case::CaseFault;
pub use fault::{Fault, Oddity, Request, Trouble};
use futures::future::BoxFuture;
pub use junit::{JunitError, untested_junit};
use loaded::{LoadedBundle, Waits};
pub use report::{CallReport, CaseReport, Check, FaultReport, LaterReport, Report, SessionReport, Wrong};
use sessions::Session;
pub use sessions::{Against, Plan, Recording, record as record_session};
use tokio::time::Instant;
pub use truth::Judged;
use waybill_bundle::BundleError;
use waybill_plugin::{BaselineTrial, PluginError};
use waybill_remote::{ConnectError, RemoteError};
use waybill_simulated::SimulatedError;
use waybill_spool::SpoolError;

/// The fault name that selects all recorded sessions.
const SESSIONS: &str = "sessions";

#[derive(Clone, Default)]
pub struct Options {
    /// Only the case of this name.
    pub only: Option<String>,
    /// Only the faults with these comma-separated names, such as `plain`. `sessions` selects all recorded sessions.
    pub fault: Option<String>,
    /// Write the golden files anew instead of comparing.
    pub bless: bool,
    /// A private directory in which compiled components are cached. `None` keeps nothing.
    pub compiled: Option<PathBuf>,
    pub progress: Option<OnProgress>,
}

/// A callback for a rehearsal's progress.
pub type OnProgress = Arc<dyn Fn(Progress<'_>) + Send + Sync>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Progress<'a> {
    /// The bundle is being read and compiled.
    Loading,
    /// This plan is now being carried out at a real server.
    Recording { plan: &'a Plan },
    /// A case begins, with this number of deliveries.
    Case { name: &'a str, deliveries: usize },
    /// One delivery has ended.
    Delivered,
}

/// Why a bundle could not be tested.
#[derive(Debug, thiserror::Error)]
pub enum RehearsalError {
    #[error("there is no bundle {directory:?}; specify the directory that contains partner.toml")]
    NoBundle { directory: PathBuf },
    /// The bundle itself is broken.
    #[error("{0}")]
    Bundle(BundleError),
    #[error("{0}")]
    Case(CaseFault),
    #[error("destinations.example.toml cannot be read: {why}")]
    Example { why: String },
    #[error(
        "{directory:?} has no test cases; add tests/first.toml with `key = \"K-1\"`, the expected `final_name`, and the rows of each query under [rows]"
    )]
    NoCases { directory: PathBuf },
    #[error("there is no case {name:?}; the cases are: {known}")]
    NoSuchCase { name: String, known: String },
    #[error("there is no fault {name:?}; the faults are: {known}, and `sessions` for the recorded ones")]
    NoSuchFault { name: String, known: String },
    #[error(
        "no session is recorded for {cases}; record one with `waybill plugin test DIR --only CASE --record NAME --against DESTINATION`"
    )]
    NoSessions { cases: String },
    #[error("nothing would be delivered, because every selected fault is excluded: {why}")]
    AllExcluded { why: String },
    #[error("plugins cannot run here")]
    Plugins(#[from] PluginError),
    #[error("the simulated server failed")]
    Simulated(#[from] SimulatedError),
    #[error("the simulated server could not be reached")]
    Connect(#[from] ConnectError),
    #[error("the simulated server could not be checked")]
    Remote(#[from] RemoteError),
    #[error("the built file could not be stored")]
    Spool(#[from] SpoolError),
    #[error("the file names of an attempt could not be created: {why}")]
    Names { why: String },
    #[error("the bundle has only a builder (`part` in partner.toml), so there is nothing to deliver")]
    NothingToDeliver,
    #[error("{name:?} is not a valid session name; use lower-case letters, digits and hyphens")]
    SessionName { name: String },
    #[error("only one case can be recorded at a time; select it with --only: {known}")]
    WhichCase { known: String },
    #[error(
        "the case {case:?} replaces an earlier file, which is never done at a real partner for a test; record another case"
    )]
    ReplacesAFile { case: String },
    #[error("{file:?} has no destination {name:?}; it has: {known}")]
    NoSuchDestination { name: String, file: PathBuf, known: String },
    #[error("several destinations in {file:?} are named {name:?}; specify one by its id")]
    SeveralDestinations { name: String, file: PathBuf },
    #[error("{0}")]
    NotReached(ConnectError),
    #[error("the server could not be checked with scratch files: {0}; temporary files may be left there")]
    NotProven(RemoteError),
    #[error(
        "the final name {name:?} may already be taken on the server ({why}), so nothing was written; give the case another key, or have the file removed"
    )]
    NameNotFree { name: String, why: String },
    #[error("the session cannot be written as JSON: {why}")]
    Unwritable { why: String },
    #[error("{path:?} cannot be read or written")]
    File {
        path: PathBuf,
        #[source]
        source: std::io::Error,
    },
}

pub async fn rehearse(directory: impl AsRef<Path>, options: &Options) -> Result<Report, RehearsalError> {
    boxed(directory.as_ref(), options, None).await
}

/// Like [`rehearse`], but large components are not optimised, so the report's times are not those of a host. If that may
/// have caused a failure or a warning, `on_repeat` is called and the rehearsal is repeated with optimised ones.
pub async fn rehearse_quickly(
    directory: &Path,
    options: &Options,
    on_repeat: impl FnOnce(),
) -> Result<Report, RehearsalError> {
    let trial = BaselineTrial::default();
    let tried = boxed(directory, options, Some(&trial)).await;
    if !trial.is_inconclusive() {
        return tried;
    }
    on_repeat();
    rehearse(directory, options).await
}

/// Boxing keeps the rehearsal's large future out of each caller's future.
fn boxed<'a>(
    directory: &'a Path,
    options: &'a Options,
    trial: Option<&'a BaselineTrial>,
) -> BoxFuture<'a, Result<Report, RehearsalError>> {
    Box::pin(rehearse_bundle(directory, options, trial))
}

async fn rehearse_bundle(
    directory: &Path,
    options: &Options,
    trial: Option<&BaselineTrial>,
) -> Result<Report, RehearsalError> {
    let began = Instant::now();
    let loaded = LoadedBundle::open(directory, options, Waits::Skipped, trial).await?;
    let sessions = sessions::all(&loaded.directory.join("tests"), &loaded.known).map_err(RehearsalError::Case)?;
    selects_something(&loaded, &sessions, options)?;
    let mut reports = Vec::new();
    for case in &loaded.cases {
        reports.push(rehearse_case(&loaded, case, &sessions, options).await?);
    }
    let mut readers = answers::ReadersSoFar::default();
    if !loaded.bundle.manifest.answers().is_empty() && !loaded.samples.is_empty() {
        let mut deliveries = Vec::new();
        for case in &loaded.cases {
            deliveries.extend(ties::of_case(&loaded.runner(case.clone())?).await);
        }
        let spool = loaded.spool()?;
        for sample in &loaded.samples {
            reports.extend(answers::test(&loaded.bundle, &spool, &deliveries, sample, options, &mut readers).await?);
        }
    }
    if let Some(last) = reports.last_mut().filter(|_| options.only.is_none()) {
        last.checks.extend(readers.warnings(&loaded.bundle));
    }
    Ok(loaded.report(reports, began))
}

/// Fails if the options select nothing, because a pass would suggest that something was tested.
fn selects_something(loaded: &LoadedBundle, sessions: &[Session], options: &Options) -> Result<(), RehearsalError> {
    if options.fault.is_none() {
        return Ok(());
    }
    if let Some(terms) = loaded.bundle.manifest.api() {
        return api::selected(terms, options).map(drop);
    }
    if let Some(name) = options.fault_names().find(|name| *name != SESSIONS && Fault::named(name).is_none()) {
        return Err(RehearsalError::AllExcluded { why: format!("{name} is a fault of an API") });
    }
    let recorded = |case: &Case| sessions.iter().any(|session| session.header.case == case.name);
    if options.sessions() && !loaded.cases.iter().any(recorded) {
        let cases = loaded.cases.iter().map(|case| case.name.as_str()).collect::<Vec<_>>().join(", ");
        return Err(RehearsalError::NoSessions { cases });
    }
    let (faults, contract) = (options.faults()?, &loaded.bundle.manifest.contract);
    let each = loaded.cases.iter().flat_map(|case| faults.iter().map(move |fault| (*fault, case)));
    let excluded: Vec<_> = each.map(|(fault, case)| injection::excluded(fault, contract, case)).collect();
    match excluded.iter().copied().collect::<Option<BTreeSet<_>>>() {
        Some(why) if !why.is_empty() && !options.sessions() => {
            Err(RehearsalError::AllExcluded { why: Vec::from_iter(why).join("; ") })
        }
        Some(_) | None => Ok(()),
    }
}

async fn rehearse_case(
    loaded: &LoadedBundle,
    case: &Case,
    sessions: &[Session],
    options: &Options,
) -> Result<CaseReport, RehearsalError> {
    let (began, bundle) = (Instant::now(), &loaded.bundle);
    let runner = loaded.runner(case.clone())?;
    let sessions = sessions.iter().filter(|session| session.header.case == case.name && options.sessions());
    let sessions: Vec<&Session> = sessions.collect();
    let meter = runner.meter();
    let mut checked = checks::check(&runner, &runner.destination(0, "", meter.clone()), options.bless).await?;
    let mut measured = meter.calls();
    let (mut faults, mut replayed) = (Vec::new(), Vec::new());
    if let Some(first) = checked.files.first() {
        let made = match bundle.manifest.api() {
            Some(terms) => api::deliver_all(&runner, terms, &checked.files, options).await?,
            None => deliveries::deliver_all(&runner, &checked.files, sessions.len(), options).await?,
        };
        checked.checks.extend(made.checks);
        measured.extend(made.calls);
        faults = made.faults;
        for session in sessions {
            let (report, calls) = sessions::replay(&runner, session, &first.facts()).await?;
            options.tell(Progress::Delivered);
            replayed.push(report);
            measured.extend(calls);
        }
    }
    let passed = checked.checks.iter().all(|check| check.passed)
        && faults.iter().all(|fault| fault.wrong.is_empty())
        && replayed.iter().all(|session| session.wrong.is_empty());
    Ok(CaseReport {
        name: runner.case.name.clone(),
        passed,
        seconds: began.elapsed().as_secs_f64(),
        final_name: checked.files.first().map(|first| first.name.clone()),
        checks: checked.checks,
        faults,
        sessions: replayed,
        calls: findings::calls(&measured, &bundle.manifest.limits),
    })
}

impl Options {
    fn faults(&self) -> Result<Vec<Fault>, RehearsalError> {
        match &self.fault {
            None => Ok(Fault::all()),
            Some(names) => {
                let named = |name: &str| {
                    Fault::named(name).ok_or_else(|| {
                        let known = Fault::all().into_iter().map(Fault::id).collect::<Vec<_>>().join(", ");
                        RehearsalError::NoSuchFault { name: name.to_owned(), known }
                    })
                };
                let of_folder =
                    |name: &&str| *name != SESSIONS && (Fault::named(name).is_some() || !api::is_fault(name));
                names.split(',').map(str::trim).filter(of_folder).map(named).collect()
            }
        }
    }

    fn fault_names(&self) -> impl Iterator<Item = &str> {
        self.fault.iter().flat_map(|names| names.split(',')).map(str::trim)
    }

    /// True if recorded sessions are to be replayed.
    fn sessions(&self) -> bool {
        self.fault.as_ref().is_none_or(|names| names.split(',').any(|name| name.trim() == SESSIONS))
    }

    fn tell(&self, progress: Progress<'_>) {
        if let Some(told) = &self.progress {
            told(progress);
        }
    }
}

fn failed(path: &Path, source: std::io::Error) -> RehearsalError {
    RehearsalError::File { path: path.to_owned(), source }
}
