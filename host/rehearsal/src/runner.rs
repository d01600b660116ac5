//! Delivers a case under one fault to a new simulated server, runs a later check of that server, and collects what really
//! happened.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use sha2::Digest as _;
use tokio::sync::Mutex;
use tokio::time::Instant;
use uuid::Uuid;
use waybill_attempt::{self as attempt, AttemptContext, AttemptRecord, SharedResources, StopSignal};
use waybill_plugin::{Bundle, CallMeasurement, Destination, Meter};
use waybill_remote::{
    self as remote, Endpoint, Names, ScratchNames, SecretRef, ServerProof, SessionCache, SessionLimits, SftpEndpoint,
};
use waybill_rules::job::contract;
use waybill_rules::job::facts::{FileFacts, Sha256};
use waybill_rules::job::model::ClaimedJob;
use waybill_rules::job::verdict::Conclusion;
use waybill_simulated::{Action, SftpServer, SimulatedError, When, resolve, ssh};
use waybill_spool::Spool;

use super::RehearsalError;
use super::case::{Acknowledgment, Case, Moment};
use super::fault::{Fault, Oddity, Trouble};
use super::injection::{self, Injection, Naming, RunParts};
use super::kept_bytes::KeptBytes;
use super::later::{self, LaterLook};
use super::record::{MemoryRecord, Outcome, RecordFaults, RecordState};
use super::rows::{RequiredParameters, RowFiles};
use super::template::Template;
use super::truth::Truth;

/// The attempt whose build is compared with the golden file. Its id is fixed, so that a file may contain it.
pub(super) const FIRST_ATTEMPT: Uuid = Uuid::from_u128(0x0000_a77e_0000_7000_8000_0000_0000_0001);
const JOB: Uuid = Uuid::from_u128(0x0000_0a0b_0000_7000_8000_0000_0000_0001);

/// The timeout for any step with the simulated server. Only a busy machine can exceed it, which is not the bundle's fault.
/// It is below the default of `call_seconds`, as a host's own timeouts are.
const PATIENCE: Duration = Duration::from_secs(100);
/// How long the host waits for a reply that is never sent. The first value is tried first, and the next one whenever the
/// ordinary replies were slower than that.
const SILENCES: [Duration; 3] = [Duration::from_secs(2), Duration::from_secs(8), Duration::from_secs(32)];

/// What all deliveries of one case share.
pub(super) struct CaseRunner {
    pub bundle: Arc<Bundle>,
    /// The bundle's directory.
    pub directory: PathBuf,
    pub case: Case,
    pub needed: Arc<RequiredParameters>,
    pub spool: Spool,
    /// Holds the simulated server's password, as an operator's file would.
    pub password: PathBuf,
    /// The result of the server check for each kind of server, made without a fault.
    pub proofs: Mutex<BTreeMap<Naming, ServerProof>>,
    /// The files of a set, once they are built. As in a host, their attempts send these bytes.
    pub members: OnceLock<Vec<KeptBytes>>,
    /// The server also has the folders that depend on the delivery, because the plugin does not create them.
    pub provides_folders: AtomicBool,
}

/// The server of a run that has ended, for the deliveries that follow it.
pub(super) struct UsedServer {
    pub server: Arc<SftpServer>,
    proof: ServerProof,
    /// The names of the case's acknowledgments.
    pub answers: Vec<String>,
}

/// The result of one delivery.
pub(super) struct Run {
    pub fault: Fault,
    pub names: Names,
    /// The file that this attempt was to deliver.
    pub expected: FileFacts,
    pub occurred: bool,
    pub concluded: Outcome,
    pub later: Option<LaterLook>,
    pub truth: Truth,
    pub kept: RecordState,
    pub calls: Vec<CallMeasurement>,
    pub took: Duration,
}

impl Run {
    /// True if a call into a plugin failed during the attempt. Any other failure then follows from that.
    pub fn was_cut_short(&self) -> bool {
        self.calls.iter().any(|call| call.call != "observe" && call.failed.is_some())
    }
}

