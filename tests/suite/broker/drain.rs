//! The drain of the outbox, with an emitter whose results each test chooses.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::Barrier;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;
use waybill_broker::Published;
use waybill_outbox::{DispatcherSettings, Drain, DrainPolicy, Emission, Emitter};
use waybill_rules::job::status::Role;
use waybill_store::{self as store, BROKER_CHANNEL, ClaimedEntry, OutboxAnswer, Pool, Setback, dead_letters};
use waybill_tests::SeededDatabase;

const PUBLISHED: Emission = Emission::Published(Published::Accepted);
const FAILED: Emission = Emission::Failed { code: "no", why: String::new() };
const DEFERRED: Emission = Emission::Deferred { code: "later", after: Duration::ZERO };

struct Outbox {
    pool: Pool,
    db: SeededDatabase,
}

/// An emitter that always returns the same result, once the expected number of drains have called it.
struct Scripted(Emission, Barrier, Mutex<Vec<Uuid>>);

#[async_trait::async_trait]
impl Emitter for Scripted {
    async fn emit(&self, page: &[ClaimedEntry]) -> Vec<Emission> {
        self.2.lock().unwrap().extend(page.iter().map(|entry| entry.message));
        self.1.wait().await;
        vec![self.0.clone(); page.len()]
    }
}

fn scripted(answer: Emission, together: usize) -> Arc<Scripted> {
    Arc::new(Scripted(answer, Barrier::new(together), Mutex::default()))
}

impl Outbox {
    async fn with_entries(entries: usize) -> anyhow::Result<Self> {
        let db = SeededDatabase::new().await?;
        for _ in 0..entries {
            db.queued().await?;
        }
        Ok(Self { pool: db.pool(Role::Dispatcher).await?, db })
    }

    fn drain(&self, emitter: Arc<dyn Emitter>, policy: DrainPolicy) -> Drain {
        let settings = DispatcherSettings { first_retry: Duration::ZERO, ..DispatcherSettings::new("test") };
        let (channel, pool) = (BROKER_CHANNEL.to_owned(), self.pool.clone());
        Drain { channel, pool, emitter, settings, policy, stop: CancellationToken::new() }
    }

    /// How often it was emitted in so many runs.
    async fn emissions(&self, runs: usize, answer: Emission, policy: DrainPolicy) -> anyhow::Result<usize> {
        let emitter = scripted(answer, 1);
        for _ in 0..runs {
            self.drain(emitter.clone(), policy).run_once().await?;
        }
        Ok(emitter.2.lock().unwrap().len())
    }

    /// The claim of a dispatcher that dies.
    async fn lose_claim(&self) -> anyhow::Result<ClaimedEntry> {
        Ok(store::claim_outbox(&self.pool, BROKER_CHANNEL, "dying", Uuid::new_v4(), 1, Duration::ZERO).await?.remove(0))
    }

    async fn dead_reasons(&self) -> anyhow::Result<String> {
        let api = &self.db.api;
        let dead = dead_letters::read(api, &dead_letters::find(api, false, None, None, 10).await?).await?;
        Ok(dead.into_iter().filter_map(|entry| entry.dead_reason_code).collect())
    }
}

#[tokio::test]
async fn out_01_out_02_two_drains_share_entries_with_leases_and_both_emit_them_without() -> anyhow::Result<()> {
    for (claim_leases, entries, emitted) in [(true, 15, 15), (false, 3, 6)] {
        let outbox = Outbox::with_entries(entries).await?;
        let emitter = scripted(PUBLISHED, 2);
        let drain = outbox.drain(emitter.clone(), DrainPolicy { claim_leases, ..DrainPolicy::default() });
        let (one, other) = tokio::try_join!(drain.run_once(), drain.run_once())?;
        assert_eq!(emitter.2.lock().unwrap().len(), emitted);
        assert_eq!(one.completed.values().chain(other.completed.values()).sum::<u32>() as usize, entries);
    }
    Ok(())
}

#[tokio::test]
async fn out_05_after_five_lost_claims_an_entry_is_not_emitted_again() -> anyhow::Result<()> {
    let (default, unbounded) = (DrainPolicy::default(), DrainPolicy { max_claims: None, ..DrainPolicy::default() });
    for (lost, policy, emitted, dead) in
        [(4, default, 1, ""), (5, default, 0, "max_claims_exceeded"), (9, unbounded, 1, "")]
    {
        let outbox = Outbox::with_entries(1).await?;
        assert_eq!(outbox.emissions(4, FAILED, policy).await?, 4);
        for _ in 0..lost {
            outbox.lose_claim().await?;
        }
        assert_eq!((outbox.emissions(2, PUBLISHED, policy).await?, &*outbox.dead_reasons().await?), (emitted, dead));
    }
    Ok(())
}

#[tokio::test]
async fn out_10_five_failures_make_a_dead_letter_and_deferrals_do_not_count() -> anyhow::Result<()> {
    let unbounded = DrainPolicy { max_failures: None, ..DrainPolicy::default() };
    for (policy, emitted, dead) in [(DrainPolicy::default(), 5, "max_failures_exceeded"), (unbounded, 9, "")] {
        let outbox = Outbox::with_entries(1).await?;
        assert_eq!(outbox.emissions(9, DEFERRED, policy).await?, 9);
        assert_eq!((outbox.emissions(9, FAILED, policy).await?, &*outbox.dead_reasons().await?), (emitted, dead));
    }
    Ok(())
}

#[tokio::test]
async fn out_09_out_10_a_stale_dispatcher_changes_nothing() -> anyhow::Result<()> {
    let retry = Setback { error_code: None, failed: true, after: Duration::ZERO, dead_reason: None };
    let outbox = Outbox::with_entries(1).await?;
    let ClaimedEntry { message, token, .. } = outbox.lose_claim().await?;
    outbox.lose_claim().await?;
    assert_eq!(
        store::complete_outbox(&outbox.pool, &[message, token], Some(token)).await?,
        [OutboxAnswer::StaleClaim, OutboxAnswer::Missing]
    );
    outbox.emissions(5, FAILED, DrainPolicy::default()).await?;
    for token in [Some(token), None] {
        assert_eq!(store::set_back_outbox(&outbox.pool, message, token, &retry).await?, OutboxAnswer::Terminal);
        assert_eq!(store::complete_outbox(&outbox.pool, &[message], token).await?, [OutboxAnswer::Terminal]);
    }
    assert_eq!(outbox.dead_reasons().await?, "max_failures_exceeded");
    Ok(())
}

#[tokio::test]
async fn out_06_a_page_that_is_refused_is_published_entry_by_entry() -> anyhow::Result<()> {
    let outbox = Outbox::with_entries(4).await?;
    let db = &outbox.db;
    db.run(Role::Owner, &format!("ALTER TABLE wakeups ADD CHECK (job_id <> '{}')", db.queued().await?)).await?;
    let drained = outbox.drain(Arc::new(super::publisher(db).await?), DrainPolicy::default()).run_once().await?;
    assert_eq!((drained.completed[&Published::Accepted], drained.failed["broker_refused"]), (4, 1));
    Ok(())
}
