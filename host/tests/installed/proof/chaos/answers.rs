//! A partner who gets each row of the table once, and answers each file: late or in pieces, sometimes twice, and with a
//! refusal of some rows. A person has the refused rows sent again, even if that has been done before.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use serde_json::{Value, json};
use waybill_tests::{SftpPartner, wait};

use super::rows::{self, Rows};
use super::world::World;
use crate::proof::api::{Answer, text};
use crate::proof::history::{ANSWERED, stem};

const READER: &str = "
[answers]
builtin = 'csv'
name = 'out/{key}.*.txt'
period_seconds = 3600
every_seconds = 2
options = { row_columns = 'row', result_column = 'result' }
";
/// A round of fetching that was cut short would keep its lease on the folder for half a minute. This also lets two rounds overlap.
const SHORTEN_LEASES: &str =
    "UPDATE answer_folders SET expires_at = now() WHERE expires_at > now() AND tried_at < now() - interval '3 s'";

#[derive(Default)]
pub struct Answers(RefCell<Notes>);

#[derive(Default)]
struct Notes {
    /// How many lines of the importer's log the partner has dealt with.
    files_seen: usize,
    /// What the partner has decided, in the order of arrival.
    verdicts: Vec<Verdict>,
    rows_seen: BTreeSet<i32>,
    /// The answers that are still to be written: when, under which name, and what.
    unwritten: Vec<(Instant, String, String)>,
    written: BTreeSet<String>,
    /// The keys of the deliveries whose refused rows a person asked to send again.
    released: BTreeSet<String>,
    /// The rows that a person asked to send again by their row keys.
    released_rows: BTreeSet<i32>,
    /// How many verdicts there were at the last loss of commits.
    verdicts_before_loss: usize,
    /// The keys of the deliveries that were lost with the database's commits.
    forgotten: BTreeSet<String>,
}

struct Verdict {
    key: String,
    accepted: Vec<i32>,
    refused: Vec<i32>,
}

impl Answers {
    pub fn add_partner(acme: &SftpPartner, login: &str) -> anyhow::Result<Self> {
        // A row that is marked to be sent again is sent only if the query still returns it.
        Rows::add_partner(acme, login, ANSWERED, "SELECT id, version FROM payments", "once");
        let manifest = format!("partners/{ANSWERED}/partner.toml");
        std::fs::write(acme.path(&manifest), acme.read(&manifest)? + READER)?;
        // The folder is not on the small disk, so the partner can answer while that is full.
        std::fs::create_dir(acme.path("answers"))?;
        std::os::unix::fs::symlink(acme.path("answers"), acme.path("inbox/out"))?;
        Ok(Self::default())
    }

    pub async fn run(&self, world: &World, dice: &mut StdRng) -> anyhow::Result<()> {
        while !world.is_over.get() {
            tokio::time::sleep(Duration::from_millis(dice.random_range(1000..4000))).await;
            self.answer(world, dice)?;
            let _acting = world.clients.read().await;
            world.acme.run(&format!("psql $DB -c \"{SHORTEN_LEASES}\""));
            let mut jobs = jobs(world).await?;
            jobs.retain(|job| job["standing"]["result"] == "partly_accepted");
            let due = jobs.iter().filter(|job| job["standing"]["has_rows_to_release"] == true);
            for job in due.chain(jobs.choose(dice)) {
                self.release(world, job).await;
            }
            // Its jobs run one at a time, and a backlog would lengthen the end of the run.
            if rows::attend(world, ANSWERED).await?.len() < 2 {
                world.rows.send_and_meddle(world, ANSWERED, dice).await?;
            }
        }
        Ok(())
    }

    /// The partner decides on the new files, and writes the answers whose time has come. At the end it does so at once.
    fn answer(&self, world: &World, dice: &mut StdRng) -> anyhow::Result<()> {
        let is_over = world.is_over.get();
        self.decide(world, dice)?;
        let mut notes = self.0.borrow_mut();
        let Notes { unwritten, written, .. } = &mut *notes;
        for (_, name, content) in unwritten.extract_if(.., |(at, ..)| is_over || *at < Instant::now()) {
            std::fs::write(world.acme.path("answer.new"), content)?;
            std::fs::rename(world.acme.path("answer.new"), world.acme.path(&format!("inbox/{name}")))?;
            written.insert(name);
        }
        Ok(())
    }

