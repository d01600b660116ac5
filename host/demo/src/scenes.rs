//! The steps of the demo, in order. Each step waits for a condition, never for a fixed time.

use anyhow::Context as _;
use waybill_rules::job::status::EventKind;

use crate::customers::{ALDER, BIRCH};
use crate::installation::Installation;
use crate::jobs::{Case, DemoJob, JobOrder};
use crate::output::Output;
use crate::partners::PartnerSite::{Harbor, Kestrel, Meridian, MeridianWest, Northwind};
use crate::partners::UNANSWERED_KEY;

/// The content of the file that occupies a job's final name.
pub const FOREIGN_FILE: &[u8] = b"Not from Waybill: somebody else's file under the same name.\n";

const ORDINARY_JOBS: [JobOrder; 8] = [
    (ALDER, Northwind, "alder-nw-de", "country=DE"),
    (ALDER, Northwind, "alder-nw-fr", "country=FR"),
    (ALDER, Northwind, "alder-nw-pl", "country=PL"),
    (BIRCH, Northwind, "birch-nw-all", "country=all"),
    (ALDER, Meridian, "alder-md-at", "country=AT"),
    (ALDER, Meridian, "alder-md-ch", "country=CH"),
    (ALDER, Meridian, "alder-md-fr", "country=FR"),
    (BIRCH, Meridian, "birch-md-es", "country=ES"),
];

/// Deliveries to partners with different conventions, among them two cancellations, two failures and an outage.
pub async fn ordinary_day(demo: &mut Installation, output: Output) -> anyhow::Result<Vec<DemoJob>> {
    output.step(&format!("a worker starts (process {})", demo.start_worker().await?))?;
    demo.servers.meridian_west.stop().await?;
    let delayed = demo.create((ALDER, MeridianWest, "alder-md-west-gb", "country=GB"), Case::ServerDown).await?;
    demo.wait_for_event(&delayed, EventKind::ReleasedByWorker).await?;
    output.step(&format!("{}: the partner's server is down; the job returns to the queue, unsent", delayed.key))?;
    demo.servers.meridian_west.start_again().await?;
    output.step("the partner's server is up again")?;

    let canceled = demo.create((ALDER, Northwind, "alder-nw-gb", "country=GB"), Case::CanceledWhileQueued).await?;
    demo.cancel(&canceled, "Wrong country").await?;
    output.step(&format!("{}: canceled before a worker starts it", canceled.key))?;

    let stopped = demo.create((ALDER, Harbor, "PO-4710", "seconds=3000"), Case::StoppedWhileBuilding).await?;
    demo.wait_for_state(&stopped, "Running").await?;
    demo.cancel(&stopped, "The query takes too long").await?;
    output.step(&format!("{}: asked to stop while its file is being built", stopped.key))?;

    demo.servers.kestrel.put(FOREIGN_FILE, "alder/inbox/alder-ks-at.csv").await?;
    let occupied = demo.create((ALDER, Kestrel, "alder-ks-at", "country=AT"), Case::NameOccupied).await?;
    output.step(&format!("{}: another file with the same name is already on the server", occupied.key))?;

    let not_encodable = demo.create((ALDER, Meridian, "alder-md-pl", "country=PL"), Case::NotEncodable).await?;
    output.step(&format!("{}: the partner's encoding, windows-1252, lacks Polish letters", not_encodable.key))?;

    let mut jobs = vec![delayed, canceled, stopped, occupied, not_encodable];
    for order in ORDINARY_JOBS {
        jobs.push(demo.create(order, Case::Ordinary).await?);
    }
    output.step(&format!("{} more jobs go to two partners with different file formats", ORDINARY_JOBS.len()))?;
    for job in &jobs {
        demo.wait_for_state(job, job.case.final_state()).await?;
        output.step(&format!("{} → {}", job.key, job.case.final_state()))?;
    }
    Ok(jobs)
}

/// The worker is killed with one delivery before its publish and another after it. Evidence settles both.
pub async fn killed_worker(demo: &mut Installation, output: Output) -> anyhow::Result<[DemoJob; 3]> {
    let uploading =
        demo.create((BIRCH, Kestrel, "birch-ks-uploading", "country=DE"), Case::KilledBeforePublish).await?;
    let published = demo.create((ALDER, Kestrel, UNANSWERED_KEY, "country=DE"), Case::KilledAfterPublish).await?;

    // The proxies keep the worker from getting any further than these two points.
    let files = demo.servers.kestrel.files();
    demo.wait_until("an upload has started", async || {
        let Some(attempt) = demo.read(&uploading).await?.attempt else { return Ok(false) };
        let temporary = files.join(format!("{}/inbox/.{attempt}.part", uploading.tenant.name));
        Ok(temporary.metadata().is_ok_and(|file| file.len() > 0))
    })
    .await?;
    output.step(&format!("{}: the connection stalls in the middle of the upload", uploading.key))?;
    let final_path = files.join(published.final_path(&demo.read(&published).await?));
    demo.wait_until("a file is published", async || Ok(final_path.exists())).await?;
    output.step(&format!("{}: the file reaches the partner, but the server's confirmation is lost", published.key))?;

    let worker = demo.worker.take().context("no worker is running")?;
    output.step(&format!("the worker (process {}) is killed, and the partner's server goes down", worker.pid))?;
    worker.kill().await?;
    demo.servers.kestrel.stop().await?;
    demo.servers.upload_proxy.repair();
    demo.servers.reply_proxy.repair();
    let pid = demo.start_worker().await?;
    output.step(&format!("another worker starts (process {pid}); the killed worker's jobs must time out first"))?;

    demo.wait_for_event(&uploading, EventKind::ResolvedByRecovery).await?;
    output.step(&format!("{}: the worker did not record a result → OutcomeUnknown", uploading.key))?;
    demo.wait_for_state(&published, "OutcomeUnknown").await?;
    output
        .step(&format!("{}: the partner cannot be reached → OutcomeUnknown; nothing is sent again", published.key))?;
    demo.servers.kestrel.start_again().await?;
    output.step("the partner's server is up again")?;
    demo.wait_for_state(&published, "Completed").await?;
    output.step(&format!("{}: Waybill finds the complete file on the partner's server → Delivered", published.key))?;

    demo.wait_for_state(&uploading, "Failed/NotDelivered").await?;
    output.step(&format!(
        "{}: the partial upload never got its final name, so nothing was delivered → Failed",
        uploading.key
    ))?;
    let replacement = demo.replace(&uploading, "The partner is still waiting for the file").await?;
    demo.wait_for_state(&replacement, "Completed").await?;
    output.step(&format!("{}: an operator retries the job (waybill job retry) → Delivered", uploading.key))?;
    Ok([uploading, replacement, published])
}
