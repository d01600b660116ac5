//! Shows that the checker can fail. Each scenario passes as it is, and breaks a promise once a guard is removed from the SQL.

use std::sync::Arc;

use rustix::process::Signal;
use waybill_tests::proxy::Rewrite;

use super::checker::{Promise, check};
use super::history::{COLLECTS, KEEPS};
use super::lane::{self, Blow, Call, Lane, PAST_THE_LEASE, Point};

fn mutant(statement: &'static str, change: fn(&str) -> String) -> Rewrite {
    Arc::new(move |sql| sql.starts_with(&format!("-- store::{statement}\n")).then(|| change(sql)))
}

fn before(statement: &str) -> Point {
    Point { call: Call::Database(statement.to_owned()), nth: 1, after: false }
}

async fn breaks(promise: Promise, scene: impl AsyncFn(bool) -> anyhow::Result<Lane>) -> anyhow::Result<()> {
    let judged = async |mutated| anyhow::Ok(check(&Box::pin(scene(mutated)).await?.history().await?));
    let (intact, mutated) = tokio::try_join!(judged(false), judged(true))?;
    anyhow::ensure!(intact.is_empty() && mutated.contains_key(&promise), "intact: {intact:#?}\nmutated: {mutated:#?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn without_the_fence_a_frozen_worker_delivers_a_second_time() -> anyhow::Result<()> {
    breaks(Promise::NoSecondPublishWithoutADecision, async |mutated| {
        let always = mutant("intend_publish", |sql| {
            sql.replace("INSERT INTO", ", event AS (INSERT INTO")
                .replace("RETURNING recorded_at", ") SELECT clock_timestamp()")
                .replace("journal_entry(job_id, detail)", "journal_entry($1, $3)")
        });
        // Where the host may remove temporary files, that is a second guard.
        let mut lane = Lane::start("--publishes-whole yes --collects yes", mutated.then_some(always)).await?;
        lane.acme.collects(".csv");
        lane.suffer(&before("intend_publish"), Blow::Freeze).await.map(|_| lane)
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn without_the_lease_condition_an_expired_attempt_uploads() -> anyhow::Result<()> {
    breaks(Promise::NoUploadWithoutALease, async |mutated| {
        let any_time =
            mutant("authorize_delivery", |sql| sql.replace("AND job.lease_expires_at > clock_timestamp()", ""));
        let mut lane = Lane::start(KEEPS, mutated.then_some(any_time)).await?;
        let (key, gate) = lane.strike(&before("authorize_delivery"), Blow::Freeze).await?;
        // After a takeover, the attempt's id would refuse it too.
        lane.upkeep.end_with(Signal::KILL);
        tokio::time::sleep(PAST_THE_LEASE).await;
        lane.thaw(&gate).await;
        lane.upkeep = lane::upkeep(&lane.acme).await?;
        lane.rest(&key).await.map(|_| lane)
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn without_recovery_mode_a_restored_job_is_delivered_again() -> anyhow::Result<()> {
    const NO_HOLD: &str = "CREATE OR REPLACE FUNCTION history_is_known(job uuid, known_system bigint, known_timeline bigint, \
        as_proof boolean) RETURNS boolean RETURN true";
    breaks(Promise::NoSecondPublishWithoutADecision, async |mutated| {
        let mut lane = Lane::start(COLLECTS, None).await?;
        lane.worker.end_with(Signal::TERM);
        let key = lane.create().await?;
        lane.acme.ok("pg_dump --clean $DB >dump.sql");
        lane.restart_worker().await?;
        lane.rest(&key).await?;
        lane.worker.end_with(Signal::TERM);
        lane.upkeep.end_with(Signal::TERM);
        lane.acme.ok("psql -q -v ON_ERROR_STOP=1 $DB -f dump.sql");
        if mutated {
            lane.acme.ok(&format!("psql $DB -c '{NO_HOLD}'"));
        }
        lane.upkeep = lane::upkeep(&lane.acme).await?;
        lane.restart_worker().await?;
        lane.api.resume("acme").await;
        lane.worker.logs(if mutated { "attempt ended" } else { "history_known=false" }).await.map(|()| lane)
    })
    .await
}
