//! Three hosts deliver to OpenSSH while clients act at random and one fault follows another.
//!
//! The seed fixes the faults' order and the clients' dice, but not the machine's timing.

mod answers;
mod clients;
mod faults;
mod operator;
mod partner;
mod pieces;
mod resources;
mod rows;
mod schedule;
mod sets;
mod world;

use std::time::{Duration, Instant};

use rand::SeedableRng as _;
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use waybill_tests::{repository, switch};

use self::faults::{Fault, Machines};
use self::resources::Resources;
use self::world::World;
use super::checker::check;
use super::history::{CHANGES, History, ONCE, UPLOADED, now};

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn ops_02_nothing_is_lost_or_delivered_twice() -> anyhow::Result<()> {
    let (seed, minutes) = (switch("CHAOS_SEED", 1)?, switch("CHAOS_MINUTES", 1)?);
    anyhow::ensure!((1..=45).contains(&minutes), "chaos runs for 1 to 45 minutes");
    let (world, mut machines) = Box::pin(World::start(seed % 2 == 1)).await?;
    let result = Box::pin(run(&world, &mut machines, seed, minutes)).await;
    if result.is_err() {
        let kept = repository().join(format!("target/chaos/{seed}")).display().to_string();
        let said = world
            .acme
            .run(&format!(
                "rm -rf {kept}; mkdir -p {kept}; cp -r *.log sessions {kept}; pg_dump $DB >{kept}/database.sql"
            ))
            .said;
        println!("The logs and the database are in target/chaos/{seed}. {said}");
    }
    result
}

async fn run(world: &World, machines: &mut Machines, seed: u64, minutes: u64) -> anyhow::Result<()> {
    let mut dice = StdRng::seed_from_u64(seed);
    world.burst(60).await?;
    operator::settle(world).await?;
    let before = Resources::at_rest(world, machines, None).await?;

    let first_run = world.schedule.start(world).await?;
    let (began, mut count) = (Instant::now(), 0);
    let faults = async {
        // Whole rounds, so that the shortest run has every fault.
        while began.elapsed() < Duration::from_mins(minutes) {
            let mut round = Fault::ALL;
            round.shuffle(&mut dice);
            for fault in round {
                if count < round.len() || began.elapsed() < Duration::from_mins(minutes) {
                    println!("{:4} s, {} keys: {fault:?}", began.elapsed().as_secs(), world.keys.borrow().len());
                    machines.suffer(world, fault, &mut dice).await?;
                    count += 1;
                }
            }
        }
        world.is_over.set(true);
        anyhow::Ok(())
    };
    let clients = futures::future::try_join_all(
        (0..3).map(|host| clients::run(world, host, StdRng::seed_from_u64(seed << 8 | host as u64))),
    );
    let sets = world.sets.run(world, StdRng::seed_from_u64(seed << 8 | 3));
    let rows = world.rows.run(world, StdRng::seed_from_u64(seed << 8 | 4));
    let mut answers_dice = StdRng::seed_from_u64(seed << 8 | 5);
    let answers = world.answers.run(world, &mut answers_dice);
    let pieces = world.pieces.run(world, StdRng::seed_from_u64(seed << 8 | 6));
    tokio::try_join!(Box::pin(faults), clients, Box::pin(sets), Box::pin(rows), Box::pin(answers), Box::pin(pieces))?;

    let scheduled = first_run..now();
    let single_files = async {
        world.schedule.end_after(world, scheduled.end).await?;
        anyhow::Ok(operator::settle(world).await)
    };
    let (settled, answers_settled) =
        tokio::join!(Box::pin(single_files), Box::pin(world.answers.settle(world, &mut answers_dice)));
    let settled = settled?;
    world.notes.borrow_mut().scheduled = scheduled;
    let notes = world.notes.borrow().clone();
    let history = History::gather(&world.acme, &world.api, world.partner.log()?, notes).await?;
    let events = |kind: &str| world.acme.count(&format!("export_attempt_events WHERE kind LIKE '{kind}'"));
    let History { notes, jobs, partner, .. } = &history;
    println!(
        "seed {seed}, {minutes} min: {count} faults, {} jobs, {} files, {} takeovers, {} canceled, {} edited, {} replaced and {} decided \
         by a person ({} keys misjudged), {} explanations",
        jobs.len(),
        partner.arrivals().count(),
        events("%ByRecovery"),
        notes.canceled.len(),
        world.acme.count("export_jobs WHERE version > 1 + (purged_at IS NOT NULL)::int"),
        notes.replaced.len(),
        notes.decided.len(),
        notes.misjudged.len(),
        notes.told.len()
    );
    println!(
        "{} periods delivered and {} open, {} uploads, {} replacements by standing orders, {} missed deadlines, {} jobs purged",
        partner.periods.len(),
        history.open_periods.len(),
        partner.contents.keys().filter(|key| key.ends_with(UPLOADED)).count(),
        history.ordered.len(),
        history.announced_late.len(),
        world.acme.count("export_jobs WHERE purged_at IS NOT NULL")
    );
    let broken = check(&history);
    anyhow::ensure!(broken.is_empty(), "{broken:#?}");
    anyhow::ensure!(
        partner.arrivals().count() > 80 && !partner.numbered.is_empty() && partner.periods.len() > 10,
        "too little was delivered to judge"
    );
    settled?;
    world.sets.settle(world).await?;
    world.sets.check(world).await?;
    futures::future::try_join_all([ONCE, CHANGES].map(|name| world.rows.settle(world, name))).await?;
    world.rows.check(world).await?;
    world.pieces.settle(world).await?;
    world.pieces.check(world).await?;
    answers_settled?;
    world.answers.check(world).await?;
    println!("before: {before:?}\nafter:  {:?}\nclean", Resources::at_rest(world, machines, Some(&before)).await?);
    Ok(())
}
