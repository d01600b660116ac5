//! Jobs that recovery mode blocks ("holds") after a restore: searches the partner's server for such a job's file, and
//! closes the job as delivered.

use waybill_bundle::Manifest;
use waybill_remote::{RemoteError, Session};
use waybill_rules::api::{ApiTerms, PartnerRoute};
use waybill_rules::ids::{AttemptId, JobId, TenantId};
use waybill_rules::job::contract::Acknowledgment;
use waybill_rules::job::delivery_key::partner_key;
use waybill_rules::job::facts::Found;
use waybill_rules::job::model::Job;
use waybill_rules::job::names::{NamePattern, Parts};
use waybill_rules::verbs::Obstacle;
use waybill_store::{self as store, Pool};

use super::decision::PendingDecision;
use crate::actions::action::Action;
use crate::actions::message::Message;
use crate::bundles::Bundles;
use crate::error::OperationError;
use crate::explain;
use crate::verbs::wording;

/// Most files that are listed for one pattern.
const MOST: usize = 20;

/// What a search at the partner found.
#[derive(Default)]
pub struct NamesFound {
    /// Files and acknowledgments whose names contain the job's key.
    pub of_the_key: Vec<String>,
    /// Files whose names fit this job, but would also fit another key.
    pub of_any_key: Vec<String>,
    /// False if the partner's final names do not tell which delivery a file is.
    pub names_show_the_key: bool,
}

/// Refuses a change to a job in recovery mode with an explanation, before the database would refuse it without one.
pub async fn require_not_in_recovery_mode(pool: &Pool, job: &Job) -> Result<(), OperationError> {
    if !explain::held::history_unknown(pool, job).await? {
        return Ok(());
    }
    let text = format!("Nothing was changed. {}", wording::obstacle(Obstacle::RecoveryMode));
    Err(wording::refused(Obstacle::RecoveryMode, Message::new(text).see(Action::Explain(job.into()))))
}

pub(super) async fn close(pool: &Pool, pending: &PendingDecision) -> Result<(), OperationError> {
    let job = &pending.record.job;
    if try_close(pool, pending).await? {
        return Ok(());
    }
    let message = Message::new("The job is no longer blocked by recovery mode; nothing was changed.");
    Err(OperationError::try_again("Moved", message.see(Action::Explain(job.into()))))
}

/// Closes the job as delivered. Returns false if no restore allows that.
pub(super) async fn try_close(pool: &Pool, pending: &PendingDecision) -> Result<bool, OperationError> {
    let job = &pending.record.job;
    // A failed attempt did not deliver the key. The nil id represents the attempt that did, which the restore erased.
    let attempt = job.attempt.filter(|_| !pending.record.key_in_doubt()).unwrap_or_default();
    let closed =
        store::close_held(pool, TenantId(job.tenant), JobId(job.id), AttemptId(attempt), &pending.decision).await;
    closed.map_err(|error| OperationError::of_write(error, Action::Explain(job.into())))
}

/// Lists the files and acknowledgments at the partner whose names fit the job's key. An ordinary check needs a recorded
/// final name, which a job in recovery mode may lack, so this opens its own session. It writes nothing, either here or
/// at the partner.
pub async fn search_for_job_in_recovery_mode(
    pool: &Pool,
    bundles: &Bundles,
    job: &Job,
) -> Result<NamesFound, OperationError> {
    let served = bundles.all.iter().filter(|bundle| bundle.problems.is_empty()).find_map(|bundle| {
        bundle.manifest.as_ref().zip(bundle.destinations.iter().find(|one| one.id == job.destination))
    });
    let Some((manifest, destination)) = served else {
        let text = "The job is blocked by recovery mode, and its destination's bundle is not on this machine. Try again \
             on a host that has the bundle.";
        return Err(OperationError::conflict("HistoryUnknown", Message::new(text)));
    };
    let failed = |why: String| {
        OperationError::try_again(
            "LookFailed",
            Message::new(format!("The partner's server could not be checked: {why}")),
        )
    };
    let conditions = store::job_conditions(pool, job.id).await?;
    let is_only_user = conditions.resends.is_none() && !manifest.contract.names_reused;
    let account = bundles.connectable(destination, manifest).await?.account();
    let session = waybill_upkeep::open_mounted(pool, destination.id, &account)
        .await
        .map_err(|error| failed(error.to_string()))?;
    let key = partner_key(&job.delivery_key);
    let session = session.for_delivery(key);
    let found = match (conditions.fixed_file(), manifest.api()) {
        (kept, Some(api)) => {
            let name = kept.map(|kept| kept.name.clone());
            ask_api(&session, api, &manifest.names.final_name, name, key, is_only_user).await
        }
        (Some(kept), None) => observe(&session, &kept.name, is_only_user).await,
        (None, None) => list(&session, manifest, &job.delivery_key).await,
    };
    session.close().await;
    found.map_err(|error| failed(error.to_string()))
}

