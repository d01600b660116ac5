//! Checks a server on scratch files, and has each query prepared by its database.

use std::time::Duration;

use serde::Serialize;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;
use waybill_bundle::Manifest;
use waybill_plugin::Destination;
use waybill_remote::{
    self as remote, Finding, FindingInputs, FindingStatus, ScratchNames, ServerFacts, ServerVisibility, SessionLimits,
    contradictions, findings,
};
use waybill_rules::job::names::{NamePattern, Parts};
use waybill_rules::job::read_back;
use waybill_rules::stored_text;
use waybill_store::{self as store, CheckedServer, DestinationState, FinishedCheck, Pool, ServerFindings};

use super::{answers, queries};
use crate::actions::action::Action;
use crate::actions::command_line::command_with;
use crate::actions::names::Names;
use crate::error::{OperationError, RefusalKind};

/// How long a database may take to prepare a query.
const QUERY_WITHIN: Duration = Duration::from_secs(20);

/// What a check found, for scripts.
#[derive(Serialize)]
pub struct CheckReport {
    pub destination: Uuid,
    pub partner: String,
    /// `Agrees`, `Contradicts` or `NotPossible`. If only a query has a problem, it is `QueryRefused`, or
    /// `QueryNotAsked` if the query's database could not be reached.
    pub outcome: &'static str,
    /// False if no host has registered this destination yet, so that the check could not be recorded.
    pub recorded: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub server: Option<ServerFacts>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub seen: Option<ServerVisibility>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
    pub findings: Vec<Finding>,
    /// The findings about the queries. Each was prepared by its database, and none was run.
    pub queries: Vec<Finding>,
    /// The command that resumes the destination, if it needs attention or is unreachable.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
    #[serde(skip)]
    pub names: Names,
    /// None if everything agrees.
    #[serde(skip)]
    pub refusal: Option<RefusalKind>,
    /// The destination's state in the database.
    #[serde(skip)]
    pub state: Option<DestinationState>,
}

/// Checks a destination, and records the result under its tenant.
pub async fn check(
    pool: &Pool,
    destination: &Destination,
    manifest: &Manifest,
    by: String,
) -> Result<CheckReport, OperationError> {
    let busy = || {
        OperationError::try_again(
            "Busy",
            crate::actions::message::Message::new(
                "deliveries are using all sessions that its server allows; try again",
            ),
        )
    };
    let _slot = store::SessionSlot::wait(pool, destination.id, Duration::from_mins(1)).await?.ok_or_else(busy)?;
    let account = destination.account();
    let reaching = reach(destination, manifest, waybill_upkeep::open_mounted(pool, destination.id, &account));
    let (reached, described) = tokio::join!(reaching, destination.examine_queries(QUERY_WITHIN));
    if crate::bundles::query_checker::fault_of(destination, &described).is_none() {
        store::query_checks::note(pool, destination.id, &destination.version().digest, None).await?;
    }
    let recorded = store::keep_check(pool, finished(destination, by, &reached)?).await?;
    let state = store::destination_state(pool, destination.id).await?;
    let folder = if let Reached::Proven { answers, .. } = &reached { answers.clone() } else { Vec::new() };
    let mut report =
        report(destination, manifest, reached, queries::findings(described, destination.version()), recorded, state);
    report.names = Names::read(pool, destination.tenant, Some(destination.id)).await?;
    let resume = Action::ResumeDestination { tenant: destination.tenant, destination: destination.id };
    report.next = report.state.as_ref().and_then(waits).map(|_| command_with(&resume, &report.names));
    // After a refused login, both keys have been tried already.
    if report.server.is_some() {
        report.findings.extend(super::keys::next_login_key(destination).await);
    }
    let (own, terms) = (destination.clone(), manifest.answers().to_vec());
    let keys = tokio::task::spawn_blocking(move || {
        let of_files = super::keys::zip_password(&own).into_iter().chain(super::keys::finding(&own));
        of_files.chain(answers::keys(&own, &terms)).collect::<Vec<_>>()
    });
    // These are not terms of the contract, so an error makes the check fail without contradicting the contract.
    for finding in keys.await?.into_iter().chain(folder) {
        if finding.stands == FindingStatus::Contradicts && report.refusal.is_none() {
            (report.outcome, report.refusal, report.problem) =
                ("NotPossible", Some(RefusalKind::Conflict), Some(finding.sentence));
        } else {
            report.findings.push(finding);
        }
    }
    Ok(report)
}

