//! Up to cutoff 2: name the file, see that the name is free, check the server, authorize.
//!
//! Everything here can be undone by letting go of it: the file has no name, and at the partner nothing of it was written.
//! A stop request, a lost lease and a shutdown end it at once. `Stopped` needs the recorded request; a lost lease
//! writes nothing, and a shutdown hands the work back.

use std::sync::Arc;

use waybill_plugin::{Built, Handed};
use waybill_remote::{Names, Proof, Reader, Session};
use waybill_rules::job::evidence::{Evidence, Receipt};
use waybill_rules::job::facts::FileFacts;
use waybill_rules::job::portable_name;
use waybill_rules::job::status::FailureReason;
use waybill_rules::job::verdict::Before;
use waybill_spool::SpoolFile;

use super::context::AttemptContext;
use super::early_end::{call_failed, failed, stopped};
use super::record::{AttemptEnd, AttemptRecord, Authorization, FinalNameLocation, ReleaseReason};
use super::{name_check, reused_name, server_check};

/// What cutoff 2 authorized.
pub(super) struct Prepared {
    pub file: SpoolFile,
    /// What the builder was handed.
    pub handed: Arc<Handed>,
    pub expected: FileFacts,
    /// All names that this attempt may touch.
    pub names: Arc<Names>,
    /// Where the final name lies.
    pub place: FinalNameLocation,
    /// How the server was shown to publish.
    pub proof: Proof,
}

/// Names, lists, checks and passes cutoff 2, or says how the attempt ends before it.
pub(super) async fn authorized(
    context: &AttemptContext,
    record: &dyn AttemptRecord,
    session: &Session,
    built: Built,
) -> Result<Prepared, AttemptEnd> {
    let name = context.bundle.final_name(&context.destination, &context.job, context.stop.token()).await;
    let name = name.map_err(|error| call_failed(context, "naming", error))?;
    let Built { file, handed, .. } = built;
    let expected = FileFacts { name, bytes: file.bytes(), sha256: file.sha256() };
    let names = Arc::new(mint(context, &expected.name)?);
    let place = place(context, session, &expected.name)?;
    let holder = reused_name::free_after(record, &place).await?;
    // No file is read at a server that was not shown to leave it there.
    let early_proof = if name_check::compares_files(context) {
        Some(server_check::proof(context, record, session, &expected.name).await?)
    } else {
        None
    };
    let seen = list(context, record, session, &expected.name, &place).await;
    let seen = reused_name::unless_overtaken(record, &place, holder.as_ref(), seen).await?;
    // Where the look can tell nothing, the check says why, if it is a word of the contract that is not kept.
    let proof = match early_proof {
        Some(proof) => proof,
        None => server_check::proof(context, record, session, &expected.name).await?,
    };
    if seen.answer == Before::CannotTell {
        return Err(AttemptEnd::Released(seen.release(session)));
    }
    let prepared = Prepared { file, handed, expected, names, place, proof };
    ask_the_plugin(context, session, &prepared).await?;
    let authorized = authorize(record, &prepared).await;
    reused_name::unless_overtaken(record, &prepared.place, holder.as_ref(), authorized).await?;
    Ok(prepared)
}

/// Every name that this attempt may touch: minted by the host from the manifest's patterns.
fn mint(context: &AttemptContext, final_name: &str) -> Result<Names, AttemptEnd> {
    let manifest = &context.bundle.manifest;
    let (key, attempt) = (&context.job.delivery_key, context.job.attempt.to_string());
    let names = Names::mint(&manifest.contract, Some(&manifest.names.temporary), final_name, key, &attempt)
        .map_err(|error| failed(FailureReason::BuildFailed, error.to_string()))?;
    for name in
        [&names.final_name].into_iter().chain(&names.temporary).chain(names.auxiliary.iter().map(|file| &file.name))
    {
        if let Some(why) = portable_name::problem(name).filter(|_| !manifest.contract.any_names) {
            return Err(failed(
                FailureReason::BuildFailed,
                format!("the name {name:?} {why}; {}", portable_name::REMEDY),
            ));
        }
    }
    Ok(names)
}

