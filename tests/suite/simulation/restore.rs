//! A backup, a restore, and the recovery from the host's journal.

use anyhow::{Context as _, Result, ensure};
use sqlx::AssertSqlSafe;
use waybill_store as store;
use waybill_store::recover::{RecoveryRequest, recover};

use super::world::World;

/// What the host's journal has lost by the time of the restore.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Damage {
    Nothing,
    LatestFile,
    Everything,
}

impl World {
    pub async fn back_up(&mut self) -> Result<()> {
        store::register_journal(&self.db.worker).await?;
        self.answers.clear();
        self.on_each_table(
            "DROP SCHEMA IF EXISTS backup CASCADE; CREATE SCHEMA backup",
            "CREATE TABLE backup.%1$I AS SELECT %2$s FROM %1$I",
        )
        .await
    }

    /// Loads the data of the backup, as `pg_restore --data-only` does. A person declares that, and recovers.
    pub async fn restore(&mut self, damage: Damage) -> Result<()> {
        let load = "DELETE FROM %1$I; INSERT INTO %1$I (%2$s) OVERRIDING SYSTEM VALUE TABLE backup.%1$I";
        self.on_each_table("SET LOCAL session_replication_role = replica", load).await?;
        let corrector = self.db.pool(waybill_rules::job::status::Role::Corrector).await?;
        store::declare_restore(&corrector, "backup", "rosa").await?;
        self.register().await?;
        let journal = self.data.path().join("journal-1");
        let latest = format!("{:08}.jsonl", std::fs::read_dir(&journal)?.count() - 1);
        match damage {
            Damage::Nothing => {}
            Damage::LatestFile => std::fs::remove_file(journal.join(latest))?,
            Damage::Everything => std::fs::remove_dir_all(journal)?,
        }
        store::register_journal(&self.db.worker).await?;
        let mut request = RecoveryRequest {
            confirm: None,
            host_missing: false,
            anyway: false,
            by: "rosa".to_owned(),
            reason: "weeks".to_owned(),
        };
        let (plan, _) = recover(&corrector, &request, &[]).await?.context("nothing is held")?;
        ensure!(plan.ends_hold == (damage == Damage::Nothing), "{plan:#?}");
        request.confirm = Some(plan.code());
        recover(&corrector, &request, &[]).await?;
        if !plan.ends_hold {
            self.db.program("database", &["accept", "--all", "--lost", "weeks", "--as", "rosa"])?.says(0, &[]);
        }
        // The partner's folder still has the answers. The operator dismisses those about files that were not restored.
        for (job, says) in self.answers.iter().filter(|(job, _)| plan.deliveries.iter().any(|one| one.job == *job)) {
            self.read_answer(*job, says).await?;
        }
        let listed =
            "INSERT INTO answer_folders (destination_id, listed_at) SELECT id, clock_timestamp() FROM destinations";
        sqlx::raw_sql(listed).execute(&self.db.admin).await?;
        Ok(store::register_journal(&self.db.worker).await?)
    }

    async fn on_each_table(&self, first: &str, each: &str) -> Result<()> {
        let script = format!(
            "DO $do$ DECLARE one record; BEGIN {first};
             FOR one IN SELECT relname, string_agg(quote_ident(attname), ',' ORDER BY attnum) AS columns FROM pg_class JOIN pg_attribute ON attrelid = oid
                        WHERE relnamespace = 'public'::regnamespace AND relkind = 'r' AND attnum > 0 AND NOT attisdropped AND attgenerated = '' GROUP BY 1
             LOOP EXECUTE format('{each}', one.relname, one.columns); END LOOP; END $do$"
        );
        Ok(sqlx::raw_sql(AssertSqlSafe(script)).execute(&self.db.admin).await.map(drop)?)
    }
}
