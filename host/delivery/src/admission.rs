//! Decides whether a queued job may be claimed, must wait or is rejected.
//!
//! Every job passes this decision, however it was created and whatever has changed since.

use uuid::Uuid;
use waybill_plugin::{Registry, ServedDestination};
use waybill_rules::ids::JobId;
use waybill_rules::keeping::ApprovalCause;
use waybill_rules::pieces::RunStep;
use waybill_rules::policy::{self, Decision, FileTerms, PolicyInput, Rejection};
use waybill_store::{self as store, PolicyFacts, Pool, StoreError};

/// Asks policy, and then applies the rules that depend on the served bundle or on the delivery's other jobs.
pub(super) async fn decide(
    pool: &Pool,
    job: Uuid,
    read: &PolicyFacts,
    facts: &PolicyInput<'_>,
    served: Option<&ServedDestination>,
    registry: &Registry,
) -> Result<Decision, StoreError> {
    // The job's next evaluation, which follows at once, finds that its file awaits an approval.
    if let Some(sentence) = served.and_then(|served| untrusted_file(read, served, registry))
        && store::kept_files::require_new_approval(pool, JobId(job), &sentence).await?
    {
        tracing::warn!(%job, why = sentence, "a waiting file needs an approval");
        return Ok(Decision::Later { after: std::time::Duration::ZERO, code: "approval", sentence });
    }
    // A run whose pieces have all arrived needs no attempt. Its wake-up is delivered again at once, and is then
    // deleted.
    if let Some(pieces) = read.conditions.awaited_pieces().filter(|pieces| pieces.next == Some(RunStep::Complete))
        && store::pieces::complete_run(pool, job).await?
    {
        tracing::info!(%job, from = "Queued", to = "Completed", pieces = pieces.delivered, "all pieces are delivered");
        return Ok(Decision::Later { after: std::time::Duration::ZERO, code: "pieces", sentence: pieces.progress() });
    }
    let decision = policy::decide(facts, &read.conditions);
    // As in policy, a job is not judged before its start time, because it can still be edited.
    if matches!(decision, Decision::Reject(_)) || !read.starts_in.is_zero() {
        return Ok(decision);
    }
    let overwrites = served.is_some_and(|served| served.bundle.manifest.contract.overwrites_last.is_some());
    let rejection = match served.and_then(|served| refused_file(read, served)) {
        None if read.replaces.is_some() || overwrites => outdated(pool, job).await?,
        rejection => rejection,
    };
    Ok(rejection.map_or(decision, Decision::Reject))
}

/// Says why the job's file needs an approval after a signer was revoked, unless it has been asked for already.
fn untrusted_file(read: &PolicyFacts, served: &ServedDestination, registry: &Registry) -> Option<String> {
    let kept = read.conditions.fixed_file()?;
    if kept.waits_for(ApprovalCause::UntrustedBundle) {
        return None;
    }
    registry.objection_to_file(&served.bundle, read.conditions.built_by.as_ref()?)
}

fn refused_file(read: &PolicyFacts, served: &ServedDestination) -> Option<Rejection> {
    // The database may have a rule that this host's copy of the bundle lacks.
    let is_forbidden = served.destination.rules.files == Some(false) || read.rules.get("files") == Some(&false.into());
    let terms = FileTerms { takes_files: !is_forbidden, most_bytes: served.bundle.manifest.limits.output_bytes() };
    terms.refusal(read.conditions.upload.as_ref()?.bytes)
}

/// Rejects an automatic retry of a canceled delivery, and a job that a newer file has superseded (stored code
/// `overtaken`). `delivery_outlook` describes the latest job of a delivery key, which a queued job always is.
async fn outdated(pool: &Pool, job: Uuid) -> Result<Option<Rejection>, StoreError> {
    let outlook = store::delivery_outlook(pool, job).await?;
    Ok(if outlook.is_by_order && outlook.was_canceled {
        let sentence = "This job is an automatic retry of a delivery that someone has canceled.".to_owned();
        Some(Rejection { code: "delivery_canceled", sentence })
    } else {
        let sentence = "A newer file has already been sent under the same name.";
        outlook.is_overtaken.then(|| Rejection { code: "overtaken", sentence: sentence.to_owned() })
    })
}
