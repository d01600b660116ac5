//! [`SeededDatabase`]: a database in which a test brings jobs to any state. No worker and no server runs.

use std::process::{Child, Stdio};
use std::time::Duration;

use anyhow::{Context, bail};
use serde_json::json;
use sqlx::{AssertSqlSafe, ConnectOptions, Connection, PgConnection};
use uuid::Uuid;
use waybill_rules::ids::{AttemptId, JobId};
use waybill_rules::job::evidence::PublishForm;
use waybill_rules::job::facts::{FileFacts, Sha256};
use waybill_rules::job::model::{ClaimedJob, Digests};
use waybill_rules::job::status::{EventKind, Role, Status};
use waybill_store::take_over::{self, Resolution, Resolve, TakeOver};
use waybill_store::{
    self as store, Authorization, Cancellation, CancellationRequest, CheckedServer, Claim,
    ConnectOptions as StoreOptions, Creation, DeliveryOutcome, FileToAuthorize, Finish, FinishedCheck, NewJob, Pool,
    RecordedCancellation, Release, ServerFindings, Write,
};

use crate::{CommandOutput, Database, program, wait};

pub const LEASE: Duration = Duration::from_secs(60);
pub const MAX_ATTEMPTS: i32 = 3;

/// A migrated database with one tenant and one destination. Jobs move by the host's own statements, each under the
/// role that the host uses for it.
pub struct SeededDatabase {
    pub database: Database,
    pub api: Pool,
    pub worker: Pool,
    pub tenant: Uuid,
    pub destination: Uuid,
}

/// A job and the attempt that owns it.
#[derive(Debug, Clone, Copy)]
pub struct Attempt {
    pub job: Uuid,
    pub attempt: Uuid,
}

impl SeededDatabase {
    pub async fn new() -> anyhow::Result<Self> {
        Self::on(Database::fresh().await?).await
    }

    /// Like `new`, on a database whose time the test moves.
    pub async fn with_clock() -> anyhow::Result<Self> {
        Self::on(Database::with_clock().await?).await
    }

    pub async fn on(database: Database) -> anyhow::Result<Self> {
        let (api, worker) = (pool(&database, Role::Api).await?, pool(&database, Role::Worker).await?);
        let mut db = Self { database, api, worker, tenant: Uuid::new_v4(), destination: Uuid::nil() };
        db.destination = db.destination(db.tenant, json!({})).await?;
        Ok(db)
    }

    /// The host's own pool of a role.
    pub async fn pool(&self, role: Role) -> anyhow::Result<Pool> {
        pool(&self.database, role).await
    }

    /// A plain connection for a role, for transactions that a test keeps open or statements that it runs itself.
    pub async fn login(&self, role: Role) -> anyhow::Result<PgConnection> {
        Ok(self.database.options(role.login()).connect().await?)
    }

    /// Runs one statement as a role.
    pub async fn run(&self, role: Role, statement: &str) -> anyhow::Result<u64> {
        let mut connection = self.login(role).await?;
        let done = sqlx::query(AssertSqlSafe(statement)).execute(&mut connection).await;
        connection.close().await?;
        Ok(done?.rows_affected())
    }

    /// The SQLSTATE with which a role's statement is refused.
    pub async fn refused(&self, role: Role, statement: &str) -> anyhow::Result<String> {
        match self.run(role, statement).await {
            Ok(rows) => bail!("{} wrote {rows} rows with {statement}", role.login()),
            Err(error) => sqlstate(&error).with_context(|| format!("{statement}: {error:#}")),
        }
    }

    /// Reads one number as the reader.
    pub async fn count(&self, query: &str) -> anyhow::Result<i64> {
        let mut connection = self.login(Role::Reader).await?;
        let count = sqlx::query_scalar(AssertSqlSafe(query)).fetch_one(&mut connection).await?;
        connection.close().await?;
        Ok(count)
    }

    /// Another destination, as a worker's host writes it from its files.
    pub async fn destination(&self, tenant: Uuid, contract: serde_json::Value) -> anyhow::Result<Uuid> {
        let id = Uuid::new_v4();
        let mut connection = self.login(Role::Worker).await?;
        sqlx::query(
            "INSERT INTO destinations (id, tenant_id, name, partner, revision, manifest, contract, endpoint)
             VALUES ($1, $2, $3, 'partner', 1, '{}', $4, 'sftp.partner.test:22')",
        )
        .bind(id)
        .bind(tenant)
        .bind(id.to_string())
        .bind(contract)
        .execute(&mut connection)
        .await?;
        connection.close().await?;
        Ok(id)
    }

    pub fn new_job(&self) -> NewJob {
        let id = Uuid::now_v7();
        NewJob {
            id,
            tenant: self.tenant,
            destination: self.destination,
            scope: json!({ "region": "emea" }),
            not_before: None,
            priority: 0,
            delivery_key: format!("key-{id}"),
            created_by: "olga".to_owned(),
        }
    }

