//! One delivery over a session that is recorded or replayed, and what is wrong with it.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use waybill_attempt::{self as attempt, AttemptContext, AttemptRecord, SharedResources, StopSignal};
use waybill_plugin::CallMeasurement;
use waybill_remote::recorded::{self, ReplayDifference};
use waybill_remote::{self as remote, ScratchNames, SessionCache, SessionLimits};
use waybill_rules::job::evidence::{Answer, Evidence};
use waybill_rules::job::facts::FileFacts;
use waybill_rules::job::verdict::Conclusion;

use super::file::{Header, Ids, Session};
use crate::later::{self, LaterLook};
use crate::record::{MemoryRecord, Outcome, RecordFaults, RecordState};
use crate::report::SessionReport;
use crate::runner::{self, CaseRunner};
use crate::{RehearsalError, findings};

/// The idle timeout of the session. It is never reached, because the attempt takes the session at once.
const IDLE: Duration = Duration::from_secs(600);

/// The result of one delivery.
pub(super) struct SessionRun {
    pub concluded: Outcome,
    pub later: Option<LaterLook>,
    pub kept: RecordState,
    pub calls: Vec<CallMeasurement>,
    pub took: Duration,
}

/// Delivers the case over the session: the server check, the attempt and the later check.
pub(super) async fn play(
    runner: &CaseRunner,
    session: &recorded::Session,
    ids: &Ids,
    expected: &FileFacts,
) -> Result<SessionRun, RehearsalError> {
    let began = Instant::now();
    let over = remote::Session::from(session.clone());
    let scratch = ScratchNames::with_ids(&runner.bundle.manifest.names.temporary, &expected.name, ids.scratch)
        .map_err(|error| RehearsalError::Names { why: error.to_string() })?;
    let proof = remote::prove(&over, &scratch).await.map_err(RehearsalError::NotProven)?;

    let meter = runner.meter();
    // The plugin is not told the server's real address.
    let destination = runner.destination(0, "", meter.clone());
    let sessions = SessionCache::new(SessionLimits::default(), IDLE);
    sessions.give_back(destination.id, over.clone()).await;
    let asked = session.clone();
    let record = Arc::new(
        MemoryRecord::new(move || asked.asked(), RecordFaults::default(), proof, None)
            .sending(runner.member(&expected.name)),
    );
    let work = AttemptContext {
        job: runner::job(&runner.case, ids.attempt),
        bundle: Arc::clone(&runner.bundle),
        destination: Arc::new(destination),
        resources: SharedResources { spool: runner.spool.clone(), sessions: sessions.clone() },
        stop: StopSignal::new(),
    };
    attempt::run(&work, Arc::clone(&record) as Arc<dyn AttemptRecord>).await;
    sessions.close().await;

    let kept = record.kept();
    let concluded = kept.concluded.clone();
    let concluded = concluded.unwrap_or(Outcome::Nothing { why: "the attempt did not finish".to_owned() });
    let later = match (&kept.expected, &concluded) {
        (Some(expected), Outcome::By(Conclusion::Completed(_) | Conclusion::Unknown(_))) => {
            Some(later::look(&work, &record, expected, &over).await)
        }
        (
            None | Some(_),
            Outcome::By(_)
            | Outcome::Failed { .. }
            | Outcome::Released { .. }
            | Outcome::Stopped
            | Outcome::Nothing { .. },
        ) => None,
    };
    Ok(SessionRun { concluded, later, kept: record.kept(), calls: meter.calls(), took: began.elapsed() })
}

/// Delivers the case against the recording.
pub(crate) async fn replay(
    runner: &CaseRunner,
    recorded: &Session,
    expected: &FileFacts,
) -> Result<(SessionReport, Vec<CallMeasurement>), RehearsalError> {
    let Session { header, steps, .. } = recorded;
    let ids = Ids::again(header.attempt);
    let session = recorded::Session::replaying(header.server.clone(), steps.clone());
    let played = match play(runner, &session, &ids, expected).await {
        Ok(played) => Some(played),
        Err(RehearsalError::NotProven(_)) if session.difference().is_some() => None,
        Err(error) => return Err(error),
    };
    let mut report = report(&recorded.name, &session, played.as_ref());
    match (session.difference(), &played) {
        // Any other failure follows from this difference.
        (Some(difference), _) => {
            report.wrong = vec![ids.hide(&sentence(&difference))];
            report.wrong.extend(played.iter().flat_map(|played| played.calls.iter().flat_map(findings::forbidden)));
        }
        (None, Some(played)) => report.wrong.extend(changed_conclusions(recorded, played)),
        (None, None) => {}
    }
    Ok((report, played.map_or_default(|played| played.calls)))
}

