//! `waybill job create`: a new job for one export.

use waybill_api::requests::job_changes;
use waybill_rules::job::delivery_key::check_delivery_key;
use waybill_rules::job::status::Role;
use waybill_store::Timestamp;

use super::Waiting;
use crate::cli::arguments::{By, Tenant, pair, timestamp};
use crate::cli::backend::Backend;
use crate::cli::output::{Ended, Output};

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Create {
    #[command(flatten)]
    tenant: Tenant,
    /// The destination's name, or its id from destinations.toml.
    #[arg(long)]
    destination: String,
    /// Deliver this finished file. It is stored first, so you can remove it once the job is created.
    #[arg(long, value_name = "PATH")]
    file: Option<std::path::PathBuf>,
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
    /// Do not start before this time (with its zone, for example 2026-12-01T06:00Z).
    #[arg(long, value_parser = timestamp)]
    not_before: Option<Timestamp>,
    /// Raise an alert if it is not delivered by this time (RFC 3339).
    #[arg(long, value_name = "TIME", value_parser = timestamp)]
    deadline: Option<Timestamp>,
    /// Do not send the file after this time (RFC 3339).
    #[arg(long, value_name = "TIME", value_parser = timestamp)]
    not_after: Option<Timestamp>,
    /// Jobs with a higher priority start first.
    #[arg(long, default_value_t = 0, allow_negative_numbers = true)]
    priority: i16,
    #[command(flatten)]
    waiting: Waiting,
    #[command(flatten)]
    by: By,
}

impl Create {
    pub async fn run(self, backend: &Backend, output: Output) -> anyhow::Result<Ended> {
        let session = backend.open(Role::Api, &self.tenant, Some(&self.by)).await?;
        let Self { destination, scope, key: delivery_key, not_before, deadline, not_after, priority, .. } = self;
        let created = if let Some(path) = &self.file {
            let request = job_changes::SendFile {
                destination,
                delivery_key,
                sha256: None,
                file_name: path.file_name().map(|name| name.to_string_lossy().replace(char::is_control, "\u{fffd}")),
                scope: scope.iter().map(|(name, value)| format!("{name}={value}")).collect(),
                not_before,
                deadline,
                not_after,
                priority,
            };
            let file = super::file::open(path, !output.is_json()).await?;
            session.call_once(request, self.idempotency_key.clone(), Some(file)).await?
        } else {
            let request = job_changes::CreateJob {
                destination,
                scope: scope.into_iter().collect(),
                delivery_key,
                not_before,
                deadline,
                not_after,
                priority,
            };
            session.call_once(request, self.idempotency_key, None).await?
        };
        warn_of_past_start(not_before, output);
        let text = format!("created job {} with the delivery key {}", created.job.id, created.delivery_key);
        self.waiting.after(&session, output, &created, text, &[created.job.id]).await
    }
}

/// Tells a person that a start time has passed, which is usually a slip in the date.
pub(super) fn warn_of_past_start(not_before: Option<Timestamp>, output: Output) {
    if let Some(time) = not_before.filter(|time| time.0 < waybill_telemetry::wall_clock() && !output.is_json()) {
        output.notice(&format!("warning: the start time {time} has passed, so the job does not wait for it"));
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
