//! A destination's schedules on its page, with their open periods and what a person can do about them.

use maud::{Html, html};
use serde_json::json;
use waybill_api::requests::periods::{ApproveQuery, SendPeriod, SkipPeriod};
use waybill_api::requests::schedules::{AllowOverlap, ResumeSchedule, ScheduleSummary};
use waybill_operations::destinations::schedules::{Cause, OpenPeriod};
use waybill_operations::text::words::sentence;

use crate::visit::Visit;
use crate::widgets::form::{Form, optional};
use crate::widgets::text::{prose, time, times};

const SHOWN_PERIODS: usize = 10;

/// `run_now` holds a button for each schedule, if the page's heading has none.
pub(super) fn of_destination(visit: &Visit<'_>, all: &[ScheduleSummary], run_now: &[Html]) -> Html {
    html! {
        @for warning in all.iter().take(1).flat_map(|one| &one.warnings) { p.note.warn { (prose(visit, &sentence(warning))) } }
        @for (index, one) in all.iter().enumerate() { (schedule(visit, one, run_now.get(index))) }
    }
}

/// Says what is wrong with a schedule. The buttons below it are the advice.
pub(super) fn problem(one: &ScheduleSummary) -> Option<&'static str> {
    let has = |cause| one.open_periods.iter().any(|period| period.cause == cause);
    Some(if one.held {
        "The schedule is paused until you resume it, because the database was restored or an older bundle added it \
         back."
    } else if one.overlaps {
        "The schedule exports the same rows as an earlier one. Merge the two in destinations.toml, or confirm that the \
         partner wants each row twice."
    } else if one.overdue {
        "The schedule is overdue. No running host with the upkeep role has loaded this schedule and its query."
    } else if has(Cause::NoJob) {
        "No job was created for a run. Send that period, or skip it if the partner already has those rows."
    } else if has(Cause::Removed) {
        "The schedule was removed. Add it back to send the rows since its last run, or skip them."
    } else if one.jobs_with_changed_query > 0 {
        "The query changed after jobs were queued, so those jobs need approval."
    } else if one.problem.is_some() {
        "Several of its runs have the same file name, so some are left out. Change the name or the times."
    } else {
        return None;
    })
}

fn schedule(visit: &Visit<'_>, one: &ScheduleSummary, run_now: Option<&Html>) -> Html {
    let zone = one.time_zone.clone().try_into().ok();
    let known = || json!({ "destination": one.destination, "schedule": one.name });
    html! {
        div.heading { h3 { (one.name) small { code { (one.cron) } " in " (one.time_zone) (one.days_off_in_words()) } } @if let Some(button) = run_now { (button) } }
        @if !one.next_runs.is_empty() { dl.facts {
            dt { "Next runs" }
            dd { @for at in one.next_runs.iter().filter_map(|at| at.clone().try_into().ok()) { div { (times(visit, at, zone.as_ref())) } } }
        } }
        @if let Some(problem) = problem(one) { p.note.warn { (problem) } }
        @if one.held {
            (Form::new::<ResumeSchedule>("Resume", known())
                .means("Waybill creates a job for every run after the time that you enter.")
                .with(html! { label { "The last run that may have reached the partner, in your time zone" input name="last" type="datetime-local" required; } })
                .with(html! { label.check { input type="checkbox" name="exactly"; "The partner's last period ends at exactly this time, although no run is scheduled then" } })
                .reason().button(visit))
        }
        @if one.overlaps {
            (Form::new::<AllowOverlap>("Send the rows twice", known())
                .means("Both schedules run, and this one catches up on the runs that it has missed.")
                .reason().button(visit))
        }
        @if one.jobs_with_changed_query > 0 && !one.removed {
            (Form::new::<ApproveQuery>("Resume with the current query", known())
                .means("The schedule's queued jobs are built with the current query.")
                .reason().button(visit))
        }
        @for period in one.open_periods.iter().take(SHOWN_PERIODS) { (open_period(visit, one, period)) }
        @if one.open_periods.len() > SHOWN_PERIODS { p.faint { (one.open_periods.len() - SHOWN_PERIODS) " later periods are open too." } }
    }
}

fn open_period(visit: &Visit<'_>, schedule: &ScheduleSummary, period: &OpenPeriod) -> Html {
    let known = || json!({ "destination": schedule.destination, "schedule": schedule.name, "start": period.start });
    let bound = |text: &String| text.clone().try_into().map_or_else(|_| html! { (text) }, |at| time(visit, at));
    html! {
        p { "The period from " (bound(&period.start)) " to " (bound(&period.end)) " is open, because " (period.why) "." }
        div.buttons {
            @if period.cause == Cause::NoJob {
                (Form::new::<SendPeriod>("Send this period", known())
                    .means("A job is created for the period. Unless the destination sends each row once, check first that no other file has carried its rows.")
                    .with(optional("delivery_key", "text", "Delivery key", "By default the schedule's name and the period's end."))
                    .reason().button(visit))
            }
            @if period.cause != Cause::Due {
                (Form::new::<SkipPeriod>("Skip this period", known())
                    .means("No job is created for this period. Its rows are sent only if a later run's query also \
                         returns them.")
                    .reason().button(visit))
            }
        }
    }
}
