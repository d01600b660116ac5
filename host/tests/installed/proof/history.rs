//! What happened in a run, from three sides: the partner's server, the clients' own notes, and what Waybill says at the end.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use serde_json::Value;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use waybill_tests::Installation;

use super::api::{Api, text};

/// The time that a scheduled file covers, in seconds of Unix time.
pub type Period = Range<i64>;

/// A link, rename or commit that the partner's server was asked for.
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
    /// Key and period of each scheduled file, read from the file.
    pub periods: Vec<(String, Period)>,
    /// When the last byte of each key's file was written, in seconds of Unix time.
    pub written: BTreeMap<String, i64>,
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
    /// Keys that a person asked to cancel, or of which Waybill said that no delivery is planned, with the time of that response.
    pub called_off: Vec<(String, OffsetDateTime)>,
    /// The time during which a schedule was meant to run.
    pub scheduled: Period,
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
    pub period: Option<Period>,
    pub deadline: Option<i64>,
}

#[derive(Debug, Clone, Default)]
pub struct History {
    pub partner: PartnerLog,
    pub notes: Notes,
    pub jobs: Vec<Job>,
    /// Attempts that passed cutoff 2 after their lease had expired.
    pub unleased: Vec<String>,
    /// The periods of which a schedule says that they have no job.
    pub open_periods: Vec<Period>,
    /// Keys for which a missed deadline was announced.
    pub announced_late: BTreeSet<String>,
    /// Jobs that were cleared to publish after their `not_after`, although no person had created them as replacements.
    pub cleared_too_late: Vec<String>,
    /// Key and time of creation of each automatic retry.
    pub ordered: Vec<(String, OffsetDateTime)>,
}

/// No partner sees a lease, and a renewal overwrites it. So a trigger of the tests' own takes note; it changes nothing.
const OBSERVER: &str = "
CREATE SCHEMA observer CREATE TABLE unleased (attempt uuid);
CREATE FUNCTION observer.note() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER
    AS 'BEGIN INSERT INTO observer.unleased VALUES (NEW.attempt_id); RETURN NULL; END';
CREATE TRIGGER observe AFTER UPDATE OF delivery_authorized_at ON export_jobs FOR EACH ROW
    WHEN (NEW.delivery_authorized_at > OLD.lease_expires_at + '0.5 s') EXECUTE FUNCTION observer.note()";

/// The end of the key of a job that sends a finished file.
pub const UPLOADED: &str = "-uploaded";
/// The destination that gets sets of files, and the beginning of their keys.
pub const SETS: &str = "sets";
/// The destinations that get each row once and each change of a row, and the beginnings of their keys.
pub const ONCE: &str = "once";
pub const CHANGES: &str = "changes";
/// The destination whose partner answers each file, and the beginning of its keys.
pub const ANSWERED: &str = "answered";
/// The destination that gets a piece for each order, and the beginning of its keys.
pub const ORDERS: &str = "orders";
/// These destinations have their own clients and checks.
pub const APART: [&str; 5] = [SETS, ONCE, CHANGES, ANSWERED, ORDERS];
/// Where `waybill purge` writes what it removes.
pub const PURGED: &str = "purged";

pub const KEEPS: &str = "--publishes-whole yes --one-name-space yes --may-remove-temporaries yes --keeps 1d";
/// A partner that keeps files, and is reached by FTPS.
pub const FTPS: &str =
    "--publishes-whole yes --one-name-space yes --may-remove-temporaries yes --keeps 1d --sole-writer mail";
/// A partner with an API that has a status route.
pub const HTTPS: &str = "--token-file api.secret --status-route '/imports/{key}'";
/// The lane then adds the stages, and asks by the upload's id.
pub const HTTPS_BY_ID: &str = "--token-file api.secret --status-route '/uploads/{key}'";
/// The lane then replaces the routes with those of tus.
pub const HTTPS_IN_CHUNKS: &str = "--token-file api.secret";
pub const COLLECTS: &str = "--publishes-whole yes --one-name-space yes --may-remove-temporaries yes --collects yes";

/// Makes an installation ready for partners of the kind that the checker can read.
pub fn prepare(installation: &Installation) {
    installation.ok(&format!("rm -r partners/acme; psql $DB -c \"{OBSERVER}\""));
}

pub fn add_partner(installation: &Installation, name: &str, options: &str) {
    add_partner_with_query(installation, name, &format!("{options} --finished-files"), "SELECT :tag AS tag");
}

pub fn add_partner_with_query(installation: &Installation, name: &str, options: &str, query: &str) {
    installation.ok(&format!(
        "waybill partner add {name} {options} --from-env DB --all-rows --sql '{query}' \
         --file-name '{{key}}.csv' --temporary-name '{{attempt}}.part' --no-check"
    ));
}

pub fn stem(path: &str) -> &str {
    path.rsplit('/').next().unwrap().split('.').next().unwrap()
}

pub fn sha256(bytes: impl AsRef<[u8]>) -> String {
    waybill_rules::job::facts::Sha256(<sha2::Sha256 as sha2::Digest>::digest(bytes).into()).to_string()
}

/// The file that is uploaded under this key, if it is the key of an upload. It is too large to be kept in memory.
pub fn upload(key: &str) -> Option<String> {
    key.ends_with(UPLOADED).then(|| key.repeat(8000))
}

