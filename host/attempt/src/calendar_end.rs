//! Makes a job wait if it needs a working day beyond the end of its destination's calendar, which would be a guess.

use waybill_plugin::CallError;
use waybill_rules::name_values;

use super::context::AttemptContext;
use super::early_end::call_failed;
use super::record::{AttemptEnd, ReleaseReason};

/// Ends the attempt if a setting needs such a day. The destination plugin fills in some settings only during the
/// upload, when it is too late to wait.
pub(super) fn check_settings(context: &AttemptContext) -> Result<(), AttemptEnd> {
    let Some(wait) = wait(context) else { return Ok(()) };
    let values = context.destination.placeholder_values(context.job.created_at, &context.job.scope);
    let mut settings = context.destination.settings.iter();
    if settings.any(|(_, text)| name_values::is_beyond_calendar(text, &values)) { Err(wait) } else { Ok(()) }
}

/// Ends the attempt after its build has failed.
pub(super) fn build_failed(context: &AttemptContext, error: CallError) -> AttemptEnd {
    wait(context).filter(|_| error.is_beyond_calendar()).unwrap_or_else(|| call_failed(context, "building", error))
}

/// `None` if the calendar has no end.
fn wait(context: &AttemptContext) -> Option<AttemptEnd> {
    let version = context.destination.version();
    let last_year = version.calendar.as_ref()?.last_year?;
    Some(AttemptEnd::Released(ReleaseReason::CalendarEnded { last_year, version: version.digest.clone() }))
}
