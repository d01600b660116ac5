//! What this server was shown to do, before a job is authorized to go there.
//!
//! A check of this very server counts, whoever made it: a person, or an attempt before this one. Where there is none, because
//! nobody asked, or banner, extensions or `destinations.toml` changed since, the attempt makes it. Nothing of the job is in
//! it: scratch files with a text of ours, under temporary names. What contradicts the contract holds the destination for a
//! person, and the job goes back into the queue.

use waybill_remote::{
    self as remote, About, Finding, Proof, RemoteError, ScratchNames, Session, contradictions, findings,
};
use waybill_rules::job::status::FailureReason;

use super::context::AttemptContext;
use super::early_end::{failed, stopped};
use super::record::{AttemptEnd, AttemptRecord, KnownServer, ReleaseReason};

/// More than these would hide what has to be done; the check itself tells all.
const MOST_TOLD: usize = 3;

/// How the server publishes, if nothing that it was shown to do contradicts the contract.
pub(super) async fn proof(
    context: &AttemptContext,
    record: &dyn AttemptRecord,
    session: &Session,
    final_name: &str,
) -> Result<Proof, AttemptEnd> {
    let known = match known(record, session).await? {
        Some(known) => known,
        None => in_turn(context, record, session, final_name).await?,
    };
    let manifest = &context.bundle.manifest;
    let mut found = findings(&About {
        banner: &session.server().banner,
        proof: &known.proof,
        seen: known.seen.as_ref(),
        contract: &manifest.contract,
        one_folder: manifest.names.one_folder(),
    });
    let read_back_bytes = manifest.limits.read_back_bytes();
    found.extend(known.seen.as_ref().and_then(|seen| remote::contradicts_read_back(seen, read_back_bytes)));
    let against: Vec<&Finding> = contradictions(&found).collect();
    if against.is_empty() {
        return Ok(known.proof);
    }
    Err(AttemptEnd::Released(ReleaseReason::Attention { why: contradicted(context, &against) }))
}

async fn known(record: &dyn AttemptRecord, session: &Session) -> Result<Option<KnownServer>, AttemptEnd> {
    let known = record.known(session.server()).await.map_err(|error| AttemptEnd::Nothing { why: error.to_string() })?;
    Ok(known.filter(|known| !known.seen.as_ref().is_some_and(|seen| remote::is_outdated_check(&known.proof, seen))))
}

/// Jobs that meet a new server at once wait for the first one's check.
async fn in_turn(
    context: &AttemptContext,
    record: &dyn AttemptRecord,
    session: &Session,
    final_name: &str,
) -> Result<KnownServer, AttemptEnd> {
    let _turn = tokio::select! {
        biased;
        () = context.stop.token().cancelled() => return Err(stopped(context, "waiting to check the server")),
        turn = context.resources.sessions.turn_to_check(context.destination.id) => turn,
    };
    match known(record, session).await? {
        Some(known) => Ok(known),
        None => check(context, record, session, final_name).await,
    }
}

/// The same check as a person's, kept for the next attempts.
async fn check(
    context: &AttemptContext,
    record: &dyn AttemptRecord,
    session: &Session,
    final_name: &str,
) -> Result<KnownServer, AttemptEnd> {
    // It may take a while, and an attempt that lost its job writes nothing at the partner, not even this.
    if !record.renew_now().await {
        return Err(AttemptEnd::Nothing {
            why: "the lease could not be renewed before the server was checked".to_owned(),
        });
    }
    let manifest = &context.bundle.manifest;
    let scratch = ScratchNames::mint(&manifest.names.temporary, final_name)
        .map_err(|error| failed(FailureReason::BuildFailed, error.to_string()))?;
    let plan = waybill_plugin::check_plan(manifest, &context.destination);
    tracing::info!(destination = %context.destination.id, attempt = %context.job.attempt, banner = session.server().banner, "checking a server for the first time");
    let checked = match remote::check_as_planned(session, &scratch, &plan, context.stop.token()).await {
        Ok(checked) => Ok(checked),
        Err(RemoteError::Stopped) => return Err(stopped(context, "checking the server")),
        Err(error @ RemoteError::Refused { .. }) => Err(error),
        // Of the server it says nothing.
        Err(error) => return Err(AttemptEnd::Released(ReleaseReason::LookFailed { why: not_tried(&error) })),
    };
    let kept = checked.as_ref().map_err(not_tried);
    // An attempt that cannot keep it still has it; the next one checks again.
    if let Err(error) = record.keep_check(session.server(), kept.as_ref().copied()).await {
        tracing::warn!(job = %context.job.id, %error, "could not save the server check");
    }
    match checked {
        Ok(remote::Check { proof, seen }) => Ok(KnownServer { proof, seen: Some(seen) }),
        Err(error) if error.needs_attention() || matches!(error, RemoteError::Refused { code: None, .. }) => {
            let why = format!("{}. Fix it, then run: {}", not_tried(&error), resume(context));
            Err(AttemptEnd::Released(ReleaseReason::Attention { why }))
        }
        Err(error) => Err(AttemptEnd::Released(ReleaseReason::LookFailed { why: not_tried(&error) })),
    }
}

fn not_tried(error: &RemoteError) -> String {
    let hint = if error.says_absent() {
        "; its folder does not exist: have the partner create it, or correct [names] in partner.toml"
    } else {
        ""
    };
    format!("the server could not be checked with a scratch file: {error}{hint}")
}

/// What was contradicted, and what to do.
fn contradicted(context: &AttemptContext, against: &[&Finding]) -> String {
    let told = |finding: &&Finding| {
        let next = finding.next.as_deref().map_or_else(String::new, |next| format!(" ({next})"));
        format!("{}: {}{next}", finding.about, finding.sentence)
    };
    let mut points: Vec<String> = against.iter().take(MOST_TOLD).map(told).collect();
    if against.len() > MOST_TOLD {
        points.push(format!("and {} more", against.len() - MOST_TOLD));
    }
    let (id, resume) = (context.destination.id, resume(context));
    format!(
        "the contract promises more than the server does: {}. Have the partner fix it, or correct partner.toml and raise `revision`. Then run: waybill partner check {id} --as YOU, and once it agrees: {resume}",
        points.join("; ")
    )
}

fn resume(context: &AttemptContext) -> String {
    format!("waybill destination resume {} --tenant {} --as YOU", context.destination.id, context.destination.tenant)
}
