//! Snoozes ("acknowledges") findings of the doctor, so that they raise no alerts or notifications for a time.

use std::time::Duration;

use waybill_rules::attention::AttentionKind;
use waybill_store::Pool;
use waybill_store::owed::findings;

use super::diagnosis::Diagnosis;
use crate::error::OperationError;
use crate::message::Message;

/// How long a permanent snooze is stored as lasting.
const PERMANENTLY: Duration = Duration::from_hours(2000 * 366 * 24);

/// Which findings are acknowledged, by whom and for how long.
#[derive(Debug)]
pub struct Acknowledging<'a> {
    pub check: &'a str,
    /// Only the findings that contain this text, or have it as their identity.
    pub matching: Option<&'a str>,
    /// A duration of zero cancels the snooze, and `None` makes it permanent.
    pub time: Option<Duration>,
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
    let Some(diagnosis) = diagnoses.iter().find(|one| one.check == check) else {
        let text =
            format!("there is no check {:?}; `waybill doctor` names the check above each finding", request.check);
        return Err(OperationError::not_found("NoSuchCheck", Message::new(text)));
    };
    if !check.can_be_snoozed() {
        let text = "Findings about files cannot be snoozed. See `waybill job explain` for what to do about each file.";
        return Err(OperationError::conflict("DismissInstead", Message::new(text)));
    }
    let time = request.time.unwrap_or(PERMANENTLY);
    if !check.can_be_accepted() && time > Duration::from_hours(366 * 24) {
        return Err(OperationError::invalid("say how long to snooze this finding; the limit is a year"));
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
    findings::acknowledge(pool, &check, &subjects, time, request.person, request.reason).await?;
    Ok(chosen)
}
