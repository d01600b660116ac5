//! What happens to the jobs of the second act. Every step waits for a fact: in a row, in PostgreSQL's locks, in the partner's
//! files, or on the line.

use std::fs;

use anyhow::{Context as _, bail};
use uuid::Uuid;
use waybill_operations::words;
use waybill_rules::job::model::Job;
use waybill_rules::job::status::{EventKind, FailureReason, Status};

use super::cast::{Scene, temporary};
use super::process::HostProcess;
use super::{Act, Cast, Upkeep, alder};
use crate::line::Line;
use crate::psql::Held;
use crate::scenes::WAITS_FOR_CONSENTS;

/// Who decides in the second act.
pub(super) const GRACE: &str = "grace@waybill.example";
pub(super) const TICKET: &str = "ticket 4812";

/// Kills a host while its query waits for a locked table: nothing was authorized, and nothing was sent.
pub(super) async fn killed_while_building(act: &Act<'_>, cast: &Cast, lock: Held) -> anyhow::Result<Uuid> {
    let (scene, key) = (Scene::Building, Scene::Building.key());
    let host = act.host("building", &[scene], Upkeep::None, cast)?;
    let job = act.create(scene, &host).await?;
    act.until(&format!("the query of {key} waits for a locked table"), &host, async || {
        Ok((act.crm.run(WAITS_FOR_CONSENTS, &[]).await? == "1").then_some(()))
    })
    .await?;
    expect(&act.job(job).await?, Status::Running, false)?;
    let pid = host.pid();
    host.kill().await?;
    act.watch.tell(&format!("{key}: its worker (process {pid}) is killed while its query waits for a locked table"))?;
    lock.release().await?;
    Ok(job)
}

/// Kills a host while half of the file is on the line: after cutoff 2, before the publish fence.
pub(super) async fn killed_while_uploading(act: &Act<'_>, cast: &Cast, line: &mut Line) -> anyhow::Result<Uuid> {
    let (scene, key) = (Scene::Uploading, Scene::Uploading.key());
    let host = act.host("uploading", &[scene], Upkeep::None, cast)?;
    let job = act.create(scene, &host).await?;
    let (sent, of) = in_the_middle(act, scene, job, &host, line).await?;
    let pid = host.pid();
    host.kill().await?;
    act.watch.tell(&format!(
        "{key}: its worker (process {pid}) is killed during the upload, with {sent} of {of} bytes at the partner"
    ))?;
    line.release();
    Ok(job)
}

/// Kills a host after the partner's server has done the publish, while its answer is still on the line.
pub(super) async fn killed_after_publishing(act: &Act<'_>, cast: &Cast, line: &mut Line) -> anyhow::Result<Uuid> {
    let (scene, key) = (Scene::Published, Scene::Published.key());
    let host = act.host("published", &[scene], Upkeep::None, cast)?;
    let job = act.create(scene, &host).await?;
    // Piece by piece: the host waits for the answer to all that it has sent before it commits the fence, so while a piece is
    // held without one, that piece cannot be the publish.
    act.within(&format!("{key} is past the publish fence"), &host, async {
        line.held().await?;
        while act.job(job).await?.publish_intended_at.is_none() {
            line.step().await?;
        }
        Ok(())
    })
    .await?;
    line.silence();
    let file = act.at_partner(&scene.final_name());
    act.until(&format!("the file of {key} has its final name"), &host, async || Ok(file.is_file().then_some(())))
        .await?;
    expect(&act.job(job).await?, Status::Delivering, true)?;
    let pid = host.pid();
    host.kill().await?;
    line.cut();
    act.watch.tell(&format!(
        "{key}: its worker (process {pid}) is killed after publishing, before the server's answer; the connection is down, too"
    ))?;
    Ok(job)
}

