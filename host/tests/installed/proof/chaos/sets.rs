//! A partner who gets sets of files that a second person approves, and some of their files a second time.
//!
//! These deliveries meet the same faults as all others, but have their own client and their own promises.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::time::Duration;

use anyhow::Context as _;
use rand::RngExt as _;
use rand::rngs::StdRng;
use serde_json::{Value, json};
use waybill_tests::api_host::ApiClient;
use waybill_tests::{SftpPartner, wait};

use super::world::World;
use crate::proof::api::{Answer, Api, decision, text};
use crate::proof::history::{self, KEEPS, SETS, sha256};

const MEMBERS: [&str; 3] = ["first", "second", "list"];

pub struct Sets {
    approver: Api,
    notes: RefCell<Notes>,
}

#[derive(Default)]
struct Notes {
    created: usize,
    /// The checksums that the second person has named.
    approved: BTreeSet<String>,
    /// The keys of which a cancellation was confirmed.
    canceled: BTreeSet<String>,
    /// How many sets had been created at the last loss of commits. Nobody looks for the files of these at the partner.
    before_loss: usize,
    resent: usize,
}

fn key(number: usize) -> String {
    format!("{SETS}-{number:05}")
}

impl Sets {
    /// Every file of a set says when its snapshot began.
    pub fn add_partner(acme: &SftpPartner, login: &str) {
        history::add_partner_with_query(acme, SETS, &format!("{login} {KEEPS}"), "SELECT now()::text AS snapshot");
        let members = MEMBERS.map(|member| {
            let content = if member == "list" { "list = { line = '{sha256}' }" } else { "query = 'rows'" };
            format!("[[member]]\nname = '{{key}}.{member}.dat'\n{content}\n")
        });
        let manifest = format!("partners/{SETS}/partner.toml");
        acme.ok(&format!("sed -i 's/^.names.$/&\\nfinal = \"{{key}}.*.dat\"/; /^name = /d' {manifest}"));
        acme.edit(&manifest, "[options]", &format!("{}[options]", members.concat()));
        acme.edit(
            &format!("partners/{SETS}/destinations.toml"),
            "scope = [",
            "approval = true\nkeep_files = '1h'\nscope = [",
        );
    }

    /// The hosts must have served their bundles.
    pub fn new(acme: &SftpPartner, api: &Api) -> anyhow::Result<Self> {
        let created = acme.ok("waybill token create second-person --role approver --all-tenants --json").json();
        let host = ApiClient { token: text(&created["token"]).to_owned(), ..api.first_host().clone() };
        Ok(Self { approver: Api::new(vec![host])?, notes: RefCell::default() })
    }

    pub fn commits_were_lost(&self) {
        let mut notes = self.notes.borrow_mut();
        notes.before_loss = notes.created;
    }

    fn met_a_loss(&self, job: &Value) -> bool {
        text(&job["delivery_key"]) < key(self.notes.borrow().before_loss).as_str()
    }

    /// Creates sets, and now and then cancels one or sends one of its files again.
    pub async fn run(&self, world: &World, mut dice: StdRng) -> anyhow::Result<()> {
        while !world.is_over.get() {
            tokio::time::sleep(Duration::from_millis(dice.random_range(1000..4000))).await;
            let _acting = world.clients.read().await;
            let number = self.notes.borrow().created;
            self.notes.borrow_mut().created += 1;
            world.api.insist("POST jobs", &json!({ "destination": SETS, "delivery_key": key(number) })).await?;
            self.attend(world).await?;
            tokio::time::sleep(Duration::from_millis(dice.random_range(0..300))).await;
            if dice.random_ratio(1, 4) {
                let key = key(number.saturating_sub(1));
                if let Answer::Done(_) =
                    world.api.once(0, &format!("POST jobs/{key}/cancellations"), &json!({}), None).await
                {
                    self.notes.borrow_mut().canceled.insert(key);
                }
            } else if dice.random_ratio(1, 3) {
                let key = key(dice.random_range(0..=number));
                let (file, name) = (format!("{key}.first.dat"), format!("{key}.again{number}.dat"));
                let terms = json!({ "reason": "lost", "file": file, "name": name });
                if let Answer::Done(_) = world.api.once(0, &format!("POST jobs/{key}/resends"), &terms, None).await {
                    self.notes.borrow_mut().resent += 1;
                }
            }
        }
        Ok(())
    }

