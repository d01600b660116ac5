//! Predicts what a change of settings does to a destination's next runs, and to the periods between them.

use time::OffsetDateTime;
use waybill_store::schedules::ScheduleState;

use super::dry_run::DryRun;
use super::report::{DestinationPlan, Level, NextRun};
use crate::destinations::schedules::{self, Cause};
use crate::text::words::{day_and_time, sentence};

pub(super) fn compare(tried: &DryRun, plan: &mut DestinationPlan) {
    let (before, after) = (tried.before.schedules_of(plan.destination), tried.after.schedules_of(plan.destination));
    for state in after {
        let (name, old) = (&state.schedule.name, before.iter().find(|old| old.chain == state.chain));
        let known = old.map_or_default(|old| schedules::open_periods(old, before));
        let mut opened = schedules::open_periods(state, after);
        opened.retain(|new| new.cause != Cause::Due && !known.iter().any(|old| old.start == new.start));
        for period in opened {
            let text = format!(
                "No job of the schedule {name} would cover the time from {} to {}, because {}.",
                period.start, period.end, period.why
            );
            plan.say(Level::Warning, "open_period", text);
        }
        let old = old.filter(|old| !old.is_removed());
        if !state.is_removed() {
            next_run(old, state, plan);
        } else if old.is_some() {
            plan.say(Level::Note, "schedule_ends", format!("The schedule {name} would not run again."));
        }
    }
    let known = schedules::warnings(before);
    for new in schedules::warnings(after).into_iter().filter(|new| !known.iter().any(|old| old.text == new.text)) {
        plan.say(if new.sends_rows_twice() { Level::Warning } else { Level::Note }, "schedule", sentence(&new.text));
    }
}

fn next(state: &ScheduleState) -> Option<OffsetDateTime> {
    state.position().coming_runs(&state.schedule).next()
}

fn next_run(old: Option<&ScheduleState>, state: &ScheduleState, plan: &mut DestinationPlan) {
    let (name, zone) = (&state.schedule.name, state.schedule.zone());
    if let Some(why) = &state.left_out {
        plan.say(Level::Note, "run_left_out", why.clone());
    }
    let (before, Some(after)) = (old.and_then(next), next(state)) else { return };
    let (start, said) = (state.position().next_start(&state.schedule), |time| day_and_time(time, &zone, state.now));
    let compared = match before {
        Some(before) if before == after => " (unchanged)".to_owned(),
        Some(before) => format!(", instead of {}", said(before)),
        None => String::new(),
    };
    let uses_period = state.parameters.iter().any(|name| name == "period_start");
    let period = if uses_period { format!(" Its period begins on {}.", said(start)) } else { String::new() };
    plan.next_runs.push(NextRun {
        schedule: name.clone(),
        before: before.map(|time| zone.rfc_3339(time)),
        after: zone.rfc_3339(after),
        period_start: zone.rfc_3339(start),
        sentence: format!("The schedule {name} would next run on {}{compared}.{period}", said(after)),
    });
}