/// Checks only the server of a destination that no host knows yet.
pub async fn check_unrecorded(destination: &Destination, manifest: &Manifest) -> CheckReport {
    let (account, limits) = (destination.account(), SessionLimits::default());
    let reached = reach(destination, manifest, remote::Session::open(&account, &limits)).await;
    report(destination, manifest, reached, Vec::new(), false, None)
}

/// How far a check came.
enum Reached {
    /// No session could be opened. `again` is true if trying again may help.
    Nothing { problem: String, again: bool },
    /// A session was opened, but nothing was proven.
    Server { facts: ServerFacts, problem: String },
    Proven {
        facts: ServerFacts,
        check: Box<remote::CheckResult>,
        /// What listing the folders of answers showed.
        answers: Vec<Finding>,
        /// The trial of an upload in parts, if the bundle allows a file that needs one.
        parts: Option<Finding>,
        /// A note, if the server does not flush the folder of the final names.
        flush: Option<Finding>,
    },
}

/// Logs in, observes the folders, and tests the server on scratch files.
async fn reach(
    destination: &Destination,
    manifest: &Manifest,
    login: impl Future<Output = Result<remote::Session, remote::ConnectError>>,
) -> Reached {
    let scratch = match scratch(manifest, destination) {
        Ok(scratch) => scratch,
        Err(error) => return Reached::Nothing { problem: error.to_string(), again: false },
    };
    let session = match login.await {
        Ok(session) => session,
        Err(error) => {
            return Reached::Nothing { problem: error.to_string(), again: !error.needs_attention() };
        }
    };
    let facts = session.server().clone();
    let plan = destination.check_plan(manifest);
    let checked = async {
        let check = remote::check_server(&session, &scratch, &plan, &CancellationToken::new()).await?;
        let mut parts = None;
        if session.capabilities().sends_in_parts(manifest.limits.output_bytes()) {
            parts = Some(remote::check_parts(&session, &scratch, &manifest.contract).await?);
        }
        Ok::<_, remote::RemoteError>((check, parts))
    }
    .await;
    let answers = answers::folders(&session, destination).await;
    let flush = if checked.is_ok() { remote::check_flush(&session, &manifest.names.final_name).await } else { None };
    session.close().await;
    match checked {
        Ok((check, parts)) => Reached::Proven { facts, check: Box::new(check), answers, parts, flush },
        Err(error) if !error.is_refusal() => {
            Reached::Nothing { problem: format!("the check was interrupted: {error}"), again: true }
        }
        Err(remote::RemoteError::Refused { code: None, text }) => Reached::Server { problem: text, facts },
        Err(error) => Reached::Server {
            problem: format!(
                "the server could not be checked with a scratch file under a temporary name ({}): {error}{}",
                manifest.names.temporary,
                if error.says_absent() { absent(manifest, &facts.directory) } else { String::new() }
            ),
            facts,
        },
    }
}

/// Says that the folder for temporary names is missing.
fn absent(manifest: &Manifest, directory: &str) -> String {
    let names = &manifest.names;
    let whole = names.temporary.to_string().replace("{final}", &names.final_name.to_string());
    whole.rsplit_once('/').map_or_else(
        || format!("; the directory {directory:?} does not exist: have the partner create it, or correct `directory` in destinations.toml"),
        |(folder, _)| format!("; the folder {folder:?} does not exist in {directory:?}: have the partner create it, or correct [names] in partner.toml"),
    )
}

/// Names for scratch files, in the folder that a delivery's temporary files would use.
fn scratch(
    manifest: &Manifest,
    destination: &Destination,
) -> Result<ScratchNames, Box<dyn std::error::Error + Send + Sync>> {
    let finals = manifest.final_patterns(destination.zips());
    let pattern =
        NamePattern::parse(&finals.first().unwrap_or(&manifest.names.final_name).to_string().replace('*', "check"))?;
    let final_name = pattern.mint(Parts { key: "check", attempt: "check", final_name: "check" })?;
    Ok(ScratchNames::mint(&manifest.names.temporary, &final_name)?)
}

