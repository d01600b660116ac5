//! A destination with a ledger. A test performs its builds, deliveries and answers step by step.

use std::ops::Deref;

use anyhow::{Context as _, Result};
use serde_json::{Value, json};
use sqlx::{AssertSqlSafe, PgPool};
use uuid::Uuid;
use waybill_rules::job::status::{FailureReason, Role};
use waybill_store::{self as store, Authorization, DeliveryOutcome};
use waybill_tests::{Attempt, SeededDatabase};

pub const FAILED: DeliveryOutcome = DeliveryOutcome::Failed(FailureReason::NotDelivered);

pub struct KeyedDestination {
    db: SeededDatabase,
    pub admin: PgPool,
    queries: Value,
}

/// A running job, and the rows that the ledger has let it take for its file.
pub struct Build {
    pub of: Attempt,
    pub taken: Vec<u32>,
}

impl Deref for KeyedDestination {
    type Target = SeededDatabase;
    fn deref(&self) -> &SeededDatabase {
        &self.db
    }
}

/// The digest of a row's key. The hundreds are the row's version, so 203 is version 2 of row 3.
pub fn key(row: u32) -> Uuid {
    Uuid::from_u128((row % 100).into())
}

impl KeyedDestination {
    pub async fn new(send: &str) -> Result<Self> {
        let db = SeededDatabase::with_clock().await?;
        let queries = json!({ "rows": { "row_key": ["id"], "send": send } });
        let keyed = Self { admin: db.database.admin().await?, db, queries };
        keyed.register(json!({ "rows": { "queries": keyed.queries, "keep_seconds": 86_400 }, "answers": {} })).await?;
        Ok(keyed)
    }

    /// Adds rules, as the registrar writes them.
    pub async fn register(&self, rules: Value) -> Result<()> {
        self.run(Role::Worker, &format!("UPDATE destinations SET rules = rules || '{rules}'")).await.map(drop)
    }

    pub async fn activate_version(&self, digest: &str, receiver: &str) -> Result<()> {
        let version = json!({
            "destination_id": self.destination, "digest": digest, "revision": 1, "receiver": receiver, "query_digest": digest,
            "parameters": [], "typed_parameters": [], "description": {}, "schedules": [],
        });
        self.ask(&format!("activate_version('host', 'partners', 'edit', '{version}')")).await.map(drop)
    }

    /// The one value of `SELECT query`, as JSON.
    pub async fn ask(&self, query: &str) -> Result<Value> {
        let asked = sqlx::query_scalar(AssertSqlSafe(format!("SELECT coalesce(to_jsonb((SELECT {query})), 'null')")));
        asked.fetch_one(&self.admin).await.with_context(|| query.to_owned())
    }

    /// Like `ask`, with the row of this job as `job`.
    pub async fn about(&self, job: Uuid, expression: &str) -> Result<Value> {
        self.ask(&format!("{expression} FROM export_jobs AS job WHERE id = '{job}'")).await
    }

    pub async fn build(&self, rows: &[u32]) -> Result<Build> {
        self.build_for(self.running().await?, rows).await
    }

    pub async fn build_for(&self, of: Attempt, rows: &[u32]) -> Result<Build> {
        Ok(Build { of, taken: self.take(&format!("'{}', '{}', NULL, NULL, NULL", of.job, of.attempt), rows).await? })
    }

    pub async fn skip(&self, rows: &[u32]) -> Result<Vec<u32>> {
        self.take("NULL, NULL, 'rosa', 'sent by hand', '1 hour'", rows).await
    }

    async fn take(&self, taker: &str, rows: &[u32]) -> Result<Vec<u32>> {
        let asked = json!({ "rows": { "scope": "[]", "covers": true } });
        let mut begun = json!("Again");
        while begun == "Again" {
            begun = self
                .ask(&format!("begin_rows('{}', '{}', '{asked}', {taker})", self.destination, self.queries))
                .await?;
        }
        let batch = begun["Begun"]["rows"]["batch"].as_i64().with_context(|| begun.to_string())?;
        let (keys, digests): (Vec<_>, Vec<_>) = rows.iter().map(|row| (key(*row), i64::from(*row))).unzip();
        let positions = store::rows::take(&self.worker, batch, 0, &keys, &digests, &[], &[])
            .await?
            .context("the batch is closed")?;
        assert_eq!(self.ask(&format!("finish_rows({batch}, {}, true)", rows.len())).await?, true);
        Ok((0..).zip(rows).filter(|(position, _)| positions.contains(position)).map(|(_, row)| *row).collect())
    }

    pub async fn may_be_sent(&self, build: &Build) -> bool {
        // A replacement has the name of its original.
        let original =
            store::find_job(&self.worker, build.of.job).await.unwrap().unwrap().replaces.unwrap_or(build.of.job);
        let file = store::FileToAuthorize {
            job: build.of.job,
            ..SeededDatabase::delivery(Attempt { job: original, ..build.of })
        };
        let rows = Some(build.taken.len().try_into().unwrap());
        matches!(store::authorize_delivery(&self.worker, file, rows).await, Ok(Authorization::Authorized))
    }

