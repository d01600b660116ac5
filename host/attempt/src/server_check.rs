//! Makes sure before cutoff 2 that the server was checked, and that it does what the contract says.
//!
//! Any saved check of this server counts, whether a person or an earlier attempt made it. If there is none, or the
//! banner, the extensions or `destinations.toml` have changed since, the attempt makes the check itself. The check
//! writes only scratch files under temporary names. If the server contradicts the contract, the destination needs
//! attention and the job returns to the queue.

use waybill_remote::{
    self as remote, Finding, FindingInputs, RemoteError, ScratchNames, ServerProof, Session, contradictions, findings,
};
use waybill_rules::job::status::FailureReason;

use super::context::AttemptContext;
use super::early_end::{failed, stopped};
use super::record::{AttemptEnd, AttemptRecord, KnownServer, ReleaseReason};

/// How many contradictions a message lists. More would hide the advice, and `waybill partner check` shows them all.
const MOST_LISTED: usize = 3;

/// Returns how the server publishes, unless its check contradicts the contract.
pub(super) async fn proof(
    context: &AttemptContext,
    record: &dyn AttemptRecord,
    session: &Session,
    final_name: &str,
) -> Result<ServerProof, AttemptEnd> {
    let known = match saved_check(record, session).await? {
        Some(known) => known,
        None => check_in_turn(context, record, session, final_name).await?,
    };
    let manifest = &context.bundle.manifest;
    let mut found = findings(&FindingInputs {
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
    Err(AttemptEnd::Released(ReleaseReason::Attention { why: describe_contradictions(&against) }))
}

/// Makes sure that the store can safely take a file in parts.
pub(super) async fn try_parts(
    context: &AttemptContext,
    record: &dyn AttemptRecord,
    session: &Session,
    final_name: &str,
) -> Result<(), AttemptEnd> {
    let scratch = scratch_names(context, record, final_name).await?;
    let reason = match remote::check_parts(session, &scratch, &context.bundle.manifest.contract).await {
        Ok(found) if found.stands != remote::FindingStatus::Contradicts => return Ok(()),
        Ok(found) => ReleaseReason::Attention { why: describe_contradictions(&[&found]) },
        Err(error) => ReleaseReason::LookFailed { why: describe_failure(&error) },
    };
    Err(AttemptEnd::Released(reason))
}

async fn scratch_names(
    context: &AttemptContext,
    record: &dyn AttemptRecord,
    final_name: &str,
) -> Result<ScratchNames, AttemptEnd> {
    // An attempt that has lost its job must not write at the partner, not even a scratch file.
    if !record.renew_now().await {
        return Err(AttemptEnd::Nothing {
            why: "the lease could not be renewed before the server was checked".to_owned(),
        });
    }
    ScratchNames::mint(&context.bundle.manifest.names.temporary, final_name)
        .map_err(|error| failed(FailureReason::BuildFailed, error.to_string()))
}

async fn saved_check(record: &dyn AttemptRecord, session: &Session) -> Result<Option<KnownServer>, AttemptEnd> {
    let known = record.known(session.server()).await?;
    Ok(known.filter(|known| !known.seen.as_ref().is_some_and(|seen| seen.is_outdated(&known.proof))))
}

/// Checks the server for one attempt at a time. Those that had to wait use the result of the first.
async fn check_in_turn(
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
    match saved_check(record, session).await? {
        Some(known) => Ok(known),
        None => check(context, record, session, final_name).await,
    }
}

/// Runs the check of `waybill partner check`, and saves it for later attempts.
async fn check(
    context: &AttemptContext,
    record: &dyn AttemptRecord,
    session: &Session,
    final_name: &str,
) -> Result<KnownServer, AttemptEnd> {
    let scratch = scratch_names(context, record, final_name).await?;
    let manifest = &context.bundle.manifest;
    let plan = context.destination.check_plan(manifest);
    tracing::info!(destination = %context.destination.id, attempt = %context.job.attempt, banner = session.server().banner, "checking a server for the first time");
    let checked = match remote::check_server(session, &scratch, &plan, context.stop.token()).await {
        Ok(checked) => Ok(checked),
        Err(RemoteError::Stopped) => return Err(stopped(context, "checking the server")),
        Err(error @ RemoteError::Refused { .. }) => Err(error),
        // A broken connection says nothing about what the server can do, so it is not saved.
        Err(error) => return Err(AttemptEnd::Released(ReleaseReason::LookFailed { why: describe_failure(&error) })),
    };
    let kept = checked.as_ref().map_err(describe_failure);
    // If saving fails, this attempt still uses the result, and the next one checks again.
    if let Err(error) = record.keep_check(session.server(), kept.as_ref().copied()).await {
        tracing::warn!(job = %context.job.id, %error, "could not save the server check");
    }
    match checked {
        Ok(remote::CheckResult { proof, seen }) => Ok(KnownServer { proof, seen: Some(seen) }),
        Err(error) if error.needs_attention() || matches!(error, RemoteError::Refused { code: None, .. }) => {
            let why = format!("{}. Fix it, then resume the destination", describe_failure(&error));
            Err(AttemptEnd::Released(ReleaseReason::Attention { why }))
        }
        Err(error) => Err(AttemptEnd::Released(ReleaseReason::LookFailed { why: describe_failure(&error) })),
    }
}

fn describe_failure(error: &RemoteError) -> String {
    let hint = if error.says_absent() {
        "; its folder does not exist: have the partner create it, or correct [names] in partner.toml"
    } else {
        ""
    };
    format!("the server could not be checked with a scratch file: {error}{hint}")
}

/// Tells an operator where the server contradicts the contract, and what to do.
fn describe_contradictions(against: &[&Finding]) -> String {
    let describe = |finding: &&Finding| {
        let next = finding.next.as_deref().map_or_else(String::new, |next| format!(" ({next})"));
        format!("{}: {}{next}", finding.about, finding.sentence)
    };
    let mut points: Vec<String> = against.iter().take(MOST_LISTED).map(describe).collect();
    if against.len() > MOST_LISTED {
        points.push(format!("and {} more", against.len() - MOST_LISTED));
    }
    format!(
        "the server does not behave as the contract says: {}. Have the partner fix it, or correct partner.toml. Then \
         resume the destination",
        points.join("; ")
    )
}
