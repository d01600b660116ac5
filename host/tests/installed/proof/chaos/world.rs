//! What clients, faults and the operator share.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;

use serde_json::{Value, json};
use tokio::sync::{Mutex, RwLock};
use waybill_tests::SftpPartner;
use waybill_tests::api_host::listen;
use waybill_tests::nats::NatsServer;

use super::answers::Answers;
use super::faults::Machines;
use super::partner::Partner;
use super::pieces::Pieces;
use super::rows::Rows;
use super::schedule::{self, Schedule};
use super::sets::Sets;
use crate::proof::api::{Answer, Api, decision, text};
use crate::proof::history::{self, COLLECTS, KEEPS, Notes, PURGED, UPLOADED, now, rfc_3339};

pub const DESTINATIONS: [&str; 4] = ["keeps", "collects", "ordered", schedule::DESTINATION];

pub struct World {
    pub api: Api,
    pub partner: Partner,
    pub schedule: Schedule,
    pub sets: Sets,
    pub rows: Rows,
    pub pieces: Pieces,
    pub answers: Answers,
    pub notes: RefCell<Notes>,
    /// Each begins with its destination.
    pub keys: RefCell<Vec<String>>,
    /// The keys of all cancellations that were asked for.
    pub cancellations: RefCell<Vec<String>>,
    /// Temporary files of attempts that may have been lost in a restore.
    pub orphans: RefCell<BTreeSet<String>>,
    /// Clients read it while they act; the operator writes it to stop them.
    pub clients: RwLock<()>,
    creating: Mutex<()>,
    pub is_over: Cell<bool>,
    pub acme: SftpPartner,
}

impl World {
    pub async fn start(with_nats: bool) -> anyhow::Result<(Self, Machines)> {
        let (acme, postgres) = SftpPartner::with_postgres(&[]).await?;
        history::prepare(&acme);
        acme.frequent_checks();
        let partner = Partner::start(&acme).await?;
        for (name, contract) in DESTINATIONS.into_iter().zip([KEEPS, COLLECTS, KEEPS]) {
            history::add_partner(&acme, name, &format!("{} {contract}", partner.login));
        }
        let login = format!("{} {KEEPS}", partner.login);
        history::add_partner_with_query(&acme, schedule::DESTINATION, &login, schedule::QUERY);
        Sets::add_partner(&acme, &partner.login);
        let rows = Rows::add_partners(&acme, &partner.login).await?;
        Pieces::add_partner(&acme, &partner.login);
        let answers = Answers::add_partner(&acme, &partner.login)?;
        for name in &DESTINATIONS[..2] {
            acme.edit(&format!("partners/{name}/destinations.toml"), "scope = [", "keep_files = '2s'\nscope = [");
        }
        let schedule = Schedule::of(&acme)?;
        acme.edit("partners/ordered/destinations.toml", "scope = [", "serial = { first = 1 }\nscope = [");
        acme.edit("partners/ordered/partner.toml", "name = \"{key}", "name = \"{key}.{serial}");
        acme.edit("waybill.toml", "lease_seconds = 60", "concurrency = 4, session_idle_seconds = 3, lease_seconds = 4");
        acme.edit("waybill.toml", "dispatcher = {", "dispatcher = { lease_seconds = 6,");
        acme.edit("waybill.toml", "reconciler = {", "reconciler = { lease_seconds = 10,");
        acme.edit("waybill.toml", "longest_wait_seconds = 1", "longest_wait_seconds = 4");
        let retention =
            format!("retention = {{ history = '5s', idempotency_keys = '2min', export_directory = '{PURGED}' }}");
        acme.edit("waybill.toml", "sweeper =", &format!("{retention}\nsweeper ="));
        let nats = if with_nats { Some(NatsServer::start().await?) } else { None };
        nats.as_ref().inspect(|nats| acme.use_nats(nats));
        let hosts = (0..3).map(|host| listen(&acme, &format!("host{host}.toml"), "corrections = true"));
        let api = Api::new(hosts.collect::<anyhow::Result<_>>()?)?;
        let machines = Machines::start(&acme, postgres, nats).await?;
        let sets = Sets::new(&acme, &api)?;
        let (notes, keys, cancellations, orphans, clients, creating, is_over) = Default::default();
        let world = Self {
            api,
            partner,
            schedule,
            sets,
            rows,
            pieces: Pieces::default(),
            answers,
            notes,
            keys,
            cancellations,
            orphans,
            clients,
            creating,
            is_over,
            acme,
        };
        world.set_automatic_retries().await.map(|()| (world, machines))
    }

    pub async fn set_automatic_retries(&self) -> anyhow::Result<()> {
        for name in DESTINATIONS {
            let order = json!({ "times": 3, "reason": "hosts die" });
            self.api.insist(&format!("PUT destinations/{name}/standing-order"), &order).await?;
        }
        Ok(())
    }

    /// Creates jobs one at a time, so that keys sort in the order of their creation. Some send a finished file, some have a
    /// deadline, and some must not be sent after it.
    pub async fn burst(&self, jobs: usize) -> anyhow::Result<()> {
        let _turn = self.creating.lock().await;
        for _ in 0..jobs {
            let number = self.keys.borrow().len();
            let destination = DESTINATIONS[if number.is_multiple_of(7) { 2 } else { number % 2 }];
            let key = format!("{destination}-{number:06}{}", if number % 11 == 5 { UPLOADED } else { "" });
            let soon = ["deadline", "not_after"].map(|name| (name, rfc_3339(now() + 3)));
            let times = match number % 9 {
                4 => &soon[..1],
                8 => &soon[..],
                _ => &[],
            };
            let created = self.api.create_with(destination, &key, times).await?;
            self.notes.borrow_mut().accepted.push(text(&created["job"]).to_owned());
            self.keys.borrow_mut().push(key);
        }
        Ok(())
    }

    pub async fn replace(&self, host: usize, job: &Value) -> Answer {
        let terms = json!({ "reason": "owed", "cannot_upload": "it ended", "file_removed": true });
        let answer = self.api.once(host, &format!("POST jobs/{}/replacements", text(&job["job"])), &terms, None).await;
        if !matches!(answer, Answer::Refused(_)) {
            self.notes.borrow_mut().replaced.push(text(&job["delivery_key"]).to_owned());
        }
        answer
    }

    /// Notes that from now on this key must not be retried automatically.
    pub fn called_off(&self, key: &str) {
        self.notes.borrow_mut().called_off.push((key.to_owned(), history::exactly_now()));
    }

    /// Corrects the job's outcome if `etag` is given, and otherwise settles it.
    pub async fn decide(
        &self,
        host: usize,
        job: &Value,
        delivered: bool,
        etag: Option<&str>,
    ) -> anyhow::Result<Answer> {
        let (id, key) = (text(&job["job"]), text(&job["delivery_key"]));
        let (route, field) = if etag.is_some() { ("corrections", "to") } else { ("reconciliations", "outcome") };
        let is_wrong = delivered != self.partner.has(key)?;
        let answer = self.api.once(host, &format!("POST jobs/{id}/{route}"), &decision(field, delivered), etag).await;
        if !matches!(answer, Answer::Refused(_)) {
            let mut notes = self.notes.borrow_mut();
            notes.decided.insert(id.to_owned());
            notes.misjudged.extend(is_wrong.then(|| key.to_owned()));
        }
        Ok(answer)
    }
}