/// The job of a case, as an attempt's claim sees it.
pub(super) fn job(case: &Case, attempt: Uuid) -> ClaimedJob {
    ClaimedJob {
        id: JOB,
        tenant: Uuid::from_u128(0x7e4a_4700),
        attempt,
        attempt_count: 1,
        destination: Uuid::from_u128(0x0e8e_a25e),
        delivery_key: case.key.clone(),
        created_at: case.created_at,
        version: 1,
        scope: case.scope.clone(),
        replacement: None,
    }
}

impl CaseRunner {
    /// A destination at a port of this machine. Port 0 is for calls that use no server.
    pub fn destination(&self, port: u16, host_key: &str, meter: Meter) -> Destination {
        let endpoint = Endpoint::Sftp(SftpEndpoint {
            host: "127.0.0.1".to_owned(),
            port,
            user: ssh::USER.to_owned(),
            directory: ".".to_owned(),
            host_keys: vec![host_key.to_owned()],
            secret: SecretRef::PasswordFile(self.password.clone()),
        });
        let rows = Arc::new(RowFiles { rows: self.case.rows.clone(), needed: Arc::clone(&self.needed) });
        let mut destination =
            self.bundle.rehearsed_at(endpoint, &self.case.settings, rows, meter).with_file(self.case.file.clone());
        destination.rules.time_zone.clone_from(&self.case.time_zone);
        destination.with_calendar(self.case.calendar.clone()).for_job(self.case.inputs.clone())
    }

    /// A meter for calls of this case.
    pub fn meter(&self) -> Meter {
        Meter::with_compute_limit(self.case.compute_limit)
    }

    /// The file of the set that has this name, if the case is about a set.
    pub fn member(&self, name: &str) -> Option<KeptBytes> {
        self.members.get()?.iter().find(|file| file.name == name).cloned()
    }

    /// A new attempt of the job that sends the file with this name.
    pub fn job_sending(&self, name: &str) -> ClaimedJob {
        let delivery_key = self.member(name).and_then(|file| file.key).unwrap_or_else(|| self.case.key.clone());
        ClaimedJob { delivery_key, ..job(&self.case, Uuid::new_v4()) }
    }

    pub async fn run(&self, fault: Fault, expected: &FileFacts) -> Result<(Run, UsedServer), RehearsalError> {
        let silences: &[Duration] = if fault == Fault::Odd(Oddity::NeverAnswers) { &SILENCES } else { &[] };
        self.run_within(fault, expected, silences).await
    }

    /// Makes the delivery with each of these reply timeouts in turn. It stops once the fault has occurred, or once the run
    /// was too short for the timeout to have ended it.
    pub async fn run_within(
        &self,
        fault: Fault,
        expected: &FileFacts,
        times: &[Duration],
    ) -> Result<(Run, UsedServer), RehearsalError> {
        let mut times = times.iter().copied();
        loop {
            let time = times.next().unwrap_or(PATIENCE);
            let (run, server) = self.run_once(fault, expected, time).await?;
            if run.occurred || run.took < time || time == PATIENCE {
                return Ok((run, server));
            }
        }
    }

