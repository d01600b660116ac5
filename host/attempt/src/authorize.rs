//! The steps between the login and the authorization to send (cutoff 2): name the file, check that the name is free,
//! check the server, and authorize.
//!
//! None of the job's data has reached the partner yet, so a stop request, a takeover or a shutdown can end these steps
//! at once.

use std::sync::Arc;

use waybill_plugin::RedactionSet;
use waybill_remote::{Names, Reader, ServerProof, Session};
use waybill_rules::job::evidence::{Evidence, Receipt};
use waybill_rules::job::facts::{FileFacts, Found};
use waybill_rules::job::status::FailureReason;
use waybill_rules::job::verdict::SendDecision;
use waybill_rules::stored_text::NAME_IS_OURS;
use waybill_spool::SpoolFile;

use super::build_file::ReadyFile;
use super::context::AttemptContext;
use super::early_end::{call_failed, failed, stopped};
use super::record::{AttemptEnd, AttemptRecord, Authorization, FinalNameLocation, ReleaseReason};
use super::{file_names, name_check, reused_name, server_check, untaken_file};

/// The file and the names that cutoff 2 authorizes.
pub(super) struct PreparedDelivery {
    pub file: SpoolFile,
    /// The values that the builder received, which must be redacted from what a plugin reports.
    pub handed: Arc<RedactionSet>,
    pub expected: FileFacts,
    /// All names that this attempt may touch.
    pub names: Arc<Names>,
    pub location: FinalNameLocation,
    /// The ways of publishing that the server check has shown to work on this server.
    pub proof: ServerProof,
}

/// Runs the steps up to and including cutoff 2. An error says how the attempt ends instead.
pub(super) async fn run(
    context: &AttemptContext,
    record: &dyn AttemptRecord,
    session: &Session,
    ready: ReadyFile,
) -> Result<PreparedDelivery, AttemptEnd> {
    let ReadyFile { file, name, handed, .. } = ready;
    let name = file_names::final_name(context, record, name).await?;
    let expected = FileFacts { name, bytes: file.bytes(), sha256: file.sha256() };
    let names = Arc::new(file_names::mint(context, &expected.name)?);
    let location = file_names::locate(context, session, &expected.name)?;
    let name = expected.name.clone();
    let ended =
        check_and_authorize(context, record, session, NamedFile { file, handed, expected, names, location }).await;
    // A job that waits for another delivery to be settled keeps its place before younger jobs.
    if matches!(ended, Err(AttemptEnd::Released(ReleaseReason::NameBusy { .. })))
        && untaken_file::applies(context, record)
    {
        record.wait_for_name(&name, None).await?;
    }
    ended
}

/// A [`PreparedDelivery`] before the server is checked.
struct NamedFile {
    file: SpoolFile,
    handed: Arc<RedactionSet>,
    expected: FileFacts,
    names: Arc<Names>,
    location: FinalNameLocation,
}

async fn check_and_authorize(
    context: &AttemptContext,
    record: &dyn AttemptRecord,
    session: &Session,
    named: NamedFile,
) -> Result<PreparedDelivery, AttemptEnd> {
    let NamedFile { file, handed, expected, names, location } = named;
    let holder = reused_name::previous_holder(record, &location).await?;
    untaken_file::let_older_jobs_pass(context, record, &expected.name).await?;
    // Some servers remove a file when it is read, so the server check must come before any read.
    let early_proof = if name_check::compares_files(context) {
        Some(server_check::proof(context, record, session, &expected.name).await?)
    } else {
        None
    };
    let name_check = check_final_name(context, record, session, &expected, &names, &location).await;
    let name_check = reused_name::wait_if_taken_meanwhile(record, &location, holder.as_ref(), name_check).await?;
    // The check also runs if the observation was inconclusive, because a broken term of the contract may be the reason.
    let proof = match early_proof {
        Some(proof) => proof,
        None => server_check::proof(context, record, session, &expected.name).await?,
    };
    if name_check.decision == SendDecision::CannotTell {
        return Err(AttemptEnd::Released(name_check.release_reason(session)));
    }
    if session.capabilities().sends_in_parts(file.bytes()) {
        server_check::try_parts(context, record, session, &expected.name).await?;
    }
    let prepared = PreparedDelivery { file, handed, expected, names, location, proof };
    let tried = try_plugin_baseline(context, session, &prepared, &name_check.observation.found).await;
    // The server has asked us to wait. Requeue the job now, because that is impossible after cutoff 2.
    if context.destination.account().asked_wait().is_some() {
        return Err(AttemptEnd::Released(ReleaseReason::LookFailed {
            why: "The server has asked us to wait.".to_owned(),
        }));
    }
    tried?;
    let authorized = authorize(context, record, &prepared).await;
    reused_name::wait_if_taken_meanwhile(record, &prepared.location, holder.as_ref(), authorized).await?;
    Ok(prepared)
}