fn finished(destination: &Destination, requested_by: String, reached: &Reached) -> serde_json::Result<FinishedCheck> {
    let server = |facts: &ServerFacts| -> serde_json::Result<CheckedServer> {
        Ok(CheckedServer { facts: serde_json::to_value(facts)?, fingerprint: facts.fingerprint() })
    };
    let (server, result) = match reached {
        Reached::Nothing { problem, .. } => {
            (None, Err(problem.split(remote::SIGNED_TEXTS_FOLLOW).next().unwrap_or_default().to_owned()))
        }
        Reached::Server { facts, problem } => (Some(server(facts)?), Err(problem.clone())),
        Reached::Proven { facts, check, .. } => {
            let (proof, seen) = (serde_json::to_value(&check.proof)?, serde_json::to_value(&check.seen)?);
            (Some(server(facts)?), Ok(ServerFindings { proof, seen }))
        }
    };
    let checked = destination.digests.checked.clone();
    Ok(FinishedCheck { destination: destination.id, checked, requested_by, server, result })
}

fn report(
    destination: &Destination,
    manifest: &Manifest,
    reached: Reached,
    queries: Vec<Finding>,
    recorded: bool,
    state: Option<DestinationState>,
) -> CheckReport {
    let may_pass = matches!(reached, Reached::Nothing { again: true, .. });
    let (server, seen, problem, findings) = match reached {
        Reached::Nothing { problem, .. } => (None, None, Some(problem), Vec::new()),
        Reached::Server { facts, problem } => (Some(facts), None, Some(problem), Vec::new()),
        Reached::Proven { facts, check, parts, flush, .. } => {
            let mut found = findings(&FindingInputs {
                banner: &facts.banner,
                proof: &check.proof,
                seen: Some(&check.seen),
                contract: &manifest.contract,
                one_folder: manifest.names.one_folder(),
            });
            found.extend(parts.into_iter().chain(flush));
            found.extend(remote::contradicts_read_back(&check.seen, manifest.limits.read_back_bytes()));
            found.extend(state.as_ref().and_then(|state| vanished_delivery(state, manifest)));
            found.extend(manifest.notes().into_iter().map(|sentence| Finding {
                about: "acknowledgment".to_owned(),
                stands: FindingStatus::Noted,
                sentence,
                next: None,
            }));
            (Some(facts), Some(check.seen), None, found)
        }
    };
    let (outcome, refusal) = match &problem {
        Some(_) => ("NotPossible", Some(if may_pass { RefusalKind::TryAgain } else { RefusalKind::Conflict })),
        None if contradictions(&findings).next().is_some() => ("Contradicts", Some(RefusalKind::Conflict)),
        None if contradictions(&queries).next().is_some() => ("QueryRefused", Some(RefusalKind::Conflict)),
        None if not_asked(&queries).next().is_some() => ("QueryNotAsked", Some(RefusalKind::TryAgain)),
        None => ("Agrees", None),
    };
    let partner = manifest.partner.clone();
    CheckReport {
        destination: destination.id,
        partner,
        outcome,
        recorded,
        server,
        seen,
        problem,
        findings,
        queries,
        next: None,
        names: Names::default(),
        refusal,
        state,
    }
}

/// A finding for a delivery that vanished when it was read back. Scratch files cannot show what a server does only to final names.
fn vanished_delivery(state: &DestinationState, manifest: &Manifest) -> Option<Finding> {
    let attention = state.attention.as_ref().filter(|attention| attention.why.starts_with(stored_text::VANISHED))?;
    (manifest.limits.read_back_mib > 0 && !manifest.contract.collects).then(|| Finding {
        about: "read_back_mib".to_owned(),
        stands: FindingStatus::Contradicts,
        sentence: format!("at {}, {}", crate::text::words::at(attention.since), stored_text::VANISHED),
        next: Some(format!(
            "if the server removes a file once it is downloaded, {}; if the partner itself took the file, resume the destination",
            read_back::REMEDY
        )),
    })
}

/// Says why the destination's jobs wait, whatever the check finds.
pub fn waits(state: &DestinationState) -> Option<String> {
    match (state.enabled, &state.attention, &state.pause) {
        (true, Some(_), _) => {
            Some("The destination still needs attention, and its jobs wait. After fixing it, run".to_owned())
        }
        (true, None, Some(pause)) => Some(format!(
            "The destination still counts as unreachable, and is tried again automatically in {} s. To try all its jobs now, run",
            pause.left.as_secs()
        )),
        (true, None, None) | (false, ..) => None,
    }
}

/// The findings of queries whose database could not be asked.
pub fn not_asked(queries: &[Finding]) -> impl Iterator<Item = &Finding> {
    queries.iter().filter(|finding| finding.stands == FindingStatus::NotShown)
}
