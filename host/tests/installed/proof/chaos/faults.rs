//! The machines, and what happens to them. Host 0 is never ended, so that what it leaks adds up.

use std::time::Duration;

use rand::RngExt as _;
use rand::rngs::StdRng;
use rustix::process::Signal;
use tokio::time::sleep;
use waybill_tests::nats::NatsServer;
use waybill_tests::{Process, SftpPartner, SmallDisk, failover};

use super::world::{DESTINATIONS, World};
use super::{operator, schedule};
use crate::proof::history::{APART, ONCE};
use crate::proof::lane::PAST_THE_LEASE;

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
    OlderHost,
    ChangedSchedule,
    TakenKey,
    Purge,
}

impl Fault {
    pub const ALL: [Self; 16] = [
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
        Self::OlderHost,
        Self::ChangedSchedule,
        Self::TakenKey,
        Self::Purge,
    ];
}

pub struct Machines {
    pub hosts: Vec<Process>,
    pub spool: SmallDisk,
    postgres: Option<failover::Server>,
    nats: Option<NatsServer>,
    revision: u32,
    restores: u32,
}

impl Machines {
    pub async fn start(
        acme: &SftpPartner,
        postgres: failover::Server,
        nats: Option<NatsServer>,
    ) -> anyhow::Result<Self> {
        acme.ok("sed -i '1i revision = 2' partners/*/partner.toml");
        let spool = SmallDisk::mount(&acme.path("data0/spool"), 1024)?;
        let hosts = futures::future::try_join_all((0..3).map(|number| host(acme, number))).await?;
        Ok(Self { hosts, spool, postgres: Some(postgres), nats, revision: 2, restores: 0 })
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
                let (bundle, revision) = (DESTINATIONS[dice.random_range(0..DESTINATIONS.len())], self.revision);
                acme.ok(&format!(
                    "mv partners/{bundle} away; sed -i 's/^revision.*/revision = {revision}/' away/partner.toml"
                ));
                sleep(if coin { 2 * A_WHILE } else { Duration::ZERO }).await;
                acme.ok(&format!("mv away partners/{bundle}"));
            }
            Fault::OlderHost => self.run_older_host(world, mortal, coin).await?,
            Fault::ChangedSchedule => {
                match any {
                    0 => world.schedule.rename(acme)?,
                    1 => world.schedule.change_times(acme)?,
                    _ => {
                        world.schedule.take_out(acme)?;
                        sleep(3 * A_WHILE).await;
                        world.schedule.put_in(acme)?;
                    }
                }
                sleep(A_WHILE).await;
            }
            Fault::TakenKey => {
                schedule::take_next_keys(world).await?;
                sleep(2 * A_WHILE).await;
            }
            Fault::Purge => drop(acme.ok("waybill purge --admin-url $DB")),
        }
        sleep(A_WHILE).await;
        self.hosts.iter_mut().try_for_each(Process::still_runs)
    }

    /// For a while, one host has bundles from before the schedule was added, files were allowed and rows had a key.
    /// Its bundle for the schedule's destination may also be an earlier revision, whose query knows no periods.
    async fn run_older_host(&mut self, world: &World, number: usize, is_earlier_revision: bool) -> anyhow::Result<()> {
        let (acme, older) = (&world.acme, format!("older/{}", schedule::DESTINATION));
        acme.ok("rm -rf older; cp -r partners older");
        std::fs::write(acme.path(&format!("{older}/destinations.toml")), &world.schedule.without)?;
        acme.edit("older/keeps/destinations.toml", "files = true", "files = false");
        acme.ok(&format!("sed -i '/^row_key/d; /^send/d' older/{ONCE}/destinations.toml"));
        if is_earlier_revision {
            acme.ok(&format!("sed -i 's/^revision.*/revision = 1/' {older}/partner.toml"));
            acme.edit(&format!("{older}/destinations.toml"), schedule::QUERY, "SELECT 'all rows' AS everything");
        }
        self.hosts[number].end_with(Signal::TERM);
        self.hosts[number] = acme.start(&format!("WAYBILL_PARTNERS=older {}", serve(number)))?;
        self.hosts[number].logs(&format!("bundle=\"{}\"", schedule::DESTINATION)).await?;
        world.burst(6).await?;
        sleep(2 * A_WHILE).await;
        self.hosts[number].end_with(Signal::TERM);
        self.hosts[number] = host(acme, number).await?;
        Ok(())
    }

    /// A failover goes undeclared, under running hosts. A restore follows docs/guides/operation/restore.md, but host 0 is only paused.
    /// Every other restore, beginning with the first, loses the journal of host 2.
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
            (notes.accepted, notes.canceled, notes.called_off) = (kept.accepted, kept.canceled, kept.called_off);
            notes.revived.extend(world.cancellations.borrow()[cancellations..].iter().cloned());
        }
        self.restores += u32::from(!is_failover);
        let loses_journal = !is_failover && self.restores % 2 == 1;
        if loses_journal {
            world.acme.ok("rm -r data2/journal-* data2/witness-*");
        }
        if !is_failover {
            world.acme.ok("waybill database restored --reason backup");
            self.hosts[0].signal(Signal::CONT);
            (self.hosts[1], self.hosts[2]) = tokio::try_join!(host(&world.acme, 1), host(&world.acme, 2))?;
        }
        drop(stopped);
        sleep(A_WHILE).await;
        let _stopped = world.clients.write().await;
        Box::pin(operator::recover(world, dice, loses_journal)).await
    }
}

fn serve(number: usize) -> String {
    format!("WAYBILL_DATA=data{number} exec waybill serve --config host{number}.toml")
}

async fn host(acme: &SftpPartner, number: usize) -> anyhow::Result<Process> {
    let host = acme.start(&serve(number))?;
    for name in DESTINATIONS.into_iter().chain(APART) {
        host.logs(&format!("the bundle is served bundle=\"{name}\"")).await?;
    }
    Ok(host)
}

/// A delivery takes only some milliseconds, so a fault at a random time would seldom hit one.
async fn amid_deliveries(world: &World, dice: &mut StdRng) -> anyhow::Result<()> {
    world.burst(16).await?;
    sleep(Duration::from_millis(dice.random_range(0..60))).await;
    Ok(())
}
