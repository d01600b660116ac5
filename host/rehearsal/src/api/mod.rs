//! Delivers a case to a simulated API under each fault, and judges the host's conclusions by that API's log.
//!
//! The API has the manifest's routes, and answers those that prepare the commit as the case says. It does not know what
//! the partner expects in a body, so a person reviews the requests in a golden file.

mod fault;
mod partner;
mod replies;
mod transcript;

use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::time::Instant;
use toml::de::DeTable;
use uuid::Uuid;
use waybill_attempt::{self as attempt, AttemptContext, AttemptRecord, SharedResources, StopSignal};
use waybill_remote::{
    self as remote, Account, ConnectError, Names, ScratchNames, Session, SessionCache, SessionLimits,
};
use waybill_rules::api::ApiTerms;
use waybill_rules::job::model::ClaimedJob;
use waybill_rules::job::verdict::Conclusion;
use waybill_simulated::http::HttpServer;

use self::fault::{ApiFault, FAULTS, Place};
use self::partner::{LOGIN_TARGET, Partner};
use crate::deliveries::Deliveries;
use crate::fault::{Fault, Oddity};
use crate::kept_bytes::KeptBytes;
use crate::record::{MemoryRecord, Outcome, RecordFaults};
use crate::report::{Check, FaultReport};
use crate::runner::{CaseRunner, Run};
use crate::truth::{Judged, Truth};
use crate::{Options, Progress, RehearsalError, findings, golden, later};

/// The timeout for any step with the simulated API. Only a busy machine can exceed it.
const PATIENCE: Duration = Duration::from_secs(100);

pub(super) fn is_fault(name: &str) -> bool {
    FAULTS.iter().any(|(id, ..)| *id == name)
}

/// The runs that the options select. It fails if a name selects none, because a pass would suggest that it was tested.
pub(super) fn selected(terms: &ApiTerms, options: &Options) -> Result<Vec<ApiFault>, RehearsalError> {
    let mut runs: Vec<_> = FAULTS.iter().flat_map(|entry| fault::runs(entry, terms)).collect();
    if let Some(name) = options.fault_names().find(|name| !runs.iter().any(|run| run.id == *name)) {
        let mut known: Vec<_> = runs.iter().map(|run| run.id).collect();
        known.dedup();
        let why = format!("this API cannot have the fault {name}; its faults are: {}", known.join(", "));
        return Err(RehearsalError::AllExcluded { why });
    }
    runs.retain(|run| options.fault.is_none() || options.fault_names().any(|name| name == run.id));
    Ok(runs)
}

pub(super) async fn deliver_all(
    runner: &CaseRunner,
    terms: &ApiTerms,
    files: &[KeptBytes],
    options: &Options,
) -> Result<Deliveries, RehearsalError> {
    match Box::pin(deliver_under_faults(runner, terms, files, options)).await {
        // The request that opens a session is the first that the plugin has to sign.
        Err(RehearsalError::Connect(ConnectError::Protocol { why, .. } | ConnectError::Unreachable { why, .. }))
            if terms.signing.is_some() =>
        {
            Ok(Deliveries { checks: vec![Check::bad("requests", why)], ..Deliveries::default() })
        }
        delivered => delivered,
    }
}

async fn deliver_under_faults(
    runner: &CaseRunner,
    terms: &ApiTerms,
    files: &[KeptBytes],
    options: &Options,
) -> Result<Deliveries, RehearsalError> {
    let (faults, mut all) = (selected(terms, options)?, Deliveries::default());
    let Some(file) = files.first().filter(|file| file.key.is_some() || runner.members.get().is_none()) else {
        let says = "an API gets one file for each delivery key; pack the set with `compress = \"zip\"`";
        all.checks.push(Check::bad("deliveries", says.to_owned()));
        return Ok(all);
    };
    options.tell(Progress::Case { name: &runner.case.name, deliveries: faults.len() });
    for fault in faults {
        if fault.place == Place::Nowhere {
            all.checks.push(Box::pin(compare_requests(runner, terms, file, &fault, options.bless)).await?);
        }
        let partner = partner(runner, terms, file, fault).await?;
        let mut run = deliver(runner, file, &partner, Uuid::new_v4()).await?;
        all.faults.push(report(runner, &run, &partner));
        all.calls.append(&mut run.calls);
        options.tell(Progress::Delivered);
    }
    Ok(all)
}