    pub async fn create(&self, job: &NewJob) -> anyhow::Result<Uuid> {
        match store::create(&self.api, job.clone(), store::CreationDetails::default()).await? {
            Creation::Created => Ok(job.id),
            refused => bail!("{refused:?}"),
        }
    }

    pub async fn queued(&self) -> anyhow::Result<Uuid> {
        self.create(&self.new_job()).await
    }

    /// The arguments with which a worker claims a job.
    pub fn claim(job: Uuid, version: i32) -> Claim {
        Claim { job, version, attempt: Uuid::new_v4(), worker: "worker-1".to_owned(), lease: LEASE, digests: digests() }
    }

    pub async fn claimed(&self, job: Uuid) -> anyhow::Result<ClaimedJob> {
        let version = self.found(job).await?.version;
        store::claim(&self.worker, Self::claim(job, version), None).await?.written().context("the claim was refused")
    }

    /// Claims a queued job.
    pub async fn attempt(&self, job: Uuid) -> anyhow::Result<Attempt> {
        Ok(Attempt { job, attempt: self.claimed(job).await?.attempt })
    }

    pub async fn running(&self) -> anyhow::Result<Attempt> {
        self.attempt(self.queued().await?).await
    }

    /// The file that the attempt asks to deliver. Its name is unique to the job.
    pub fn delivery(of: Attempt) -> FileToAuthorize {
        let name = format!("contacts-{}.csv", of.job);
        FileToAuthorize {
            job: of.job,
            attempt: of.attempt,
            expected: FileFacts { name: name.clone(), bytes: 1_234, sha256: Sha256([7; 32]) },
            endpoint: "sftp.partner.test:22".to_owned(),
            directory: "/upload".to_owned(),
            last_part: name,
            reused: false,
        }
    }

    pub async fn authorize(&self, of: Attempt) -> anyhow::Result<Authorization> {
        Ok(store::authorize_delivery(&self.worker, Self::delivery(of), None).await?)
    }

    pub async fn delivering(&self) -> anyhow::Result<Attempt> {
        let of = self.running().await?;
        match self.authorize(of).await? {
            Authorization::Authorized => Ok(of),
            refused => bail!("{refused:?}"),
        }
    }

    /// A delivering job that has passed the publish fence.
    pub async fn intended(&self) -> anyhow::Result<Attempt> {
        let of = self.delivering().await?;
        self.intend(of).await?.written().context("the fence was refused")?;
        Ok(of)
    }

    pub async fn intend(&self, of: Attempt) -> anyhow::Result<Write<()>> {
        Ok(store::intend_publish(&self.worker, JobId(of.job), AttemptId(of.attempt), PublishForm::Rename).await?)
    }

    /// The arguments with which a worker finishes a delivery.
    pub fn ending(of: Attempt, outcome: DeliveryOutcome) -> Finish {
        Finish {
            job: of.job,
            attempt: of.attempt,
            outcome,
            proof: json!({ "because": "The test says so." }),
            look_after: Duration::from_secs(10),
            acknowledgment_within: None,
        }
    }

    pub async fn finish(&self, of: Attempt, outcome: DeliveryOutcome) -> anyhow::Result<Write<()>> {
        Ok(store::finish_delivery(&self.worker, Self::ending(of, outcome), None).await?)
    }

    pub async fn ended(&self, outcome: DeliveryOutcome) -> anyhow::Result<Attempt> {
        let of = self.intended().await?;
        self.finish(of, outcome).await?.written().context("the terminal write was refused")?;
        Ok(of)
    }

    /// A delivery whose lease expired, and that recovery could not settle.
    pub async fn unknown(&self, passed_the_fence: bool) -> anyhow::Result<Attempt> {
        let of = if passed_the_fence { self.intended().await? } else { self.delivering().await? };
        self.expire(of).await?;
        let resolve = Resolve {
            take_over: TakeOver { job: of.job, attempt: of.attempt, run: "run-1".to_owned() },
            resolution: Resolution::OutcomeUnknown,
            proof: json!({ "because": "Nothing was seen." }),
            look_after: Duration::from_secs(10),
            acknowledgment_within: None,
        };
        let recovery = self.pool(Role::Recovery).await?;
        take_over::resolve(&recovery, resolve).await?.written().context("the takeover was refused")?;
        Ok(of)
    }

    pub fn release(of: Attempt) -> Release {
        Release {
            job: of.job,
            attempt: of.attempt,
            worker: "worker-1".to_owned(),
            why: "the partner could not be reached".to_owned(),
            backoff: Duration::from_secs(300),
            max_attempts: MAX_ATTEMPTS,
        }
    }

