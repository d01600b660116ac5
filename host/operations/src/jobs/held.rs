//! A job that is held back after a restore: looking for its file, and closing it as delivered.

use waybill_plugin::Manifest;
use waybill_remote::{RemoteError, Session, SessionLimits};
use waybill_rules::job::contract::Acknowledgment;
use waybill_rules::job::model::Job;
use waybill_rules::job::names::Parts;
use waybill_store::{self as store, Pool};

use super::decision::PendingDecision;
use crate::action::{Action, Outcome};
use crate::bundles::Bundles;
use crate::error::OperationError;
use crate::message::Message;

/// Most files that are listed for one pattern.
const MOST: usize = 20;

pub(super) async fn close(pool: &Pool, pending: &PendingDecision, outcome: Outcome) -> Result<(), OperationError> {
    let job = &pending.record.job;
    if outcome == Outcome::NotDelivered {
        let text = "The job is held back; nothing was written. If the partner does not have its file, release it: ";
        return Err(OperationError::conflict("HistoryUnknown", Message::new(text).action(Action::AcceptLoss)));
    }
    if try_close(pool, pending).await? {
        return Ok(());
    }
    let message = Message::new("The job is no longer held back; nothing was written.");
    Err(OperationError::try_again("Moved", message.see(Action::Explain(job.into()))))
}

/// False if no restore allows it.
pub(super) async fn try_close(pool: &Pool, pending: &PendingDecision) -> Result<bool, OperationError> {
    let job = &pending.record.job;
    let closed = store::close_held(pool, job.tenant, job.id, job.attempt.unwrap_or_default(), &pending.decision).await;
    closed.map_err(|error| OperationError::of_write(error, Action::Explain(job.into())))
}

/// The files and answers at the partner whose names fit the job's key. The record has no name for a host to look at, so
/// this logs in by itself. Nothing is written, here or there.
pub async fn look_for_held(bundles: &Bundles, job: &Job) -> Result<Vec<String>, OperationError> {
    let served = bundles.all.iter().filter(|bundle| bundle.problems.is_empty()).find_map(|bundle| {
        bundle.manifest.as_ref().zip(bundle.destinations.iter().find(|one| one.id == job.destination))
    });
    let Some((manifest, destination)) = served else {
        let text =
            "The job is held back, and no bundle here has its destination. Repeat this on a host that serves it.";
        return Err(OperationError::conflict("HistoryUnknown", Message::new(text)));
    };
    let failed = |why: String| {
        OperationError::try_again(
            "LookFailed",
            Message::new(format!("The partner's server could not be checked: {why}")),
        )
    };
    let session = waybill_remote::connect(&destination.endpoint, &destination.access, &SessionLimits::default())
        .await
        .map_err(|error| failed(error.to_string()))?;
    let found = list(&session, manifest, &job.delivery_key).await;
    session.close().await;
    found.map_err(|error| failed(error.to_string()))
}

async fn list(session: &Session, manifest: &Manifest, key: &str) -> Result<Vec<String>, RemoteError> {
    let answers = manifest.contract.acknowledgment.iter().flat_map(Acknowledgment::names).map(|(_, name)| name);
    let mut found: Vec<String> = Vec::new();
    for pattern in [&manifest.names.final_name].into_iter().chain(answers.filter(|name| name.names_the_key())) {
        let final_name = found
            .first()
            .cloned()
            .unwrap_or_else(|| manifest.names.final_name.example(Parts { key, ..Parts::default() }));
        let folder = pattern.folder(Parts { key, final_name: &final_name, attempt: "" }).to_string();
        if folder.contains('*') {
            return Err(RemoteError::NotSent {
                why: format!("only the plugin knows which folder {folder:?} stands for"),
            });
        }
        let (pattern, key) = (pattern.clone(), key.to_owned());
        let fits = move |name: &str| pattern.matches(name, Parts { key: &key, final_name: &final_name, attempt: "" });
        match session.list(&folder, "", MOST, fits).await {
            Ok(entries) => found.extend(entries.into_iter().map(|entry| entry.name)),
            Err(error) if error.says_absent() => {}
            Err(error) => return Err(error),
        }
    }
    Ok(found)
}