    async fn run_once(
        &self,
        fault: Fault,
        expected: &FileFacts,
        reply_within: Duration,
    ) -> Result<(Run, UsedServer), RehearsalError> {
        let began = Instant::now();
        let contract = &self.bundle.manifest.contract;
        let job = self.job_sending(&expected.name);
        let names = self.names(&expected.name, &job)?;
        let naming = Naming::of(fault, contract, &self.case);
        let proof = self.proof(naming, expected, &names).await?;

        let server = Arc::new(SftpServer::start(injection::behaviour(fault, naming, &names, &self.case)).await?);
        self.make_directories(&server, &names)?;
        if let Some(name) = injection::foreign(fault, &names) {
            make_folders(&server, name)?;
        }
        injection::hide(&server, &self.case);
        let last = self.last(&server, &names)?;
        let faults = RecordFaults {
            stop_requested: fault == Fault::Odd(Oddity::StopRequested),
            lost_before_fence: fault == Fault::Odd(Oddity::LostBeforeFence),
        };
        let replaces = last.is_some() && contract.overwrites_last.is_some();
        let counted = Arc::clone(&server);
        let record = MemoryRecord::new(move || counted.log().len(), faults, proof.clone(), last);
        let record = Arc::new(record.sending(self.member(&expected.name)).numbered(self.case.inputs.serial));
        let stop = StopSignal::new();
        self.acknowledge_when_published(&server, &record, &names);
        let scene = RunParts { server: &server, record: &record, names: &names, naming, replaces, stop: &stop };
        let placed = injection::place(fault, &scene);
        injection::apply_concessions(&server, contract, &names);

        let meter = self.meter();
        let sessions = SessionCache::new(limits(reply_within), PATIENCE);
        let work = AttemptContext {
            job,
            bundle: Arc::clone(&self.bundle),
            destination: Arc::new(self.destination(server.port(), server.host_key(), meter.clone())),
            resources: SharedResources { spool: self.spool.clone(), sessions: sessions.clone() },
            stop,
        };
        attempt::run(&work, Arc::clone(&record) as Arc<dyn AttemptRecord>).await;
        sessions.close().await;

        server.clear_hooks();
        injection::apply_concessions(&server, contract, &names);
        injection::hide(&server, &self.case);
        if matches!(fault, Fault::At(_, Trouble::CutDuring)) {
            land(&server, &placed).await?;
        }
        let kept = record.kept();
        // Builds may differ, so the file that this attempt built is the one that counts.
        let expected = kept.expected.as_ref().unwrap_or(expected);
        // The partner collects and acknowledges the file only if it has appeared.
        if !server.appearances(&names.final_name).is_empty() {
            if self.case.server.collects_later {
                server.collect(&names.final_name);
            }
            for answer in answers(&self.case.acknowledgments, &names, expected, Moment::Later) {
                answer.create(&server)?;
            }
        }
        let concluded =
            kept.concluded.clone().unwrap_or(Outcome::Nothing { why: "the attempt did not finish".to_owned() });
        let later = match &kept.expected {
            Some(expected) if wants_later_check(fault, &concluded) => {
                let session = waybill_remote::Session::open(&work.destination.account(), &limits(PATIENCE)).await?;
                let later = later::look(&work, &record, expected, &session).await;
                session.close().await;
                Some(later)
            }
            Some(_) | None => None,
        };
        if fault == Fault::Odd(Oddity::LandsAfterLook) {
            land(&server, &placed).await?;
        }
        let foreign = injection::foreign(fault, &names).filter(|_| placed.has_occurred());
        let truth = Truth::of(&server, &names, expected, &kept, foreign);
        let moments = [Moment::Published, Moment::Later].into_iter();
        let answers = moments.flat_map(|moment| answers(&self.case.acknowledgments, &names, expected, moment));
        let used = UsedServer { server, proof, answers: answers.map(|answer| answer.name).collect() };
        let run = Run {
            fault,
            expected: expected.clone(),
            names,
            occurred: placed.has_occurred(),
            concluded,
            later,
            truth,
            kept: record.kept(),
            calls: meter.calls(),
            took: began.elapsed(),
        };
        Ok((run, used))
    }

    /// Delivers kept bytes to a server that was used before, as a job of its own and without a new fault.
    pub async fn send_kept(
        &self,
        used: &UsedServer,
        file: &KeptBytes,
    ) -> Result<(Outcome, Vec<CallMeasurement>), RehearsalError> {
        let (server, job) = (&used.server, ClaimedJob { id: Uuid::new_v4(), ..self.job_sending(&file.name) });
        let names = self.names(&file.name, &job)?;
        self.make_directories(server, &names)?;
        server.clear_hooks();
        injection::hide(server, &self.case);
        injection::apply_concessions(server, &self.bundle.manifest.contract, &names);
        let record = MemoryRecord::new(|| 0, RecordFaults::default(), used.proof.clone(), None);
        let (record, meter) = (Arc::new(record.sending(Some(file.clone()))), self.meter());
        let sessions = SessionCache::new(limits(PATIENCE), PATIENCE);
        let work = AttemptContext {
            job,
            bundle: Arc::clone(&self.bundle),
            destination: Arc::new(self.destination(server.port(), server.host_key(), meter.clone())),
            resources: SharedResources { spool: self.spool.clone(), sessions: sessions.clone() },
            stop: StopSignal::new(),
        };
        attempt::run(&work, Arc::clone(&record) as Arc<dyn AttemptRecord>).await;
        sessions.close().await;
        let unfinished = Outcome::Nothing { why: "the attempt did not finish".to_owned() };
        Ok((record.kept().concluded.unwrap_or(unfinished), meter.calls()))
    }

