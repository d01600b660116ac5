//! The baseline: what is under the final name after cutoff 2 and before the first byte, recorded before anything is sent.

use std::sync::Arc;

use tokio_util::sync::CancellationToken;
use waybill_remote::{Names, Reader, Session};
use waybill_rules::job::evidence::{Evidence, Receipt};
use waybill_rules::job::facts::{Found, Listing};
use waybill_rules::job::on_record::KeyHistory;
use waybill_rules::job::verdict::{Before, Conclusion, NotDeliveredProof, differences};

use super::authorize::Prepared;
use super::context::AttemptContext;
use super::early_end::never_sent;
use super::final_look::{self};
use super::record::{AttemptEnd, AttemptRecord, DeliveryResult};
use super::{name_check, old_answer};

/// The recorded baseline, and what it allows.
pub(super) struct Baseline {
    pub look: Listing,
    pub acknowledgments: Option<Vec<String>>,
    pub overwrite: bool,
    pub old_answer: Option<Listing>,
    /// All that was recorded before the receipt.
    pub evidence: Vec<Evidence>,
}

/// Lists, has it recorded with the name that the temporary file will have, and decides whether to send at all.
pub(super) async fn take(
    context: &AttemptContext,
    record: &dyn AttemptRecord,
    session: &Session,
    prepared: &Prepared,
) -> Result<Baseline, AttemptEnd> {
    // Without the record of the others nothing under the final name is identified, which is the cautious side.
    let history = name_check::history(context, record, &prepared.place).await;
    let (history, unread) = history.map_or_else(|why| (KeyHistory::unreadable(), Some(why)), |read| (read, None));
    let seen = name_check::check(context, record, session, &prepared.expected.name, &history).await;
    let acknowledgments = final_look::acknowledgments_there(context, session, &prepared.names).await;
    // The plugin is asked without a way to stop it: from here on a stop request is too late.
    let asked = CancellationToken::new();
    let reader = waybill_remote::reader_after(
        &seen.look.found,
        Reader::new(session.clone(), Arc::clone(&prepared.names), asked.clone()),
    );
    let (name, handed) = (&prepared.expected.name, &prepared.handed);
    let reported = context.bundle.baseline(&context.destination, &context.job, name, reader, handed, &asked).await.ok();
    for difference in reported.iter().flat_map(|reported| differences::of_listing(&seen.look, reported)) {
        tracing::warn!(job = %context.job.id, attempt = %context.job.attempt, difference, "the plugin's baseline differs from the host's");
    }
    let evidence = Evidence::Baseline {
        look: seen.look.clone(),
        temporary: prepared.names.temporary.clone(),
        acknowledgments: acknowledgments.clone(),
        reported,
        contract: Some(Box::new(context.bundle.manifest.contract.clone())),
    };
    let there = acknowledgments.as_deref().unwrap_or_default();
    let old_answer = old_answer::look(session, &context.bundle.manifest.contract, &prepared.names, there).await;
    let mut recorded = record.append(&evidence).await;
    if recorded.is_ok() && old_answer.is_some() {
        recorded = record
            .append(&Evidence::Observation(Receipt { old_answer: old_answer.clone(), ..Receipt::default() }))
            .await;
    }
    if let Err(error) = recorded {
        tracing::error!(job = %context.job.id, attempt = %context.job.attempt, %error, "the baseline could not be recorded; nothing is sent");
        return Err(AttemptEnd::Delivered(DeliveryResult::Concluded(Conclusion::NotDelivered(
            NotDeliveredProof::NeverSent,
        ))));
    }
    match seen.answer {
        Before::Go | Before::GoOver => {
            if let Some(name) = existing_auxiliary_file(session, &prepared.names).await {
                return Err(never_sent(record, auxiliary_name_taken(name)).await);
            }
            Ok(Baseline {
                overwrite: seen.answer == Before::GoOver,
                look: seen.look,
                acknowledgments,
                old_answer,
                evidence: vec![evidence],
            })
        }
        Before::FinalNameOccupied => match unread {
            None => Err(AttemptEnd::Delivered(DeliveryResult::Occupied { cause: seen.cause() })),
            // It may be the file that we delivered there last.
            Some(why) => Err(never_sent(record, format!("{} But {why}.", seen.cause())).await),
        },
        Before::OriginalDelivered => Err(AttemptEnd::Delivered(DeliveryResult::OriginalThere { cause: seen.cause() })),
        Before::CannotTell => Err(never_sent(record, seen.cause()).await),
    }
}

/// A file that lies where the contract has one follow the data. Ours could then not be written, and the partner could take that
/// one for it: an old checksum, or a trigger that starts too early. What comes before the data the plugin compares instead.
async fn existing_auxiliary_file<'a>(session: &Session, names: &'a Names) -> Option<&'a str> {
    for follows in names.auxiliary.iter().filter(|auxiliary| !auxiliary.before_publish) {
        // What cannot be told is told by the put, which replaces nothing.
        if matches!(session.stat(&follows.name).await, Ok(Found::Present(_))) {
            return Some(&follows.name);
        }
    }
    None
}

/// The same in words.
fn auxiliary_name_taken(name: &str) -> String {
    format!(
        "{name:?} is already there, where this delivery writes its own after the data; have it removed, then replace this job"
    )
}
