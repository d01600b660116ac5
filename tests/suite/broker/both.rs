//! What every broker must do, shown for PostgreSQL and for NATS by the same code. Time really passes here.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use uuid::Uuid;
use waybill_broker::{Nats, NatsSettings, Published, Publisher, Receiver, Wakeup};
use waybill_rules::ids::JobId;
use waybill_rules::job::status::Role;
use waybill_tests::nats::NatsServer;
use waybill_tests::{SeededDatabase, failover, wait};

use super::{HOLD, publish};

const SHORT: Duration = Duration::from_millis(300);

struct Broker {
    db: SeededDatabase,
    publisher: Publisher,
    nats: Option<Nats>,
    server: Option<NatsServer>,
}

impl Broker {
    async fn on(db: SeededDatabase, mut server: Option<NatsServer>) -> anyhow::Result<Self> {
        let mut nats = None;
        if let Some(server) = &mut server {
            let settings = NatsSettings { urls: server.url(), replicas: 1, ..NatsSettings::default() };
            let connected = Nats::connect(&settings).await.map_err(anyhow::Error::from_boxed)?;
            assert!(connected.ensure_stream().await? && !connected.ensure_stream().await?);
            nats = Some(connected);
        }
        Ok(Self {
            publisher: Publisher::new(db.pool(Role::Dispatcher).await?).with_nats(nats.clone()),
            db,
            nats,
            server,
        })
    }

    async fn both() -> anyhow::Result<[Self; 2]> {
        Ok([
            Self::on(SeededDatabase::new().await?, None).await?,
            Self::on(SeededDatabase::new().await?, Some(NatsServer::start().await?)).await?,
        ])
    }

    fn receiver(&self, hold: Duration) -> Receiver {
        Receiver::new(self.db.worker.clone(), "worker", hold).with_nats(self.nats.clone())
    }

    async fn publish(&self) -> anyhow::Result<Uuid> {
        publish(&self.publisher, self.db.queued().await?).await
    }

    async fn next(&self, hold: Duration) -> anyhow::Result<Wakeup> {
        wait::until("a wake-up", async || {
            Ok(self.receiver(hold).receive(&[self.db.destination], 1).await.unwrap_or_default().pop())
        })
        .await
    }
}

#[tokio::test]
async fn brk_01_a_wakeup_that_a_dead_consumer_held_is_redelivered_and_a_settled_one_is_not() -> anyhow::Result<()> {
    for broker in Broker::both().await? {
        broker.publish().await?;
        assert!(broker.receiver(SHORT).settle(&broker.next(SHORT).await?).await?);
        let kept = broker.publish().await?;
        for deliveries in 1..=3 {
            let wakeup = broker.next(SHORT).await?;
            assert_eq!((wakeup.message, wakeup.deliveries), (kept, deliveries));
        }
    }
    Ok(())
}

#[tokio::test]
async fn brk_01_brk_03_a_wakeup_comes_back_after_each_delay_and_only_where_it_is_served() -> anyhow::Result<()> {
    const LONG: Duration = Duration::from_hours(1);
    for broker in Broker::both().await? {
        let message = broker.publish().await?;
        assert_eq!(broker.receiver(LONG).receive(&[Uuid::new_v4()], 5).await?, []);
        let mut wakeup = broker.next(LONG).await?;
        for _ in 0..7 {
            let handed_back = Instant::now();
            assert!(broker.receiver(LONG).hand_back(&wakeup, SHORT).await?);
            wakeup = broker.next(LONG).await?;
            assert!(wakeup.message == message && handed_back.elapsed() >= SHORT);
        }
    }
    Ok(())
}

#[tokio::test]
async fn brk_01_out_07_each_message_reaches_one_consumer_although_it_is_published_twice() -> anyhow::Result<()> {
    for broker in Broker::both().await? {
        let mut published = BTreeSet::new();
        for _ in 0..12 {
            let job = broker.db.queued().await?;
            let message = publish(&broker.publisher, job).await?;
            assert_eq!(broker.publisher.publish(message, JobId(job)).await?, Published::Duplicate);
            published.insert(message);
        }
        assert_eq!(broker.publisher.publish(Uuid::new_v4(), JobId(Uuid::new_v4())).await?, Published::NothingToWake);
        while !published.is_empty() {
            let (one, other) = tokio::try_join!(broker.next(HOLD), broker.next(HOLD))?;
            assert!(published.remove(&one.message) && published.remove(&other.message));
        }
        assert_eq!(broker.receiver(HOLD).receive(&[broker.db.destination], 5).await?, []);
    }
    Ok(())
}

#[tokio::test]
async fn brk_01_held_and_waiting_wakeups_survive_a_restart_of_the_server() -> anyhow::Result<()> {
    let mut postgres = failover::Server::primary().await?;
    for server in [None, Some(NatsServer::start().await?)] {
        let mut broker = Broker::on(SeededDatabase::on(postgres.database()).await?, server).await?;
        let mut published = BTreeSet::from([broker.publish().await?, broker.publish().await?]);
        broker.next(SHORT).await?;
        match &mut broker.server {
            Some(server) => server.restart().await?,
            None => postgres = postgres.restart(async |_| Ok(())).await?,
        }
        while !published.is_empty() {
            let wakeup = broker.next(SHORT).await?;
            assert!(published.remove(&wakeup.message) && broker.receiver(SHORT).settle(&wakeup).await?);
        }
    }
    Ok(())
}
