//! Publishes wake-ups to the PostgreSQL broker. Each becomes a row of `wakeups`, with the id of its outbox row.
//!
//! A wake-up gets the job's current destination and priority. If the job is gone or not queued, the wake-up is dropped
//! and counts as published. That is safe, because whatever queues the job again writes a new outbox row.
//!
//! A new wake-up replaces the job's other wake-ups that no worker holds, so that they do not pile up while a job waits
//! for days.

use std::collections::HashMap;

use uuid::Uuid;

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;

/// What became of a publish. In each case the outbox entry is done.
#[must_use]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PublishedWakeup {
    /// It can be received by hosts that serve this destination.
    Published { destination: Uuid },
    /// This message id is there already.
    Duplicate,
    /// The job is gone, or not queued.
    NothingToWake,
}

/// Publishes a page of wake-ups, each given as its message id and its job, and notifies each destination once.
///
/// Repeating the call after a lost reply is safe, because a message id makes only one wake-up while that is unsettled.
pub async fn publish_wakeups(pool: &Pool, page: &[(Uuid, Uuid)]) -> Result<Vec<PublishedWakeup>, StoreError> {
    let (messages, jobs): (Vec<Uuid>, Vec<Uuid>) = page.iter().copied().unzip();
    let query = sqlx::query_file!("src/wakeups/publish_wakeups.sql", &messages, &jobs);
    let rows = run!(pool, "publish_wakeups", query.fetch_all)?;
    let answer = |message: &Uuid| match rows.iter().find(|row| row.message == *message) {
        None => PublishedWakeup::NothingToWake,
        Some(row) if row.published => PublishedWakeup::Published { destination: row.destination },
        Some(_) => PublishedWakeup::Duplicate,
    };
    Ok(messages.iter().map(answer).collect())
}

/// For another broker: the destinations of those of these jobs that are queued.
pub async fn queued_destinations(pool: &Pool, jobs: &[Uuid]) -> Result<HashMap<Uuid, Uuid>, StoreError> {
    let query = sqlx::query!(
        "-- store::queued_destinations
        SELECT id, destination_id FROM export_jobs WHERE id = ANY ($1) AND status = (SELECT 'Queued')",
        jobs
    );
    Ok(run!(pool, "queued_destinations", query.fetch_all)?
        .into_iter()
        .map(|row| (row.id, row.destination_id))
        .collect())
}
