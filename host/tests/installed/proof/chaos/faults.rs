//! The machines, and what happens to them. Host 0 is never ended, so that what it leaks adds up.

use std::time::Duration;

use rand::RngExt as _;
use rand::rngs::StdRng;
use rustix::process::Signal;
use tokio::time::sleep;
use waybill_tests::nats::NatsServer;
use waybill_tests::{SmallDisk, failover};

use super::operator;
use super::world::{DESTINATIONS, World};
use crate::acme::Acme;
use crate::proof::lane::PAST_THE_LEASE;
use crate::site::Running;

const A_WHILE: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Fault {
    Kill,
    Stop,
    Freeze,
    ServerCut,
    DatabaseRestart,
    DatabaseCrash,
    Restore,
    Failover,
    FullSpool,
    FullInbox,
    LostBroker,
    SwappedBundle,
}

impl Fault {
    pub const ALL: [Self; 12] = [
        Self::Kill,
        Self::Stop,
        Self::Freeze,
        Self::ServerCut,
        Self::DatabaseRestart,
        Self::DatabaseCrash,
        Self::Restore,
        Self::Failover,
        Self::FullSpool,
        Self::FullInbox,
        Self::LostBroker,
        Self::SwappedBundle,
    ];
}

pub struct Machines {
    pub hosts: Vec<Running>,
    pub spool: SmallDisk,
    postgres: Option<failover::Server>,
    nats: Option<NatsServer>,
    revision: u32,
}

impl Machines {
    pub async fn start(acme: &Acme, postgres: failover::Server, nats: Option<NatsServer>) -> anyhow::Result<Self> {
        let spool = SmallDisk::mount(&acme.path("data0/spool"), 1024)?;
        let hosts = futures::future::try_join_all((0..3).map(|number| host(acme, number))).await?;
        Ok(Self { hosts, spool, postgres: Some(postgres), nats, revision: 1 })
    }

    pub async fn suffer(&mut self, world: &World, fault: Fault, dice: &mut StdRng) -> anyhow::Result<()> {
        let (acme, any, mortal, coin) = (&world.acme, dice.random_range(0..3), dice.random_range(1..3), dice.random());
        operator::attend(world, 3).await?;
        amid_deliveries(world, dice).await?;
        match fault {
            Fault::Kill | Fault::Stop => {
                self.hosts[mortal].end_with(if fault == Fault::Kill { Signal::KILL } else { Signal::TERM });
                self.hosts[mortal] = host(acme, mortal).await?;
            }
            Fault::Freeze => {
                self.hosts[any].signal(Signal::STOP);
                sleep(PAST_THE_LEASE + A_WHILE).await;
                self.hosts[any].signal(Signal::CONT);
            }
            Fault::ServerCut => world.partner.cut_connections()?,
            Fault::DatabaseRestart => {
                self.postgres = Some(self.postgres.take().unwrap().restart(async |_| Ok(())).await?);
            }
            Fault::DatabaseCrash => self.postgres.as_ref().unwrap().crash().await?,
            Fault::Restore | Fault::Failover => self.lose_commits(world, fault == Fault::Failover, dice).await?,
            Fault::FullSpool | Fault::FullInbox => {
                let ballast = if fault == Fault::FullSpool { "data0/spool/ballast" } else { "inbox/ballast" };
                acme.run(&format!("cat /dev/zero >{ballast}")).says(1, &["No space"]);
                world.burst(6).await?;
                sleep(A_WHILE).await;
                std::fs::remove_file(acme.path(ballast))?;
            }
            Fault::LostBroker => match &mut self.nats {
                Some(nats) if coin => nats.restart_empty().await?,
                Some(nats) => {
                    nats.kill().await?;
                    sleep(A_WHILE).await;
                    nats.restart().await?;
                }
                None => drop(acme.ok(
                    "psql $DB -c \"SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE query LIKE 'LISTEN%'\"",
                )),
            },
            Fault::SwappedBundle => {
                self.revision += 1;
                acme.ok(&format!(
                    "mv partners/{} away; sed -i 's/^revision.*/revision = {}/' away/partner.toml",
                    DESTINATIONS[any], self.revision
                ));
                sleep(if coin { 2 * A_WHILE } else { Duration::ZERO }).await;
                acme.ok(&format!("mv away partners/{}", DESTINATIONS[any]));
            }
        }
        sleep(A_WHILE).await;
        self.hosts.iter_mut().try_for_each(Running::still_runs)
    }

    /// A failover goes undeclared, under running hosts. A restore follows docs/restore.md, but host 0 is only paused.
    async fn lose_commits(&mut self, world: &World, is_failover: bool, dice: &mut StdRng) -> anyhow::Result<()> {
        let postgres = self.postgres.take().unwrap();
        let (kept, cancellations) =
            (world.notes.borrow().clone(), world.cancellations.borrow().len().saturating_sub(3));
        let backup = postgres.copy().await?;
        operator::attend(world, 3).await?;
        sleep(A_WHILE).await;
        let stopped = world.clients.write().await;
        amid_deliveries(world, dice).await?;
        if !is_failover {
            self.hosts[0].signal(Signal::STOP);
            self.hosts[1..].iter_mut().for_each(|host| host.end_with(Signal::KILL));
        }
        self.postgres = Some(postgres.restore(backup, is_failover).await?);
        {
            let mut notes = world.notes.borrow_mut();
            (notes.accepted, notes.canceled) = (kept.accepted, kept.canceled);
            notes.revived.extend(world.cancellations.borrow()[cancellations..].iter().cloned());
        }
        if !is_failover {
            world.acme.ok("waybill database restored --reason backup");
            self.hosts[0].signal(Signal::CONT);
            (self.hosts[1], self.hosts[2]) = tokio::try_join!(host(&world.acme, 1), host(&world.acme, 2))?;
        }
        drop(stopped);
        sleep(A_WHILE).await;
        let _stopped = world.clients.write().await;
        operator::accept_loss(world).await
    }
}

async fn host(acme: &Acme, number: usize) -> anyhow::Result<Running> {
    let host = acme.start(&format!("WAYBILL_DATA=data{number} exec waybill serve --config host{number}.toml"))?;
    for name in DESTINATIONS {
        host.logs(&format!("the bundle is served bundle=\"{name}\"")).await?;
    }
    Ok(host)
}

/// A delivery takes some milliseconds, so a fault at any old time would seldom meet one.
async fn amid_deliveries(world: &World, dice: &mut StdRng) -> anyhow::Result<()> {
    world.burst(16).await?;
    sleep(Duration::from_millis(dice.random_range(0..60))).await;
    Ok(())
}
