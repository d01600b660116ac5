//! A bundle that is loaded for a rehearsal, with its cases and a temporary directory.

use std::collections::BTreeMap;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::Instant;
use waybill_attempt as attempt;
use waybill_plugin::{BaselineTrial, Bundle, PluginSettings, Plugins};
use waybill_simulated::ssh;
use waybill_spool::Spool;

use super::answers::{self, Sample};
use super::case::{self, Case};
use super::report::{CaseReport, Report};
use super::rows::{self, RequiredParameters};
use super::runner::CaseRunner;
use super::{Options, Progress, RehearsalError, failed};

pub(super) struct LoadedBundle {
    pub bundle: Arc<Bundle>,
    pub directory: PathBuf,
    /// The selected cases.
    pub cases: Vec<Case>,
    /// The selected sample answers.
    pub samples: Vec<Sample>,
    /// The names of all cases.
    pub known: Vec<String>,
    needed: Arc<RequiredParameters>,
    own: ScratchDirectory,
}

/// Whether an attempt waits for the contract's `settle` and `wait_before_publish` times.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Waits {
    /// A simulated server shows changes at once, so waiting would only slow down every delivery.
    Skipped,
    /// A real server needs the full time.
    Whole,
}

impl LoadedBundle {
    pub async fn open(
        directory: &Path,
        options: &Options,
        waits: Waits,
        trial: Option<&BaselineTrial>,
    ) -> Result<Self, RehearsalError> {
        if !directory.is_dir() {
            return Err(RehearsalError::NoBundle { directory: directory.to_owned() });
        }
        options.faults()?;
        options.tell(Progress::Loading);
        // The cases are read first, so that their errors are reported without waiting for the compiler.
        let Selection { mut cases, samples, known } = select(directory, options)?;
        let needed = Arc::new(rows::needed(directory)?);
        let own = ScratchDirectory::make()?;
        let cache_dir = options.compiled.clone().unwrap_or_else(|| own.path("compiled"));
        let directory = directory.canonicalize().map_err(|source| failed(directory, source))?;
        let plugins = Plugins::open(&PluginSettings::new(cache_dir))?;
        let bundle = match trial {
            Some(trial) => Box::pin(plugins.load_for_trial(&directory, trial)).await,
            None => plugins.load_alone(&directory).await,
        };
        let mut bundle = bundle.map_err(RehearsalError::Bundle)?;
        bundle.manifest.contract.wait_before_publish.take_if(|_| waits == Waits::Skipped);
        let settle = &mut bundle.manifest.contract.settle;
        // A longer time is left as it is, because an attempt never waits that long and leaves the outcome to a later check.
        if waits == Waits::Skipped && settle.is_some_and(|settle| settle <= attempt::LONGEST_SETTLE) {
            *settle = Some(Duration::ZERO);
        }
        // Without a reader, `tests/answers/` is not treated as samples, so a bundle without cases has nothing to test.
        if cases.is_empty() && bundle.manifest.answers().is_empty() {
            return Err(RehearsalError::NoCases { directory });
        }
        let bundle = Arc::new(bundle);
        for case in &mut cases {
            if let Some(what) = case.settings.iter().find_map(|(name, value)| bundle.setting_fault(name, value)) {
                return Err(RehearsalError::Case(case::CaseFault {
                    file: format!("{}.toml", case.name),
                    line: 0,
                    what,
                }));
            }
            if let Some(bytes) = case.file.as_ref().filter(|_| bundle.manifest.has(waybill_bundle::Part::Builder)) {
                let mut draft = Spool::open(&own.path("spool"))?.create(bundle.manifest.limits.output_bytes())?;
                draft.write(bytes).await?;
                case.inputs.file = Some(draft.finish().await?);
            }
            case.suits(&bundle.manifest).map_err(RehearsalError::Case)?;
        }
        Ok(Self { bundle, directory, cases, samples, known, needed, own })
    }

    pub fn runner(&self, case: Case) -> Result<CaseRunner, RehearsalError> {
        Ok(CaseRunner {
            bundle: Arc::clone(&self.bundle),
            directory: self.directory.clone(),
            case,
            needed: Arc::clone(&self.needed),
            spool: self.spool()?,
            password: self.own.path("password"),
            proofs: Mutex::new(BTreeMap::new()),
            members: OnceLock::new(),
            provides_folders: false.into(),
        })
    }

    pub fn spool(&self) -> Result<Spool, RehearsalError> {
        Ok(Spool::open(&self.own.path("spool"))?)
    }

    pub fn report(&self, cases: Vec<CaseReport>, began: Instant) -> Report {
        Report {
            bundle: self.bundle.directory.clone(),
            partner: self.bundle.partner.clone(),
            revision: self.bundle.manifest.revision,
            passed: cases.iter().all(|case| case.passed),
            seconds: began.elapsed().as_secs_f64(),
            cases,
        }
    }
}

/// What the options select of a bundle's tests.
struct Selection {
    cases: Vec<Case>,
    samples: Vec<Sample>,
    /// The names of all cases.
    known: Vec<String>,
}

fn select(directory: &Path, options: &Options) -> Result<Selection, RehearsalError> {
    let mut cases = case::all(&directory.join("tests")).map_err(RehearsalError::Case)?;
    let mut samples = answers::samples(&directory.join("tests"))?;
    if cases.is_empty() && samples.is_empty() {
        return Err(RehearsalError::NoCases { directory: directory.to_owned() });
    }
    let known: Vec<String> = cases.iter().map(|case| case.name.clone()).collect();
    if let Some(only) = &options.only {
        let known: Vec<&str> =
            known.iter().chain(samples.iter().map(|sample| &sample.name)).map(String::as_str).collect();
        if !known.contains(&only.as_str()) {
            return Err(RehearsalError::NoSuchCase { name: only.clone(), known: known.join(", ") });
        }
        cases.retain(|case| case.name == *only);
        samples.retain(|sample| sample.name == *only);
    }
    Ok(Selection { cases, samples, known })
}

/// The rehearsal's temporary directory, for built files, the password and, by default, compiled components.
struct ScratchDirectory {
    directory: tempfile::TempDir,
}

impl ScratchDirectory {
    fn make() -> Result<Self, RehearsalError> {
        let directory = tempfile::tempdir().map_err(|source| failed(&std::env::temp_dir(), source))?;
        let own = Self { directory };
        let path = own.path("password");
        let write = || {
            let mut file = std::fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path)?;
            std::io::Write::write_all(&mut file, ssh::PASSWORD.as_bytes())
        };
        write().map_err(|source| failed(&path, source))?;
        Ok(own)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }
}