    pub fn cancellation(&self, job: Uuid) -> CancellationRequest {
        CancellationRequest {
            tenant: self.tenant,
            job,
            id: Uuid::new_v4(),
            requested_by: "olga".to_owned(),
            reason: Some("sent in error".to_owned()),
            lock_timeout: Duration::from_secs(10),
        }
    }

    /// Cancels, and returns the record.
    pub async fn cancel(&self, job: Uuid) -> anyhow::Result<RecordedCancellation> {
        match store::request_cancellation(&self.api, self.cancellation(job)).await? {
            Cancellation::Recorded(recorded) => Ok(recorded),
            other => bail!("{other:?}"),
        }
    }

    /// Recovery's takeover of an expired attempt, reduced to its condition and its effect.
    pub fn takeover(of: Attempt) -> String {
        format!(
            "UPDATE export_jobs SET status = CASE status WHEN 'Running' THEN 'Queued' ELSE 'OutcomeUnknown' END,
                    attempt_id = CASE status WHEN 'Running' THEN NULL ELSE attempt_id END,
                    claimed_by = CASE status WHEN 'Running' THEN NULL ELSE claimed_by END, lease_expires_at = NULL
             WHERE id = '{}' AND attempt_id = '{}' AND lease_expires_at < clock_timestamp()
               AND status IN ('Running', 'Delivering') AND stop_request_id IS NULL",
            of.job, of.attempt
        )
    }

    /// Lets the attempt's lease run out.
    pub async fn expire(&self, of: Attempt) -> anyhow::Result<()> {
        let statement = format!(
            "UPDATE export_jobs SET lease_expires_at = clock_timestamp() - interval '1 second'
             WHERE id = '{}' AND attempt_id = '{}'",
            of.job, of.attempt
        );
        anyhow::ensure!(self.run(Role::Worker, &statement).await? == 1, "the attempt does not own its job");
        Ok(())
    }

    pub async fn found(&self, job: Uuid) -> anyhow::Result<store::JobSnapshot> {
        store::found(&self.worker, job).await?.context("no such job")
    }

    pub async fn status(&self, job: Uuid) -> anyhow::Result<Status> {
        Ok(self.found(job).await?.status)
    }

    /// The status as people see it, with the reason of a failure: `Failed/NotDelivered`.
    pub async fn state(&self, job: Uuid) -> anyhow::Result<String> {
        let found = self.found(job).await?;
        Ok(found.failure_reason.map_or_else(|| found.status.to_string(), |reason| format!("{}/{reason}", found.status)))
    }

    /// From now on the destination's partner accepts only delivery keys that match this pattern.
    pub async fn accept_keys(&self, destination: Uuid, pattern: &str) -> anyhow::Result<()> {
        let manifest = json!({ "names": { "key": pattern } });
        self.run(Role::Worker, &format!("UPDATE destinations SET manifest = '{manifest}' WHERE id = '{destination}'"))
            .await?;
        Ok(())
    }

    /// Runs `waybill GROUP …` as an operator of the tenant.
    pub fn program(&self, group: &str, arguments: &[&str]) -> anyhow::Result<CommandOutput> {
        Ok(program::operator(&self.database, self.tenant).arg(group).args(arguments).output()?.into())
    }

    /// Runs `waybill job …`.
    pub fn waybill(&self, arguments: &[&str]) -> anyhow::Result<CommandOutput> {
        self.program("job", arguments)
    }

    /// Runs `waybill job explain --full`, which must succeed.
    pub fn explain(&self, job: Uuid) -> anyhow::Result<CommandOutput> {
        Ok(self.waybill(&["explain", &job.to_string(), "--full"])?.says(0, &[]))
    }

    /// Starts `waybill job …` with its outputs piped.
    pub fn start(&self, arguments: &[&str]) -> anyhow::Result<Child> {
        let mut command = program::operator(&self.database, self.tenant);
        Ok(command.arg("job").args(arguments).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?)
    }

    /// Runs `waybill job retry`, and returns the id of the replacement.
    pub fn retried(&self, original: Uuid, arguments: &[&str]) -> anyhow::Result<Uuid> {
        self.replaced_by(&["retry", &original.to_string()], arguments)
    }

    /// Runs `waybill job resend --anyway` for an unknown outcome, and returns the id of the replacement.
    pub fn resent_anyway(&self, original: Uuid, arguments: &[&str]) -> anyhow::Result<Uuid> {
        self.replaced_by(&["resend", &original.to_string(), "--anyway"], arguments)
    }

    fn replaced_by(&self, command: &[&str], arguments: &[&str]) -> anyhow::Result<Uuid> {
        let words = [command, &["--reason", "they lost it", "--json"], arguments].concat();
        let made = self.waybill(&words)?.says(0, &[]).only_json()?;
        Ok(made.get("replacement").and_then(|id| id.as_str()).context("no id")?.parse()?)
    }