/// A job that sends a kept file knows its name. Another delivery may have used that name too, such as the one that a
/// resend repeats.
async fn observe(session: &Session, name: &str, is_only_user: bool) -> Result<NamesFound, RemoteError> {
    Ok(sorted(name, &session.stat(name).await?, is_only_user))
}

/// Asks the status route. `name` is the final name, if it is on record.
async fn ask_api(
    session: &Session,
    api: &ApiTerms,
    pattern: &NamePattern,
    name: Option<String>,
    key: &str,
    is_only_user: bool,
) -> Result<NamesFound, RemoteError> {
    let needs_name = api.status.iter().flat_map(PartnerRoute::placeholders).any(|placeholder| placeholder == "name");
    if name.is_none() && needs_name && pattern.to_string().contains('*') {
        let why = format!("the status route needs the final name, and only the plugin knows what {pattern} stands for");
        return Err(RemoteError::NotSent { why });
    }
    let name = name.unwrap_or_else(|| pattern.example(Parts { key, ..Parts::default() }));
    match session.stat(&name).await? {
        Found::NotVisible { why } | Found::Unknown { why } => Err(RemoteError::Unknown { why }),
        found => Ok(sorted(if needs_name { &name } else { key }, &found, is_only_user)),
    }
}

fn sorted(name: &str, found: &Found, is_only_user: bool) -> NamesFound {
    let found = Vec::from_iter(matches!(found, Found::Present(_)).then(|| name.to_owned()));
    let (of_the_key, of_any_key) = if is_only_user { (found, Vec::new()) } else { (Vec::new(), found) };
    NamesFound { of_the_key, of_any_key, names_show_the_key: is_only_user }
}

async fn list(session: &Session, manifest: &Manifest, key: &str) -> Result<NamesFound, RemoteError> {
    let (pattern, parts) = (&manifest.names.final_name, Parts { key, ..Parts::default() });
    let files = matching(session, pattern, key, &pattern.example(parts)).await?;
    let mut found = NamesFound { names_show_the_key: pattern.names_the_key(), ..NamesFound::default() };
    let final_name = files.first().cloned().unwrap_or_else(|| pattern.example(parts));
    if found.names_show_the_key {
        found.of_the_key = files;
    } else {
        found.of_any_key = files;
    }
    for (_, answer) in manifest.contract.acknowledgment.iter().flat_map(Acknowledgment::names) {
        // An acknowledgment that is named after the file shows the key only if the file's name does.
        let shows_the_key = answer.example(Parts { key, ..Parts::default() }) != answer.example(Parts::default());
        if shows_the_key || (found.names_show_the_key && answer.names_the_key()) {
            found.of_the_key.extend(matching(session, answer, key, &final_name).await?);
        }
    }
    Ok(found)
}

async fn matching(
    session: &Session,
    pattern: &NamePattern,
    key: &str,
    final_name: &str,
) -> Result<Vec<String>, RemoteError> {
    let folder = pattern.folder(Parts { key, final_name, attempt: "" }).to_string();
    if folder.contains('*') {
        return Err(RemoteError::NotSent { why: format!("only the plugin knows which folder {folder:?} stands for") });
    }
    let (pattern, key, final_name) = (pattern.clone(), key.to_owned(), final_name.to_owned());
    let fits = move |name: &str| pattern.matches(name, Parts { key: &key, final_name: &final_name, attempt: "" });
    match session.list(&folder, "", MOST, fits).await {
        Ok(entries) => {
            let mut names: Vec<_> = entries.into_iter().map(|entry| entry.name).collect();
            names.sort_unstable();
            Ok(names)
        }
        Err(error) if error.says_absent() => Ok(Vec::new()),
        Err(error) => Err(error),
    }
}