#[expect(clippy::disallowed_methods, reason = "the test, the database and the partner share this machine's clock")]
pub fn exactly_now() -> OffsetDateTime {
    OffsetDateTime::now_utc()
}

pub fn now() -> i64 {
    exactly_now().unix_timestamp()
}

pub fn seconds(rfc_3339: &str) -> i64 {
    OffsetDateTime::parse(rfc_3339, &Rfc3339).unwrap().unix_timestamp()
}

pub fn rfc_3339(seconds: i64) -> String {
    OffsetDateTime::from_unix_timestamp(seconds).unwrap().format(&Rfc3339).unwrap()
}

impl PartnerLog {
    pub fn arrivals(&self) -> impl Iterator<Item = &Publish> {
        self.publishes.iter().filter(|publish| publish.took_effect)
    }
}

impl History {
    /// Collects the history. Call it once no job changes any more.
    pub async fn gather(
        installation: &Installation,
        api: &Api,
        partner: PartnerLog,
        mut notes: Notes,
    ) -> anyhow::Result<Self> {
        let ask = |query: &str| -> Vec<String> {
            installation.ok(&format!("psql $DB -Atc \"{query}\"")).stdout.lines().map(str::to_owned).collect()
        };
        let mut attempts = BTreeMap::<String, Vec<String>>::new();
        for line in ask("SELECT job_id, attempt_id FROM export_attempt_events WHERE kind = 'Claimed'") {
            let (job, attempt) = line.split_once('|').unwrap();
            attempts.entry(job.to_owned()).or_default().push(attempt.to_owned());
        }
        let mut purged_scopes = BTreeMap::new();
        for removed in purged(installation)? {
            let id = text(&removed["job"]["id"]).to_owned();
            let claims = removed["events"].as_array().unwrap().iter().filter(|event| event["kind"] == "Claimed");
            attempts.entry(id.clone()).or_default().extend(claims.map(|claim| text(&claim["attempt_id"]).to_owned()));
            purged_scopes.insert(id, removed["job"]["scope"].clone());
        }
        let mut jobs = Vec::new();
        for (place, listed) in api.jobs("").await?.iter().enumerate() {
            let mut job = Job::of(listed, purged_scopes.get(text(&listed["job"])).unwrap_or(&listed["scope"]));
            job.attempts = attempts.remove(&job.id).unwrap_or_default();
            if job.state != "Completed" || !listed["replaces"].is_null() || place % 20 == 0 {
                let (story, has_it) = (api.explain(listed).await?, partner.contents.contains_key(&job.key));
                (job.stands, job.next_steps) =
                    (text(&story["stands"]).to_owned(), story["next"].as_array().unwrap().len());
                let words = text(&story["to_the_partner"]).to_owned();
                notes.told.push(Told { key: job.key.clone(), words, had_it_before: has_it, had_it_after: has_it });
            }
            jobs.push(job);
        }
        let schedules = api.get("schedules").await?;
        let open = schedules.as_array().unwrap().iter().flat_map(|one| one["open_periods"].as_array().unwrap());
        let ordered = ask("SELECT delivery_key, to_json(created_at) #>> '{}' FROM export_jobs \
                           WHERE standing_order_id IS NOT NULL");
        let ordered = ordered.iter().map(|line| line.split_once('|').unwrap());
        Ok(Self {
            partner,
            notes,
            jobs,
            unleased: ask("TABLE observer.unleased"),
            open_periods: open.map(|period| seconds(text(&period["start"]))..seconds(text(&period["end"]))).collect(),
            announced_late: ask("SELECT detail ->> 'delivery_key' FROM events WHERE type = 'job.deadline_missed'")
                .into_iter()
                .collect(),
            cleared_too_late: ask("SELECT id FROM export_jobs JOIN deliveries USING (tenant_id, delivery_key) \
                 WHERE publish_intended_at > not_after + '0.5 s' AND (replaces_job_id IS NULL OR standing_order_id IS NOT NULL)"),
            ordered: ordered.map(|(key, at)| (key.to_owned(), OffsetDateTime::parse(at, &Rfc3339).unwrap())).collect(),
        })
    }
}

impl Job {
    fn of(listed: &Value, scope: &Value) -> Self {
        let [id, key, state] = ["job", "delivery_key", "state"].map(|field| text(&listed[field]).to_owned());
        let bounds = scope["period_start"].as_str().zip(scope["period_end"].as_str());
        let content = upload(&key).unwrap_or_else(|| match bounds {
            Some((start, end)) => format!("period_start,period_end\r\n{start},{end}\r\n"),
            None => format!("tag\r\n{}\r\n", text(&scope["tag"])),
        });
        let period = bounds.map(|(start, end)| seconds(start)..seconds(end));
        let deadline = listed["deadline"].as_str().map(seconds);
        Self { id, key, state, sha256: sha256(content), period, deadline, ..Self::default() }
    }
}

/// What the purges have removed: a value for each job.
fn purged(installation: &Installation) -> anyhow::Result<Vec<Value>> {
    let lines = installation.ok(&format!("shopt -s nullglob; cat /dev/null {PURGED}/*.jsonl")).stdout;
    Ok(lines.lines().map(serde_json::from_str).collect::<Result<_, _>>()?)
}
