//! Snoozes findings of the doctor, so that they raise no alerts or notifications for a time.

use std::time::Duration;

use waybill_rules::attention::AttentionKind;
use waybill_store::Pool;
use waybill_store::attention::findings;

use super::diagnosis::Diagnosis;
use crate::actions::message::Message;
use crate::error::OperationError;

/// How long a permanent snooze is stored as lasting.
const PERMANENTLY: Duration = Duration::from_hours(2000 * 366 * 24);

/// Which findings are snoozed, by whom and for how long.
#[derive(Debug)]
pub struct Snoozing<'a> {
    pub check: &'a str,
    /// Only the findings that contain this text, or have it as their identity.
    pub matching: Option<&'a str>,
    /// A duration of zero cancels the snooze, and `None` makes it permanent.
    pub time: Option<Duration>,
    pub person: &'a str,
    pub reason: &'a str,
}

/// Snoozes what a check finds now, and returns those findings. What it finds later is not covered.
pub async fn snooze(
    pool: &Pool,
    diagnoses: &[Diagnosis],
    request: &Snoozing<'_>,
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
    let snoozed = diagnosis.snoozed.iter().map(|one| (&one.finding, &one.subject));
    let all = diagnosis.items.iter().map(|item| (&item.text, &item.subject)).chain(snoozed);
    let typed = request.matching.unwrap_or_default();
    let matching = all.filter(|(text, subject)| text.contains(typed) || *subject == typed);
    let (chosen, subjects): (Vec<_>, Vec<_>) = matching.map(|(text, subject)| (text.clone(), subject.clone())).unzip();
    if chosen.is_empty() {
        let text = format!("The check {check} has no such finding now, so nothing was snoozed.");
        return Err(OperationError::conflict("NothingFound", Message::new(text)));
    }
    findings::snooze(pool, &check, &subjects, time, request.person, request.reason).await?;
    Ok(chosen)
}
