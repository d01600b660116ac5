//! An installation in which one delivery at a time meets a fault at an exact point. One host serves the API and does the
//! upkeep. The worker is a process of its own, whose connections to the database and the server pass through the test.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::Context as _;
use rustix::process::Signal;
use serde_json::{Value, json};
use waybill_rules::api::MADE_UP_KEY;
use waybill_tests::api_host::listen;
use waybill_tests::https_api;
use waybill_tests::proxy::{self, Moment, Rewrite};
use waybill_tests::sftp_partner::{flushes_folder, like_openssh, login};
use waybill_tests::sftp_server::http::Request;
use waybill_tests::sftp_server::{Action, Event, Fault, Gate, When};
use waybill_tests::{FtpsServer, HttpsApi, Operation, Process, Proxy, Reach, SftpPartner, SftpServer, wait};

use super::api::{Api, decision, text};
use super::history::{self, History, Notes, PartnerLog, Publish, stem};

pub const PAST_THE_LEASE: Duration = Duration::from_secs(6);
/// Statements that a worker makes whether or not it has a job, and those of a login, which a job with a kept session lacks.
const ROUTINE: [&str; 14] = [
    "register_journal",
    "journal_requests",
    "note_copied_requests",
    "receive_wakeups",
    "renew",
    "watch_stop",
    "take_worker_request",
    "clock",
    "heartbeat",
    "compare_versions",
    "read_environment",
    "open_query_checks",
    "acquire_login_lock",
    "release_login_lock",
];

#[derive(Debug, Clone, PartialEq)]
pub enum Call {
    Database(String),
    Server(Action),
    /// A request with this method to an API.
    Api(String),
}

#[derive(Debug, Clone)]
pub struct Point {
    pub call: Call,
    pub nth: usize,
    /// The call has taken effect, and its answer is on the way.
    pub after: bool,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Blow {
    Kill,
    /// The worker is suspended. Its request or reply is delayed just as long, so it arrives after the takeover.
    Freeze,
    Cut,
}

#[derive(Debug, Clone, PartialEq)]
pub enum Outcome {
    Delivered,
    ProvenUndelivered,
    Unknown(Doubt),
}

/// What an unknown outcome leaves at the partner. In each case, the final name is free and no reply to the publish is recorded.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Doubt {
    TemporaryThere,
    TemporaryGone,
    NotAtTheApi,
}

pub struct Lane {
    pub worker: Process,
    pub upkeep: Process,
    pub api: Api,
    notes: Notes,
    proxy: Arc<Proxy>,
    _ftps: Option<FtpsServer>,
    /// If it is set, the files go there and not to the SFTP server.
    https: Option<HttpsApi>,
    pub acme: SftpPartner,
}

impl Lane {
    pub async fn start(contract: &str, rewrite: Option<Rewrite>) -> anyhow::Result<Self> {
        let mut acme = SftpPartner::new(&[]).await?;
        if contract == history::KEEPS {
            acme.server = SftpServer::start(like_openssh()).await?;
        }
        acme.short_leases();
        history::prepare(&acme);
        let ftps = if contract == history::FTPS { Some(FtpsServer::before(&acme.server).await?) } else { None };
        let https = if [history::HTTPS, history::HTTPS_BY_ID, history::HTTPS_IN_CHUNKS].contains(&contract) {
            Some(HttpsApi::start(&acme).await?)
        } else {
            None
        };
        let login = match (&ftps, &https) {
            (Some(server), _) => format!("{} --pinned-certificate {}", server.login(), server.pin),
            (None, Some(server)) => server.address(),
            (None, None) => login(&Reach::in_process(&acme.server, &acme.path(""))?),
        };
        history::add_partner(&acme, "acme", &format!("{login} {contract}"));
        if ftps.is_some() {
            acme.edit("partners/acme/partner.toml", "[contract]", "[contract]\nrename_one_step = true");
        }
        if contract == history::HTTPS_IN_CHUNKS {
            HttpsApi::set_routes(&acme, "acme", https_api::TUS_ROUTES)?;
        }
        if https.is_some() {
            acme.edit("partners/acme/partner.toml", "[api.commit]", "[api.commit]\nheaders.X-Attempt = '{attempt}'");
        }
        if contract == history::HTTPS_BY_ID {
            let stages = "[api.stage.create]\nrequest = 'POST /uploads'\nbody = ''\nkeep.id = 'id'\n\
                          [api.stage.upload]\nrequest = 'PUT /uploads/{id}'\n[api.commit]\nbody = ''";
            for (old, new) in
                [("[api.commit]", stages), ("/imports", "/uploads/{id}/commit"), ("/uploads/{key}", "/uploads/{id}")]
            {
                acme.edit("partners/acme/partner.toml", old, new);
            }
        }
        if contract == history::COLLECTS {
            acme.collects(".csv");
        }
        let api = Api::new(vec![listen(&acme, "upkeep.toml", "corrections = true")?])?;
        let proxy = Arc::new(Proxy::start(acme.database.address(), rewrite)?);
        let (worker, upkeep) = tokio::try_join!(worker(&acme, &proxy), upkeep(&acme))?;
        acme.ok(
            "waybill partner check acme; waybill job retry --destination acme --automatically 3 --reason 'hosts die'",
        );
        Ok(Self { worker, upkeep, api, notes: Notes::default(), proxy, _ftps: ftps, https, acme })
    }