    pub fn names(&self, final_name: &str, job: &ClaimedJob) -> Result<Names, RehearsalError> {
        let manifest = &self.bundle.manifest;
        let attempt = job.attempt.to_string();
        Names::mint(&manifest.contract, Some(&manifest.names.temporary), final_name, &job.delivery_key, &attempt)
            .map_err(|error| RehearsalError::Names { why: error.to_string() })
    }

    /// Runs the server check on scratch names without a fault, once for each kind of server.
    async fn proof(&self, naming: Naming, expected: &FileFacts, names: &Names) -> Result<ServerProof, RehearsalError> {
        let mut proofs = self.proofs.lock().await;
        if let Some(proof) = proofs.get(&naming) {
            return Ok(proof.clone());
        }
        let server = SftpServer::start(naming.behaviour()).await?;
        names.temporary.iter().try_for_each(|name| make_folders(&server, name))?;
        injection::hide(&server, &self.case);
        let destination = self.destination(server.port(), server.host_key(), Meter::default());
        let session = waybill_remote::Session::open(&destination.account(), &limits(PATIENCE)).await?;
        let scratch = ScratchNames::mint(&self.bundle.manifest.names.temporary, &expected.name)
            .map_err(|error| RehearsalError::Names { why: error.to_string() })?;
        let proof = remote::prove(&session, &scratch).await?;
        session.close().await;
        proofs.insert(naming, proof.clone());
        Ok(proof)
    }

    /// Creates the folders that the partner has before a delivery.
    fn make_directories(&self, server: &SftpServer, names: &Names) -> Result<(), RehearsalError> {
        let mut paths = self.fixed_beginnings();
        if self.provides_folders.load(Ordering::Relaxed) {
            paths.extend(written_names(names).cloned());
        }
        paths.iter().try_for_each(|path| Ok(make_folders(server, path)?))
    }

    /// Each name that may be written or read, up to its first placeholder.
    pub fn fixed_beginnings(&self) -> Vec<String> {
        let manifest = &self.bundle.manifest;
        let mut patterns = vec!["{final}".to_owned(), manifest.names.temporary.to_string()];
        patterns.extend(manifest.contract.auxiliary.iter().map(|auxiliary| auxiliary.name.to_string()));
        let answers = manifest.contract.acknowledgment.iter().flat_map(contract::Acknowledgment::names);
        patterns.extend(answers.map(|(_, name)| name.to_string()));
        patterns.extend(self.case.acknowledgments.iter().map(|one| one.name.to_string()));
        let mut fixed = Vec::new();
        for final_name in [true, false].into_iter().flat_map(|is_archive| manifest.final_patterns(is_archive)) {
            for pattern in &patterns {
                let pattern = pattern.replace("{final}", &final_name.to_string());
                fixed.extend(pattern.split(['*', '{']).next().map(str::to_owned));
            }
        }
        fixed
    }

    /// Puts the previous delivery's file under the reused final name.
    fn last(&self, server: &SftpServer, names: &Names) -> Result<Option<FileFacts>, RehearsalError> {
        let Some(bytes) = &self.case.last else { return Ok(None) };
        make_folders(server, &names.final_name)?;
        server.put(&names.final_name, bytes.clone())?;
        let sha256 = Sha256(sha2::Sha256::digest(bytes).into());
        Ok(Some(FileFacts { name: names.final_name.clone(), bytes: bytes.len() as u64, sha256 }))
    }

