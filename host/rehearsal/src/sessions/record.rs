//! Records a session with a real server.

use std::collections::BTreeSet;
use std::fmt;
use std::path::{Path, PathBuf};

use serde::Serialize;
use tokio::time::Instant;
use waybill_bundle::{DestinationEntry, Part};
use waybill_plugin::{Bundle, Meter};
use waybill_remote::recorded::{self, RecordedReply, RecordedRequest, RecordedStep};
use waybill_remote::{self as remote, Names, SessionLimits};
use waybill_rules::job::facts::{FileFacts, Found};

use super::file::{FOLDER, Header, Ids, Session, file_name};
use super::play::{self, SessionRun, play};
use crate::kept_bytes::KeptBytes;
use crate::loaded::{LoadedBundle, Waits};
use crate::report::{CaseReport, Report, SessionReport};
use crate::runner::CaseRunner;
use crate::{Options, Progress, RehearsalError, checks, findings};

const LONGEST_NAME: usize = 60;

#[derive(Debug, Clone)]
pub struct Against {
    /// The session's name: its file is `tests/sessions/NAME.jsonl`.
    pub session: String,
    /// The destination's id, or its name if that is unique.
    pub destination: String,
    /// The file that the destination is in; `None`: the bundle's `destinations.toml`.
    pub destinations: Option<PathBuf>,
    /// If false, nothing is written to the server, and only the plan is returned.
    pub confirmed: bool,
}

/// What a recording will write to the partner's server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Plan {
    pub case: String,
    pub destination: String,
    /// The account, server and directory, for people.
    pub place: String,
    pub banner: String,
    /// The file that is delivered, and stays there.
    pub final_name: String,
    /// The pattern of the temporary name and of the scratch names for the server check.
    pub temporary: String,
    /// The names of the auxiliary files.
    pub auxiliary: Vec<String>,
}

/// The result of a request to record a session.
#[derive(Debug)]
pub enum Recording {
    /// Nothing was written, because the plan was not confirmed.
    Unconfirmed(Plan),
    /// The case was delivered, or the report says why not.
    Done(Report),
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { case, destination, place, banner, final_name, temporary, auxiliary } = self;
        writeln!(f, "The case {case} will be delivered to {destination} ({place}; {banner}). This writes")?;
        writeln!(f, "  {final_name}, which does not exist yet and will stay there")?;
        for name in auxiliary {
            writeln!(f, "  {name}, if the plugin writes it, which will stay there too")?;
        }
        write!(f, "  {temporary}, for the upload and five scratch files, which are removed again")
    }
}

/// Delivers one case to a real server and saves the session.
/// The final name must be free, so that none of the partner's files is touched.
pub async fn record(
    directory: impl AsRef<Path>,
    options: &Options,
    against: &Against,
) -> Result<Recording, RehearsalError> {
    let (directory, began) = (directory.as_ref(), Instant::now());
    check_name(&against.session)?;
    let loaded = LoadedBundle::open(directory, options, Waits::Whole, None).await?;
    let case = match loaded.cases.as_slice() {
        [case] => case.clone(),
        cases => {
            let known = cases.iter().map(|case| case.name.as_str()).collect::<Vec<_>>().join(", ");
            return Err(RehearsalError::WhichCase { known });
        }
    };
    if !loaded.bundle.manifest.has(Part::Destination) {
        return Err(RehearsalError::NothingToDeliver);
    }
    if loaded.bundle.manifest.api().is_some() {
        let why = "a session with an API is not recorded, because its commit could not be taken back".to_owned();
        return Err(RehearsalError::AllExcluded { why });
    }
    if case.last.is_some() {
        return Err(RehearsalError::ReplacesAFile { case: case.name });
    }
    let bundle = &loaded.bundle;
    let entry = find_entry(bundle, &loaded.directory, against)?;
    let account = entry.account.clone();
    let runner = loaded.runner(case)?;
    let meter = Meter::default();
    let checked = checks::check(&runner, &runner.destination(0, "", meter.clone()), options.bless).await?;
    let mut measured = meter.calls();
    let (mut sessions, mut final_name) = (Vec::new(), None);
    if let Some(expected) =
        checked.files.first().map(KeptBytes::facts).filter(|_| checked.checks.iter().all(|check| check.passed))
    {
        let server =
            remote::Session::open(&account, &SessionLimits::default()).await.map_err(RehearsalError::NotReached)?;
        let held = record_at_server(&runner, &server, &entry, &expected, options, against).await;
        server.close().await;
        match held? {
            RecordOutcome::Unconfirmed(plan) => return Ok(Recording::Unconfirmed(plan)),
            RecordOutcome::Done { report, played } => {
                measured.extend(played.calls);
                sessions.push(*report);
            }
        }
        final_name = Some(expected.name);
    }
    let passed = !sessions.is_empty() && sessions.iter().all(|session| session.wrong.is_empty());
    let case = CaseReport {
        name: runner.case.name.clone(),
        passed,
        seconds: began.elapsed().as_secs_f64(),
        final_name,
        checks: checked.checks,
        faults: Vec::new(),
        sessions,
        calls: findings::calls(&measured, &bundle.manifest.limits),
    };
    Ok(Recording::Done(loaded.report(vec![case], began)))
}