async fn partner(
    runner: &CaseRunner,
    terms: &ApiTerms,
    file: &KeptBytes,
    fault: ApiFault,
) -> Result<Arc<Partner>, RehearsalError> {
    let mut terms = terms.clone();
    // A case's file is small, and would otherwise never have more than one chunk.
    for chunk_bytes in terms.stage.values_mut().filter_map(|route| route.chunk_bytes.as_mut()) {
        *chunk_bytes = file.file.bytes().div_ceil(3).try_into().unwrap_or(*chunk_bytes);
    }
    Ok(Arc::new(Partner {
        terms,
        replies: runner.case.replies.clone(),
        fault,
        file: golden::bytes(&file.file).await?,
        log: Mutex::default(),
    }))
}

/// Delivers twice without a fault, and compares what both runs have sent with the golden file.
async fn compare_requests(
    runner: &CaseRunner,
    terms: &ApiTerms,
    file: &KeptBytes,
    plain: &ApiFault,
    bless: bool,
) -> Result<Check, RehearsalError> {
    let path = &runner.case.requests;
    if !bless && !path.exists() {
        let says = format!(
            "the requests are not checked; --bless writes them to tests/golden/{}.requests for you to review",
            runner.case.name
        );
        return Ok(Check::warning(says));
    }
    let saved = std::fs::read(path).unwrap_or_default();
    let mut runs = [String::new(), String::new()];
    for text in &mut runs {
        let (partner, attempt) = (partner(runner, terms, file, plain.clone()).await?, Uuid::new_v4());
        deliver(runner, file, &partner, attempt).await?;
        let log = partner.log();
        let status = log.status.clone().map(|request| (transcript::STATUS.to_owned(), request));
        let requests: Vec<_> = log.requests.iter().cloned().chain(status).collect();
        *text = transcript::of(&requests, &partner.file, file.file.sha256(), &attempt.to_string());
    }
    let mut sent = transcript::common(&runs[0], &runs[1]);
    // Git or an editor may have changed the ends of its lines.
    if saved.contains(&b'\r') {
        sent = sent.replace('\n', "\r\n");
    }
    golden::compare("requests", "what was sent", path, sent.as_bytes(), bless)
}

