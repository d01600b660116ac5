//! May this attempt send? The host's look at the final name, before and after cutoff 2, and what follows from it.

use std::sync::Arc;
use std::time::Duration;

use waybill_remote::{self as remote, Session};
use waybill_rules::job::facts::{FileFacts, Found, Listing};
use waybill_rules::job::on_record::{AttemptOnRecord, KeyHistory, Recorded};
use waybill_rules::job::read_back;
use waybill_rules::job::remedy::Remedy;
use waybill_rules::job::verdict::compare::OnRecord;
use waybill_rules::job::verdict::{Acceptance, Before, Intent, Publish, before_sending, compare};

use super::context::AttemptContext;
use super::later_look::{answers_to, recorded_names};
use super::record::{AttemptRecord, ReleaseReason};
use crate::record::{FinalNameLocation, RecordError};

/// A look at the final name, and the answer.
pub(super) struct FinalNameCheck {
    pub look: Listing,
    pub answer: Before,
    /// Why it cannot be told, where that was not the look itself.
    unclear: Option<String>,
}

/// True if a file under the final name may be one of ours, so that [`check`] reads it. To an original under a name of its own,
/// any file there is in the way.
pub(super) fn compares_files(context: &AttemptContext) -> bool {
    context.job.replacement.is_some() || context.bundle.manifest.contract.names_reused
}

/// What [`check`] needs of other attempts.
pub(super) async fn history(
    context: &AttemptContext,
    record: &dyn AttemptRecord,
    place: &FinalNameLocation,
) -> Result<KeyHistory, RecordError> {
    if !compares_files(context) {
        return Ok(KeyHistory::default());
    }
    record.history(place).await
}

/// Looks at the final name and decides.
pub(super) async fn check(
    context: &AttemptContext,
    record: &dyn AttemptRecord,
    session: &Session,
    final_name: &str,
    history: &KeyHistory,
) -> FinalNameCheck {
    let up_to = if compares_files(context) { context.bundle.manifest.limits.read_back_bytes() } else { 0 };
    let look = remote::look(session, final_name, up_to).await;
    // The name is free now, but the partner may or may not have the file that was there.
    if read_back::vanished_on_read(&look) {
        let why = read_back::attention(final_name);
        record.attention(&why).await;
        return FinalNameCheck {
            answer: Before::CannotTell,
            look,
            unclear: Some(format!("Nothing was sent, because {why}.")),
        };
    }
    let replacement = context.job.replacement.as_ref();
    let intent = match replacement {
        None => Intent::Original,
        Some(replacement) => Intent::Replacement { overwrite_agreed: replacement.overwrite_agreed },
    };
    let contract = &context.bundle.manifest.contract;
    let earlier = match earlier_files(context, record, session, history).await {
        Ok(earlier) => earlier,
        Err(why) => {
            let unclear =
                Some(format!("The partner's answers about the original could not be read ({why}); nothing was sent."));
            return FinalNameCheck { answer: Before::CannotTell, look, unclear };
        }
    };
    let beside =
        |file, said| before_sending(&compare::before(&look, intent, file, said, history.last.as_ref(), contract));
    // The most cautious answer that any earlier attempt gives.
    let answer = earlier.iter().map(|(file, said)| beside(Some(file), *said)).max_by_key(|answer| match answer {
        Before::Go | Before::GoOver => 0,
        Before::FinalNameOccupied => 1,
        Before::CannotTell => 2,
        Before::OriginalDelivered => 3,
    });
    FinalNameCheck { answer: answer.unwrap_or_else(|| beside(None, Acceptance::None)), look, unclear: None }
}

/// The files of the key's earlier attempts that may have arrived, each with what the partner says of it.
async fn earlier_files(
    context: &AttemptContext,
    record: &dyn AttemptRecord,
    session: &Session,
    history: &KeyHistory,
) -> Result<Vec<(FileFacts, Acceptance)>, String> {
    let mut files = Vec::new();
    if context.job.replacement.is_some() {
        for earlier in record.earlier_arrivals(false).await.map_err(|error| error.to_string())? {
            let Some(expected) = &earlier.expected else { continue };
            files.push((expected.clone(), acceptance_of(context, session, history, &earlier, expected).await?));
        }
    }
    Ok(files)
}

/// What the partner says about an earlier attempt, read by the host itself. An error where the answers cannot be read:
/// the partner may have taken its file, so nothing may be sent then.
async fn acceptance_of(
    context: &AttemptContext,
    session: &Session,
    history: &KeyHistory,
    earlier: &AttemptOnRecord,
    expected: &FileFacts,
) -> Result<Acceptance, String> {
    let contract = &context.bundle.manifest.contract;
    let recorded = Recorded::of(earlier, contract, &context.destination.digests.contract);
    let names = Arc::new(recorded_names(earlier, &recorded, expected));
    let answered = answers_to(session, &names, earlier, &recorded).await;
    if let Some(why) = answered.unread {
        return Err(why);
    }
    // It is one of the others of this attempt; what remains are its own others.
    let mut others = history.others.clone();
    if let Some(own) = others.iter().position(|other| other.as_ref() == Some(expected)) {
        others.swap_remove(own);
    }
    let on_record = OnRecord {
        expected,
        key: &names.key,
        attempt: &names.attempt,
        contract: &recorded.contract,
        publish: Publish::NeverSent,
        evidence: &[],
        others: &others,
        // An acceptance of the key stops a replacement, whichever earlier attempt it is about.
        attempts_past_the_fence: 1,
        looked_after: Duration::MAX,
        looked_since_answer: Duration::ZERO,
    };
    let perhaps = answered.perhaps.iter().find(|one| compare::acceptance(&on_record, &[one]).is_of_the_delivery());
    match (compare::acceptance(&on_record, &answered.said.iter().collect::<Vec<_>>()), perhaps) {
        (acceptance, Some(answer)) if !acceptance.is_of_the_delivery() => Err(format!(
            "{:?} may be its acceptance, but the contract was different when it was sent, or the file may have been there before",
            answer.name
        )),
        (acceptance, _) => Ok(acceptance),
    }
}

impl FinalNameCheck {
    /// How the job is handed back where it cannot be told. What is unclear about a replacement's original holds up no other job.
    pub fn release(&self, session: &Session) -> ReleaseReason {
        let why = self.cause();
        if self.unclear.is_some() && session.is_usable() {
            ReleaseReason::Host { why, remedy: Remedy::AnotherAttempt }
        } else {
            ReleaseReason::LookFailed { why }
        }
    }

    /// The answer and what was seen, in words.
    pub fn cause(&self) -> String {
        if let Some(unclear) = &self.unclear {
            return unclear.clone();
        }
        let seen = match &self.look.found {
            Found::Absent => "no file".to_owned(),
            Found::Present(entry) => {
                entry.bytes.map_or_else(|| "a file".to_owned(), |bytes| format!("a file of {bytes} bytes"))
            }
            Found::NotVisible { why } => format!("nothing, because the server does not let us look ({why})"),
            Found::Unknown { why } => format!("nothing certain ({why})"),
        };
        format!("{} At {:?} the host found {seen}.", self.answer.sentence(), self.look.at)
    }
}
