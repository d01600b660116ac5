//! One attempt, from the confirmed claim to its last write: build, name, list, check, authorize, baseline, send, fence,
//! publish, look, conclude.
//!
//! The sequence exists once. What it must have recorded goes through one trait, [`AttemptRecord`]: delivery implements it
//! with the store, so the very code that delivers can also be rehearsed without a database. It decides nothing that a
//! statement must decide: ownership, both cutoffs and the publish fence are answers of `AttemptRecord`.
//!
//! It keeps two rules. Nothing of a job reaches the partner before cutoff 2: a server that nobody checked yet is tried with
//! scratch files, and else only looked at. After it nothing stops the delivery but its own end,
//! and whatever that end is, the evidence is appended before the terminal write or in its commit. What comes after that write is the removal
//! of a temporary file, and its answer (`cleanup`).

// Up to cutoff 2, in this order. `authorize` runs the two checks first.
mod build_file;

mod connect;

mod name_check;
mod server_check;

mod authorize;

// After it. `deliver` runs the others, and has the plugin send and publish between baseline and final look.
mod deliver;
mod earlier_attempts;

mod baseline;
mod final_look;

mod conclude;

// After the last write.
mod cleanup;
mod journal;
mod later_look;
mod old_answer;
mod reused_name;

// What the steps share.
mod context;
mod early_end;
mod record;
mod stop;

use std::sync::Arc;

pub use context::{AttemptContext, SharedResources};
pub use deliver::LONGEST_SETTLE;
pub use final_look::UncountedAcknowledgments;
use futures::future::BoxFuture;
pub use later_look::{
    OtherAttempts, add_plugin_report, facts_after_look, observe_attempt, recorded_names, remove_temporary,
    remove_unless_published,
};
pub use record::{
    AttemptEnd, AttemptRecord, Authorization, DeliveryResult, EarlierAttempt, FinalNameLocation, KnownServer,
    LastWrite, RecordError, ReleaseReason,
};
pub use stop::{StopReason, StopSignal};

/// Runs the attempt and makes its terminal write. The answer is for logs and tests; the row is what counts.
pub async fn run(context: &AttemptContext, record: Arc<dyn AttemptRecord>) -> LastWrite {
    boxed(context, record).await
}

/// The steps are compiled once, here, and are no part of each caller's future.
fn boxed(context: &AttemptContext, record: Arc<dyn AttemptRecord>) -> BoxFuture<'_, LastWrite> {
    Box::pin(steps(context, record))
}

async fn steps(context: &AttemptContext, record: Arc<dyn AttemptRecord>) -> LastWrite {
    let (ref context, built) = match build_file::prepare(context, record.as_ref()).await {
        Ok(built) => built,
        Err(end) => return record.finish(&end).await,
    };
    let session = match connect::connect(context).await {
        Ok(session) => session,
        Err(end) => return record.finish(&end).await,
    };
    let (end, leftover) = match authorize::authorized(context, record.as_ref(), &session, built).await {
        Ok(prepared) => deliver::deliver(context, &record, &session, &prepared).await,
        Err(end) => (end, None),
    };
    let terminal = record.finish(&end).await;
    if let Some(leftover) = leftover {
        leftover.remove(context, record.as_ref(), &session, &terminal).await;
    }
    connect::give_back(context, session).await;
    terminal
}