    /// Makes the partner acknowledge the file that this attempt was authorized to send.
    fn acknowledge_when_published(&self, server: &Arc<SftpServer>, record: &Arc<MemoryRecord>, names: &Names) {
        let (acknowledgments, names) = (self.case.acknowledgments.clone(), names.clone());
        let (final_name, weak, record) = (resolve(&names.final_name), Arc::downgrade(server), Arc::clone(record));
        server.hook(move |event| {
            let named = match event.action {
                Action::Link | Action::Rename | Action::PosixRename | Action::Close => event.path == final_name,
                _ => false,
            };
            let server = weak.upgrade().filter(|_| named && event.when == When::After)?;
            if let Some(expected) = record.kept().expected {
                for answer in answers(&acknowledgments, &names, &expected, Moment::Published) {
                    if let Err(error) = answer.create(&server) {
                        tracing::warn!(%error, "an acknowledgment of the case could not be created");
                    }
                }
            }
            None
        });
    }
}

fn answers(all: &[Acknowledgment], names: &Names, expected: &FileFacts, moment: Moment) -> Vec<PartnerFile> {
    let sha256 = expected.sha256.to_string();
    let fill = |text: &Template| text.fill(names, &sha256);
    let wanted = all.iter().filter(|one| one.when == moment);
    wanted
        .map(|one| PartnerFile {
            name: fill(&one.name),
            text: one.text.as_ref().map(fill),
            final_name: names.final_name.clone(),
        })
        .collect()
}

/// An acknowledgment with its placeholders filled in.
struct PartnerFile {
    name: String,
    /// If `None`, the partner renames the delivered file to `name`.
    text: Option<String>,
    final_name: String,
}

impl PartnerFile {
    fn create(&self, server: &SftpServer) -> Result<(), SimulatedError> {
        match (&self.text, server.read(&self.final_name)) {
            (Some(text), _) => {
                make_folders(server, &self.name)?;
                server.put(&self.name, text.clone())
            }
            (None, Some(ours)) => {
                make_folders(server, &self.name)?;
                server.collect(&self.final_name);
                server.put(&self.name, ours)
            }
            (None, None) => Ok(()),
        }
    }
}

/// The final, the temporary and the auxiliary names.
pub(super) fn written_names(names: &Names) -> impl Iterator<Item = &String> {
    let beside = names.auxiliary.iter().map(|auxiliary| &auxiliary.name);
    std::iter::once(&names.final_name).chain(&names.temporary).chain(beside)
}

/// Creates the missing parent folders of a name.
fn make_folders(server: &SftpServer, name: &str) -> Result<(), SimulatedError> {
    let mut folder = String::new();
    for part in name.rsplit_once('/').map_or("", |(folders, _)| folders).split_terminator('/') {
        let known = server.names_in(if folder.is_empty() { "/" } else { &folder });
        folder = format!("{folder}/{part}");
        if !known.iter().any(|name| name == part) {
            server.make_directory(&folder)?;
        }
    }
    Ok(())
}

/// Lets the request whose connection was cut take effect, and waits until it has.
async fn land(server: &SftpServer, placed: &Injection) -> Result<(), RehearsalError> {
    if placed.has_occurred() {
        placed.gate.open();
        server.all_answered().await?;
    }
    Ok(())
}

/// An unknown outcome gets a later check of the server. So does the run without a fault, to test `observe`.
fn wants_later_check(fault: Fault, concluded: &Outcome) -> bool {
    match concluded {
        Outcome::By(Conclusion::Unknown(_)) | Outcome::Nothing { .. } => true,
        Outcome::By(Conclusion::Completed(_) | Conclusion::NotDelivered(_)) => {
            fault == Fault::Odd(Oddity::Plain) || fault.loses_the_job()
        }
        Outcome::Failed { .. } | Outcome::Released { .. } | Outcome::Stopped => false,
    }
}

fn limits(reply_within: Duration) -> SessionLimits {
    SessionLimits {
        connect: PATIENCE,
        request: reply_within,
        stall: reply_within,
        keepalive: PATIENCE,
        inactivity: PATIENCE * 6,
        ..SessionLimits::default()
    }
}