    /// It never refuses a whole file or a row that comes again, and nothing once the faults are over.
    fn decide(&self, world: &World, dice: &mut StdRng) -> anyhow::Result<()> {
        let mut notes = self.0.borrow_mut();
        let files = rows::arrived_after(world, notes.files_seen)?;
        notes.files_seen += files.len();
        for file in files.iter().filter(|file| file.name.starts_with(ANSWERED) && !file.rows.is_empty()) {
            let mut verdict = Verdict { key: stem(&file.name).to_owned(), accepted: Vec::new(), refused: Vec::new() };
            let is_strict = !world.is_over.get() && dice.random_ratio(2, 3);
            let (mut decided, mut pending) = (Vec::new(), Vec::new());
            for (place, (id, _)) in file.rows.iter().enumerate() {
                let is_refused = notes.rows_seen.insert(*id) && is_strict && place > 0 && dice.random_ratio(1, 4);
                if is_refused { &mut verdict.refused } else { &mut verdict.accepted }.push(*id);
                decided.push(format!("{id},{}\n", if is_refused { "rejected" } else { "ok" }));
                pending.push(format!("{id},pending\n"));
            }
            let piece_rows = decided.len().div_ceil(dice.random_range(1..=2));
            let mut answers: Vec<String> = decided.chunks(piece_rows).map(<[String]>::concat).collect();
            answers.extend(dice.random_ratio(1, 3).then(|| answers[0].clone()));
            answers.extend(dice.random_ratio(1, 3).then(|| pending.concat()));
            for (number, lines) in answers.into_iter().enumerate() {
                let delay = if dice.random_ratio(1, 4) { dice.random_range(3..20) } else { 0 };
                let name = format!("out/{}.{number}.txt", verdict.key);
                notes.unwritten.push((
                    Instant::now() + Duration::from_secs(delay),
                    name,
                    format!("row,result\n{lines}"),
                ));
            }
            notes.verdicts.push(verdict);
        }
        Ok(())
    }

    async fn release(&self, world: &World, job: &Value) {
        let terms = json!({ "job": job["job"], "refused": true, "reason": "fixed" });
        let answer = world.api.once(0, &format!("POST destinations/{ANSWERED}/row-releases"), &terms, None).await;
        if !matches!(answer, Answer::Refused(_)) {
            self.0.borrow_mut().released.insert(text(&job["delivery_key"]).to_owned());
        }
    }

    /// Waybill does not retry the refused rows of a job from before a loss of commits, because they may have been sent again
    /// since. So a person asks the partner which are still missing, and names those. No file may be under way meanwhile.
    fn release_by_keys(&self, world: &World) -> anyhow::Result<()> {
        let mut notes = self.0.borrow_mut();
        let accepted: BTreeSet<_> = notes.verdicts.iter().flat_map(|verdict| &verdict.accepted).collect();
        let refused = notes.verdicts[..notes.verdicts_before_loss].iter().flat_map(|verdict| &verdict.refused);
        let missing: BTreeSet<_> = refused.filter(|id| !accepted.contains(id)).copied().collect();
        if !missing.is_empty() {
            let keys: Vec<_> = missing.iter().map(i32::to_string).collect();
            std::fs::write(world.acme.path("missing.txt"), keys.join("\n"))?;
            // The command is refused if none of these rows counts as already sent. The final check finds any row that is
            // never sent again.
            let ran = world.acme.run(&format!("waybill row resend {ANSWERED} --keys missing.txt --reason asked"));
            println!("{}", ran.said.trim());
        }
        notes.released_rows = missing;
        Ok(())
    }

    /// The steps of docs/guides/partners/rows.md after a restore, with the rows that the partner says it accepts.
    pub fn commits_were_lost(&self, world: &World, dice: &mut StdRng) -> anyhow::Result<()> {
        self.decide(world, dice)?;
        let on_record =
            "SELECT delivery_key FROM export_jobs WHERE status = 'Completed' AND publish_intended_at IS NOT NULL";
        let on_record = world.acme.ok(&format!("psql $DB -Atc \"{on_record}\"")).stdout;
        let mut notes = self.0.borrow_mut();
        notes.verdicts_before_loss = notes.verdicts.len();
        let Notes { verdicts, forgotten, .. } = &mut *notes;
        let keys = verdicts.iter().map(|verdict| &verdict.key);
        forgotten.extend(keys.filter(|key| !on_record.lines().any(|known| known == *key)).cloned());
        rows::skip_and_confirm(world, ANSWERED, verdicts.iter().flat_map(|verdict| &verdict.accepted))
    }

    /// Has all refused rows sent again, sends the rows that are due, and waits until the last answer is read.
    pub async fn settle(&self, world: &World, dice: &mut StdRng) -> anyhow::Result<()> {
        self.catch_up(world, dice).await?;
        self.release_by_keys(world)?;
        world.rows.settle(world, ANSWERED).await?;
        self.catch_up(world, dice).await
    }