    pub async fn kinds(&self, job: Uuid) -> anyhow::Result<Vec<EventKind>> {
        Ok(store::events_of(&self.worker, job).await?.iter().map(|event| event.kind).collect())
    }

    /// Wake-ups that were written for a job.
    pub async fn wakeups(&self, job: Uuid) -> anyhow::Result<i64> {
        self.count(&format!("SELECT count(*) FROM outbox JOIN outbox_claims USING (message_id) WHERE job_id = '{job}'"))
            .await
    }

    /// Waits until some statement waits for what the holder has locked, and returns that statement's process.
    pub async fn blocked_by(&self, holder: i32) -> anyhow::Result<i32> {
        let mut watching = self.database.admin().await?.acquire().await?.detach();
        let pid = wait::until("a statement that waits for the holder", async || {
            Ok(sqlx::query_scalar(
                "SELECT pid FROM pg_stat_activity WHERE datname = current_database() AND $1 = ANY (pg_blocking_pids(pid))",
            )
            .bind(holder)
            .fetch_optional(&mut watching)
            .await?)
        })
        .await?;
        watching.close().await?;
        Ok(pid)
    }

    /// Inserts an event of this kind without committing. The statement that really writes that event then does all its
    /// other work, and waits on the unique index. So a test can pause a single statement just before its commit.
    pub async fn hold_event(&self, of: Attempt, kind: EventKind) -> anyhow::Result<OpenTransaction> {
        let mut connection = self.login(Role::Worker).await?;
        sqlx::query("BEGIN").execute(&mut connection).await?;
        sqlx::query(
            "INSERT INTO export_attempt_events (job_id, attempt_id, kind, version, worker_id, detail)
             VALUES ($1, $2, $3, 1, 'holder', '{}')",
        )
        .bind(of.job)
        .bind(of.attempt)
        .bind(kind.as_str())
        .execute(&mut connection)
        .await?;
        OpenTransaction::of(connection).await
    }

    /// A transaction of a role that has run this statement and stays open.
    pub async fn hold(&self, role: Role, statement: &str) -> anyhow::Result<OpenTransaction> {
        let mut connection = self.login(role).await?;
        sqlx::query("BEGIN").execute(&mut connection).await?;
        sqlx::query(AssertSqlSafe(statement)).execute(&mut connection).await?;
        OpenTransaction::of(connection).await
    }
}

/// An open transaction.
pub struct OpenTransaction {
    connection: PgConnection,
    pub pid: i32,
}

impl OpenTransaction {
    async fn of(mut connection: PgConnection) -> anyhow::Result<Self> {
        let pid = crate::database::backend_pid(&mut connection).await?;
        Ok(Self { connection, pid })
    }

    pub async fn end(mut self, how: &'static str) -> anyhow::Result<()> {
        sqlx::query(how).execute(&mut self.connection).await?;
        self.connection.close().await?;
        Ok(())
    }

    pub async fn commit(self) -> anyhow::Result<()> {
        self.end("COMMIT").await
    }

    pub async fn roll_back(self) -> anyhow::Result<()> {
        self.end("ROLLBACK").await
    }
}

/// The digest under which these tests store a destination's server check.
pub const CHECKED: &str = "as it is";

/// A finished server check that found a server with this fingerprint.
pub fn check_of(destination: Uuid, fingerprint: &str, proof: serde_json::Value) -> FinishedCheck {
    FinishedCheck {
        destination,
        checked: CHECKED.to_owned(),
        requested_by: "olga".to_owned(),
        server: Some(CheckedServer { facts: json!({ "banner": fingerprint }), fingerprint: fingerprint.to_owned() }),
        result: Ok(ServerFindings { proof, seen: json!({ "shows": true }) }),
    }
}

pub fn digests() -> Digests {
    let digest = |of: &str| of.repeat(64);
    Digests {
        builder: digest("a"),
        destination: digest("b"),
        manifest: digest("c"),
        settings: digest("d"),
        contract: digest("e"),
        checked: digest("f"),
    }
}

pub fn sqlstate(error: &anyhow::Error) -> Option<String> {
    let error = error.downcast_ref::<sqlx::Error>()?;
    Some(error.as_database_error()?.code()?.into_owned())
}

pub fn url(database: &Database) -> String {
    let options = database.options(Role::Reader.login());
    let directory =
        options.get_socket().map_or_else(|| options.get_host().to_owned(), |path| path.display().to_string());
    format!("postgres:///{}?host={directory}&port={}", database.name(), options.get_port())
}

async fn pool(database: &Database, role: Role) -> anyhow::Result<Pool> {
    Ok(store::connect(role, &StoreOptions::new(url(database), "waybill-tests")).await?)
}
