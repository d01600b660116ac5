//! A partner who gets a file for each order, several at once. The orders are some rows of the table in `rows.rs`, and
//! each has two lines.
//!
//! These pieces meet the same faults as all other files, but have their own client and their own promises.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Context as _;
use rand::RngExt as _;
use rand::rngs::StdRng;
use serde_json::{Value, json};
use waybill_tests::{SftpPartner, wait};

use super::rows::{Arrived, Rows, arrived_after, skip_and_confirm};
use super::world::World;
use crate::proof::api::{Answer, decision, text};
use crate::proof::history::ORDERS;

/// Every so many rows of the table is an order.
const ORDER_EVERY: i32 = 12;
const LINES: [i32; 2] = [1, 2];
/// The name has the piece's key, so that a taken name cannot hide a second send of an order.
const MEMBER: &str = "[[member]]\nname = '{key}.{value}.rows'\nquery = 'rows'\npieces = { by = 'id' }\n";

#[derive(Default)]
pub struct Pieces {
    runs: Cell<usize>,
}

impl Pieces {
    pub fn add_partner(acme: &SftpPartner, login: &str) {
        let query = format!(
            "SELECT id, line FROM payments, generate_series(1, 2) AS line WHERE id % {ORDER_EVERY} = 0 \
             AND at >= :delivered_until::timestamptz - make_interval(secs => 20) ORDER BY id, line"
        );
        Rows::add_partner(acme, login, ORDERS, &query, "once");
        let [manifest, destinations] = ["partner", "destinations"].map(|file| format!("partners/{ORDERS}/{file}.toml"));
        acme.ok(&format!("sed -i 's/^.names.$/&\\nfinal = \"*.rows\"/; /^name = /d' {manifest}"));
        acme.edit(&manifest, "[options]", &format!("{MEMBER}[options]"));
        acme.edit(&destinations, "row_key = ['id']", "row_key = ['id', 'line']");
        acme.edit(&destinations, "scope = [", "sessions = 4\nscope = [");
    }

    /// Creates runs, often two at once, and now and then cancels one.
    pub async fn run(&self, world: &World, mut dice: StdRng) -> anyhow::Result<()> {
        while !world.is_over.get() {
            tokio::time::sleep(Duration::from_millis(dice.random_range(2000..8000))).await;
            let _acting = world.clients.read().await;
            let key = self.create_run(world).await?;
            if dice.random() {
                self.create_run(world).await?;
            }
            tokio::time::sleep(Duration::from_millis(dice.random_range(0..600))).await;
            if dice.random_ratio(1, 5) {
                world.api.once(0, &format!("POST jobs/{key}/cancellations"), &json!({}), None).await;
            }
            attend(world, dice.random()).await?;
        }
        Ok(())
    }

    async fn create_run(&self, world: &World) -> anyhow::Result<String> {
        let key = format!("{ORDERS}-{:05}", self.runs.replace(self.runs.get() + 1));
        world.api.insist("POST jobs", &json!({ "destination": ORDERS, "delivery_key": key })).await.map(|_| key)
    }

    /// The steps of docs/guides/partners/rows.md after a restore.
    pub fn commits_were_lost(world: &World) -> anyhow::Result<()> {
        let lines = arrived(world)?.into_iter().flat_map(|file| file.rows).map(|(id, line)| format!("{id},{line}"));
        skip_and_confirm(world, ORDERS, lines)
    }

    /// Settles all runs, and then has one more send what is still due.
    pub async fn settle(&self, world: &World) -> anyhow::Result<()> {
        let (mut open, mut last) = (Vec::new(), None);
        let settled = wait::until_within(2 * wait::BOUND, "the last pieces", async || {
            world.api.resume(ORDERS).await;
            tokio::time::sleep(Duration::from_millis(500)).await;
            open = attend(world, false).await?;
            if !open.is_empty() {
                return Ok(None);
            }
            if let Some(key) = &last {
                let run = world.api.get(&format!("jobs/{key}")).await?;
                if run["status"] == "Completed" || run["rejection"]["code"] == "nothing_to_send" {
                    return Ok(Some(()));
                }
            }
            last = Some(self.create_run(world).await?);
            Ok(None)
        });
        let explained = |job: &Value| world.acme.explain(text(&job["job"])).said;
        settled.await.with_context(|| open.last().map_or_default(explained))
    }

    /// Each order must have arrived once, with all its lines in one file.
    pub async fn check(&self, world: &World) -> anyhow::Result<()> {
        let mut files = BTreeMap::new();
        for Arrived { name, rows } in arrived(world)? {
            let (order, _) = *rows.first().with_context(|| format!("{name} is empty"))?;
            anyhow::ensure!(rows == LINES.map(|line| (order, line)), "{name} is not one whole order: {rows:?}");
            if let Some(earlier) = files.insert(order, name) {
                anyhow::bail!("order {order} left twice: in {earlier} and in {}", files[&order]);
            }
        }
        for (id, _) in world.rows.due().await? {
            anyhow::ensure!(id % ORDER_EVERY != 0 || files.contains_key(&id), "{ORDERS} lacks order {id}");
        }
        let overlapping = world.acme.count(
            "export_jobs AS one WHERE EXISTS (SELECT FROM export_jobs WHERE piece_of = one.piece_of AND id <> one.id \
             AND delivery_authorized_at BETWEEN one.delivery_authorized_at AND one.publish_intended_at)",
        );
        let retried = world.acme.count("export_jobs WHERE piece_of IS NOT NULL AND replaces_job_id IS NOT NULL");
        let (runs, orders) = (self.runs.get(), files.len());
        println!("{runs} runs, {orders} orders, {overlapping} pieces uploaded beside another, {retried} retried");
        anyhow::ensure!(files.len() > 10 && overlapping > 0, "too few pieces were sent in parallel to judge");
        Ok(())
    }
}

fn arrived(world: &World) -> anyhow::Result<Vec<Arrived>> {
    Ok(arrived_after(world, 0)?.into_iter().filter(|file| file.name.starts_with(ORDERS)).collect())
}

/// Settles unknown outcomes by asking the partner, and retries the failed pieces or else gives them up. Returns the
/// runs and pieces that are open.
async fn attend(world: &World, retries: bool) -> anyhow::Result<Vec<Value>> {
    let filter = format!("destination={ORDERS}&status=Queued&status=Running&status=OutcomeUnknown");
    let open = world.api.all_jobs(&filter).await?;
    for job in &open {
        let id = text(&job["job"]);
        if job["status"] == "OutcomeUnknown"
            && let Answer::Done(story) =
                world.api.once(0, &format!("GET jobs/{id}/explanation"), &Value::Null, None).await
            && story["looks"]["so_far"].as_u64().is_some_and(|so_far| so_far >= 3)
        {
            let body = decision("outcome", world.acme.path("inbox").join(text(&job["file"])).is_file());
            world.api.once(0, &format!("POST jobs/{id}/reconciliations"), &body, None).await;
        }
        for piece in job["pieces"]["problems"].as_array().into_iter().flatten().map(|piece| text(&piece["job"])) {
            if world.api.get(&format!("jobs/{piece}")).await?["status"] != "Failed" {
                continue;
            }
            if retries {
                let terms = json!({ "reason": "owed", "cannot_upload": "it ended" });
                world.api.once(0, &format!("POST jobs/{piece}/replacements"), &terms, None).await;
            } else {
                // A refusal is no error here, because the piece is tried again in the next round.
                world.acme.run(&format!("waybill job give-up {piece} --rows owed --reason again"));
            }
        }
    }
    Ok(open)
}
