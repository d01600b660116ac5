//! The steps after the authorization to send (cutoff 2): record the baseline, choose the form of publish, let the
//! plugin upload and publish, observe the result, and conclude.
//!
//! A stop request no longer ends the attempt. An attempt that has lost its job is refused by the publish fence.
//! Whatever happens, the requests that were sent are recorded, and the verdict derives the outcome from them.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use waybill_remote::{
    self as remote, Fence, Journal, Names, PublishPermit, Reader, Session, WriteOutcome, WriterParts, WriterTimes,
};
use waybill_rules::job::evidence::{Answer, Evidence, Receipt};
use waybill_rules::job::facts::Found;
use waybill_rules::job::read_back::is_left_unread;

use super::authorize::PreparedDelivery;
use super::cleanup::LeftoverTemporary;
use super::conclude::{ElapsedTimes, conclude};
use super::context::AttemptContext;
use super::early_end::never_sent;
use super::final_observation::{self, ReadBack};
use super::journal::AttemptJournal;
use super::later_look::plugin_reader;
use super::quoted_words::RecordLookup;
use super::record::{AttemptEnd, AttemptRecord};
use super::{baseline, earlier_attempts};

/// How long to wait for a request that is still under way when the plugin's call has ended. After that it counts as
/// unanswered.
const PENDING_REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// The longest settle time that an attempt waits for. A contract's `settle` is how long the server may take to show a
/// change.
pub const LONGEST_SETTLE: Duration = Duration::from_secs(30);

/// Delivers the authorized file and concludes. It also returns a temporary file that should be removed after the last
/// write.
pub(super) async fn deliver(
    context: &AttemptContext,
    record: &Arc<dyn AttemptRecord>,
    session: &Session,
    prepared: &PreparedDelivery,
) -> (AttemptEnd, Option<LeftoverTemporary>) {
    // This comes first, so that the baseline shows the server as it is after any removal.
    match earlier_attempts::close(context, record.as_ref(), session, &prepared.location).await {
        // Wait the full settle time: an earlier listing may be stale.
        Ok(true) => tokio::time::sleep(context.bundle.manifest.contract.settle.unwrap_or_default()).await,
        Ok(false) => {}
        Err(why) => return (never_sent(record.as_ref(), why).await, None),
    }
    let mut baseline = match baseline::take(context, record.as_ref(), session, prepared).await {
        Ok(baseline) => baseline,
        Err(end) => return (end, None),
    };
    let overwrite = baseline.overwrite;
    let Some(form) = remote::choose_form_in(
        session.capabilities().is_local,
        &prepared.proof,
        &context.bundle.manifest.contract,
        overwrite,
    ) else {
        // An overwrite can be agreed for one replacement outside the contract, so the server check may not have caught
        // this.
        let why = if overwrite {
            "the server has no way to replace a file in one step, so the agreed overwrite is not possible"
        } else {
            "the server has no way to publish a file without the risk of overwriting an existing one"
        };
        record.attention(why).await;
        return (never_sent(record.as_ref(), why.to_owned()).await, None);
    };
    // Without a temporary file the final name is written at the publish.
    let names = if form.has_temporary() {
        Arc::clone(&prepared.names)
    } else {
        Arc::new(Names { temporary: None, ..prepared.names.as_ref().clone() })
    };
    let contract = &context.bundle.manifest.contract;
    let permit = PublishPermit {
        form,
        overwrite_agreed: baseline.overwrite,
        baseline_showed_file: matches!(baseline.look.found, Found::Present(_)),
    };
    let journal = Arc::new(AttemptJournal::new(Arc::clone(record), contract, context.resources.spool.clone()));
    // With a temporary file the fence comes after the upload, and enforces `not_after` itself.
    let not_after = if form.has_temporary() { None } else { record.not_after().await };
    let parts = WriterParts {
        session: session.clone(),
        names: Arc::clone(&names),
        file: prepared.file.clone(),
        permit,
        listing_hidden: contract.is_hidden(),
        lost: context.stop.lost().clone(),
        times: WriterTimes { wait: contract.wait_before_publish.unwrap_or_default(), not_after },
        fence: Arc::clone(record) as Arc<dyn Fence>,
        journal: Arc::clone(&journal) as Arc<dyn Journal>,
    };
    let writer = remote::Writer::new(parts);
    let reader = plugin_reader(session, &names, contract).beside_writer(writer.linked_file());
    if baseline.is_new_content {
        writer.mark_new_content();
    }
    let began = Instant::now();
    let called = context
        .bundle
        .deliver(
            &context.destination,
            &context.job,
            &prepared.expected,
            &baseline.look,
            reader.clone(),
            writer.clone(),
            &prepared.handed,
        )
        .await;
    // A call that timed out may have left a request running, so wait for it before reading the journal.
    let sending = writer.outcome(PENDING_REQUEST_TIMEOUT).await;
    let replied_at = Instant::now();
    baseline.evidence.extend(journal.seen().await);
    let mut receipt = receipt(&sending);
    match called {
        Ok(reported) => receipt.reported = serde_json::to_value(&reported).ok(),
        Err(error) => receipt.call = Some(error.to_string()),
    }
    if sending.publish.is_some() {
        wait_for_settle_time(context).await;
    }
    let since_reply = replied_at.elapsed();
    let shown = writer.linked_file().entry().filter(|_| contract.settle.is_none());
    let read_back = ReadBack { shown, ..read_back(context, &sending, &baseline.evidence, &reader) };
    let lookup = RecordLookup { record: record.as_ref(), job: context.job.id };
    let session = &session.clone().with_fields(writer.reply_fields());
    let observation =
        final_observation::observe(context, session, &names, &baseline, &lookup, &sending, read_back).await;
    let elapsed = ElapsedTimes { since_began: began.elapsed(), since_reply };
    conclude(context, record.as_ref(), &writer, &baseline, prepared, sending, receipt, observation, elapsed).await
}

fn read_back(context: &AttemptContext, sending: &WriteOutcome, evidence: &[Evidence], reader: &Reader) -> ReadBack {
    let manifest = &context.bundle.manifest;
    let acknowledged = sending.publish.as_ref().filter(|(_, answer)| *answer == Answer::Acknowledged);
    // A rehearsal always reads back: its test cases expect the read, and no partner can lose a file to it.
    let is_unread = is_left_unread(&manifest.contract, acknowledged.map(|(form, _)| *form), evidence)
        && !context.destination.is_rehearsed();
    let up_to = if is_unread { 0 } else { manifest.limits.read_back_bytes() };
    ReadBack { up_to, by_plugin: reader.has_read_final_name(), shown: None }
}

fn receipt(sending: &WriteOutcome) -> Receipt {
    Receipt {
        bytes_read_back: sending.sent.as_ref().filter(|sent| sent.read_back).map(|sent| sent.bytes),
        auxiliary: sending.put.clone(),
        temporary_removed: sending.temporary_removed,
        ..Receipt::default()
    }
}

/// Waits for the contract's `settle` time, because an earlier observation proves neither that a file is absent nor that
/// it is unchanged. If that time is long, the attempt does not wait and leaves the outcome to a later check.
async fn wait_for_settle_time(context: &AttemptContext) {
    if let Some(settle) = context.bundle.manifest.contract.settle.filter(|settle| *settle <= LONGEST_SETTLE) {
        tokio::time::sleep(settle).await;
    }
}
