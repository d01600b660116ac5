//! The real store and filter of rows, between a simulated source and a simulated partner.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use serde_json::json;
use time::OffsetDateTime;
use uuid::Uuid;
use waybill_plugin::{CallError, Destination, FailureKind};
use waybill_rows::{RowsError, TakenRows};
use waybill_rules::ids::{AttemptId, DestinationId, JobId, TenantId};
use waybill_rules::job::status::FailureReason;
use waybill_source::{Origin, RowSecret};
use waybill_spool::Spool;
use waybill_store::rows::Taker;
use waybill_store::{self as store, DeliveryOutcome};
use waybill_tests::SeededDatabase;

use super::source::{Source, Table};
use crate::functions::fixture::{Build, FAILED, KeyedDestination};

pub const MINUTE: Duration = Duration::from_mins(1);

/// What becomes of one file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Luck {
    Arrives,
    Fails,
    IsCanceled,
    ArrivesUnseen,
    FailsUnseen,
    IsRefused,
    HasARowRefused,
}

/// The digest and the result of each row that an answer names. The row 0 stands for the whole file.
type Verdicts = BTreeMap<u32, (Uuid, &'static str)>;

pub struct World {
    pub db: KeyedDestination,
    destination: Destination,
    pub sends_changes: bool,
    pub table: Table,
    /// The replica has stopped at this time, with these rows.
    pub replica: Option<(OffsetDateTime, Table)>,
    /// The query omits the ids that are divisible by this. With 1, it is mistyped and returns nothing.
    pub filter: Option<u32>,
    /// Who receives, and at which of their servers.
    pub address: (u32, u32),
    /// The version of each row that the present receiver has accepted.
    pub partner: BTreeMap<u32, u32>,
    pub arrived: BTreeSet<Uuid>,
    /// The rows that may be sent once more, because a person confirmed the ledger after a restore.
    pub may_repeat: BTreeSet<u32>,
    /// The answers since the backup, each with its job.
    pub answers: Vec<(Uuid, Verdicts)>,
    /// The host's data directory.
    pub data: tempfile::TempDir,
    pub steps: Vec<String>,
}

impl World {
    pub async fn new(sends_changes: bool, options: &str) -> Result<Self> {
        let send = if sends_changes { "changes" } else { "once" };
        let (db, bundle) = (KeyedDestination::new(send).await?, tempfile::tempdir()?);
        let manifest = "partner = 'acme'\nrevision = 1\n[builder]\nbuiltin = 'csv'\n[destination]\nbuiltin = 'sftp'\n[names]\nfinal = '{key}.csv'\ntemporary = '.{attempt}.part'\n[contract]\n";
        std::fs::write(bundle.path().join("partner.toml"), manifest)?;
        let entry = format!(
            "[[destination]]\nid = '{}'\nname = 'acme'\ntenant = '{}'\npath = '/nowhere'\n[destination.queries.rows]\nurl_env = 'UNUSED'\n\
             sql = 'SELECT :tenant, :delivered_until'\nrow_key = ['id']\nsend = '{send}'\n{options}",
            db.destination, db.tenant
        );
        std::fs::write(bundle.path().join("destinations.toml"), entry)?;
        let mut examined = waybill_plugin::examine(bundle.path(), true)?;
        let destination = examined.destinations.pop().with_context(|| format!("{:?}", examined.problems))?;
        db.register(json!({ "rows": destination.version().rows })).await?;
        let (table, partner, arrived, may_repeat, steps) = Default::default();
        let world = Self {
            db,
            destination,
            sends_changes,
            table,
            replica: None,
            filter: None,
            address: (0, 0),
            partner,
            arrived,
            may_repeat,
            answers: Vec::new(),
            data: tempfile::tempdir()?,
            steps,
        };
        world.db.worker.keep_witness(world.data.path(), 1).await?;
        world.register().await?;
        Ok(world)
    }

    /// Makes the present query and address the active version, as a host does after an edit.
    pub async fn register(&self) -> Result<()> {
        let receiver = format!("<{}>/{}", self.address.0, self.address.1);
        self.db.activate_version(&format!("{receiver} {:?}", self.filter), &receiver).await
    }

    pub async fn now(&self) -> Result<OffsetDateTime> {
        Ok(store::clock(&self.db.worker).await?)
    }

    pub fn is_selected(&self, id: u32) -> bool {
        self.filter.is_none_or(|divisor| !id.is_multiple_of(divisor))
    }

    /// The destination, reading the source as it is now.
    pub async fn connected(&self) -> Result<Destination> {
        let mut table = self.replica.as_ref().map_or(&self.table, |(_, table)| table).clone();
        table.retain(|id, _| self.is_selected(*id));
        let replayed_until = self.replica.as_ref().map(|(at, _)| *at);
        let origin = Origin { replayed_until, ..Origin::current("ledger".to_owned(), self.now().await?) };
        Ok(self.destination.clone().with_source(Arc::new(Source { table, origin })))
    }

    pub async fn digests(&self) -> Result<impl Fn(u32) -> Uuid + use<>> {
        let record = waybill_operations::rows::active_ledger(
            &self.db.api,
            TenantId(self.db.tenant),
            DestinationId(self.db.destination),
            None,
        )
        .await?;
        let secret = RowSecret::new(&record.secret.0);
        Ok(move |id: u32| secret.key([id.to_string().as_str()]))
    }

    /// Does with a queued job what a worker does. One that must wait is canceled, because the next run takes its place.
    pub async fn run(&mut self, job: Uuid, luck: Luck) -> Result<()> {
        let (of, destination) = (self.db.attempt(job).await?, self.connected().await?);
        let (taker, spool) = (Taker::Attempt { job, attempt: of.attempt }, Spool::open(&std::env::temp_dir())?);
        let built = match TakenRows::begin(&self.db.worker, &destination, &json!({}), &taker, &spool).await {
            Err(RowsError::Waits) => None,
            begun => {
                let taken = begun?;
                let built = taken.filter().build(&destination, MINUTE, build).await;
                if built.is_ok() {
                    taken.finish(None).await?;
                }
                taken.wait().await?.is_none().then_some(built)
            }
        };
        self.steps.push(format!("  job {job}: {luck:?}, built {built:?}"));
        let mut rows = match built.filter(|_| luck != Luck::IsCanceled) {
            None => {
                store::release(&self.db.worker, SeededDatabase::release(of), false)
                    .await?
                    .written()
                    .context("release")?;
                return self.db.cancel(job).await.map(drop);
            }
            Some(Err(CallError::Failed { text, .. })) => {
                return store::finish_failed(
                    &self.db.worker,
                    JobId(job),
                    AttemptId(of.attempt),
                    FailureReason::BuildFailed,
                    &text,
                )
                .await?
                .written()
                .context("failure");
            }
            Some(built) => built?,
        };
        let outcome = match luck {
            Luck::Fails => FAILED,
            Luck::ArrivesUnseen | Luck::FailsUnseen => DeliveryOutcome::OutcomeUnknown,
            _ => DeliveryOutcome::Completed,
        };
        store::journal_rows(&self.db.worker, JobId(job), AttemptId(of.attempt)).await?;
        self.db.publish(Build { of, taken: rows.keys().copied().collect() }, outcome).await?;
        match luck {
            Luck::Fails | Luck::FailsUnseen => return Ok(()),
            Luck::IsRefused if !rows.is_empty() => return self.answer(job, &[(0, "refused")]).await,
            Luck::HasARowRefused if rows.len() > 1 => {
                let refused = rows.pop_first().map(|(id, _)| (id, "refused"));
                let says: Vec<_> = rows.keys().map(|id| (*id, "accepted")).chain(refused).collect();
                self.answer(job, &says).await?;
            }
            _ => {}
        }
        self.arrived.insert(job);
        for (id, version) in rows {
            let is_allowed =
                |had| self.sends_changes && (had < version || (had == version && self.may_repeat.remove(&id)));
            ensure!(
                self.partner.insert(id, version).is_none_or(is_allowed),
                "the row {id} has arrived twice, or in an older version"
            );
        }
        Ok(())
    }

    async fn answer(&mut self, job: Uuid, says: &[(u32, &'static str)]) -> Result<()> {
        let digest = self.digests().await?;
        let says: Verdicts = says.iter().map(|(id, result)| (*id, (digest(*id), *result))).collect();
        self.read_answer(job, &says).await?;
        self.answers.push((job, says));
        Ok(())
    }

    pub async fn read_answer(&self, job: Uuid, says: &Verdicts) -> Result<()> {
        let results: Vec<_> = says.iter().map(|(id, (_, result))| (*id, *result)).collect();
        self.db.answer_by(|id| says[&id].0, Some(job), &results).await?;
        if says.contains_key(&0) {
            // The reconciler announces that after its next check.
            self.db.ask(&format!("announce_contradiction('{job}', 'refused', false)")).await?;
        }
        Ok(())
    }
}

/// A builder whose file is the version of each row.
async fn build(destination: Destination) -> Result<BTreeMap<u32, u32>, CallError> {
    let failed = |text: &str| CallError::Failed { kind: FailureKind::Invalid, text: text.to_owned() };
    let mut rows = destination.open_query("rows", &[]).await.map_err(|_| failed("no query"))?;
    let mut file = BTreeMap::new();
    loop {
        let batch = rows.next_batch().await.map_err(|_| failed("no rows"))?;
        let values: Vec<u32> = batch.values().map(|(_, text)| text.parse().unwrap()).collect();
        if values.is_empty() {
            return Ok(file);
        }
        for [id, version, is_bad] in values.as_chunks().0 {
            if *is_bad == 1 {
                return Err(failed("a bad row"));
            }
            file.insert(*id, *version);
        }
    }
}
