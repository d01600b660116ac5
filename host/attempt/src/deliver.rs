//! From cutoff 2 to the conclusion: baseline, form, send and publish by the plugin, look, conclude.
//!
//! Stop requests and lost leases no longer end anything here: an upload cannot be stopped safely, and the publish fence
//! refuses an attempt that lost its job. Whatever happens, the journal says what was sent and the verdict what it means.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use waybill_remote::{
    self as remote, Fence, Journal, Names, PublishPermit, Reader, Sending, Session, WriterParts, WriterTimes,
};
use waybill_rules::job::evidence::{Answer, Evidence, Receipt};
use waybill_rules::job::facts::Found;
use waybill_rules::job::read_back::is_left_unread;

use super::authorize::Prepared;
use super::cleanup::Leftover;
use super::conclude::{ElapsedTimes, conclude};
use super::context::AttemptContext;
use super::early_end::never_sent;
use super::final_look::{self, ReadBack};
use super::journal::AttemptJournal;
use super::record::{AttemptEnd, AttemptRecord};
use super::{baseline, earlier_attempts};

/// How long a remote operation that a dropped call left behind may still take before it counts as unanswered.
const PATIENCE: Duration = Duration::from_secs(60);
/// The longest `settle` of a contract that an attempt waits for.
pub const LONGEST_SETTLE: Duration = Duration::from_secs(30);

/// Delivers what cutoff 2 authorized, and concludes. With the end comes what is left to clear up after it.
pub(super) async fn deliver(
    context: &AttemptContext,
    record: &Arc<dyn AttemptRecord>,
    session: &Session,
    prepared: &Prepared,
) -> (AttemptEnd, Option<Leftover>) {
    // Before the baseline, which lists anew what this leaves.
    match earlier_attempts::close(context, record.as_ref(), session, &prepared.place).await {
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
        matches!(session, Session::Directory(_)),
        &prepared.proof,
        &context.bundle.manifest.contract,
        overwrite,
    ) else {
        // An overwrite that a replacement's own record agrees on is not the contract's, so no check was held against it.
        let why = if overwrite {
            "the server has no way to replace a file in one step, so the agreed overwrite is not possible"
        } else {
            "the server has no way to publish a file without risking an existing one"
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
    let reader = Reader::new(session.clone(), Arc::clone(&names), CancellationToken::new());
    let journal = Arc::new(AttemptJournal::new(Arc::clone(record), contract));
    let parts = WriterParts {
        session: session.clone(),
        names: Arc::clone(&names),
        file: prepared.file.clone(),
        licence: permit,
        listing_hidden: contract.is_hidden(),
        lost: context.stop.lost().clone(),
        fence: Arc::clone(record) as Arc<dyn Fence>,
        journal: Arc::clone(&journal) as Arc<dyn Journal>,
    };
    // With a temporary file the fence follows the upload, and keeps `not_after` itself.
    let not_after = if form.has_temporary() { None } else { record.not_after().await };
    let writer =
        remote::timed_writer(parts, WriterTimes { wait: contract.wait_before_publish.unwrap_or_default(), not_after });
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
    // A call that was dropped leaves its remote operation running: the journal is read when that has ended.
    let sending = writer.outcome(PATIENCE).await;
    let answered = Instant::now();
    baseline.evidence.extend(journal.seen().await);
    let mut receipt = receipt(&sending);
    match called {
        Ok(reported) => receipt.reported = serde_json::to_value(&reported).ok(),
        Err(error) => receipt.call = Some(error.to_string()),
    }
    if sending.publish.is_some() {
        settle(context).await;
    }
    let since_answer = answered.elapsed();
    let read_back = read_back(context, &sending, &baseline.evidence, &reader);
    let looks = final_look::at_the_end(
        context,
        session,
        &names,
        baseline.acknowledgments.as_deref(),
        baseline.old_answer.as_ref(),
        &sending,
        read_back,
    )
    .await;
    let waited = ElapsedTimes { since_began: began.elapsed(), since_answer };
    conclude(context, record.as_ref(), &writer, &baseline, prepared, sending, receipt, looks, waited).await
}

fn read_back(context: &AttemptContext, sending: &Sending, evidence: &[Evidence], reader: &Reader) -> ReadBack {
    let manifest = &context.bundle.manifest;
    let acknowledged = sending.publish.as_ref().filter(|(_, answer)| *answer == Answer::Acknowledged);
    // Test cases and recorded sessions expect the read, and it costs no partner a file there.
    let is_unread = is_left_unread(&manifest.contract, acknowledged.map(|(form, _)| *form), evidence)
        && !waybill_plugin::is_rehearsed(&context.destination);
    let up_to = if is_unread { 0 } else { manifest.limits.read_back_bytes() };
    ReadBack { up_to, by_plugin: remote::has_read_final_name(reader) }
}

fn receipt(sending: &Sending) -> Receipt {
    Receipt {
        bytes_read_back: sending.sent.as_ref().filter(|sent| sent.read_back).map(|sent| sent.bytes),
        auxiliary: sending.put.clone(),
        temporary_removed: sending.temporary_removed,
        ..Receipt::default()
    }
}

/// A look that comes earlier than the contract's `settle` proves neither absence nor sameness. An attempt waits for a
/// short one; for a long one the outcome stays open until a later look.
async fn settle(context: &AttemptContext) {
    if let Some(settle) = context.bundle.manifest.contract.settle.filter(|settle| *settle <= LONGEST_SETTLE) {
        tokio::time::sleep(settle).await;
    }
}