    /// Both sides of every call that an undisturbed delivery makes, from its claim to its last write. A request
    /// that finds nothing has only one.
    pub async fn points(&mut self) -> anyhow::Result<Vec<Point>> {
        let calls = Arc::new(Mutex::new(Vec::new()));
        let (seen, proxy, mut is_a_point) = (Arc::clone(&calls), Arc::clone(&self.proxy), requests_in_order());
        self.acme.server.hook(move |event| {
            if is_a_point(event) && event.when != When::Between {
                seen.lock().unwrap().push((
                    proxy.executed().len(),
                    Call::Server(event.action),
                    event.when == When::After,
                ));
            }
            None
        });
        if let Some(https) = &self.https {
            let (seen, proxy) = (Arc::clone(&calls), Arc::clone(&self.proxy));
            https.hook(move |when, request| {
                let call = (proxy.executed().len(), Call::Api(request.method.clone()), when == When::After);
                seen.lock().unwrap().extend(is_about_a_delivery(request).then_some(call));
                None
            });
        }
        let key = self.create().await?;
        assert_eq!(self.rest(&key).await?, Outcome::Delivered);
        self.acme.server.clear_hooks();
        self.https.iter().for_each(HttpsApi::clear_hooks);
        let mut calls = calls.lock().unwrap().clone();
        let statements = self.proxy.executed().into_iter().enumerate().skip_while(|(_, name)| name != "claim");
        // Statements in capitals, and the check of the host's witness, belong to opening a connection.
        let own = statements.filter(|(_, name)| {
            !ROUTINE.contains(&name.as_str()) && name.starts_with(char::is_lowercase) && name != "present_witness"
        });
        calls.extend(
            own.flat_map(|(place, name)| [false, true].map(|after| (place, Call::Database(name.clone()), after))),
        );
        calls.sort_by_key(|(place, ..)| *place);
        let sides = calls.iter().enumerate().map(|(at, (_, call, after))| {
            let nth = calls[..=at].iter().filter(|(_, other, after)| other == call && !after).count();
            Point { call: call.clone(), nth, after: *after }
        });
        Ok(sides.collect())
    }

    /// Gives the new job's key.
    pub async fn create(&mut self) -> anyhow::Result<String> {
        let key = format!("k{}", self.notes.accepted.len());
        self.notes.accepted.push(text(&self.api.create("acme", &key).await?["job"]).to_owned());
        Ok(key)
    }

    /// Creates a job, and returns once the fault has hit it. The gate blocks the request that a frozen worker has under way.
    pub async fn strike(&mut self, point: &Point, blow: Blow) -> anyhow::Result<(String, Gate)> {
        let (gate, pid) = (Gate::default(), self.worker.pid());
        let signal = move || match blow {
            Blow::Kill => rustix::process::kill_process(pid, Signal::KILL).unwrap(),
            Blow::Freeze => rustix::process::kill_process(pid, Signal::STOP).unwrap(),
            Blow::Cut => {}
        };
        let (struck, was_struck) = tokio::sync::oneshot::channel();
        let held = gate.clone();
        match point.call.clone() {
            Call::Database(name) => {
                let moment = if point.after { Moment::After } else { Moment::Before };
                let fault = if blow == Blow::Freeze {
                    proxy::Fault::hold(moment, gate.clone())
                } else {
                    proxy::Fault::cut(moment).held_by(&gate)
                };
                self.proxy.at_nth(&name, point.nth, fault);
                tokio::spawn(async move {
                    held.reached().await.unwrap();
                    signal();
                    struck.send(()).unwrap();
                });
            }
            Call::Server(action) => {
                let (when, nth, mut count, mut struck) =
                    (if point.after { When::After } else { When::Before }, point.nth, 0, Some(struck));
                let mut is_a_point = requests_in_order();
                self.acme.server.hook(move |event| {
                    let is_it = is_a_point(event) && event.action == action;
                    count += usize::from(is_it && event.when == When::Before);
                    let struck = struck.take_if(|_| is_it && event.when == when && count == nth)?;
                    signal();
                    struck.send(()).unwrap();
                    Some(if blow == Blow::Freeze { Fault::Wait(held.clone()) } else { Fault::Cut })
                });
            }
            Call::Api(method) => {
                let (when, nth, mut count, mut struck) =
                    (if point.after { When::After } else { When::Before }, point.nth, 0, Some(struck));
                self.https.as_ref().context("this lane has no API")?.hook(move |now, request| {
                    let is_it = request.method == method && is_about_a_delivery(request);
                    count += usize::from(is_it && now == When::Before);
                    let struck = struck.take_if(|_| is_it && now == when && count == nth)?;
                    signal();
                    struck.send(()).unwrap();
                    Some(if blow == Blow::Freeze {
                        https_api::Fault::Wait(held.clone())
                    } else {
                        https_api::Fault::Cut
                    })
                });
            }
        }
        let key = self.create().await?;
        tokio::time::timeout(wait::BOUND, was_struck).await.context("the point was not reached")??;
        Ok((key, gate))
    }