/// Reports a delivery, without comparing it with a recording.
pub(super) fn report(name: &str, session: &recorded::Session, played: Option<&SessionRun>) -> SessionReport {
    let mut report = SessionReport {
        session: name.to_owned(),
        server: session.described().banner,
        requests: session.asked(),
        milliseconds: 0,
        plugin_did: Vec::new(),
        concluded: String::new(),
        because: String::new(),
        later: None,
        written: None,
        left: Vec::new(),
        wrong: Vec::new(),
    };
    if let Some(played) = played {
        report.milliseconds = findings::milliseconds(played.took);
        report.plugin_did = played.calls.iter().flat_map(findings::request_lines).collect();
        report.concluded = played.concluded.name();
        report.because = played.concluded.because();
        report.later = played.later.as_ref().map(|later| later.conclusion.to_string());
        report.wrong = wrong(played);
    }
    report
}

fn wrong(played: &SessionRun) -> Vec<String> {
    let mut wrong: Vec<String> = played.calls.iter().filter_map(|call| findings::call_failure(call, true)).collect();
    wrong.extend(played.calls.iter().flat_map(findings::forbidden));
    wrong.extend(findings::differing(&played.kept));
    wrong.extend(findings::unread(&played.kept));
    let acknowledged = |evidence: &Evidence| matches!(evidence, Evidence::Publish { answer: Answer::Acknowledged, .. });
    let delivered = match &played.concluded {
        Outcome::By(Conclusion::Completed(_)) => true,
        // The evidence may come later, or a person has to ask the partner.
        Outcome::By(Conclusion::Unknown(_)) => played.kept.evidence.iter().any(acknowledged),
        Outcome::By(Conclusion::NotDelivered(_))
        | Outcome::Failed { .. }
        | Outcome::Released { .. }
        | Outcome::Stopped
        | Outcome::Nothing { .. } => false,
    };
    if !delivered {
        let why = played.kept.attention.clone().unwrap_or_else(|| played.concluded.because());
        wrong.push(format!("it was not delivered: the host concluded {}: {why}", played.concluded.name()));
    }
    wrong
}

/// Lists the conclusions that differ from the recorded ones.
fn changed_conclusions(recorded: &Session, played: &SessionRun) -> Vec<String> {
    let Header { concluded, later, .. } = &recorded.header;
    let name = |later: &LaterLook| later.conclusion.to_string();
    let pairs = [
        ("immediately", Some(concluded.clone()), Some(played.concluded.name())),
        ("in a later check", later.clone(), played.later.as_ref().map(name)),
    ];
    let said = |name: Option<String>| name.unwrap_or_else(|| "nothing".to_owned());
    let differing = pairs.into_iter().filter(|(_, then, now)| then != now);
    let told = differing.map(|(when, then, now)| {
        let (then, now) = (said(then), said(now));
        format!(
            "the answers are the same, but the host now concluded {now} {when} instead of the recorded {then}; if the change is intended, record the session again"
        )
    });
    told.collect()
}

fn sentence(difference: &ReplayDifference) -> String {
    let ReplayDifference { number, recorded, asked } = difference;
    let what = match (recorded, asked) {
        (Some(recorded), Some(asked)) => {
            format!("request {number} differs from the recorded one: it was {recorded}, now it is {asked}")
        }
        (Some(recorded), None) => format!("the recorded request {number} was not made: {recorded}"),
        (None, Some(asked)) => format!("request {number} is not in the recording: {asked}"),
        (None, None) => format!("request {number} differs"),
    };
    format!("{what}; if the change is intended, record the session again")
}
