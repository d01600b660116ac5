//! Lost database replies: the connection between a worker and the database is cut at a chosen statement, before or after its
//! commit, while the worker delivers to a real SFTP server.

mod repeated;
mod reread;
mod unowned;
mod unread;

use std::time::Duration;

use sqlx::Row as _;
use uuid::Uuid;
use waybill_rules::job::status::{EventKind, Role, Status};
use waybill_store::take_over::{self, Resolution, Resolve, TakeOver};
use waybill_store::{self as store, Write};
use waybill_tests::in_process_host::Task;
use waybill_tests::sftp_server::Behaviour;
use waybill_tests::{InProcessHost, Operation, Plan, Proxy, SftpServer, wait};

use crate::delivery::{LONG, kinds};

/// A host that delivers to the in-process server. Its worker reaches the database through the proxy `line`. Renewals are far
/// apart, so that only the test changes a lease.
struct OnTheLine {
    server: SftpServer,
    host: InProcessHost,
    line: Proxy,
    worker: Task,
    _dispatcher: Task,
}

/// The events of a job that was delivered by its first attempt.
const DELIVERED: [EventKind; 4] =
    [EventKind::Claimed, EventKind::DeliveryAuthorized, EventKind::PublishIntended, EventKind::Finished];

impl OnTheLine {
    async fn new() -> anyhow::Result<Self> {
        Self::with(Plan::default(), Duration::from_secs(30)).await
    }

    /// Like `new`, with this plan and this timeout for the worker's statements.
    async fn with(plan: Plan, statement_timeout: Duration) -> anyhow::Result<Self> {
        let server = SftpServer::start(Behaviour::default()).await?;
        let plan = Plan { renew_every: LONG, watch_stop_every: LONG, ..plan };
        let host = InProcessHost::simulated(&server, plan).await?;
        let mut line = Proxy::before(&host.database)?;
        line.statement_timeout = statement_timeout;
        let (worker, dispatcher) = (host.worker_on(&line).await?, host.dispatcher().await?);
        Ok(Self { server, host, line, worker, _dispatcher: dispatcher })
    }

    /// Delivers one job, so that later jobs need no server check.
    async fn proven(self) -> anyhow::Result<Self> {
        self.host.until(self.host.create().await?, Status::Completed).await?;
        Ok(self)
    }

    /// The job was delivered by its first attempt, every step of it once.
    async fn assert_delivered_once(&self, job: Uuid) -> anyhow::Result<()> {
        let ended = self.host.until_ended(job).await?;
        assert_eq!((ended.status, ended.attempt_count), (Status::Completed, 1));
        assert_eq!(kinds(&self.host.events(job).await?), DELIVERED);
        assert_eq!(self.server.times_created(&InProcessHost::final_name(job)), 1, "published once");
        Ok(())
    }

    /// Makes the job's wake-ups ready now, even those that are leased or deferred. Use it only while no worker is handling them.
    async fn redeliver(&self, job: Uuid) -> anyhow::Result<()> {
        sqlx::query(
            "UPDATE wakeups SET ready_at = clock_timestamp(), taken_by = NULL, taken_token = NULL, taken_until = NULL
             WHERE job_id = $1",
        )
        .bind(job)
        .execute(&self.host.admin)
        .await?;
        Ok(())
    }

    async fn wakeups(&self, job: Uuid) -> anyhow::Result<i64> {
        let count = sqlx::query_scalar("SELECT count(*) FROM wakeups WHERE job_id = $1").bind(job);
        Ok(count.fetch_one(&self.host.admin).await?)
    }

    /// Waits until every message about the job was received and settled.
    async fn until_settled(&self, job: Uuid) -> anyhow::Result<()> {
        wait::until("the wake-up to be settled", async || Ok((self.wakeups(job).await? == 0).then_some(()))).await
    }

    /// Ends the worker, which waits for what it has under way, and puts a new one in its place.
    async fn worker_ended(self) -> anyhow::Result<Self> {
        assert!(self.worker.stop().await?, "the worker had something under way");
        let worker = self.host.worker_on(&self.line).await?;
        Ok(Self { worker, ..self })
    }

    /// Stops a worker that could not read the row again because the proxy refused connections, and lets connections through.
    async fn worker_ended_unread(self) -> anyhow::Result<Self> {
        assert!(self.worker.stop().await?, "the worker had something under way");
        self.line.take_connections_again();
        let worker = self.host.worker_on(&self.line).await?;
        Ok(Self { worker, ..self })
    }

    /// Everything that was asked of the partner's server that changes something under a name of this job's.
    fn writes_about(&self, job: Uuid) -> Vec<Operation> {
        let key = job.simple().to_string();
        let of_the_job = |path: &str| path.contains(&key);
        let operations = self.server.operations().into_iter().map(|done| done.operation);
        operations
            .filter(|operation| match operation {
                Operation::Open { path, mode } => mode.write && of_the_job(path),
                Operation::Rename { from, to } | Operation::PosixRename { from, to } | Operation::Link { from, to } => {
                    of_the_job(from) || of_the_job(to)
                }
                Operation::Remove { path } | Operation::MakeDirectory { path } | Operation::SetStat { path } => {
                    of_the_job(path)
                }
                Operation::Close { .. } | Operation::List { .. } | Operation::Stat { .. } | Operation::Fsync { .. } => {
                    false
                }
            })
            .collect()
    }

    /// The job's whole row, as text.
    async fn row(&self, job: Uuid) -> anyhow::Result<String> {
        let row = sqlx::query("SELECT row_to_json(job)::text AS row FROM export_jobs AS job WHERE id = $1").bind(job);
        Ok(row.fetch_one(&self.host.admin).await?.try_get("row")?)
    }

    async fn attempt(&self, job: Uuid) -> anyhow::Result<Uuid> {
        self.host.job(job).await?.attempt.ok_or_else(|| anyhow::anyhow!("no attempt owns the job"))
    }

    /// Recovery's part, after the lease ran out: a Running attempt goes back to the queue.
    async fn requeue(&self, job: Uuid) -> anyhow::Result<()> {
        let attempt = self.attempt(job).await?;
        self.host.expire_lease(job).await?;
        let recovery = self.host.database.store(Role::Recovery).await?;
        let expired = store::find_expired(&recovery, None, 1).await?;
        assert_eq!(expired.iter().map(|expired| expired.job).collect::<Vec<_>>(), [job], "recovery finds it");
        let taken = take_over::requeue(&recovery, taking(job, attempt), 5).await?;
        assert!(taken.is_written(), "{taken:?}");
        Ok(())
    }

    /// Takes over a Delivering attempt whose outcome is unknown.
    async fn resolve(&self, job: Uuid) -> anyhow::Result<()> {
        let attempt = self.attempt(job).await?;
        self.host.expire_lease(job).await?;
        let resolve = Resolve {
            take_over: taking(job, attempt),
            resolution: Resolution::OutcomeUnknown,
            proof: serde_json::json!({ "because": "no evidence" }),
            look_after: LONG,
            acknowledgment_within: None,
        };
        let recovery = self.host.database.store(Role::Recovery).await?;
        let taken = take_over::resolve(&recovery, resolve).await?;
        assert_eq!(taken, Write::Written(()));
        Ok(())
    }
}

fn taking(job: Uuid, attempt: Uuid) -> TakeOver {
    TakeOver { job, attempt, run: Uuid::new_v4().to_string() }
}
