//! Runs one attempt to deliver a job, from the confirmed claim to the last database write. An attempt builds and names
//! the file, checks the name and the server, and gets the delivery authorized ("cutoff 2" in the code). It then records
//! what is already under the name (the baseline), uploads and publishes the file, and checks the result.
//!
//! An attempt records everything through one trait, [`AttemptRecord`]. The worker implements it with the database and
//! bundle tests implement it in memory, so both run the same steps. That implementation, never this crate, decides who
//! owns the job and whether the attempt may upload and publish.
//!
//! No job data reaches the partner before authorization. Until then, the host only reads from the server or tests it
//! with scratch files.
//!
//! After authorization, a stop request no longer ends the delivery. Evidence is recorded before the last write or in
//! the same commit, and only the removal of a temporary file follows that write.

// The steps up to cutoff 2, in order. `authorize` runs the two checks first.
mod build_file;
mod calendar_end;
mod earlier_files;
mod file_names;
mod leftovers;

mod connect;

mod name_check;
mod server_check;

mod authorize;

// The steps after cutoff 2. `deliver` runs the others, and has the plugin upload and publish after the baseline.
mod deliver;
mod earlier_attempts;

mod baseline;
mod final_observation;

mod conclude;

// The step after the last write, and the later checks of the partner's server ("looks") that other components make.
mod cleanup;
mod later_look;

// What the steps share.
mod acknowledgments;
mod context;
mod early_end;
mod journal;
mod old_acknowledgment;
mod quoted_words;
mod record;
mod reused_name;
mod stop;
mod untaken_file;

use std::sync::Arc;

use futures::future::BoxFuture;

pub use acknowledgments::UncountedAcknowledgments;
pub use context::{AttemptContext, SharedResources};
pub use deliver::LONGEST_SETTLE;
pub use later_look::{
    OtherAttempts, add_plugin_report, by_status_route, facts_after_look, failed_import, observe_attempt, plugin_reader,
    recorded_names, remove_temporary, remove_unless_published,
};
pub use quoted_words::{NoLookup, QuoteLookup, RecordLookup};
pub use record::{
    AttemptEnd, AttemptRecord, Authorization, DeliveryResult, EarlierAttempt, FilePlan, FinalNameLocation, KnownServer,
    LastWrite, RecordError, ReleaseReason, SetMember,
};
pub use stop::{StopReason, StopSignal};

/// Runs the attempt and makes its last write. The result is for logs and metrics: the job's row is what counts.
pub async fn run(context: &AttemptContext, record: Arc<dyn AttemptRecord>) -> LastWrite {
    boxed(context, record).await
}

/// Boxing keeps the steps out of each caller's future, so they are compiled only once.
fn boxed(context: &AttemptContext, record: Arc<dyn AttemptRecord>) -> BoxFuture<'_, LastWrite> {
    Box::pin(steps(context, record))
}

async fn steps(context: &AttemptContext, record: Arc<dyn AttemptRecord>) -> LastWrite {
    let (ref context, built) = match build_file::prepare(context, record.as_ref()).await {
        Ok(built) => built,
        Err(end) => return record.finish(&end).await,
    };
    let session = match connect::connect(context, record.job_age()).await {
        Ok(session) => session,
        Err(end) => return record.finish(&end).await,
    };
    let (end, leftover) = match authorize::run(context, record.as_ref(), &session, built).await {
        Ok(prepared) => deliver::deliver(context, &record, &session, &prepared).await,
        Err(end) => (end, None),
    };
    let last_write = record.finish(&end).await;
    if let Some(leftover) = leftover {
        leftover.remove(context, record.as_ref(), &session, &last_write).await;
    }
    connect::give_back(context, session).await;
    last_write
}
