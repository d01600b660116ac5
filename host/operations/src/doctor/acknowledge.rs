//! Snoozes ("acknowledges") findings of the doctor, so that they raise no alerts or notifications for a time.

use std::time::Duration;

use waybill_rules::attention::{AttentionKind, Snooze};
use waybill_store::Pool;
use waybill_store::owed::findings;

use super::diagnosis::Diagnosis;
use crate::error::OperationError;
use crate::message::Message;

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
    let check = AttentionKind::from(request.check.to_owned());
    let (years, in_words) =
        if check.treatment().snooze == Snooze::Permanent { (100, "100 years") } else { (1, "a year") };
    if request.time > Duration::from_hours(years * 366 * 24) {
        return Err(OperationError::invalid(format!("this finding can be snoozed for at most {in_words}")));
    }
    let Some(diagnosis) = diagnoses.iter().find(|one| one.check == check) else {
        let text =
            format!("there is no check {:?}; `waybill doctor` names the check above each finding", request.check);
        return Err(OperationError::not_found("NoSuchCheck", Message::new(text)));
    };
    if !check.can_be_snoozed() {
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
    findings::acknowledge(pool, &check, &subjects, request.time, request.person, request.reason).await?;
    Ok(chosen)
}