    /// What becomes of a delivery that meets this fault, while no person acts.
    pub async fn suffer(&mut self, point: &Point, blow: Blow) -> anyhow::Result<(String, Outcome)> {
        let (key, gate) = self.strike(point, blow).await?;
        if blow == Blow::Freeze {
            let other = worker(&self.acme, &self.proxy).await?;
            tokio::join!(self.rest(&key), tokio::time::sleep(PAST_THE_LEASE)).0?;
            self.thaw(&gate).await;
            // A graceful stop waits for whatever it still does.
            std::mem::replace(&mut self.worker, other).stop();
        }
        gate.open();
        if blow == Blow::Kill {
            self.restart_worker().await?;
        }
        self.rest(&key).await.map(|outcome| (key, outcome))
    }

    pub async fn thaw(&self, gate: &Gate) {
        gate.open();
        tokio::time::sleep(Duration::from_millis(500)).await;
        self.worker.signal(Signal::CONT);
        tokio::time::sleep(Duration::from_secs(1)).await;
    }

    pub async fn restart_worker(&mut self) -> anyhow::Result<()> {
        worker(&self.acme, &self.proxy).await.map(|worker| self.worker = worker)
    }

    async fn latest(&self, key: &str) -> anyhow::Result<Value> {
        Ok(self.api.jobs(&format!("delivery_key={key}")).await?.remove(0))
    }

    /// Waits until the hosts can do no more about a key. An outcome stays unknown if four checks do not settle it.
    pub async fn rest(&self, key: &str) -> anyhow::Result<Outcome> {
        let (mut story, mut first_look) = (Value::Null, None);
        let rested = wait::until_within(2 * wait::BOUND, key, async || {
            tokio::time::sleep(Duration::from_millis(500)).await;
            let job = self.latest(key).await?;
            story = self.api.explain(&job).await?;
            let looks = story["looks"]["so_far"].as_u64().unwrap_or(0);
            let fenced = format!("export_jobs WHERE id = '{}' AND publish_intended_at IS NOT NULL", text(&job["job"]));
            Ok(match text(&story["state"]) {
                "Completed" => Some(Outcome::Delivered),
                "Failed/NotDelivered" if self.acme.count(&fenced) > 0 => Some(Outcome::ProvenUndelivered),
                "OutcomeUnknown" if looks >= *first_look.get_or_insert(looks) + 4 => {
                    Some(Outcome::Unknown(self.doubt(&job)?))
                }
                _ => None,
            })
        });
        rested.await.with_context(|| story.to_string())
    }

    /// Classifies an unknown outcome. Fails if the recorded evidence or the partner's folder would have shown the outcome.
    fn doubt(&self, job: &Value) -> anyhow::Result<Doubt> {
        let (names, id) = (self.acme.server.names_in("/"), text(&job["job"]));
        let answered = format!(
            "export_attempt_events WHERE job_id = '{id}' AND detail ->> 'evidence' = 'publish' AND detail::text LIKE '%acknowledged%'"
        );
        let is_there = names.iter().any(|name| stem(name) == text(&job["delivery_key"]));
        anyhow::ensure!(!is_there && self.acme.count(&answered) == 0, "it could have been known");
        if self.https.is_some() {
            anyhow::ensure!(self.arrivals(text(&job["delivery_key"])) == 0, "the status route could have told");
            return Ok(Doubt::NotAtTheApi);
        }
        Ok(if names.iter().any(|name| name.contains(".part")) { Doubt::TemporaryThere } else { Doubt::TemporaryGone })
    }