    /// Does what each open set or resend is waiting for. Returns those that are open.
    async fn attend(&self, world: &World) -> anyhow::Result<Vec<Value>> {
        let list = async |filter: &str| world.api.all_jobs(&format!("destination={SETS}&{filter}")).await;
        let has = |job: &Value| world.acme.path("inbox").join(text(&job["file"])).is_file();
        let post = async |api: &Api, job: &Value, route: &str, body: Value| {
            api.once(0, &format!("POST jobs/{}/{route}", text(&job["job"])), &body, None).await
        };
        let unknown = list("status=OutcomeUnknown").await?;
        for job in &unknown {
            post(&world.api, job, "reconciliations", decision("outcome", has(job))).await;
        }
        let mut open = list("status=Queued&status=Running&status=Delivering").await?;
        for job in &open {
            let Answer::Done(story) =
                world.api.once(0, &format!("GET jobs/{}/explanation", text(&job["job"])), &Value::Null, None).await
            else {
                continue;
            };
            let action = &story["recommended"]["action"];
            match text(&action["kind"]) {
                "approve" => {
                    self.notes.borrow_mut().approved.insert(text(&action["checksum"]).to_owned());
                    post(
                        &self.approver,
                        action,
                        "approvals",
                        json!({ "reason": "seen", "checksum": action["checksum"] }),
                    )
                    .await;
                }
                // After a loss of commits, a job may have found its own file in the way.
                "replace" if action["file_removed"] == true => {
                    drop(post(&world.api, job, "cancellations", json!({})).await);
                }
                "replace" => drop(
                    post(&world.api, job, "replacements", json!({ "reason": "owed", "cannot_upload": "it ended" }))
                        .await,
                ),
                // The loss has taken the stored files of a set that had begun.
                _ if text(&story["recommended"]["advice"]).contains("give this set up") && self.met_a_loss(job) => {
                    drop(
                        world
                            .acme
                            .run(&format!("waybill job give-up {} --reason lost", text(&story["way_out"]["job"]))),
                    );
                }
                _ => {}
            }
        }
        open.extend(unknown);
        Ok(open)
    }

    pub async fn settle(&self, world: &World) -> anyhow::Result<()> {
        let mut open = Vec::new();
        let settled = wait::until_within(2 * wait::BOUND, "the last sets", async || {
            world.api.resume(SETS).await;
            open = self.attend(world).await?;
            tokio::time::sleep(Duration::from_millis(500)).await;
            Ok(open.is_empty().then_some(()))
        });
        settled.await.with_context(|| open.last().map_or_default(|job| world.acme.explain(text(&job["job"])).said))
    }

    /// Compares what Waybill says with the partner's folder and the order in which files arrived there.
    pub async fn check(&self, world: &World) -> anyhow::Result<()> {
        let jobs = world.api.all_jobs(&format!("destination={SETS}")).await?;
        let (notes, log) = (self.notes.borrow(), world.acme.read("arrived-sets.log")?);
        let mut arrived = BTreeMap::<&str, Vec<&str>>::new();
        for name in log.lines() {
            arrived.entry(history::stem(name)).or_default().push(name);
        }
        let mut whole = 0;
        for number in 0..notes.created {
            let key = key(number);
            let (again, files): (Vec<&str>, Vec<&str>) =
                arrived.get(key.as_str()).into_iter().flatten().partition(|name| name.contains(".again"));
            let in_order = MEMBERS.map(|member| format!("{key}.{member}.dat"));
            anyhow::ensure!(
                files.len() <= 3 && files == in_order[..files.len()],
                "twice, or after a missing file: {files:?}"
            );
            let read = |name: &&str| world.acme.read(&format!("inbox/{name}"));
            let contents = files.iter().map(read).collect::<anyhow::Result<Vec<_>>>()?;
            if let [first, second, list] = &contents[..] {
                anyhow::ensure!(
                    first == second && list.lines().eq([sha256(first), sha256(second)]),
                    "{key} is not from one snapshot"
                );
                let sums = files.iter().zip(&contents).try_fold(String::new(), |mut sums, (name, content)| {
                    writeln!(sums, "{}  {name}", sha256(content)).map(|()| sums)
                })?;
                anyhow::ensure!(notes.approved.contains(&sha256(sums)), "{key} left without an approval");
                whole += 1;
            }
            for name in &again {
                let content = read(name)?;
                anyhow::ensure!(
                    Some(&content) == contents.first() && notes.approved.contains(&sha256(&content)),
                    "{name} is not the approved file"
                );
            }
            let is =
                |status: &str| jobs.iter().any(|job| job["delivery_key"] == key.as_str() && job["status"] == status);
            anyhow::ensure!(!is("Completed") || files.len() == 3, "{key} is Completed with {files:?}");
            if number >= notes.before_loss {
                anyhow::ensure!(
                    !notes.canceled.contains(&key) || files.is_empty(),
                    "{key} was called canceled with {files:?}"
                );
                anyhow::ensure!(is("Completed") || files.len() < 3, "{key} has arrived, and is not Completed");
            }
        }
        println!(
            "{} sets: {whole} delivered, {} canceled, {} resends",
            notes.created,
            notes.canceled.len(),
            notes.resent
        );
        anyhow::ensure!(whole > 0, "too few sets were delivered to judge");
        Ok(())
    }
}