    async fn catch_up(&self, world: &World, dice: &mut StdRng) -> anyhow::Result<()> {
        let caught_up = wait::until_within(2 * wait::BOUND, "the last answers", async || {
            world.api.resume(ANSWERED).await;
            let mut is_busy = !rows::attend(world, ANSWERED).await?.is_empty();
            tokio::time::sleep(Duration::from_millis(300)).await;
            self.answer(world, dice)?;
            let read = fetched(world).await?.iter().filter(|answer| answer["state"] == "read").count();
            if read < self.0.borrow().written.len() {
                is_busy = true;
                world.acme.ok(&format!("psql $DB -c \"{SHORTEN_LEASES}\""));
                world.api.insist(&format!("POST destinations/{ANSWERED}/answer-fetches"), &json!({})).await?;
            }
            for job in jobs(world).await?.iter().filter(|job| job["standing"]["has_rows_to_release"] == true) {
                is_busy = true;
                self.release(world, job).await;
            }
            Ok((!is_busy).then_some(()))
        });
        caught_up.await.with_context(|| world.acme.run("waybill doctor").said)
    }

    /// Compares the answers, the jobs' results and the files with what the partner has written.
    pub async fn check(&self, world: &World) -> anyhow::Result<()> {
        let (answers, jobs, due) = (fetched(world).await?, jobs(world).await?, world.rows.due().await?);
        let notes = self.0.borrow();
        let mut names: Vec<_> = answers.iter().map(|answer| text(&answer["name"])).collect();
        names.sort_unstable();
        ensure!(names.iter().eq(&notes.written), "an answer is lost or counted twice: {names:?}, {:?}", notes.written);
        for answer in answers.iter().filter(|answer| answer["needs_person"] == true) {
            ensure!(notes.forgotten.contains(stem(text(&answer["name"]))), "this should have been tied: {answer}");
        }
        notes.check_standings(&jobs)?;
        let (mut accepted, mut refused) = (BTreeMap::new(), BTreeMap::<i32, &str>::new());
        for verdict in &notes.verdicts {
            for id in verdict.accepted.iter().chain(&verdict.refused) {
                let key = &verdict.key;
                ensure!(
                    !accepted.contains_key(id),
                    "row {id} left in {key}, and was accepted in {:?}",
                    accepted.get(id)
                );
                let withheld =
                    refused.get(id).filter(|by| !notes.released.contains(**by) && !notes.forgotten.contains(**by));
                ensure!(
                    withheld.is_none() || notes.released_rows.contains(id),
                    "row {id} left again in {key} without a release of {withheld:?}"
                );
            }
            accepted.extend(verdict.accepted.iter().map(|id| (*id, verdict.key.as_str())));
            refused.extend(verdict.refused.iter().map(|id| (*id, verdict.key.as_str())));
        }
        for (id, _) in &due {
            ensure!(accepted.contains_key(id), "{ANSWERED} lacks row {id}, refused in {:?}", refused.get(id));
        }
        println!(
            "{ANSWERED}: {} files ({} forgotten by a loss of commits), {} answers, {} rows accepted, {} of them after a refusal",
            notes.verdicts.len(),
            notes.forgotten.len(),
            answers.len(),
            accepted.len(),
            refused.len()
        );
        ensure!(notes.verdicts.len() > 2, "too few files were answered to judge");
        Ok(())
    }
}

impl Notes {
    fn check_standings(&self, jobs: &[Value]) -> anyhow::Result<()> {
        let answered = jobs.iter().filter(|job| job["standing"]["result"].is_string());
        let counts = ["result", "rows", "accepted_rows", "refused_rows", "is_disputed"];
        let mut recorded: Vec<_> = answered
            .map(|job| (text(&job["delivery_key"]), json!([job["status"], counts.map(|name| &job["standing"][name])])))
            .collect();
        let mut said = Vec::new();
        for Verdict { key, accepted, refused } in &self.verdicts {
            let result = if refused.is_empty() { "accepted" } else { "partly_accepted" };
            let counts = json!([result, accepted.len() + refused.len(), accepted.len(), refused.len(), false]);
            said.push((key.as_str(), json!(["Completed", counts])));
        }
        for standings in [&mut recorded, &mut said] {
            standings.retain(|(key, _)| !self.forgotten.contains(*key));
            standings.sort_by_key(|(key, _)| *key);
        }
        let difference = recorded.iter().zip(&said).find(|(ours, theirs)| ours != theirs);
        ensure!(recorded == said, "{} jobs have a standing for {} files; {difference:?}", recorded.len(), said.len());
        Ok(())
    }
}

async fn jobs(world: &World) -> anyhow::Result<Vec<Value>> {
    world.api.all_jobs(&format!("destination={ANSWERED}")).await
}

async fn fetched(world: &World) -> anyhow::Result<Vec<Value>> {
    world.api.all("answers", &format!("destination={ANSWERED}")).await
}