enum RecordOutcome {
    Unconfirmed(Plan),
    Done { report: Box<SessionReport>, played: Box<SessionRun> },
}

async fn record_at_server(
    runner: &CaseRunner,
    server: &remote::Session,
    entry: &DestinationEntry,
    expected: &FileFacts,
    options: &Options,
    against: &Against,
) -> Result<RecordOutcome, RehearsalError> {
    let ids = Ids::fresh();
    let plan = plan(runner, server, entry, &ids, expected)?;
    must_be_free(server, runner, &expected.name).await?;
    if !against.confirmed {
        return Ok(RecordOutcome::Unconfirmed(plan));
    }
    options.tell(Progress::Recording { plan: &plan });
    let session = recorded::Session::recording(server.clone());
    let played = play(runner, &session, &ids, expected).await?;
    let mut report = play::report(&against.session, &session, Some(&played));
    match session.recorded() {
        Ok(steps) => {
            report.left = left(&steps);
            if report.wrong.is_empty() {
                let steps =
                    Session { name: against.session.clone(), header: header(runner, &ids, &session, &played), steps };
                keep(runner, &steps, &ids, entry, expected, &mut report).await?;
            }
        }
        Err(why) => report.wrong.push(format!("the session cannot be saved: {why}")),
    }
    Ok(RecordOutcome::Done { report: Box::new(report), played: Box::new(played) })
}

/// Saves the session if a replay of it passes.
async fn keep(
    runner: &CaseRunner,
    session: &Session,
    ids: &Ids,
    entry: &DestinationEntry,
    expected: &FileFacts,
    report: &mut SessionReport,
) -> Result<(), RehearsalError> {
    let unwritable = |error: serde_json::Error| RehearsalError::Unwritable { why: error.to_string() };
    let text = session.to_text(ids, &entry.account).map_err(unwritable)?;
    let read = Session::read(&session.name, &text).map_err(RehearsalError::Case)?;
    let (again, _) = play::replay(runner, &read, expected).await?;
    if !again.wrong.is_empty() {
        let told = again.wrong.into_iter();
        report
            .wrong
            .extend(told.map(|wrong| format!("nothing was saved, because the session cannot be repeated: {wrong}")));
        return Ok(());
    }
    let tests = runner.directory.join("tests");
    let path = tests.join(file_name(&session.name));
    let failed = |source| RehearsalError::File { path: path.clone(), source };
    std::fs::create_dir_all(tests.join(FOLDER)).map_err(failed)?;
    std::fs::write(&path, text).map_err(failed)?;
    report.written = Some(format!("tests/{}", file_name(&session.name)));
    Ok(())
}

