//! What version 0.2.0 exported as `waybill::attempt`.
#![expect(deprecated, reason = "the released sessions are deprecated for outside callers")]

use std::sync::Arc;

use waybill_attempt::{AttemptContext, SharedResources};
pub use waybill_attempt::{
    AttemptEnd as End, AttemptRecord as Record, Authorization, DeliveryResult as Delivered, EarlierAttempt as Earlier,
    FinalNameLocation as Place, KnownServer as Known, LONGEST_SETTLE, LastWrite as Terminal, OtherAttempts as Others,
    RecordError as NotRecorded, ReleaseReason as Release, StopReason, StopSignal as Stop,
    add_plugin_report as set_beside, facts_after_look as facts, recorded_names as names_of,
};

use super::job::evidence::{Answer, Receipt};
use super::job::model::ClaimedJob;
use super::job::on_record::{AttemptOnRecord, Recorded};
use super::plugin::{Bundle, Destination};
use super::remote::{Names, Session, Sessions};
use super::spool::Spool;

/// The released shape of [`SharedResources`].
#[derive(Clone)]
pub struct Means {
    pub spool: Spool,
    pub sessions: Sessions,
}

impl From<Means> for SharedResources {
    fn from(Means { spool, sessions }: Means) -> Self {
        Self { spool, sessions: sessions.0 }
    }
}

/// The released shape of [`AttemptContext`].
#[derive(Clone)]
pub struct Work {
    pub job: ClaimedJob,
    pub bundle: Arc<Bundle>,
    pub destination: Arc<Destination>,
    pub means: Means,
    pub stop: Stop,
}

pub async fn run(work: &Work, record: Arc<dyn Record>) -> Terminal {
    let Work { job, bundle, destination, means, stop } = work.clone();
    let (bundle, destination) = (bundle.current(), Arc::new(destination.current()));
    waybill_attempt::run(&AttemptContext { job, bundle, destination, resources: means.into(), stop }, record).await
}

pub async fn look_back(
    session: &Session,
    names: &Arc<Names>,
    attempt: &AttemptOnRecord,
    recorded: &Recorded,
    read_back_up_to: u64,
    observation: &mut Receipt,
) {
    waybill_attempt::observe_attempt(
        &session.current(),
        names,
        attempt,
        recorded,
        &waybill_attempt::NoLookup,
        read_back_up_to,
        observation,
    )
    .await;
}

pub async fn remove_temporary(session: &Session, temporary: &str) -> Answer {
    waybill_attempt::remove_temporary(&session.current(), temporary).await
}

pub async fn remove_unless_published(session: &Session, final_name: &str, temporary: &str, overwrites: bool) -> Answer {
    waybill_attempt::remove_unless_published(&session.current(), final_name, temporary, overwrites).await
}
