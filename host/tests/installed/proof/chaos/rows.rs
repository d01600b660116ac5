//! Two partners who get the rows of one table: one each row once, the other each change. The table's writers insert,
//! update and commit late, and it is in a database of its own, which no restore sets back.
//!
//! Their files meet the same faults as all others, but have their own client and their own promises.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Context as _;
use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use serde_json::{Value, json};
use sqlx::{Executor as _, PgPool};
use waybill_tests::{Database, SftpPartner, switch, wait};

use super::world::World;
use crate::proof::api::{Answer, decision, text};
use crate::proof::history::{self, CHANGES, KEEPS, ONCE};

const QUERY: &str =
    "SELECT id, version FROM payments WHERE at >= :delivered_until::timestamptz - make_interval(secs => 20)";
const TABLE: &str =
    "CREATE TABLE payments (id serial PRIMARY KEY, version integer DEFAULT 1, at timestamptz DEFAULT now())";
const WRITES: [&str; 3] = [
    "INSERT INTO payments (version) SELECT 1 FROM generate_series(1, 5)",
    "UPDATE payments SET version = version + 1, at = now() WHERE id IN (SELECT id FROM payments ORDER BY id DESC LIMIT 40) AND random() < 0.2",
    // This row has a time and an id that are two seconds old when anybody can see it.
    "INSERT INTO payments (version) VALUES (1); SELECT pg_sleep(2)",
];
const WITHOUT_CONSTRAINT: &str =
    "DROP INDEX uq_row_entries_current; CREATE INDEX ON row_entries (key) WHERE is_current";

pub struct Rows {
    source: PgPool,
    _database: Database,
    notes: RefCell<Notes>,
}

#[derive(Default)]
struct Notes {
    created: usize,
    /// How many files had arrived at each loss of commits.
    losses: Vec<usize>,
}

/// A file at the partner, with the id and version of each row.
pub struct Arrived {
    pub name: String,
    pub rows: Vec<(i32, i32)>,
}

impl Rows {
    pub async fn add_partners(acme: &SftpPartner, login: &str) -> anyhow::Result<Self> {
        let database = Database::empty("UTF8").await?;
        let source = database.admin().await?;
        source.execute(TABLE).await?;
        std::fs::write(acme.path("source.url"), database.url())?;
        for (name, send) in [(ONCE, "once"), (CHANGES, "changes")] {
            Self::add_partner(acme, login, name, QUERY, send);
        }
        acme.edit(&format!("partners/{ONCE}/destinations.toml"), "scope = [", "keep_files = '1h'\nscope = [");
        // The check must fail with this switch, or it proves nothing.
        if switch("CHAOS_WITHOUT_ROW_CONSTRAINT", 0)? == 1 {
            acme.ok(&format!("psql $DB -c '{WITHOUT_CONSTRAINT}'"));
        }
        Ok(Self { source, _database: database, notes: RefCell::default() })
    }

    /// Adds a partner whose query reads the table.
    pub fn add_partner(acme: &SftpPartner, login: &str, name: &str, query: &str, send: &str) {
        history::add_partner_with_query(acme, name, &format!("{login} {KEEPS}"), "SELECT 1 AS id");
        let file = format!("partners/{name}/destinations.toml");
        acme.edit(&format!("partners/{name}/partner.toml"), "{key}.csv", "{key}.rows");
        acme.edit(&file, "SELECT 1 AS id", query);
        let source = format!("url_file = '../../source.url'\nrow_key = ['id']\nsend = '{send}'");
        acme.edit(&file, "url_env = \"DB\"", &source);
    }