fn header(runner: &CaseRunner, ids: &Ids, session: &recorded::Session, played: &SessionRun) -> Header {
    let later = played.later.as_ref().map(|later| later.conclusion.to_string());
    Header::new(&runner.case.name, ids.attempt, session.described(), played.concluded.name(), later)
}

fn plan(
    runner: &CaseRunner,
    server: &remote::Session,
    entry: &DestinationEntry,
    ids: &Ids,
    expected: &FileFacts,
) -> Result<Plan, RehearsalError> {
    let manifest = &runner.bundle.manifest;
    let (key, attempt) = (&runner.case.key, ids.attempt.to_string());
    let names = Names::mint(&manifest.contract, Some(&manifest.names.temporary), &expected.name, key, &attempt)
        .map_err(|error| RehearsalError::Names { why: error.to_string() })?;
    Ok(Plan {
        case: runner.case.name.clone(),
        destination: entry.name.clone(),
        place: entry.account.to_string(),
        banner: server.server().banner.clone(),
        final_name: expected.name.clone(),
        temporary: manifest.names.temporary.to_string(),
        auxiliary: names.auxiliary.iter().map(|auxiliary| auxiliary.name.clone()).collect(),
    })
}

async fn must_be_free(server: &remote::Session, runner: &CaseRunner, name: &str) -> Result<(), RehearsalError> {
    let why = match server.stat(name).await {
        Ok(Found::Absent) => return Ok(()),
        Ok(Found::NotVisible { .. }) if runner.bundle.manifest.contract.listing_hidden => return Ok(()),
        Ok(Found::Present(_)) => "there is a file with that name".to_owned(),
        Ok(Found::NotVisible { why } | Found::Unknown { why }) => why,
        Err(error) => error.to_string(),
    };
    Err(RehearsalError::NameNotFree { name: name.to_owned(), why })
}

fn find_entry(bundle: &Bundle, directory: &Path, against: &Against) -> Result<DestinationEntry, RehearsalError> {
    let file = against.destinations.clone().unwrap_or_else(|| directory.join("destinations.toml"));
    let entries = bundle.entries_in(&file).map_err(RehearsalError::Bundle)?;
    let known = entries.iter().map(|entry| entry.name.as_str()).collect::<Vec<_>>().join(", ");
    let wanted = &against.destination;
    let mut found = entries.into_iter().filter(|entry| entry.name == *wanted || entry.id.to_string() == *wanted);
    match (found.next(), found.next()) {
        (Some(entry), None) => Ok(entry),
        (None, _) => Err(RehearsalError::NoSuchDestination { name: wanted.clone(), file, known }),
        (Some(_), Some(_)) => Err(RehearsalError::SeveralDestinations { name: wanted.clone(), file }),
    }
}

fn check_name(name: &str) -> Result<(), RehearsalError> {
    let plain = |char: char| char.is_ascii_lowercase() || char.is_ascii_digit() || char == '-';
    if !name.is_empty() && name.len() <= LONGEST_NAME && name.chars().all(plain) {
        return Ok(());
    }
    Err(RehearsalError::SessionName { name: name.to_owned() })
}

/// The names that the session created and did not remove, according to the server's replies.
fn left(steps: &[RecordedStep]) -> Vec<String> {
    let mut left = BTreeSet::new();
    for RecordedStep { request, .. } in steps.iter().filter(|step| step.answer == RecordedReply::Done) {
        match request {
            RecordedRequest::Create { name, .. } | RecordedRequest::MakeDirectory { name } => {
                left.insert(name.clone());
            }
            RecordedRequest::Hardlink { to, .. } => {
                left.insert(to.clone());
            }
            RecordedRequest::Rename { from, to } | RecordedRequest::PosixRename { from, to } => {
                left.remove(from);
                left.insert(to.clone());
            }
            RecordedRequest::Remove { name } => {
                left.remove(name);
            }
            RecordedRequest::Stat { .. }
            | RecordedRequest::List { .. }
            | RecordedRequest::Read { .. }
            | RecordedRequest::Digest { .. }
            | RecordedRequest::FreeBytes => {}
        }
    }
    left.into_iter().collect()
}
