//! A careful person, who asks the partner and follows the guides.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::Context as _;
use rand::rngs::StdRng;
use serde_json::{Value, json};
use waybill_tests::wait;

use super::pieces::Pieces;
use super::schedule;
use super::world::{DESTINATIONS, World};
use crate::proof::api::{Answer, text};

const OPEN: &str = "status=Queued&status=Running&status=Delivering";

/// Ends pauses, settles the outcomes that `looks` checks have not settled, and retries the jobs that block the order.
pub async fn attend(world: &World, looks: u64) -> anyhow::Result<()> {
    for destination in world.api.get("destinations").await?.as_array().unwrap() {
        if destination["stands"] != "ready" {
            world.api.resume(text(&destination["name"])).await;
        }
    }
    for job in world.api.jobs("status=OutcomeUnknown").await? {
        if world.api.explain(&job).await?["looks"]["so_far"].as_u64().is_some_and(|so_far| so_far >= looks) {
            let has_it = world.partner.has(text(&job["delivery_key"]))?;
            // Another job with the same key may have delivered the file.
            if let Answer::Refused(_) = world.decide(0, &job, has_it, None).await? {
                world.decide(0, &job, false, None).await?;
            }
        }
    }
    for job in world.api.get("jobs?destination=ordered&status=Failed&limit=3").await?["items"].as_array().unwrap() {
        if !world.partner.has(text(&job["delivery_key"]))? {
            world.replace(0, job).await;
        }
    }
    Ok(())
}

pub async fn settle(world: &World) -> anyhow::Result<()> {
    let (mut open, mut quiet) = (Vec::new(), 0);
    let settled = wait::until_within(2 * wait::BOUND, "the last jobs", async || {
        attend(world, 3).await?;
        tokio::time::sleep(Duration::from_secs(1)).await;
        open = world.api.jobs(&format!("{OPEN}&status=OutcomeUnknown")).await?;
        // An automatic retry may still add a job.
        quiet = if open.is_empty() { quiet + 1 } else { 0 };
        Ok((quiet == 3).then_some(()))
    });
    settled.await.with_context(|| open.last().map_or_default(|job| world.acme.explain(text(&job["job"])).said))
}

/// Follows docs/guides/operation/restore.md, once the hosts run again.
pub async fn recover(world: &World, dice: &mut StdRng, has_lost_a_journal: bool) -> anyhow::Result<()> {
    anyhow::ensure!(world.api.get("database").await?["on_hold"] == true, "the loss went unnoticed");
    world.orphans.borrow_mut().extend(world.partner.temporary_files()?);
    let applied = wait::until("the journals", async || {
        let plan = world.acme.ok("waybill database recover --dry-run --json").json();
        let is_read = |host: &&Value| host["state"] == "read";
        if plan["hosts"].as_array().unwrap().iter().filter(is_read).count() < 3 {
            return Ok(None);
        }
        let applied = world.acme.run(&format!("waybill database recover --confirm {} --json", text(&plan["code"])));
        Ok((!applied.said.contains("PlanChanged")).then(|| applied.json()))
    });
    let applied = applied.await?;
    println!("       {}", text(&applied["sentence"]));
    // In recovery mode, a client may retry a job whose earlier replacement was lost in the restore. That replacement then
    // cannot be restored.
    let is_in_the_way = |one: &Value| text(&one["obstacle"]).contains("other jobs of its delivery");
    let mut refused = applied["deliveries"].as_array().unwrap().iter().filter(|one| one["obstacle"].is_string());
    let must_ask = has_lost_a_journal || refused.any(is_in_the_way);
    anyhow::ensure!(applied["ends_hold"] == !must_ask, "{applied:#}");
    // This person no longer wants the cancellations and edits that were lost in the restore.
    for name in applied["disabled"].as_array().unwrap() {
        let ran = world.acme.run(&format!("waybill partner resume {} --reason recovered --anyway --json", text(name)));
        // The exit code is 4 if the destination still waits for something else.
        anyhow::ensure!(ran.json()["is_blocked"].is_boolean(), "{}", ran.said);
    }
    world.sets.commits_were_lost();
    if must_ask { accept_loss(world, dice).await } else { world.set_automatic_retries().await }
}

/// Asks the partner about what no journal has.
async fn accept_loss(world: &World, dice: &mut StdRng) -> anyhow::Result<()> {
    let allowed_for = world.acme.ok(
        "psql $DB -Atc \"SELECT delivery_key FROM export_jobs WHERE status NOT IN ('Failed', 'Canceled', 'Stopped')\"",
    );
    let (allowed_for, arrived): (BTreeSet<_>, _) =
        (allowed_for.stdout.lines().collect(), world.acme.read("arrived.log")?);
    let forgotten: BTreeSet<_> =
        arrived.lines().map(crate::proof::history::stem).filter(|key| !allowed_for.contains(key)).collect();
    let periods: BTreeMap<_, _> = world.partner.periods()?.into_iter().collect();
    for key in forgotten {
        match world.api.jobs(&format!("delivery_key={key}")).await?.last() {
            None if periods.contains_key(key) => schedule::create_by_hand(world, &periods[key]).await?,
            None => drop(world.api.create(key.split('-').next().unwrap(), key).await?),
            Some(_) if world.notes.borrow().misjudged.contains(key) => {}
            Some(original) => done(world.replace(0, original).await)?,
        }
    }
    for job in world.api.jobs(OPEN).await? {
        if world.partner.has(text(&job["delivery_key"]))? {
            world.decide(0, &job, true, None).await?;
        }
    }
    for job in world.api.jobs(OPEN).await? {
        anyhow::ensure!(!world.partner.has(text(&job["delivery_key"]))?, "it could not be closed: {job}");
    }
    world.api.insist("POST database/acceptances", &json!({ "all": true, "lost": "some seconds" })).await?;
    world.rows.commits_were_lost(world)?;
    Pieces::commits_were_lost(world)?;
    world.answers.commits_were_lost(world, dice)?;
    schedule::resume(world).await?;
    world.set_automatic_retries().await?;
    let counter = world.api.get(&format!("destinations/{}/serial", DESTINATIONS[2])).await?;
    let ours = counter["last"].as_u64();
    // Every job whose file the partner has is settled by now, so a file with an open job's number belongs to another job.
    let theirs: BTreeSet<_> = world.partner.numbered()?.into_iter().map(|(_, serial)| serial).collect();
    let decide = |open: &Value| {
        let is_taken = open["serial"].as_u64().is_some_and(|serial| theirs.contains(&serial));
        let decision = if is_taken && open["can_be_renumbered"] == true { "renumber" } else { "keep" };
        (text(&open["job"]).to_owned(), Value::from(decision))
    };
    let jobs: serde_json::Map<_, _> = counter["in_doubt"].as_array().into_iter().flatten().map(decide).collect();
    let last = theirs.iter().copied().chain(ours).max().unwrap();
    world.notes.borrow_mut().spent.insert(last);
    world
        .api
        .insist("PUT destinations/ordered/serial", &json!({ "last": last, "jobs": jobs, "reason": "their log" }))
        .await
        .map(drop::<Value>)
}

fn done(answer: Answer) -> anyhow::Result<()> {
    match answer {
        Answer::Done(_) => Ok(()),
        Answer::Refused(problem) => anyhow::bail!("{problem}"),
        Answer::Lost(why) => anyhow::bail!(why),
    }
}
