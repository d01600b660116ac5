//! `waybill job retry --destination`: one decision for all failed jobs of a destination that sent nothing.

use waybill_api::requests::replacements;

use super::Waiting;
use crate::cli::backend::Session;
use crate::cli::output::{Ended, Output};

pub(super) async fn replace_unsent(
    session: &Session,
    request: replacements::ReplaceUnsent,
    waiting: Waiting,
    output: Output,
) -> anyhow::Result<Ended> {
    let done = session.call(request).await?;
    for waybill_operations::jobs::BulkReplacement { unsent, replacement, refused } in &done.about.jobs {
        let result = replacement.map(|id| format!("replaced by {id}")).or(refused.clone()).unwrap_or_default();
        output.say(
            format!("{}  {}  key {}  {result}", unsent.job, unsent.failure_reason, unsent.delivery_key).trim_end(),
        )?;
    }
    let jobs: Vec<_> = done.about.jobs.iter().filter_map(|one| one.replacement).collect();
    waiting.after(session, output, &done, format!("{}: {}", done.outcome, done.sentence), &jobs).await
}
