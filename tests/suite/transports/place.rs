//! A place that files go to, seen from its own side, and a host that delivers to it.

use std::path::{Path, PathBuf};

use uuid::Uuid;
use waybill_rules::job::evidence::{Answer, Evidence, PublishForm, Receipt};
use waybill_rules::job::model::Job;
use waybill_rules::job::status::{EventKind, FailureReason, Status};
use waybill_tests::in_process_host::Task;
use waybill_tests::object_store::PREFIX;
use waybill_tests::proxy::{Fault, Moment};
use waybill_tests::sftp_server::Gate;
use waybill_tests::{InProcessHost, Moto, ObjectStore, Plan, Proxy, RealStore, wait};

use crate::delivery::LONG;
pub use crate::settling::{COMPLETED as DELIVERED, NOT_DELIVERED, UNKNOWN};

pub const OCCUPIED: (Status, Option<FailureReason>) = (Status::Failed, Some(FailureReason::FinalNameOccupied));

pub fn outcome(job: &Job) -> (Status, Option<FailureReason>) {
    (job.status, job.failure_reason)
}

/// A place. Names are relative to the part of it that a destination is.
pub trait Place {
    /// The lines of `destinations.toml` that name it.
    fn lines(&self) -> String;
    /// All names there, in order.
    fn names(&self) -> anyhow::Result<Vec<String>>;
    fn read(&self, name: &str) -> anyhow::Result<Option<Vec<u8>>>;
    /// As somebody else puts a file there.
    fn write(&self, name: &str, content: &[u8]) -> anyhow::Result<()>;
}

/// A kind of place of which each test has one of its own.
pub trait Fresh: Place + Sized {
    /// How a file gets its final name there.
    const FORM: PublishForm;

    async fn fresh() -> anyhow::Result<Self>;
    /// How the table of used final names identifies this place: its endpoint and directory.
    fn on_record(&self) -> anyhow::Result<(String, String)>;
}

/// A server that keeps its files in a directory of this machine.
pub struct FilesOnDisk {
    pub lines: String,
    pub directory: PathBuf,
}

impl Place for FilesOnDisk {
    fn lines(&self) -> String {
        self.lines.clone()
    }

    fn names(&self) -> anyhow::Result<Vec<String>> {
        names(&self.directory)
    }

    fn read(&self, name: &str) -> anyhow::Result<Option<Vec<u8>>> {
        read(&self.directory.join(name))
    }

    fn write(&self, name: &str, content: &[u8]) -> anyhow::Result<()> {
        Ok(std::fs::write(self.directory.join(name), content)?)
    }
}

pub fn names(directory: &Path) -> anyhow::Result<Vec<String>> {
    let mut names = std::fs::read_dir(directory)?
        .map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()))
        .collect::<anyhow::Result<Vec<_>>>()?;
    names.sort();
    Ok(names)
}

pub fn read(file: &Path) -> anyhow::Result<Option<Vec<u8>>> {
    match std::fs::read(file) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        read => Ok(Some(read?)),
    }
}

impl Place for ObjectStore {
    fn lines(&self) -> String {
        self.place()
    }

    fn names(&self) -> anyhow::Result<Vec<String>> {
        let below = format!("{PREFIX}/");
        Ok(self.keys().iter().map(|key| key.strip_prefix(&below).unwrap_or(key).to_owned()).collect())
    }

    fn read(&self, name: &str) -> anyhow::Result<Option<Vec<u8>>> {
        Ok(self.content(&format!("{PREFIX}/{name}")))
    }

    fn write(&self, name: &str, content: &[u8]) -> anyhow::Result<()> {
        self.put(&format!("{PREFIX}/{name}"), content);
        Ok(())
    }
}

impl Fresh for ObjectStore {
    const FORM: PublishForm = PublishForm::CreateWhole;

    async fn fresh() -> anyhow::Result<Self> {
        Self::start().await
    }

    fn on_record(&self) -> anyhow::Result<(String, String)> {
        Ok((format!("{}/deliveries", self.url()), format!("/{PREFIX}")))
    }
}

impl Place for Moto {
    fn lines(&self) -> String {
        self.place()
    }

    fn names(&self) -> anyhow::Result<Vec<String>> {
        Moto::names(self)
    }