async fn deliver(
    runner: &CaseRunner,
    file: &KeptBytes,
    partner: &Arc<Partner>,
    attempt_id: Uuid,
) -> Result<Run, RehearsalError> {
    let (began, manifest, place) = (Instant::now(), &runner.bundle.manifest, partner.fault.place);
    let (job, expected) = (ClaimedJob { attempt: attempt_id, ..runner.job_sending(&file.name) }, file.facts());
    let unnamed = |error: waybill_rules::job::names::NameError| RehearsalError::Names { why: error.to_string() };
    let names = Names::mint(&manifest.contract, None, &file.name, &job.delivery_key, &job.attempt.to_string())
        .map_err(unnamed)?;
    let scratch = ScratchNames::mint(&manifest.names.temporary, &file.name).map_err(unnamed)?;

    let (served, counted) = (Arc::clone(partner), Arc::clone(partner));
    let server = HttpServer::start(None, move |request| std::future::ready(served.answer(&request))).await?;
    let (account, meter) = (account(server.port(), &partner.terms)?, runner.meter());
    let destination = runner.bundle.with_signing(runner.destination(0, "", meter.clone()).with_account(account));
    let limits = SessionLimits { connect: PATIENCE, request: PATIENCE, stall: PATIENCE, ..SessionLimits::default() };
    let session = Session::open(&destination.account(), &limits).await?.for_delivery(&job.delivery_key);
    let faults = RecordFaults {
        stop_requested: place == Place::StopRequested,
        lost_before_fence: place == Place::LostBeforeFence,
    };
    let record =
        MemoryRecord::new(move || counted.log().writes, faults, remote::prove(&session, &scratch).await?, None);
    let record = Arc::new(record.sending(Some(file.clone())).numbered(runner.case.inputs.serial));

    let sessions = SessionCache::new(limits, PATIENCE);
    let work = AttemptContext {
        job,
        bundle: Arc::clone(&runner.bundle),
        destination: Arc::new(destination),
        resources: SharedResources { spool: runner.spool.clone(), sessions: sessions.clone() },
        stop: StopSignal::new(),
    };
    attempt::run(&work, Arc::clone(&record) as Arc<dyn AttemptRecord>).await;
    sessions.close().await;

    let kept = record.kept();
    let concluded = kept.concluded.unwrap_or(Outcome::Nothing { why: "the attempt did not finish".to_owned() });
    let is_open = matches!(concluded, Outcome::By(Conclusion::Unknown(_)) | Outcome::Nothing { .. });
    let later = if kept.expected.is_some() && (is_open || place == Place::Nowhere) {
        Some(later::look(&work, &record, &expected, &session).await)
    } else {
        None
    };
    session.close().await;

    let log = partner.log();
    let created = log.deliveries + usize::from(log.is_landing);
    let too_early = if kept.expected.is_some() { kept.requests_before } else { log.writes };
    let too_early = Vec::from_iter((too_early > 0).then(|| "a request was sent that changes something".to_owned()));
    Ok(Run {
        // The report, which is shared with SFTP deliveries, uses this field only to tell whether this is the run without a
        // fault.
        fault: Fault::Odd(if place == Place::Nowhere { Oddity::Plain } else { Oddity::AnswersLate }),
        names,
        expected,
        occurred: log.has_struck || matches!(place, Place::Nowhere | Place::StopRequested | Place::LostBeforeFence),
        concluded,
        later,
        truth: Truth { created, whole: created > 0 && log.has_file, too_early, ..Truth::default() },
        kept: record.kept(),
        calls: meter.calls(),
        took: began.elapsed(),
    })
}

/// An account without credentials at a port of this machine. It logs in only if the plugin signs that request.
fn account(port: u16, terms: &ApiTerms) -> Result<Account, ConnectError> {
    let server = format!("http://127.0.0.1:{port}");
    let mut keys = format!("url = {server:?}\npresigned_origins = [{server:?}]");
    if terms.signing.as_ref().is_some_and(|signing| !signing.login_fields.is_empty()) {
        // OAuth needs some credential. A rehearsal makes up its keys, and never reads this one.
        keys += &format!(
            "\noauth_url = '{server}{LOGIN_TARGET}'\ntoken_header = '{}'\nrequest_keys.any = {{ algorithm = 'ed25519', key_file = 'none' }}",
            transcript::TOKEN_HEADER
        );
    }
    let account =
        DeTable::parse(&keys).ok().and_then(|keys| Account::read(keys, Path::new(".")).ok()?.with_routes(terms));
    account.ok_or_else(|| ConnectError::Protocol { server, why: "its address was not accepted".to_owned() })
}

fn report(runner: &CaseRunner, run: &Run, partner: &Partner) -> FaultReport {
    let (mut report, log) = (findings::report(run, &runner.case.expects), partner.log());
    if log.commits.len() > 1 {
        report.wrong.push("the commit was sent more than once".to_owned());
    }
    if log.commits.iter().any(|key| key.as_ref() != Some(&runner.job_sending(&run.expected.name).delivery_key)) {
        report.wrong.push("the commit did not have the delivery key as its idempotency key".to_owned());
    }
    if partner.fault.place == Place::KeyTaken && log.writes > 0 {
        report.wrong.push("the partner had the delivery already, and it was sent again".to_owned());
    }
    if let Some(later) = &mut report.later {
        let would_help = later.judged == Judged::Open && log.deliveries > 0 && partner.terms.status.is_none();
        later.would_settle = Vec::from_iter(would_help.then_some("api.status"));
    }
    let truth = match (run.truth.created, run.truth.whole) {
        (0, _) => "no commit took effect",
        (_, true) => "the commit took effect, and the partner had the complete file",
        (_, false) => "the commit took effect, but the partner never had the complete file",
    };
    FaultReport {
        fault: partner.fault.id.to_owned(),
        words: partner.fault.words.clone(),
        truth: truth.to_owned(),
        ..report
    }
}