    pub async fn run(&self, world: &World, mut dice: StdRng) -> anyhow::Result<()> {
        let write = async |statement: &'static str| {
            while !world.is_over.get() {
                self.source.execute(statement).await?;
                tokio::time::sleep(Duration::from_millis(400)).await;
            }
            anyhow::Ok(())
        };
        let send = async {
            while !world.is_over.get() {
                tokio::time::sleep(Duration::from_millis(dice.random_range(500..3000))).await;
                let _acting = world.clients.read().await;
                self.send_and_meddle(world, if dice.random() { ONCE } else { CHANGES }, &mut dice).await?;
            }
            anyhow::Ok(())
        };
        tokio::try_join!(futures::future::try_join_all(WRITES.map(write)), send).map(drop)
    }

    /// Creates a job, and now and then cancels it or replaces one that has failed.
    pub async fn send_and_meddle(&self, world: &World, destination: &str, dice: &mut StdRng) -> anyhow::Result<()> {
        let key = self.create(world, destination).await?;
        tokio::time::sleep(Duration::from_millis(dice.random_range(0..150))).await;
        if dice.random_ratio(1, 4) {
            world.api.once(0, &format!("POST jobs/{key}/cancellations"), &json!({}), None).await;
        }
        let failed = world.api.all_jobs(&format!("destination={destination}&status=Failed")).await?;
        if let Some(job) =
            failed.last().filter(|_| dice.random()).or(failed.choose(dice)).filter(|job| !has(world, job))
        {
            let terms = json!({ "reason": "owed", "cannot_upload": "it ended" });
            world.api.once(0, &format!("POST jobs/{}/replacements", text(&job["job"])), &terms, None).await;
        }
        attend(world, destination).await.map(drop)
    }

    async fn create(&self, world: &World, destination: &str) -> anyhow::Result<String> {
        let key = format!("{destination}-{:05}", self.notes.borrow().created);
        self.notes.borrow_mut().created += 1;
        world.api.insist("POST jobs", &json!({ "destination": destination, "delivery_key": key })).await.map(|_| key)
    }

    /// The steps of docs/guides/partners/rows.md after a restore. The latest changes are simply sent again.
    pub fn commits_were_lost(&self, world: &World) -> anyhow::Result<()> {
        let files = arrived_after(world, 0)?;
        self.notes.borrow_mut().losses.push(files.len());
        let rows = files.iter().filter(|file| file.name.starts_with(ONCE)).flat_map(|file| &file.rows);
        skip_and_confirm(world, ONCE, rows.map(|(id, _)| id))?;
        skip_and_confirm(world, CHANGES, std::iter::empty::<i32>())
    }

    /// Settles all jobs of a destination, and then has one more file delivered to it.
    pub async fn settle(&self, world: &World, destination: &str) -> anyhow::Result<()> {
        let (mut open, mut last) = (Vec::new(), None);
        let settled = wait::until_within(2 * wait::BOUND, "the last rows", async || {
            world.api.resume(destination).await;
            tokio::time::sleep(Duration::from_millis(500)).await;
            open = attend(world, destination).await?;
            if !open.is_empty() {
                return Ok(None);
            }
            if last.as_ref().is_some_and(|key| world.acme.path(&format!("inbox/{key}.rows")).is_file()) {
                return Ok(Some(()));
            }
            last = Some(self.create(world, destination).await?);
            Ok(None)
        });
        let explained = |job: &Value| world.acme.explain(text(&job["job"])).said;
        settled.await.with_context(|| open.last().map_or_default(explained))
    }

    /// The id and version of each row of the table.
    pub async fn due(&self) -> anyhow::Result<Vec<(i32, i32)>> {
        Ok(sqlx::query_as("SELECT id, version FROM payments").fetch_all(&self.source).await?)
    }

    /// Compares the files at the partner, in the order of their arrival, with the table.
    pub async fn check(&self, world: &World) -> anyhow::Result<()> {
        let due = self.due().await?;
        let (files, notes) = (arrived_after(world, 0)?, self.notes.borrow());
        for destination in [ONCE, CHANGES] {
            let mut latest = BTreeMap::<i32, (i32, usize)>::new();
            let (mut rows, mut repeated) = (0, 0);
            for (place, file) in files.iter().enumerate().filter(|(_, file)| file.name.starts_with(destination)) {
                for (id, version) in &file.rows {
                    rows += 1;
                    let Some((before, at)) = latest.insert(*id, (*version, place)) else { continue };
                    let was_forgotten = notes.losses.iter().any(|loss| (at + 1..=place).contains(loss));
                    repeated += usize::from(*version == before);
                    anyhow::ensure!(
                        destination == CHANGES && (*version > before || (*version == before && was_forgotten)),
                        "row {id} left twice: version {before} in {}, and version {version} in {}",
                        files[at].name,
                        file.name
                    );
                }
            }
            for (id, version) in &due {
                let sent = latest.get(id).map(|(sent, _)| sent);
                let is_there = sent.is_some_and(|sent| destination == ONCE || sent == version);
                anyhow::ensure!(is_there, "{destination} lacks row {id} in version {version}; it has {sent:?}");
            }
            println!(
                "{destination}: {} rows due, {rows} in files, {repeated} repeated after a loss of commits",
                due.len()
            );
        }
        println!("{} jobs with rows, {} files", notes.created, files.len());
        let judged = files.iter().filter(|file| file.name.starts_with(ONCE) || file.name.starts_with(CHANGES));
        anyhow::ensure!(due.len() > 50 && judged.count() > 4, "too few rows were delivered to judge");
        Ok(())
    }
}

/// Records rows as sent, and ends the destination's wait after a restore.
pub fn skip_and_confirm(
    world: &World,
    destination: &str,
    keys: impl Iterator<Item = impl ToString>,
) -> anyhow::Result<()> {
    let keys: Vec<_> = keys.map(|key| key.to_string()).collect();
    if !keys.is_empty() {
        std::fs::write(world.acme.path("keys.txt"), keys.join("\n"))?;
        world.acme.ok(&format!("waybill row skip {destination} --keys keys.txt --reason 'their files'"));
    }
    world.acme.ok(&format!("waybill partner resume {destination} --rows-complete --reason 'their files'"));
    Ok(())
}

fn has(world: &World, job: &Value) -> bool {
    world.acme.path(&format!("inbox/{}.rows", text(&job["delivery_key"]))).is_file()
}

/// Settles the outcomes that three checks have not settled, by asking the partner. Returns the jobs that are open.
pub async fn attend(world: &World, destination: &str) -> anyhow::Result<Vec<Value>> {
    let filter =
        format!("destination={destination}&status=Queued&status=Running&status=Delivering&status=OutcomeUnknown");
    let open = world.api.all_jobs(&filter).await?;
    for job in open.iter().filter(|job| job["status"] == "OutcomeUnknown") {
        let id = text(&job["job"]);
        if let Answer::Done(story) = world.api.once(0, &format!("GET jobs/{id}/explanation"), &Value::Null, None).await
            && story["looks"]["so_far"].as_u64().is_some_and(|so_far| so_far >= 3)
        {
            let body = decision("outcome", has(world, job));
            world.api.once(0, &format!("POST jobs/{id}/reconciliations"), &body, None).await;
        }
    }
    Ok(open)
}

/// The files with rows in the order of their arrival, without the first `known` ones.
pub fn arrived_after(world: &World, known: usize) -> anyhow::Result<Vec<Arrived>> {
    let file = |name: &str| {
        let row = |line: &str| {
            let (id, version) = line.split_once(',').context("a line has no version")?;
            anyhow::Ok((id.parse()?, version.parse()?))
        };
        let rows = world.acme.read(&format!("inbox/{name}"))?.lines().skip(1).map(row).collect::<Result<_, _>>()?;
        Ok(Arrived { name: name.to_owned(), rows })
    };
    world.acme.read("arrived-rows.log")?.lines().skip(known).map(file).collect()
}