    fn read(&self, name: &str) -> anyhow::Result<Option<Vec<u8>>> {
        Moto::read(self, name).map(Some)
    }

    fn write(&self, name: &str, content: &[u8]) -> anyhow::Result<()> {
        self.put(name, content)
    }
}

impl Place for RealStore {
    fn lines(&self) -> String {
        self.place()
    }

    fn names(&self) -> anyhow::Result<Vec<String>> {
        RealStore::names(self)
    }

    fn read(&self, name: &str) -> anyhow::Result<Option<Vec<u8>>> {
        RealStore::read(self, name).map(Some)
    }

    fn write(&self, name: &str, content: &[u8]) -> anyhow::Result<()> {
        self.put(name, content)
    }
}

/// A host that delivers to a place.
pub struct Before<P> {
    pub host: InProcessHost,
    pub place: P,
}

impl<P: Fresh> Before<P> {
    pub async fn new(plan: Plan) -> anyhow::Result<Self> {
        let place = P::fresh().await?;
        Ok(Self { host: InProcessHost::at(&place.lines(), plan).await?, place })
    }
}

impl<P> Before<P> {
    pub async fn evidence(&self, job: Uuid) -> anyhow::Result<Vec<Evidence>> {
        crate::delivery::evidence(&self.host.events(job).await?)
    }

    /// What was answered to the publish; none if it was never sent.
    pub async fn published(&self, job: Uuid) -> anyhow::Result<Option<(PublishForm, Answer)>> {
        Ok(self.evidence(job).await?.into_iter().find_map(|one| match one {
            Evidence::Publish { form, answer } => Some((form, answer)),
            _ => None,
        }))
    }

    pub async fn receipt(&self, job: Uuid) -> anyhow::Result<Receipt> {
        let receipt = self.evidence(job).await?.into_iter().rev().find_map(|one| match one {
            Evidence::Receipt(receipt) => Some(receipt),
            _ => None,
        });
        receipt.ok_or_else(|| anyhow::anyhow!("no receipt is on record"))
    }
}

/// An attempt that is blocked at the publish fence.
pub struct Held<P> {
    pub at: Before<P>,
    pub job: Uuid,
    pub gate: Gate,
    pub worker: Task,
    _dispatcher: Task,
    _line: Proxy,
}

impl<P: Fresh> Held<P> {
    pub async fn at_the_fence(moment: Moment) -> anyhow::Result<Self> {
        let plan = Plan { renew_every: LONG, watch_stop_every: LONG, ..Plan::default() };
        let at = Before::<P>::new(plan).await?;
        let line = Proxy::before(&at.host.database)?;
        let gate = Gate::default();
        let _held = line.at("intend_publish", Fault::hold(moment, gate.clone()));
        let (worker, dispatcher) = (at.host.worker_on(&line).await?, at.host.dispatcher().await?);
        let job = at.host.create().await?;
        gate.reached().await?;
        Ok(Self { at, job, gate, worker, _dispatcher: dispatcher, _line: line })
    }
}

/// Creates a job for the unreachable destination that `lines` describe. The job is requeued with a message, which this
/// returns, and the destination needs attention or is paused, as `wants_a_person` says.
pub async fn handed_back(lines: &str, wants_a_person: bool) -> anyhow::Result<String> {
    let host = InProcessHost::at(lines, Plan::default()).await?;
    let (_worker, _dispatcher) = (host.worker().await?, host.dispatcher().await?);
    let id = host.create().await?;
    let why = wait::until("the job to be handed back", async || {
        let events = host.events(id).await?;
        let released = events.into_iter().find(|event| event.kind == EventKind::ReleasedByWorker);
        Ok(released.map(|event| event.detail.unwrap_or_default().to_string()))
    })
    .await?;
    let attended: bool = wait::until("the destination to be marked", async || {
        let (attention, paused): (bool, bool) =
            sqlx::query_as("SELECT attention_since IS NOT NULL, pause_failures > 0 FROM destinations")
                .fetch_one(&host.admin)
                .await?;
        Ok((attention || paused).then_some(attention))
    })
    .await?;
    assert_eq!(attended, wants_a_person, "{why}");
    assert_eq!(host.job(id).await?.status, Status::Queued, "{why}");
    Ok(why)
}