/// Observes the final name while a stop request can still win. The recorded baseline comes after cutoff 2.
async fn check_final_name(
    context: &AttemptContext,
    record: &dyn AttemptRecord,
    session: &Session,
    expected: &FileFacts,
    names: &Names,
    location: &FinalNameLocation,
) -> Result<name_check::FinalNameCheck, AttemptEnd> {
    let history = name_check::history(context, record, location).await?;
    let name_check = tokio::select! {
        biased;
        () = context.stop.token().cancelled() => return Err(stopped(context, "listing")),
        name_check = name_check::check(context, record, session, &expected.name, &history) => name_check,
    };
    match name_check.decision {
        SendDecision::Go => {
            untaken_file::wait_for_auxiliary_files(context, record, session, names, &history).await?;
            Ok(name_check)
        }
        SendDecision::GoOver | SendDecision::CannotTell => Ok(name_check),
        SendDecision::FinalNameOccupied => {
            untaken_file::wait_for_previous(context, record, &name_check.observation, &history, Some(expected)).await?;
            let mut cause = name_check.cause();
            if location.reused {
                // A person may later adopt exactly this file with `waybill job adopt`, so its size and digest are
                // recorded.
                let look =
                    Evidence::Observation(Receipt { look: Some(name_check.observation.clone()), ..Receipt::default() });
                record.append(&look).await?;
            } else if let Some(holder) = record.name_holder(location).await? {
                cause = format!("{} {NAME_IS_OURS} {:?}. {cause}", reused_name::describe(&holder), location.last_part);
            }
            Err(failed(FailureReason::FinalNameOccupied, cause))
        }
        SendDecision::OriginalDelivered => Err(failed(FailureReason::OriginalDelivered, name_check.cause())),
    }
}

/// Calls the plugin's `baseline` and discards its report. If the plugin traps there, the job fails before anything is
/// sent.
async fn try_plugin_baseline(
    context: &AttemptContext,
    session: &Session,
    prepared: &PreparedDelivery,
    found: &Found,
) -> Result<(), AttemptEnd> {
    let reader =
        Reader::new(session.clone(), Arc::clone(&prepared.names), context.stop.token().clone()).with_observation(found);
    let name = &prepared.expected.name;
    let (destination, stop) = (&context.destination, context.stop.token());
    let listed = context.bundle.baseline(destination, &context.job, name, reader.clone(), &prepared.handed, stop).await;
    listed.map(drop).map_err(|error| match call_failed(context, "listing", error) {
        // The server failed the plugin's request, which is the fault of neither the plugin nor the job.
        AttemptEnd::Failed { cause, .. } if reader.was_let_down() => {
            AttemptEnd::Released(ReleaseReason::LookFailed { why: cause })
        }
        end => end,
    })
}

async fn authorize(
    context: &AttemptContext,
    record: &dyn AttemptRecord,
    prepared: &PreparedDelivery,
) -> Result<(), AttemptEnd> {
    let mut answer = record.authorize(&prepared.expected, &prepared.location).await;
    if answer == Authorization::LeaseLapsed && record.renew_now().await {
        answer = record.authorize(&prepared.expected, &prepared.location).await;
    }
    match answer {
        Authorization::Authorized => Ok(()),
        Authorization::StopRecorded => Err(AttemptEnd::Stopped { during: "authorizing" }),
        Authorization::OriginalCompleted => Err(failed(
            FailureReason::OriginalDelivered,
            "the job that this one retries is already recorded as delivered; nothing was sent".to_owned(),
        )),
        Authorization::NameTaken { holder: None } if file_names::is_known_by_key(context) => Err(failed(
            FailureReason::FinalNameOccupied,
            format!(
                "another tenant has already used the delivery key {:?} at this API, which could not tell the two deliveries apart; nothing was sent. Create the job with another key",
                context.job.delivery_key
            ),
        )),
        Authorization::NameTaken { holder } => {
            let holder = holder
                .map_or_else(|| "another tenant's delivery".to_owned(), |key| format!("the delivery key {key:?}"));
            let name = &prepared.expected.name;
            Err(failed(
                FailureReason::FinalNameOccupied,
                format!("{holder} {NAME_IS_OURS} {name:?} on this server; nothing was sent"),
            ))
        }
        Authorization::Moved => Err(failed(
            FailureReason::BuildFailed,
            format!(
                "a retry must use the same location and file name as the earlier attempts, but this one would write \
                 {:?} into {} at {}; if the outcome of one of them is unknown, settle it first",
                prepared.expected.name, prepared.location.directory, prepared.location.endpoint
            ),
        )),
        Authorization::LeaseLapsed => {
            Err(AttemptEnd::Nothing { why: "the lease expired and could not be renewed".to_owned() })
        }
        Authorization::NotOwner => Err(AttemptEnd::Nothing { why: "the job was taken over".to_owned() }),
        Authorization::Unknown { why } => Err(AttemptEnd::Nothing { why }),
    }
}