/// Lists the final name while a stop request can still win. The recorded baseline comes after cutoff 2.
async fn list(
    context: &AttemptContext,
    record: &dyn AttemptRecord,
    session: &Session,
    final_name: &str,
    place: &FinalNameLocation,
) -> Result<name_check::FinalNameCheck, AttemptEnd> {
    let history = name_check::history(context, record, place)
        .await
        .map_err(|error| AttemptEnd::Nothing { why: error.to_string() })?;
    let seen = tokio::select! {
        biased;
        () = context.stop.token().cancelled() => return Err(stopped(context, "listing")),
        seen = name_check::check(context, record, session, final_name, &history) => seen,
    };
    match seen.answer {
        Before::Go | Before::GoOver | Before::CannotTell => Ok(seen),
        Before::FinalNameOccupied => {
            if place.reused {
                // A person may adopt exactly this file, so its size and digest go on record.
                let look = Evidence::Observation(Receipt { look: Some(seen.look.clone()), ..Receipt::default() });
                record.append(&look).await.map_err(|error| AttemptEnd::Nothing { why: error.to_string() })?;
            }
            Err(failed(FailureReason::FinalNameOccupied, seen.cause()))
        }
        Before::OriginalDelivered => Err(failed(FailureReason::OriginalDelivered, seen.cause())),
    }
}

/// The plugin's own baseline is a report. Asking for it before cutoff 2 finds a plugin that traps there while nothing of the
/// job has left the process.
async fn ask_the_plugin(context: &AttemptContext, session: &Session, prepared: &Prepared) -> Result<(), AttemptEnd> {
    let reader = Reader::new(session.clone(), Arc::clone(&prepared.names), context.stop.token().clone());
    let name = &prepared.expected.name;
    let (destination, stop) = (&context.destination, context.stop.token());
    let listed = context.bundle.baseline(destination, &context.job, name, reader.clone(), &prepared.handed, stop).await;
    listed.map(drop).map_err(|error| match call_failed(context, "listing", error) {
        // The partner did not answer it, or not now, which is no fault of the plugin's and none of the job's.
        AttemptEnd::Failed { cause, .. } if reader.was_let_down() => {
            AttemptEnd::Released(ReleaseReason::LookFailed { why: cause })
        }
        end => end,
    })
}

async fn authorize(record: &dyn AttemptRecord, prepared: &Prepared) -> Result<(), AttemptEnd> {
    let mut answer = record.authorize(&prepared.expected, &prepared.place).await;
    if answer == Authorization::LeaseLapsed && record.renew_now().await {
        answer = record.authorize(&prepared.expected, &prepared.place).await;
    }
    match answer {
        Authorization::Authorized => Ok(()),
        Authorization::StopRecorded => Err(AttemptEnd::Stopped { during: "authorizing" }),
        Authorization::OriginalCompleted => Err(failed(
            FailureReason::OriginalDelivered,
            "the original of this replacement is recorded as Completed; nothing was sent".to_owned(),
        )),
        Authorization::NameTaken { holder } => {
            let holder = holder
                .map_or_else(|| "another tenant's delivery".to_owned(), |key| format!("the delivery key {key:?}"));
            let name = &prepared.expected.name;
            Err(failed(
                FailureReason::FinalNameOccupied,
                format!("{holder} already has the final name {name:?} on this server; nothing was sent"),
            ))
        }
        Authorization::Moved => Err(failed(
            FailureReason::BuildFailed,
            format!(
                "a replacement must go where the earlier attempts with its key went, under the same final name, but this one would write {:?} into {} at {}; if the outcome of one of them is unknown, settle it first",
                prepared.expected.name, prepared.place.directory, prepared.place.endpoint
            ),
        )),
        Authorization::LeaseLapsed => {
            Err(AttemptEnd::Nothing { why: "the lease expired and could not be renewed".to_owned() })
        }
        Authorization::NotOwner => Err(AttemptEnd::Nothing { why: "the job was taken over".to_owned() }),
        Authorization::Unknown { why } => Err(AttemptEnd::Nothing { why }),
    }
}

/// Where the final name lies: its folder, as the server resolves it, and its last part.
fn place(context: &AttemptContext, session: &Session, name: &str) -> Result<FinalNameLocation, AttemptEnd> {
    let place = FinalNameLocation {
        endpoint: context.destination.name_space(),
        directory: session.server().folder(name),
        last_part: name.rsplit_once('/').map_or(name, |(_, last)| last).to_owned(),
        reused: context.bundle.manifest.contract.names_reused,
    };
    // The bounds of `ck_final_names_size`.
    for (what, text, most) in [("folder", &place.directory, 1024), ("server's address", &place.endpoint, 300)] {
        if text.len() > most {
            let cause = format!("the {what} has {} bytes, and the limit is {most}; use a shorter one", text.len());
            return Err(failed(FailureReason::BuildFailed, cause));
        }
    }
    Ok(place)
}