    /// Does what is left to a person, until the file is there and the lane is free.
    pub async fn finish(&mut self, key: &str, outcome: &Outcome) -> anyhow::Result<()> {
        let (job, has_it) = (text(&self.latest(key).await?["job"]).to_owned(), self.arrivals(key) > 0);
        if let Outcome::Unknown(_) = outcome {
            self.api.insist(&format!("POST jobs/{job}/reconciliations"), &decision("outcome", has_it)).await?;
        }
        if !has_it {
            self.api
                .insist(
                    &format!("POST jobs/{job}/replacements"),
                    &json!({ "reason": "owed", "cannot_upload": "it ended" }),
                )
                .await?;
        }
        assert_eq!((self.rest(key).await?, self.arrivals(key)), (Outcome::Delivered, 1));
        self.api.resume("acme").await;
        // The check that cleans up comes a minute after a person's decision.
        wait::until_within(2 * wait::BOUND, "the last look", async || {
            tokio::time::sleep(Duration::from_millis(200)).await;
            Ok((self.acme.count("looks WHERE ended_at IS NULL") == 0).then_some(()))
        })
        .await?;
        let left: Vec<_> = self.acme.server.names_in("/").into_iter().filter(|name| name.contains(".part")).collect();
        anyhow::ensure!(left.is_empty(), "{left:?} stays at the partner: {}", self.acme.explain(&job).said);
        Ok(())
    }

    /// How often the partner got the file of this key, by their own log.
    fn arrivals(&self, key: &str) -> usize {
        self.https.as_ref().map_or_else(|| self.acme.publishes(key), |https| https.imports(key).len())
    }

    pub async fn history(&self) -> anyhow::Result<History> {
        let mut partner = PartnerLog::default();
        for logged in self.https.iter().flat_map(HttpsApi::log) {
            let Some((key, attempt)) = https_api::key_of(&logged.request).zip(logged.request.header("X-Attempt"))
            else {
                continue;
            };
            partner.uploads.insert(attempt.to_owned());
            if let Some(file) = &logged.imported {
                partner.contents.entry(key.to_owned()).or_default().push(history::sha256(file));
            }
            let took_effect = logged.imported.is_some();
            partner.publishes.push(Publish { attempt: attempt.to_owned(), name: format!("{key}.csv"), took_effect });
        }
        for logged in self.acme.server.log() {
            match logged.operation {
                Operation::Open { path, mode } if mode.create => drop(partner.uploads.insert(stem(&path).to_owned())),
                Operation::Link { from, to } | Operation::Rename { from, to } | Operation::PosixRename { from, to }
                    if to.contains(".csv") =>
                {
                    for file in self.acme.server.appearances(&to) {
                        partner.contents.entry(stem(&to).to_owned()).or_default().push(file.sha256.to_string());
                    }
                    partner.publishes.push(Publish {
                        attempt: stem(&from).to_owned(),
                        name: to,
                        took_effect: logged.took_effect,
                    });
                }
                _ => {}
            }
        }
        History::gather(&self.acme, &self.api, partner, self.notes.clone()).await
    }
}

/// Selects the requests about a delivery's files. It leaves out the last check of a removed temporary name, which is sent
/// together with that of the final name, and may arrive before or after it.
fn requests_in_order() -> impl FnMut(&Event<'_>) -> bool {
    let mut removed = None;
    move |event| {
        if (event.when, event.action) == (When::After, Action::Remove) {
            removed = Some(event.path.to_owned());
        }
        let is_unordered = event.action == Action::Stat && removed.as_deref() == Some(event.path);
        (event.path.contains(".csv") || event.path.contains(".part") || flushes_folder(event)) && !is_unordered
    }
}

/// False for the request with which a session begins.
fn is_about_a_delivery(request: &Request) -> bool {
    !request.target.contains(MADE_UP_KEY)
}

async fn worker(acme: &SftpPartner, proxy: &Proxy) -> anyhow::Result<Process> {
    let url = proxy.address().url("any", acme.database.name());
    let worker = acme.start(&format!("WAYBILL_DATABASE_URL={url} exec waybill serve --roles worker"))?;
    worker.logs("the bundle is served").await.map(|()| worker)
}

pub async fn upkeep(acme: &SftpPartner) -> anyhow::Result<Process> {
    let host = acme.start("exec waybill serve --roles api,upkeep --config upkeep.toml")?;
    host.logs("the bundle is served").await.map(|()| host)
}
