//! What a job's explanation offers. The verbs for intentions choose their request by it, so that they cannot disagree with it.

use waybill_operations::explain::Story;
use waybill_operations::{Action, Message, OperationError};

/// The actions that the job's state allows, the recommended one first.
pub(super) fn actions(story: &Story) -> impl Iterator<Item = &Action> {
    let recommended = story.recommended.iter().filter_map(|recommended| recommended.action.as_ref());
    recommended.chain(story.next.iter().filter_map(|step| step.action.as_ref())).chain(&story.way_out)
}

/// A refusal that says why, and then what has become of the job and what to do in its place.
pub(super) fn refusal(code: &'static str, why: &str, story: &Story) -> anyhow::Error {
    let text = format!("{why}\n\n{}", story.in_short().trim_end());
    OperationError::conflict(code, Message::new(text)).with("job", story.job.clone()).into()
}
