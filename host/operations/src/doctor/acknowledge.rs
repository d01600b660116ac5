//! Snoozes ("acknowledges") findings of the doctor, so that they raise no alerts or notifications for a time.

use std::time::Duration;

use waybill_store::Pool;
use waybill_store::owed::findings;

use super::diagnosis::Diagnosis;
use crate::error::OperationError;
use crate::message::Message;

/// These checks report what Waybill cannot know or do, so a person can snooze their findings permanently.
const LASTING: [&str; 6] =
    ["balance_failed", "no_balance", "deletions_unsent", "jobs_lost", "answer_overdue", "unclear_answer"];

/// Which findings are acknowledged, by whom and for how long.
#[derive(Debug)]
pub struct Acknowledging<'a> {
    pub check: &'a str,
    /// Only the findings that contain this text, or have it as their identity.
    pub matching: Option<&'a str>,
    /// A duration of zero cancels the snooze.
    pub time: Duration,
    pub person: &'a str,
    pub reason: &'a str,
}

/// Snoozes what a check finds now, and returns those findings. What it finds later is not covered.
pub async fn acknowledge(
    pool: &Pool,
    diagnoses: &[Diagnosis],
    request: &Acknowledging<'_>,
) -> Result<Vec<String>, OperationError> {
    let check = request.check;
    let (years, in_words) = if LASTING.contains(&check) { (100, "100 years") } else { (1, "a year") };
    if request.time > Duration::from_hours(years * 366 * 24) {
        return Err(OperationError::invalid(format!("this finding can be snoozed for at most {in_words}")));
    }
    let Some(diagnosis) = diagnoses.iter().find(|one| one.check == check) else {
        let text = format!("there is no check {check:?}; `waybill doctor` names the check above each finding");
        return Err(OperationError::not_found("NoSuchCheck", Message::new(text)));
    };
    if !diagnosis.can_be_acknowledged() {
        let text = "Findings about files cannot be snoozed. See `waybill job explain` for what to do about each file.";
        return Err(OperationError::conflict("DismissInstead", Message::new(text)));
    }
    let all = diagnosis.findings.iter().chain(diagnosis.acknowledged.iter().map(|one| &one.finding));
    let text = request.matching.unwrap_or_default();
    let chosen: Vec<_> =
        all.filter(|finding| finding.contains(text) || diagnosis.identity(finding) == text).cloned().collect();
    if chosen.is_empty() {
        let text = format!("The check {check} has no such finding now, so nothing was snoozed.");
        return Err(OperationError::conflict("NothingFound", Message::new(text)));
    }
    let subjects: Vec<_> = chosen.iter().map(|finding| diagnosis.identity(finding)).collect();
    findings::acknowledge(pool, check, &subjects, request.time, request.person, request.reason).await?;
    Ok(chosen)
}
