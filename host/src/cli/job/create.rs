//! `waybill job create`: a new job for one export.

use time::OffsetDateTime;
use waybill_operations::command_line::command;
use waybill_operations::{Action, JobRef, jobs};
use waybill_rules::job::delivery_key::check_delivery_key;
use waybill_store::Pool;

use crate::cli::Ended;
use crate::cli::arguments::{By, Tenant, pair, timestamp};
use crate::cli::output::Output;

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Create {
    #[command(flatten)]
    tenant: Tenant,
    /// The destination's name, or its id from destinations.toml.
    #[arg(long)]
    destination: String,
    /// A parameter of the export, as the partner's bundle defines it. Repeat for several.
    #[arg(long, value_name = "NAME=VALUE", value_parser = pair)]
    scope: Vec<(String, String)>,
    /// The delivery key, which identifies the delivery to the partner and is part of the file's name: no `/`, at most 200 bytes.
    /// Generated if absent, unless the partner's bundle says what keys must look like. It never changes.
    #[arg(long, value_parser = delivery_key)]
    key: Option<String>,
    /// Your own id for this request, unique within the tenant. Repeating the request with it creates no second job.
    #[arg(long, value_name = "KEY", value_parser = idempotency_key)]
    idempotency_key: Option<String>,
    /// Do not start before this time (RFC 3339, for example 2026-12-01T06:00:00Z).
    #[arg(long, value_parser = timestamp)]
    not_before: Option<OffsetDateTime>,
    /// Jobs with a higher priority start first.
    #[arg(long, default_value_t = 0, allow_negative_numbers = true)]
    priority: i16,
    /// Follow the job to its end, as `job watch` does, and succeed only if it was delivered.
    #[arg(long)]
    wait: bool,
    #[command(flatten)]
    by: By,
}

impl Create {
    pub async fn run(self, pool: &Pool, output: Output) -> anyhow::Result<Ended> {
        let tenant = self.tenant.resolve(pool).await?;
        let request = jobs::CreateRequest {
            destination: self.destination,
            scope: self.scope.into_iter().collect(),
            delivery_key: self.key,
            idempotency_key: self.idempotency_key,
            not_before: self.not_before,
            priority: self.priority,
            by: self.by.name,
        };
        let created = jobs::create(pool, tenant, request).await?;
        let job = JobRef { tenant, id: created.job };
        let text = format!("created job {}\ndelivery key  {}", created.job, created.delivery_key);
        if self.wait {
            output.follow(&created, || text)?;
            return super::watch::until_delivered(pool, job, output).await;
        }
        output.answer(&created, || format!("{text}\nfollow it with: {}", command(&Action::Watch(job))))?;
        Ok(Ended::Done)
    }
}

fn delivery_key(text: &str) -> Result<String, String> {
    check_delivery_key(text)
        .map(|()| text.to_owned())
        .map_err(|why| format!("it is part of the file's name, but it {why}"))
}

fn idempotency_key(text: &str) -> Result<String, String> {
    match text.chars().count() {
        1..=255 if !text.trim().is_empty() => Ok(text.to_owned()),
        _ => Err("it must have 1 to 255 characters".to_owned()),
    }
}