/// Has a host stand still in the middle of an upload.
pub(super) async fn paused_while_uploading(
    act: &Act<'_>,
    cast: &Cast,
    line: &mut Line,
) -> anyhow::Result<(Uuid, HostProcess)> {
    let (scene, key) = (Scene::Paused, Scene::Paused.key());
    let host = act.host("paused", &[scene], Upkeep::None, cast)?;
    let job = act.create(scene, &host).await?;
    let (sent, of) = in_the_middle(act, scene, job, &host, line).await?;
    host.pause()?;
    act.watch.tell(&format!(
        "{key}: its worker (process {}) is paused during the upload, with {sent} of {of} bytes at the partner",
        host.pid()
    ))?;
    Ok((job, host))
}

/// The job of the killed builder is requeued, and another host delivers it.
pub(super) async fn delivered_by_another(act: &Act<'_>, second: &HostProcess, job: Uuid) -> anyhow::Result<()> {
    let key = Scene::Building.key();
    becomes(act, second, job, EventKind::RequeuedByRecovery).await?;
    act.watch.tell(&format!("{key}: delivery was not authorized yet, so recovery returns it to the queue"))?;
    ends(act, second, job, Status::Completed, None).await?;
    act.watch.tell(&format!("{key}: delivered by the other host"))
}

/// The killed upload is proven not delivered, and a person has it delivered once more.
pub(super) async fn replaced(act: &Act<'_>, second: &HostProcess, job: Uuid) -> anyhow::Result<Uuid> {
    let key = Scene::Uploading.key();
    becomes(act, second, job, EventKind::ResolvedByRecovery).await?;
    act.watch.tell(&format!("{key}: recovery cannot know what its worker did → OutcomeUnknown"))?;
    ends(act, second, job, Status::Failed, Some(FailureReason::NotDelivered)).await?;
    act.watch.tell(&format!(
        "{key}: its worker was never cleared to publish, so nothing was delivered → Failed/NotDelivered"
    ))?;
    let (id, tenant) = (job.to_string(), alder().id.to_string());
    let reason = "The customer is waiting for it, and the partner has only an incomplete temporary file";
    let answer = second.ask(&["job", "replace", &id, "--tenant", &tenant, "--reason", reason, "--as", GRACE]).await?;
    let replacement = answer.get("replacement").and_then(|id| id.as_str()?.parse().ok());
    let replacement: Uuid = replacement.with_context(|| format!("`waybill job replace` answered {answer}"))?;
    act.watch.tell(&format!("{key}: {GRACE} creates a replacement (waybill job replace)"))?;
    ends(act, second, replacement, Status::Completed, None).await?;
    act.watch.tell(&format!("{key}: the replacement is delivered, with the same key and name"))?;
    Ok(replacement)
}

/// The file that was published stays unknown until the partner can be looked at again.
pub(super) async fn found_at_the_partner(
    act: &Act<'_>,
    second: &HostProcess,
    job: Uuid,
    line: &Line,
) -> anyhow::Result<()> {
    let key = Scene::Published.key();
    becomes(act, second, job, EventKind::ResolvedByRecovery).await?;
    expect(&act.job(job).await?, Status::OutcomeUnknown, true)?;
    act.watch
        .tell(&format!("{key}: the partner cannot be reached → OutcomeUnknown; then the connection is restored"))?;
    line.release();
    ends(act, second, job, Status::Completed, None).await?;
    act.watch.tell(&format!("{key}: the host finds the complete file under its final name → Completed"))
}

/// The paused host goes on after its job was taken over: its next renewal tells it, and what it has begun it does not end.
pub(super) async fn resumed_too_late(
    act: &Act<'_>,
    second: &HostProcess,
    job: Uuid,
    paused: HostProcess,
    line: &Line,
) -> anyhow::Result<()> {
    let key = Scene::Paused.key();
    becomes(act, second, job, EventKind::ResolvedByRecovery).await?;
    line.release();
    paused.resume()?;
    act.watch
        .tell(&format!("{key}: recovery took it over; then its old worker (process {}) continues", paused.pid()))?;
    act.until(&format!("the host that was paused records what it did of {key}"), &paused, async || {
        let events = act.events(job).await?;
        let worker = events.iter().find_map(|event| event.worker.clone());
        let after = events.iter().skip_while(|event| event.kind != EventKind::ResolvedByRecovery);
        let own = |kind: EventKind, by: &Option<String>| kind == EventKind::DeliveryEvidence && *by == worker;
        Ok(after.into_iter().any(|event| own(event.kind, &event.observed_by)).then_some(()))
    })
    .await?;
    ends(act, second, job, Status::Failed, Some(FailureReason::NotDelivered)).await?;
    paused.end().await?;
    act.watch
        .tell(&format!("{key}: the old worker records what it did, but can no longer publish → Failed/NotDelivered"))
}

