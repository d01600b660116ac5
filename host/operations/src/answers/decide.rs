//! Lets a person match an answer to a job (`answer tie`), dismiss an answer, or have the partner's answers fetched now.

use uuid::Uuid;
use waybill_rules::ids::{DestinationId, TenantId};
use waybill_rules::job::model::Job;
use waybill_rules::job::status::Status;
use waybill_store::Pool;
use waybill_store::answers::decisions::{self, DismissOutcome, Tie, TieOutcome};
use waybill_store::answers::read;

use super::read::find;
use crate::actions::action::{Action, JobRef};
use crate::actions::message::Message;
use crate::answers::standing::{Standings, sentences};
use crate::error::OperationError;
use crate::jobs;

#[derive(Debug)]
pub struct TieRequest<'a> {
    /// The answer's id, or the beginning of that.
    pub answer: &'a str,
    pub part: Option<u32>,
    pub job: JobRef,
    pub by: &'a str,
    pub reason: &'a str,
    /// The match is made in a transaction that is rolled back, so it shows exactly what the real one would do.
    pub dry_run: bool,
}

/// Matches an answer to a job. Returns the answer's id, and the consequences in sentences.
pub async fn tie(pool: &Pool, request: TieRequest<'_>) -> Result<(Uuid, String), OperationError> {
    if !request.dry_run {
        return match_to_job(pool, request).await;
    }
    Box::pin(pool.dry_run(async |dry| match_to_job(dry, request).await)).await?
}

async fn match_to_job(pool: &Pool, request: TieRequest<'_>) -> Result<(Uuid, String), OperationError> {
    let TieRequest { answer, part, job, by, reason, dry_run } = request;
    let answer = find(pool, job.tenant, answer).await?.answer;
    let Job { delivery_key: key, status, .. } = jobs::find(pool, job).await?;
    let part = part.map(|number| i32::try_from(number).unwrap_or(i32::MAX));
    let tie = Tie { tenant: job.tenant, answer, part, job: job.id, person: by, reason };
    let outcome =
        decisions::tie(pool, &tie).await.map_err(|error| OperationError::of_write(error, Action::Explain(job)))?;
    let (code, why) = match outcome {
        TieOutcome::Tied => {
            // The match is already committed, so a failure to read must not look like a refusal.
            let standing = Standings::read(pool, &[job.id]).await.ok().and_then(|standings| standings.of(job.id));
            let stands = standing.map_or("See the job's explanation for its status.".to_owned(), |one| sentences(&one));
            let settles = if status == Status::OutcomeUnknown { ", and can settle its unknown outcome" } else { "" };
            let parts = read::parts(pool, Some(answer), &[], u16::MAX).await.unwrap_or_default();
            let matched = parts.into_iter().filter(|one| one.job == Some(job.id) && one.fitting_jobs.is_empty());
            let groups = matched.filter_map(|one| one.functional_group);
            let stands = groups.take(1).fold(stands, |stands, group| {
                format!("{stands} The partner names the functional group {group}, so make sure that this file was of that kind.")
            });
            let text = if dry_run {
                format!(
                    "Nothing was changed. Matching the answer to the delivery “{key}” cannot be undone{settles}. That \
                     delivery would then read: {stands}"
                )
            } else {
                format!("The answer is now matched to the delivery “{key}”. {stands}")
            };
            return Ok((answer, text));
        }
        TieOutcome::NoSuchAnswer | TieOutcome::NoSuchJob => {
            return Err(OperationError::not_found("NotFound", Message::new("The answer or the job no longer exists.")));
        }
        TieOutcome::NotRead => ("NotRead", "Only an answer that was read successfully can be matched to a job."),
        TieOutcome::NothingToTie => {
            ("NothingToTie", "The answer has no such unmatched part, and an existing match cannot be changed.")
        }
        TieOutcome::SeveralParts => {
            ("SeveralParts", "The answer has several unmatched parts. Choose one with `--part` (in the API, `part`).")
        }
        TieOutcome::NotInFile => (
            "NotInFile",
            "This part does not show which row of that job's file it refuses. If you know, record it with `waybill answer add --job JOB --refused KEY`, and then dismiss this answer.",
        ),
        TieOutcome::PaidByLaterFile => (
            "NotInFile",
            "That job's file never paid this row: the partner refused it there, and accepted it in a later file. Match the return to that later job. If the bank says that it only books the earlier refusal, dismiss the answer.",
        ),
        TieOutcome::OtherDestination => (
            "OtherDestination",
            "The job goes to another destination, which has not read this part or has matched it already.",
        ),
        TieOutcome::NotSentBefore => {
            ("NotSentBefore", "The partner cannot have had that job's file when this answer was first seen.")
        }
    };
    let text = format!("{why} Nothing was matched. See `waybill answer show {answer}`.");
    Err(OperationError::conflict(code, Message::new(text)))
}

/// Returns the answer's id, and how many answers had needed a person.
pub async fn dismiss(
    pool: &Pool,
    tenant: Uuid,
    typed: &str,
    and_earlier: bool,
    by: &str,
    reason: &str,
) -> Result<(Uuid, u64), OperationError> {
    let answer = find(pool, tenant, typed).await?.answer;
    let earlier =
        if and_earlier { decisions::dismiss_earlier(pool, TenantId(tenant), answer, by, reason).await? } else { 0 };
    let (code, text) = match decisions::dismiss(pool, TenantId(tenant), answer, by, reason).await? {
        DismissOutcome::Dismissed => return Ok((answer, earlier + 1)),
        DismissOutcome::NothingToDismiss | DismissOutcome::NoSuchAnswer => return Ok((answer, earlier)),
        DismissOutcome::ResultUnknown => (
            "ResultUnknown",
            format!(
                "This is the result of an import, which may have failed, so nothing was dismissed. Ask the partner, and record what they say with `waybill answer add --job JOB --result RESULT --for {answer}`."
            ),
        ),
        DismissOutcome::RowsUndecided => (
            "RowsUndecided",
            "This answer mentions rows that the partner may have refused, so nothing was dismissed. First record each refusal with `waybill answer add --job JOB --refused KEY`, and that they accept the rest with `waybill answer add --job JOB --result accepted`.".to_owned(),
        ),
    };
    Err(OperationError::conflict(code, Message::new(text)))
}

pub async fn fetch_now(pool: &Pool, tenant: TenantId, destination: DestinationId) -> Result<(), OperationError> {
    if decisions::request_round(pool, tenant, destination).await? {
        return Ok(());
    }
    let text = "No reader is configured for this partner's answers. Add [answers] to its partner.toml, and wait for a \
         host to load it.";
    Err(OperationError::conflict("NoReader", Message::new(text)))
}
