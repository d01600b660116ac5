//! What happened in a run, from three sides: the partner's server, the clients' own notes, and what Waybill says at the end.

use std::collections::{BTreeMap, BTreeSet};

use super::api::{Api, text};
use crate::site::Site;

/// A link or rename that the partner's server was asked for.
#[derive(Debug, Clone)]
pub struct Publish {
    pub attempt: String,
    pub name: String,
    pub took_effect: bool,
}

/// A file is called `KEY.csv` or `KEY.SERIAL.csv`, and `ATTEMPT.part` before that.
#[derive(Debug, Clone, Default)]
pub struct PartnerLog {
    pub publishes: Vec<Publish>,
    /// The attempts that opened a file.
    pub uploads: BTreeSet<String>,
    /// The SHA-256 of everything that arrived, by key.
    pub contents: BTreeMap<String, Vec<String>>,
    /// Key and serial number, in the order of arrival. Such keys sort in the order of their creation.
    pub numbered: Vec<(String, u64)>,
}

/// What `explain` offered to tell the partner, and what their log had around that moment.
#[derive(Debug, Clone)]
pub struct Told {
    pub key: String,
    pub words: String,
    pub had_it_before: bool,
    pub had_it_after: bool,
}

#[derive(Debug, Clone, Default)]
pub struct Notes {
    /// Jobs whose creation was confirmed.
    pub accepted: Vec<String>,
    /// Jobs whose cancellation was confirmed.
    pub canceled: Vec<String>,
    /// A key for each replacement that a person asked for, and that was not refused.
    pub replaced: Vec<String>,
    /// Jobs whose outcome a person recorded.
    pub decided: BTreeSet<String>,
    /// Keys about which a person recorded what the partner's log did not show.
    pub misjudged: BTreeSet<String>,
    /// Keys whose cancellation a restore undid; they come late.
    pub revived: BTreeSet<String>,
    /// Serial numbers that a person declared used.
    pub spent: BTreeSet<u64>,
    pub told: Vec<Told>,
}

#[derive(Debug, Clone, Default)]
pub struct Job {
    pub id: String,
    pub key: String,
    pub state: String,
    /// Of the file that its scope asks for, computed here.
    pub sha256: String,
    pub attempts: Vec<String>,
    pub stands: String,
    pub next_steps: usize,
}

#[derive(Debug, Clone, Default)]
pub struct History {
    pub partner: PartnerLog,
    pub notes: Notes,
    pub jobs: Vec<Job>,
    /// Attempts that passed cutoff 2 after their lease had expired.
    pub unleased: Vec<String>,
}

/// No partner sees a lease, and a renewal overwrites it. So a trigger of the tests' own takes note; it changes nothing.
const OBSERVER: &str = "
CREATE SCHEMA observer CREATE TABLE unleased (attempt uuid);
CREATE FUNCTION observer.note() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER
    AS 'BEGIN INSERT INTO observer.unleased VALUES (NEW.attempt_id); RETURN NULL; END';
CREATE TRIGGER observe AFTER UPDATE OF delivery_authorized_at ON export_jobs FOR EACH ROW
    WHEN (NEW.delivery_authorized_at > OLD.lease_expires_at + '0.5 s') EXECUTE FUNCTION observer.note()";

pub const KEEPS: &str = "--publishes-whole yes --one-name-space yes --may-remove-temporaries yes --keeps 1d";
pub const COLLECTS: &str = "--publishes-whole yes --one-name-space yes --may-remove-temporaries yes --collects yes";

/// Makes an installation ready for partners of the kind that the checker can read.
pub fn prepare(site: &Site) {
    site.ok(&format!("rm -r partners/acme; psql $DB -c \"{OBSERVER}\""));
}

pub fn add_partner(site: &Site, name: &str, options: &str) {
    site.ok(&format!(
        "waybill partner add {name} {options} --from-env DB --all-rows --sql 'SELECT :tag AS tag' \
         --file-name '{{key}}.csv' --temporary-name '{{attempt}}.part' --no-check"
    ));
}

pub fn stem(path: &str) -> &str {
    path.rsplit('/').next().unwrap().split('.').next().unwrap()
}

pub fn sha256(bytes: impl AsRef<[u8]>) -> String {
    waybill_rules::job::facts::Sha256(<sha2::Sha256 as sha2::Digest>::digest(bytes).into()).to_string()
}

impl PartnerLog {
    pub fn arrivals(&self) -> impl Iterator<Item = &Publish> {
        self.publishes.iter().filter(|publish| publish.took_effect)
    }
}

impl History {
    /// Once nothing moves any more.
    pub async fn gather(site: &Site, api: &Api, partner: PartnerLog, mut notes: Notes) -> anyhow::Result<Self> {
        let ask = |query: &str| site.ok(&format!("psql $DB -Atc \"{query}\"")).stdout;
        let mut attempts = BTreeMap::<String, Vec<String>>::new();
        for line in ask("SELECT job_id, attempt_id FROM export_attempt_events WHERE kind = 'Claimed'").lines() {
            let (job, attempt) = line.split_once('|').unwrap();
            attempts.entry(job.to_owned()).or_default().push(attempt.to_owned());
        }
        let mut jobs = Vec::new();
        for (place, listed) in api.jobs("").await?.iter().enumerate() {
            let [id, key, state] = ["job", "delivery_key", "state"].map(|field| text(&listed[field]).to_owned());
            let sha256 = sha256(format!("tag\r\n{}\r\n", text(&listed["scope"]["tag"])));
            let mut job =
                Job { attempts: attempts.remove(&id).unwrap_or_default(), id, key, state, sha256, ..Job::default() };
            if job.state != "Completed" || !listed["replaces"].is_null() || place % 20 == 0 {
                let (story, has_it) = (api.explain(listed).await?, partner.contents.contains_key(&job.key));
                (job.stands, job.next_steps) =
                    (text(&story["stands"]).to_owned(), story["next"].as_array().unwrap().len());
                let words = text(&story["to_the_partner"]).to_owned();
                notes.told.push(Told { key: job.key.clone(), words, had_it_before: has_it, had_it_after: has_it });
            }
            jobs.push(job);
        }
        Ok(Self { partner, notes, jobs, unleased: ask("TABLE observer.unleased").lines().map(str::to_owned).collect() })
    }
}
