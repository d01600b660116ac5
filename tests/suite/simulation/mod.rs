//! A simulated year of the ledger, without a host. No row arrives twice, and a balance finds each one that the partner lacks.
//! `make ledger-simulation` runs many seeds. `tests/simulation/` checks what `waybill status` says.

mod operator;
mod restore;
mod source;
mod world;

use anyhow::{Result, bail, ensure};
use futures::StreamExt as _;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, IteratorRandom as _};
use rand::{RngExt as _, SeedableRng as _};
use time::Duration;

use self::restore::Damage;
use self::source::Payment;
use self::world::{Luck, World};

#[derive(Debug, Clone, Copy)]
enum Event {
    RowComesLate,
    RowIsBad,
    RowChanges,
    RowVanishes,
    RowIsPutOnHold,
    ReplicaStops,
    QueryIsEdited,
    ServerMoves,
    ReceiverChanges,
    SourceRecovers,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn row_01_in_a_year_no_row_arrives_twice_and_none_is_lost_unreported() -> Result<()> {
    #[expect(clippy::disallowed_methods, reason = "the variable chooses the seeds")]
    // In the year of seed 36, a restore loses the decision to send a refused row again, and that row's second file has not
    // arrived.
    let seeds = std::env::var("SEEDS").unwrap_or_else(|_| "1,3-4,36".to_owned());
    let mut chosen = Vec::new();
    for range in seeds.split(',') {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        chosen.extend(first.parse::<u64>()?..=last.parse()?);
    }
    let years = futures::stream::iter(chosen).map(|seed: u64| async move {
        let mut random = StdRng::seed_from_u64(seed);
        let options = ["", "bad_rows = 'hold'", "bad_rows = 'hold'\nmax_rows = 12"].choose(&mut random).unwrap();
        let mut world = Box::pin(World::new(seed.is_multiple_of(2), options)).await.unwrap();
        let damage = match seed % 5 {
            3 => Damage::LatestFile,
            4 => Damage::Everything,
            _ => Damage::Nothing,
        };
        let error = Box::pin(live(&mut world, &mut random, damage)).await.err()?;
        Some(format!("{}\nSEEDS={seed} has failed: {error:#}", world.steps.join("\n")))
    });
    let failures: Vec<_> = years.buffer_unordered(2).filter_map(std::future::ready).collect().await;
    ensure!(failures.is_empty(), "{}", failures.join("\n\n"));
    Ok(())
}

async fn live(world: &mut World, random: &mut StdRng, damage: Damage) -> Result<()> {
    use Luck::{Arrives, ArrivesUnseen, Fails, FailsUnseen, HasARowRefused, IsCanceled, IsRefused};
    let backup = random.random_range(2..22);
    for fortnight in 0..26 {
        world.steps.push(format!("fortnight {fortnight}"));
        happen(world, random, fortnight * 3).await?;
        world.db.database.pass("14 days").await?;
        let luck =
            *[Arrives, Arrives, Arrives, Fails, IsCanceled, ArrivesUnseen, FailsUnseen, IsRefused, HasARowRefused]
                .choose(random)
                .unwrap();
        world.run(world.db.queued().await?, luck).await?;
        if fortnight == backup {
            world.steps.push("  backup".to_owned());
            world.back_up().await?;
        } else if fortnight == backup + 3 {
            world.steps.push(format!("  restore; the journal has lost: {damage:?}"));
            Box::pin(world.restore(damage)).await?;
        }
        if random.random_bool(0.5) {
            world.balance().await?;
        }
        if random.random_bool(0.5) {
            world.follow_advice().await?;
        }
    }
    world.steps.push("the faults stop".to_owned());
    recover(world).await?;
    for _ in 0..20 {
        world.follow_advice().await?;
        world.run(world.db.queued().await?, Arrives).await?;
        if world.balance().await? {
            return Ok(());
        }
    }
    bail!("the operator does not reach green")
}

async fn recover(world: &mut World) -> Result<()> {
    (world.replica, world.filter) = (None, None);
    world.table.values_mut().for_each(|row| row.is_on_hold = false);
    world.register().await
}

/// Two rows are entered, with the ids after `last`, and one other thing happens.
async fn happen(world: &mut World, random: &mut StdRng, last: u32) -> Result<()> {
    use Event::{
        QueryIsEdited, ReceiverChanges, ReplicaStops, RowChanges, RowComesLate, RowIsBad, RowIsPutOnHold, RowVanishes,
        ServerMoves, SourceRecovers,
    };
    let often = [RowComesLate, RowIsBad, RowChanges, RowVanishes, RowIsPutOnHold, SourceRecovers, SourceRecovers];
    let event = often
        .into_iter()
        .chain(often)
        .chain([ReplicaStops, QueryIsEdited, ServerMoves, ReceiverChanges])
        .choose(random)
        .unwrap();
    let (at, recent) = (world.now().await?, world.table.keys().rev().take(5).copied().choose(random).unwrap_or(0));
    let new = Payment { version: 1, at, is_bad: false, is_on_hold: false };
    world.steps.push(format!(
        "  {event:?} (row {})",
        if matches!(event, RowComesLate | RowIsBad) { last + 3 } else { recent }
    ));
    match event {
        RowComesLate => {
            world.table.insert(last + 3, Payment { at: at - Duration::days(random.random_range(2..60)), ..new });
        }
        RowIsBad => drop(world.table.insert(last + 3, Payment { is_bad: true, ..new })),
        RowChanges => drop(world.table.entry(recent).and_modify(|row| (row.version, row.at) = (row.version + 1, at))),
        RowVanishes => drop(world.table.remove(&recent)),
        RowIsPutOnHold => drop(world.table.entry(recent).and_modify(|row| row.is_on_hold = true)),
        ReplicaStops => drop(world.replica.get_or_insert_with(|| (at, world.table.clone()))),
        QueryIsEdited => world.filter = Some(random.random_range(1..4)),
        ServerMoves => world.address.1 += 1,
        ReceiverChanges => {
            world.address.0 += 1;
            world.partner.clear();
        }
        SourceRecovers => recover(world).await?,
    }
    world.table.extend([(last + 1, new), (last + 2, new)]);
    world.register().await
}
