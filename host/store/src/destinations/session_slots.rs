//! Session slots, for a server that limits its concurrent sessions. An attempt gets its slot with its claim. Server
//! checks and later checks of a delivery wait in a queue for one.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;
use uuid::Uuid;
use waybill_rules::ids::DestinationId;

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;

const LEASE: Duration = Duration::from_secs(30);
const ASK_AGAIN: Duration = Duration::from_millis(250);
/// A server needs a moment to notice that a session has ended.
const AFTER_CLOSE: Duration = Duration::from_millis(200);
/// How long other attempts get to show that their login succeeded.
const OTHERS_WITHIN: Duration = Duration::from_secs(5);

/// The right to one session. It is renewed while this lives, and given back when this is dropped: close the session first.
pub struct SessionSlot {
    /// `None` if the server does not limit its sessions, or the slot was given back.
    ticket: Option<Ticket>,
    renewals: Option<AbortOnDropHandle<()>>,
}

#[derive(Clone)]
struct Ticket {
    pool: Pool,
    destination: Uuid,
    holder: Uuid,
    /// Serializes the statements about one slot. Otherwise a late renewal could take the slot again after its release.
    turn: Arc<Mutex<()>>,
}

impl SessionSlot {
    /// Keeps the slot that this holder has taken.
    pub fn keep(pool: &Pool, DestinationId(destination): DestinationId, holder: Uuid, lease: Duration) -> Self {
        let ticket = Ticket { pool: pool.clone(), destination, holder, turn: Arc::default() };
        Self { renewals: Some(ticket.renew(lease)), ticket: Some(ticket) }
    }

    /// Waits for a slot, ahead of all later claims. Returns `None` if none became free in time.
    pub async fn wait(pool: &Pool, destination: Uuid, within: Duration) -> Result<Option<Self>, StoreError> {
        let ticket = Ticket { pool: pool.clone(), destination, holder: Uuid::new_v4(), turn: Arc::default() };
        // The guard is created before the first statement, so that the slot is released even if this future is dropped.
        let mut slot = Self { renewals: Some(ticket.renew(LEASE)), ticket: Some(ticket.clone()) };
        let began = Instant::now();
        let Some(mut admitted) = ticket.take(LEASE).await? else {
            (slot.ticket, slot.renewals) = (None, None);
            return Ok(Some(slot));
        };
        while !admitted && began.elapsed() < within {
            tokio::time::sleep(ASK_AGAIN).await;
            admitted = ticket.take(LEASE).await?.unwrap_or(true);
        }
        Ok(admitted.then_some(slot))
    }

    /// True if the server limits its sessions, so that none may be kept after the slot is given back.
    pub fn is_limited(&self) -> bool {
        self.ticket.is_some()
    }

    /// Ends the renewals, and keeps the slot for an idle session for this long. After `false`, it must be given back.
    pub async fn keep_idle(&mut self, lease: Duration) -> bool {
        self.renewals = None;
        let Some(ticket) = &self.ticket else { return false };
        ticket.pass(ticket.holder, lease).await
    }

    /// Gives an idle slot to an attempt, whose claim then needs no other. After `false`, it must be given back.
    pub async fn pass_to(&mut self, attempt: Uuid, lease: Duration) -> bool {
        let Some(ticket) = &mut self.ticket else { return false };
        let is_passed = ticket.pass(attempt, lease).await;
        if is_passed {
            ticket.holder = attempt;
            self.renewals = Some(ticket.renew(lease));
        }
        is_passed
    }

    /// Gives the slot back, and waits until that has committed.
    pub async fn release(mut self) {
        self.renewals = None;
        if let Some(ticket) = self.ticket.take() {
            ticket.release().await;
        }
    }
}

impl Drop for SessionSlot {
    fn drop(&mut self) {
        if let Some(ticket) = self.ticket.take() {
            ticket.pool.clone().writes().spawn(ticket.release());
        }
    }
}

/// A login that the partner's server has just refused.
pub struct RefusedLogin<'a> {
    pub destination: Uuid,
    /// The job and its worker. `None` if the login was not for an attempt.
    pub attempt: Option<(Uuid, &'a str)>,
    /// When the login began, or any earlier time.
    pub began: Instant,
    /// How long workers keep an unused session.
    pub idle: Duration,
}

/// True if another of our sessions with that account may be the reason. The endpoint then gets one session at a time.
pub async fn detect_session_limit(pool: &Pool, login: &RefusedLogin<'_>) -> Result<bool, StoreError> {
    let ((job, worker), asked) = (login.attempt.unzip(), Instant::now());
    loop {
        let query = sqlx::query_scalar!(
            "-- store::detect_session_limit
            SELECT detect_session_limit($1, $2, $3, $4, $5)",
            login.destination,
            job,
            worker,
            login.began.elapsed().as_secs_f64(),
            login.idle.as_secs_f64()
        );
        match run!(pool, "detect_session_limit", query.fetch_one)? {
            None if asked.elapsed() < OTHERS_WITHIN => tokio::time::sleep(ASK_AGAIN).await,
            None | Some(false) => return Ok(false),
            Some(true) => {
                tracing::warn!(destination = %login.destination, "the server refused a further session, so Waybill will use one at a time for a day; set \
                     `endpoint_sessions` to what it allows, and run `waybill partner resume`");
                return Ok(true);
            }
        }
    }
}

impl Ticket {
    /// The statement runs to its end even if the caller stops waiting.
    async fn take(&self, lease: Duration) -> Result<Option<bool>, StoreError> {
        const ACT: &str = "take_session_slot";
        let (turn, Self { pool, destination, holder, .. }) = (Arc::clone(&self.turn).lock_owned().await, self.clone());
        let taking = self.pool.writes().spawn(async move {
            let _turn = turn;
            let query = sqlx::query_scalar!(
                "-- store::take_session_slot
                 SELECT take_session_slot($1, $2, $3, true)",
                destination,
                holder,
                lease.as_secs_f64()
            );
            run!(pool, ACT, query.fetch_one)
        });
        taking.await.map_err(|error| StoreError::unreadable(ACT, error))?
    }

    fn renew(&self, lease: Duration) -> AbortOnDropHandle<()> {
        let ticket = self.clone();
        AbortOnDropHandle::new(tokio::spawn(async move {
            loop {
                tokio::time::sleep(lease / 3).await;
                if let Err(error) = ticket.take(lease).await {
                    tracing::warn!(destination = %ticket.destination, %error, "a session's slot was not renewed");
                }
            }
        }))
    }

    async fn pass(&self, successor: Uuid, lease: Duration) -> bool {
        let _turn = self.turn.lock().await;
        let query = sqlx::query_scalar!(
            "-- store::pass_session_slot
             SELECT pass_session_slot($1, $2, $3, $4)",
            self.destination,
            self.holder,
            successor,
            lease.as_secs_f64()
        );
        let passed = async { run!(self.pool, "pass_session_slot", query.fetch_one) }.await;
        let passed = passed.inspect_err(|error| tracing::warn!(%error, "a session's slot was not kept"));
        matches!(passed, Ok(Some(true)))
    }

    async fn release(self) {
        tokio::time::sleep(AFTER_CLOSE).await;
        let _turn = self.turn.lock().await;
        let query = sqlx::query!(
            "-- store::release_session_slot
             DELETE FROM session_slots WHERE holder = $1",
            self.holder
        );
        if let Err(error) = async { run!(self.pool, "release_session_slot", query.execute) }.await {
            tracing::warn!(%error, "a session's slot stays taken until it expires");
        }
    }
}