/// A delivered file is lost at the partner, who calls; a person corrects the record.
pub(super) async fn corrected(act: &Act<'_>, second: &HostProcess) -> anyhow::Result<Uuid> {
    let (scene, key) = (Scene::Called, Scene::Called.key());
    let job = act.create(scene, second).await?;
    ends(act, second, job, Status::Completed, None).await?;
    let file = act.at_partner(&scene.final_name());
    fs::remove_file(&file).with_context(|| format!("the partner's {} could not be removed", file.display()))?;
    act.watch.tell(&format!(
        "{key}: delivered; then the partner restores an old backup and calls, because the file is gone"
    ))?;
    let (id, tenant) = (job.to_string(), alder().id.to_string());
    let reason =
        "Ms. Okafor of Kestrel called: they restored a backup before importing the file, and no longer have it.";
    let words = ["--from", "completed", "--to", "failed", "--reason", reason, "--evidence", TICKET, "--as", GRACE];
    let command = [&["job", "correct", &id, "--tenant", &tenant], words.as_slice()].concat();
    second.ask(&command).await?;
    act.watch.tell(&format!("{key}: {GRACE} corrects the record (waybill job correct) → Failed/NotDelivered"))?;
    Ok(job)
}

/// Waits until an upload is held with a part of the file at the partner. Answers how many bytes of how many.
async fn in_the_middle(
    act: &Act<'_>,
    scene: Scene,
    job: Uuid,
    host: &HostProcess,
    line: &mut Line,
) -> anyhow::Result<(u64, u64)> {
    let what = format!("the upload of {} is in progress", scene.key());
    act.within(&what, host, line.held()).await?;
    let row = act.job(job).await?;
    expect(&row, Status::Delivering, false)?;
    let (Some(attempt), Some(expected)) = (row.attempt, row.expected) else { bail!("a delivery without an attempt") };
    let part = act.at_partner(&temporary(attempt));
    let size = || fs::metadata(&part).map_or(0, |found| found.len());
    let sent = act.until(&what, host, async || Ok(Some(size()).filter(|bytes| *bytes > 0))).await?;
    if sent >= expected.bytes {
        bail!("the upload of {} should have been held, but is finished", scene.key());
    }
    Ok((sent, expected.bytes))
}

async fn becomes(act: &Act<'_>, second: &HostProcess, job: Uuid, kind: EventKind) -> anyhow::Result<()> {
    act.until(&format!("the job {job} has the event {kind}"), second, async || {
        Ok(act.events(job).await?.iter().any(|event| event.kind == kind).then_some(()))
    })
    .await
}

async fn ends(
    act: &Act<'_>,
    second: &HostProcess,
    job: Uuid,
    status: Status,
    reason: Option<FailureReason>,
) -> anyhow::Result<()> {
    act.until(&format!("the job {job} is {status}"), second, async || {
        let found = act.job(job).await?;
        if (found.status, found.failure_reason) == (status, reason) {
            return Ok(Some(()));
        }
        // What is unknown is settled yet; any other end is one.
        if found.status.is_terminal() && found.status != Status::OutcomeUnknown {
            bail!("the job {} became {}", found.delivery_key, words::state(found.status, found.failure_reason));
        }
        Ok(None)
    })
    .await
}

fn expect(job: &Job, status: Status, fenced: bool) -> anyhow::Result<()> {
    if job.status == status && job.publish_intended_at.is_some() == fenced {
        return Ok(());
    }
    let fence = if fenced { "past" } else { "before" };
    bail!(
        "the job {} should be {status}, {fence} the publish fence, but is {}",
        job.delivery_key,
        words::state(job.status, job.failure_reason)
    )
}
