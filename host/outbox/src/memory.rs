//! An outbox in memory, to try a drain or an emitter alone. A host never uses it: its entries must commit with their jobs.

use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::Instant;
use uuid::Uuid;
use waybill_store::{ClaimedEntry, OutboxAnswer, Setback, StoreError};

use crate::store::OutboxStore;

#[derive(Default)]
pub struct MemoryStore {
    rows: Mutex<Vec<Row>>,
    without_claims: bool,
}

struct Row {
    entry: ClaimedEntry,
    ready_at: Instant,
    /// Its token and its end.
    claim: Option<(Uuid, Instant)>,
    ended: bool,
    dead_reason: Option<&'static str>,
}

impl MemoryStore {
    /// One that only lists its entries.
    pub fn without_claims() -> Self {
        Self { without_claims: true, ..Self::default() }
    }

    pub async fn push(&self, job: Uuid) {
        let entry = ClaimedEntry { message: Uuid::new_v4(), job, token: Uuid::nil(), claims: 0, failures: 0 };
        self.rows.lock().await.push(Row {
            entry,
            ready_at: Instant::now(),
            claim: None,
            ended: false,
            dead_reason: None,
        });
    }

    /// The reason of each dead letter.
    pub async fn dead_reasons(&self) -> Vec<&'static str> {
        self.rows.lock().await.iter().filter_map(|row| row.dead_reason).collect()
    }
}

impl Row {
    fn is_ready(&self) -> bool {
        !self.ended && self.ready_at <= Instant::now()
    }
}

fn write(rows: &mut [Row], message: Uuid, token: Option<Uuid>, change: impl FnOnce(&mut Row)) -> OutboxAnswer {
    match rows.iter_mut().find(|row| row.entry.message == message) {
        None => OutboxAnswer::Missing,
        Some(row) if row.ended => OutboxAnswer::Terminal,
        Some(row) if token.is_some() && token != row.claim.map(|(held, _)| held) => OutboxAnswer::StaleClaim,
        Some(row) => {
            change(row);
            row.claim = None;
            OutboxAnswer::Applied
        }
    }
}

#[async_trait::async_trait]
impl OutboxStore for MemoryStore {
    fn can_claim(&self) -> bool {
        !self.without_claims
    }

    async fn claim(&self, _: &str, token: Uuid, page: u32, lease: Duration) -> Result<Vec<ClaimedEntry>, StoreError> {
        let (mut rows, now) = (self.rows.lock().await, Instant::now());
        let free = rows.iter_mut().filter(|row| row.is_ready() && row.claim.is_none_or(|(_, until)| until <= now));
        let claim = |row: &mut Row| {
            row.claim = Some((token, now + lease));
            row.entry.claims += 1;
            ClaimedEntry { token, ..row.entry }
        };
        Ok(free.take(page as usize).map(claim).collect())
    }

    async fn select(&self, page: u32) -> Result<Vec<ClaimedEntry>, StoreError> {
        Ok(self
            .rows
            .lock()
            .await
            .iter()
            .filter(|row| row.is_ready())
            .take(page as usize)
            .map(|row| row.entry.clone())
            .collect())
    }

    async fn complete(&self, messages: &[Uuid], token: Option<Uuid>) -> Result<Vec<OutboxAnswer>, StoreError> {
        let mut rows = self.rows.lock().await;
        Ok(messages.iter().map(|message| write(&mut rows, *message, token, |row| row.ended = true)).collect())
    }

    async fn set_back(
        &self,
        message: Uuid,
        token: Option<Uuid>,
        setback: &Setback,
    ) -> Result<OutboxAnswer, StoreError> {
        Ok(write(&mut self.rows.lock().await, message, token, |row| {
            row.entry.failures += i32::from(setback.failed);
            row.entry.claims -= i32::from(!setback.failed && row.claim.is_some());
            row.ready_at = Instant::now() + setback.after;
            row.dead_reason = setback.dead_reason;
            row.ended = setback.dead_reason.is_some();
        }))
    }
}
