//! What a kept demo leaves for a person in the console: an unknown outcome to settle, and a running job to cancel.

use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::ensure;
use uuid::Uuid;
use waybill_embedded::openssh::OpenSsh;
use waybill_rules::job::status::Status;
use waybill_store::{self as store, Creation, NewJob, Pool};

use crate::partners::reach;
use crate::tenants::TENANTS;

const LOOK_EVERY: Duration = Duration::from_millis(200);

pub(super) async fn leave(pool: &Pool, partners: &Path, server: &OpenSsh, crm: &str) -> anyhow::Result<()> {
    let (destination, tenant) = (Uuid::new_v4(), TENANTS[0].id);
    let mut entry = toml::toml! {
        id = (destination.to_string())
        name = "harbor"
        tenant = (tenant.to_string())
        directory = "."
        time_zone = "America/New_York"
        rules = { scope = ["seconds"] }
        schedule = [{ name = "daily", cron = "0 6 * * MON-FRI", scope = { seconds = "0" } }]
        [queries.rows]
        sql = "SELECT n AS number, n * 12.50 AS amount FROM generate_series(1, 240) AS n, pg_sleep(:seconds::integer)"
        all_rows = true
    };
    reach(&mut entry, server, server.port(), crm)?;
    let bundle = partners.join("harbor");
    fs::create_dir_all(&bundle)?;
    fs::write(bundle.join("partner.toml"), include_str!("harbor.toml"))?;
    fs::write(
        bundle.join("destinations.toml"),
        toml::Table::from_iter([("destination".to_owned(), vec![entry].into())]).to_string(),
    )?;
    while store::destination_state(pool, destination).await?.is_none() {
        tokio::time::sleep(LOOK_EVERY).await;
    }
    for (key, seconds, status) in [("PO-4711", "0", Status::OutcomeUnknown), ("PO-4712", "3000", Status::Running)] {
        let (id, scope) = (Uuid::now_v7(), serde_json::json!({ "seconds": seconds }));
        let job = NewJob {
            id,
            tenant,
            destination,
            scope,
            not_before: None,
            priority: 0,
            delivery_key: key.to_owned(),
            created_by: "shop".to_owned(),
        };
        ensure!(
            store::create(pool, job, store::CreationDetails::default()).await? == Creation::Created,
            "the job {key} was not created"
        );
        while store::find_job(pool, id).await?.is_none_or(|job| job.status != status) {
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }
    Ok(())
}
