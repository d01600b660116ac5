//! Takes the baseline: what is under the file's final name on the partner's server just before the upload.
//!
//! It is observed after the authorization to send (cutoff 2), and recorded before anything is sent. Later observations
//! are compared with it to tell whether this attempt's file has arrived.

use std::time::Duration;

use tokio_util::sync::CancellationToken;
use waybill_remote::{Names, Session};
use waybill_rules::job::evidence::{Evidence, Receipt};
use waybill_rules::job::facts::{FileFacts, Found, Listing};
use waybill_rules::job::on_record::KeyHistory;
use waybill_rules::job::verdict::{Conclusion, NotDeliveredProof, SendDecision, differences};

use super::authorize::PreparedDelivery;
use super::context::AttemptContext;
use super::early_end::never_sent;
use super::later_look::plugin_reader;
use super::record::{AttemptEnd, AttemptRecord, DeliveryResult};
use super::{acknowledgments, name_check, old_acknowledgment};

const MOST_ASKED_WAITS: usize = 3;
/// Servers give modification times in whole seconds.
const TIME_RESOLUTION: Duration = Duration::from_secs(1);

/// The recorded baseline, and what it allows.
pub(super) struct Baseline {
    pub look: Listing,
    pub acknowledgments: Option<Vec<String>>,
    pub overwrite: bool,
    /// An earlier attempt of the delivery key may have sent other bytes.
    pub is_new_content: bool,
    pub old_answer: Option<Listing>,
    /// The evidence that was recorded before the receipt.
    pub evidence: Vec<Evidence>,
}

/// Observes the final name, records that together with the temporary name, and decides whether to send.
pub(super) async fn take(
    context: &AttemptContext,
    record: &dyn AttemptRecord,
    session: &Session,
    prepared: &PreparedDelivery,
) -> Result<Baseline, AttemptEnd> {
    // If the history is unreadable, no file under the final name is recognized as ours, which is the cautious choice.
    let history = name_check::history(context, record, &prepared.location).await;
    let (history, unread) = history.map_or_else(|why| (KeyHistory::unreadable(), Some(why)), |read| (read, None));
    let check = || Box::pin(name_check::check(context, record, session, &prepared.expected.name, &history));
    let mut seen = check().await;
    // The job can no longer return to the queue, so the attempt itself waits for a server that asks for that.
    for _ in 0..MOST_ASKED_WAITS {
        if seen.decision != SendDecision::CannotTell || !context.destination.account().honor_retry_after().await {
            break;
        }
        seen = check().await;
    }
    let acknowledgments = acknowledgments::list_existing(context, session, &prepared.names).await;
    let never_stopped = CancellationToken::new();
    let reader = plugin_reader(session, &prepared.names, &context.bundle.manifest.contract)
        .with_observation(&seen.observation.found);
    let (name, handed) = (&prepared.expected.name, &prepared.handed);
    let reported =
        context.bundle.baseline(&context.destination, &context.job, name, reader, handed, &never_stopped).await.ok();
    for difference in reported.iter().flat_map(|reported| differences::of_listing(&seen.observation, reported)) {
        tracing::warn!(job = %context.job.id, attempt = %context.job.attempt, difference,
            "the plugin and the host saw different things on the server before the upload");
    }
    let evidence = Evidence::Baseline {
        look: seen.observation.clone(),
        temporary: prepared.names.temporary.clone(),
        acknowledgments: acknowledgments.clone(),
        reported,
        contract: Some(Box::new(context.bundle.manifest.contract.clone())),
    };
    let there = acknowledgments.as_deref().unwrap_or_default();
    let old_answer =
        old_acknowledgment::observe(session, &context.bundle.manifest.contract, &prepared.names, there).await;
    let mut recorded = record.append(&evidence).await;
    if recorded.is_ok() && old_answer.is_some() {
        recorded = record
            .append(&Evidence::Observation(Receipt { old_answer: old_answer.clone(), ..Receipt::default() }))
            .await;
    }
    if let Err(error) = recorded {
        tracing::error!(job = %context.job.id, attempt = %context.job.attempt, %error,
            "the check of the file name before the upload could not be recorded; nothing is sent");
        return Err(AttemptEnd::Delivered(DeliveryResult::Concluded(Conclusion::NotDelivered(
            NotDeliveredProof::NeverSent,
        ))));
    }
    match seen.decision {
        SendDecision::Go | SendDecision::GoOver => {
            if let Some(name) = existing_auxiliary_file(session, &prepared.names).await {
                return Err(never_sent(record, auxiliary_name_taken(context, name)).await);
            }
            if may_look_unchanged(&seen.observation, &prepared.expected) {
                tokio::time::sleep(TIME_RESOLUTION).await;
            }
            let is_same = |other: &Option<FileFacts>| {
                other.as_ref().is_some_and(|other| other.sha256 == prepared.expected.sha256)
            };
            Ok(Baseline {
                is_new_content: !history.others.iter().all(is_same),
                overwrite: seen.decision == SendDecision::GoOver,
                look: seen.observation,
                acknowledgments,
                old_answer,
                evidence: vec![evidence],
            })
        }
        SendDecision::FinalNameOccupied => match unread {
            None => Err(AttemptEnd::Delivered(DeliveryResult::Occupied { cause: seen.cause() })),
            // The history was unreadable, so the file may be our own previous delivery rather than somebody else's.
            Some(why) => Err(never_sent(record, format!("{} But {why}.", seen.cause())).await),
        },
        SendDecision::OriginalDelivered => {
            Err(AttemptEnd::Delivered(DeliveryResult::OriginalThere { cause: seen.cause() }))
        }
        SendDecision::CannotTell => Err(never_sent(record, seen.cause()).await),
    }
}

/// True if only a later modification time can show that our file has replaced the one that is there.
fn may_look_unchanged(there: &Listing, ours: &FileFacts) -> bool {
    matches!(&there.found, Found::Present(entry) if entry.bytes == Some(ours.bytes))
        && there.sha256.is_none_or(|sha256| sha256 == ours.sha256)
}

/// Finds an existing file under the name of an auxiliary file that follows the data. Ours could not be written then,
/// and the partner could take the old checksum or trigger for the new one. The plugin itself compares the auxiliary
/// files that come before the data.
async fn existing_auxiliary_file<'a>(session: &Session, names: &'a Names) -> Option<&'a str> {
    for follows in names.auxiliary.iter().filter(|auxiliary| !auxiliary.before_publish) {
        // An inconclusive stat is harmless, because the later write never replaces a file.
        if matches!(session.stat(&follows.name).await, Ok(Found::Present(_))) {
            return Some(&follows.name);
        }
    }
    None
}

fn auxiliary_name_taken(context: &AttemptContext, name: &str) -> String {
    let advice = if context.bundle.manifest.contract.auxiliary.iter().any(|file| file.removed_within().is_some()) {
        "a removed trigger counts as a receipt, so first record the job that wrote it as not delivered, then ask the \
         partner to remove it, and retry this job"
    } else {
        "ask the partner to remove it, then retry this job"
    };
    format!("{name:?} already exists, but this delivery must write a file with that name after the data file; {advice}")
}