    pub async fn publish(&self, build: Build, outcome: DeliveryOutcome) -> Result<Build> {
        anyhow::ensure!(self.may_be_sent(&build).await, "cutoff 2 was refused");
        self.intend(build.of).await?.written().context("the fence")?;
        self.finish(build.of, outcome).await?.written().context("the outcome")?;
        Ok(build)
    }

    /// Builds and publishes a file for a query that returns these rows.
    pub async fn send(&self, rows: &[u32], outcome: DeliveryOutcome) -> Result<Build> {
        self.publish(self.build(rows).await?, outcome).await
    }

    pub async fn deliver(&self, rows: &[u32]) -> Result<Build> {
        self.send(rows, DeliveryOutcome::Completed).await
    }

    /// Runs a command of `waybill job` for a person's decision.
    pub fn decide(&self, verb: &str, job: Uuid, options: &str) -> Result<waybill_tests::CommandOutput> {
        let command = format!("{verb} {job} {options} --reason asked --as rosa");
        self.waybill(&command.split_whitespace().collect::<Vec<_>>())
    }

    pub async fn replacement_of(&self, original: Uuid) -> Result<Uuid> {
        let new = store::NewReplacement {
            id: Uuid::now_v7(),
            tenant: self.tenant,
            original,
            created_by: "rosa".to_owned(),
            reason: "again".to_owned(),
            overwrite_agreement_ref: None,
            cannot_upload: Some("its host is off".to_owned()),
        };
        let id = new.id;
        store::create_replacement(&self.api, new, false).await??;
        Ok(id)
    }

    /// Stores a file whose checksum is 32 times this byte, and keeps it for the build.
    pub async fn keep(&self, build: &Build, checksum: u8) -> Result<()> {
        let (Attempt { job, attempt }, upload) = (build.of, Uuid::new_v4());
        let stored = format!(
            "INSERT INTO uploads (id, in_bucket, bytes, sha256) VALUES ('{upload}', false, 1234, decode(repeat('{checksum:02x}', 32), 'hex'));
             INSERT INTO row_files SELECT '{upload}', id, '{{[0,)}}' FROM row_batches WHERE attempt_id = '{attempt}'"
        );
        sqlx::raw_sql(AssertSqlSafe(stored)).execute(&self.admin).await?;
        let files = json!([{ "upload_id": upload, "name": SeededDatabase::delivery(build.of).expected.name, "is_encrypted": false }]);
        self.ask(&format!("keep_files('{job}', '{attempt}', '{files}', '30 days', false, NULL)")).await.map(drop)
    }

    /// Records and applies an answer that quotes this job's key, or no delivery at all. `says` pairs rows with results, and
    /// row 0 means the whole file. Answers with equal content get equal checksums.
    pub async fn answer(&self, job: Option<Uuid>, says: &[(u32, &str)]) -> Result<Uuid> {
        self.answer_by(key, job, says).await
    }

    /// Like `answer`, for rows whose keys have these digests.
    pub async fn answer_by(&self, key: impl Fn(u32) -> Uuid, job: Option<Uuid>, says: &[(u32, &str)]) -> Result<Uuid> {
        let findings = says.iter().zip(1..).map(|((row, result), number)| {
            let (subject, quote) = (if *row == 0 { "file" } else { "row" }, job.map(|job| format!("key-{job}")));
            json!({ "number": number, "quote": quote, "subject": subject, "digest": key(*row), "result": result, "code": "C" })
        });
        let (id, findings) = (Uuid::new_v4(), findings.collect::<Value>());
        let rules = json!({ "reader": "csv", "tie_by": ["key", "rows"], "query": "rows", "period_seconds": 600, "accepts_unnamed_rows": false });
        let read = format!(
            "INSERT INTO answers (id, tenant_id, destination_id, name, listed_bytes, listed_modified, listed_at, sha256)
             VALUES ('{id}', '{}', '{}', '{id}', 1, 1, clock_timestamp(), sha256('{findings}'));
             SELECT begin_reading('{id}', '{id}', '{rules}');
             SELECT store_findings('{id}', '{id}', ARRAY(SELECT one FROM jsonb_populate_recordset(NULL::finding, '{findings}') AS one));
             SELECT finish_reading('{id}', '{id}', 'read', NULL, NULL, NULL, false, '{{}}')",
            self.tenant, self.destination
        );
        sqlx::raw_sql(AssertSqlSafe(read)).execute(&self.admin).await?;
        store::answers::verdicts::judge_pending(&self.worker).await?;
        Ok(id)
    }

    pub async fn release_refused(&self, job: Uuid) -> Result<Value> {
        self.ask(&format!("outcome FROM send_refused_rows_again('{}', '{job}', 'rosa', 'mended')", self.tenant)).await
    }

    pub async fn release(&self, row: u32) -> Result<Value> {
        self.ask(&format!("mark_rows_to_send_again(1, '{{{}}}', 'rosa', 'again')", key(row))).await
    }
}
