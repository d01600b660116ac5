//! "Run now": the job that a destination's schedule would create if it were due at this moment.
//!
//! Such a run ends the schedule's current period, and the next scheduled run starts where it ends. So each row of a
//! query that uses the period is still in exactly one file. A destination without a schedule gets an ordinary job.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use time::format_description::well_known::Rfc3339;
use time::{Duration, OffsetDateTime};
use uuid::Uuid;
use waybill_rules::ids::{DestinationId, TenantId};
use waybill_rules::job::model::Job;
use waybill_rules::job::names::fold_name;
use waybill_rules::job::status::Status;
use waybill_rules::name_values::{self, filled_name};
use waybill_rules::policy::DestinationRules;
use waybill_rules::rows::RowRules;
use waybill_rules::schedule::PERIOD;
use waybill_store::schedules::{self, EarlyRun, PeriodJob, ScheduleState};
use waybill_store::{self as store, Pool, Timestamp};

use super::create::{CreateRequest, check_key, create, key_taken, refusal_of_key, terms_of};
use crate::actions::action::{Action, Input};
use crate::actions::message::Message;
use crate::destinations;
use crate::error::OperationError;
use crate::text::words::at;

const ALL_ROWS: &str = "The file contains all rows that the query returns now, including rows sent in earlier files.";

#[derive(Debug)]
pub struct RunNowRequest {
    /// A name or an id.
    pub destination: String,
    pub schedule: Option<String>,
    pub scope: BTreeMap<String, String>,
    pub delivery_key: Option<String>,
    /// The start of the period that the person was shown.
    pub period_start: Option<Timestamp>,
    pub dry_run: bool,
    pub by: String,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct RunNowAnswer {
    /// Null in a dry run.
    pub job: Option<Uuid>,
    pub delivery_key: Option<String>,
    /// Null for a destination without a schedule, and so are the period's bounds.
    pub schedule: Option<String>,
    pub period_start: Option<Timestamp>,
    pub period_end: Option<Timestamp>,
    /// What is in the file, and what that means for the next scheduled one, in sentences.
    pub contents: String,
}

pub async fn run_now(pool: &Pool, tenant: Uuid, request: RunNowRequest) -> Result<RunNowAnswer, OperationError> {
    let destination = destinations::existing(pool, tenant, &request.destination).await?;
    if destinations::is_retired(pool, destination).await? {
        return Err(crate::destinations::retirement::refusal());
    }
    if let Some(key) = &request.delivery_key {
        check_key(pool, tenant, &request.destination, key).await?;
    }
    let mut all = schedules::list(pool, Some(tenant)).await?;
    all.retain(|state| state.destination == destination && !state.is_removed());
    let names = all.iter().map(|state| state.schedule.name.as_str()).collect::<Vec<_>>().join(", ");
    match (&request.schedule, all.as_slice()) {
        (None, []) => unscheduled(pool, TenantId(tenant), DestinationId(destination), request).await,
        (None, [only]) => scheduled(pool, tenant, only, request).await,
        (None, _) => {
            Err(OperationError::invalid(format!("the destination has the schedules {names}; name one of them")))
        }
        (Some(name), _) => {
            let text = format!("The destination has no schedule {name:?}.");
            let absent = || OperationError::not_found("NoSuchSchedule", Message::new(text));
            let state = all.iter().find(|state| state.schedule.name == *name).ok_or_else(absent)?;
            scheduled(pool, tenant, state, request).await
        }
    }
}

async fn unscheduled(
    pool: &Pool,
    TenantId(tenant): TenantId,
    DestinationId(destination): DestinationId,
    request: RunNowRequest,
) -> Result<RunNowAnswer, OperationError> {
    if terms_of(pool, tenant, &request.destination).await?.needs_file {
        let text =
            "This destination accepts only uploaded files, so there is nothing to run. Create a job with a file.";
        return Err(OperationError::conflict("NothingToBuild", Message::new(text)));
    }
    let terms = store::registered_terms(pool, TenantId(tenant), DestinationId(destination)).await?;
    let rows = terms.map(|terms| RowRules::from_stored(&terms.rules)).transpose()?.unwrap_or_default();
    let contents = contents_by_ledger(&rows, &[]).unwrap_or(ALL_ROWS).to_owned();
    let answer = RunNowAnswer { contents, ..RunNowAnswer::default() };
    if request.dry_run {
        return Ok(answer);
    }
    let request = CreateRequest {
        destination: request.destination,
        scope: request.scope.into_iter().collect(),
        delivery_key: request.delivery_key,
        idempotency_key: None,
        not_before: None,
        priority: 0,
        by: request.by,
        from: store::CreationDetails::default(),
    };
    let made = create(pool, tenant, request).await?;
    Ok(RunNowAnswer { job: Some(made.job), delivery_key: Some(made.delivery_key), ..answer })
}

async fn scheduled(
    pool: &Pool,
    tenant: Uuid,
    state: &ScheduleState,
    request: RunNowRequest,
) -> Result<RunNowAnswer, OperationError> {
    if !request.scope.is_empty() {
        return Err(OperationError::invalid(
            "a scheduled run uses the schedule's parameters; to use others, create a job",
        ));
    }
    let (schedule, position) = (&state.schedule, state.position());
    let (start, end) = (position.next_start(schedule), state.now.truncate_to_second());
    let next = position.coming_runs(schedule).next();
    if state.is_paused() {
        return Err(held());
    } else if state.awaits_confirmation() {
        let text = format!("The schedule waits, because {}.", crate::destinations::schedules::OVERLAP);
        return Err(OperationError::conflict("Held", Message::new(text)));
    } else if let Some(due) = next.filter(|next| *next <= state.now) {
        let text = format!("The scheduled run of {} is due, and goes first. Try again once it has a job.", at(due));
        return Err(OperationError::try_again("RunIsDue", Message::new(text)));
    } else if request.period_start.is_some_and(|shown| shown.0.unix_timestamp() != start.unix_timestamp()) {
        return Err(moved());
    }
    let terms =
        store::registered_terms(pool, TenantId(tenant), DestinationId(state.destination)).await?.ok_or_else(moved)?;
    let rules = DestinationRules::from_stored(&terms.rules)?;
    let is_reused = terms.contract.get("names_reused") == Some(&true.into());
    if let Some(setting) = terms.name_setting.as_ref().filter(|_| !is_reused) {
        Box::pin(require_own_name(pool, state, setting, &rules, [start, end], next)).await?;
    }
    // A job also needs the parameters of its name, which say nothing about its rows.
    let mut used = terms.required_parameters.clone().unwrap_or_else(|| terms.parameters.clone());
    used.retain(|name| terms.parameters.contains(name));
    let overwrites = terms.contract.get("overwrites_last").is_some_and(|agreement| !agreement.is_null());
    if overwrites && used.iter().any(|name| name == PERIOD[0]) {
        let text = "Each file of this destination overwrites the last, and has only the rows of its period. The next scheduled file could overwrite this one before the partner collects it, and those rows would be lost. Nothing was created.";
        return Err(OperationError::conflict("WouldBeOverwritten", Message::new(text)));
    }
    let answer = RunNowAnswer {
        schedule: Some(schedule.name.clone()),
        period_start: Some(start.into()),
        period_end: Some(end.into()),
        contents: contents_by_ledger(&state.rows, &used).map_or_else(
            || contents(PERIOD.map(|bound| used.iter().any(|name| name == bound)), start, next),
            str::to_owned,
        ),
        ..RunNowAnswer::default()
    };
    if request.dry_run {
        return Ok(answer);
    } else if end <= start {
        return Err(OperationError::try_again(
            "JustRan",
            Message::new("The schedule has just run. Try again in a second."),
        ));
    }

    let key = request.delivery_key.clone().unwrap_or_else(|| schedule.default_key(state.destination, end));
    let naming = terms_of(pool, tenant, &request.destination).await?;
    refusal_of_key(&request.destination, request.delivery_key.as_deref(), &naming, &key)?.map_or(Ok(()), Err)?;
    if next.and_then(|next| position.due(schedule, state.destination, next)).is_some_and(|run| run.key == key) {
        let text =
            format!("The next scheduled run needs the delivery key {key:?}; nothing was created. Set another with ");
        return Err(OperationError::conflict("KeyTaken", Message::new(text).input(Input::DeliveryKey)));
    }
    let job =
        PeriodJob { id: Uuid::now_v7(), key: &key, scope: schedule.scope_of_period(&schedule.scope, [start, end]) };
    let run = schedules::run_now(pool, state, end, &request.by, &job).await;
    match run.map_err(|error| OperationError::of_write(error, Action::ListJobs { tenant }))? {
        EarlyRun::Created => Ok(RunNowAnswer { job: Some(job.id), delivery_key: Some(key.clone()), ..answer }),
        EarlyRun::Moved => Err(moved()),
        EarlyRun::Held => Err(held()),
        EarlyRun::KeyTaken => Err(key_taken(pool, tenant, &key).await?),
    }
}

/// Describes what is in the file if the ledger decides that, and not the period alone.
fn contents_by_ledger(rows: &RowRules, parameters: &[String]) -> Option<&'static str> {
    rows.ignores_periods(parameters).then(|| {
        if rows.withholds() {
            "The file contains the rows that the query returns now, except those already sent or in another file. \
             Later files will not repeat them."
        } else {
            "The file has all rows that the query returns now. Unless the query uses :delivered_until, other files may have them too."
        }
    })
}

/// `uses` says whether the queries use the period's start, and its end. The text has no time that moves with the clock.
fn contents(uses: [bool; 2], start: OffsetDateTime, next: Option<OffsetDateTime>) -> String {
    let next = |what: &str| next.map_or_default(|next| format!(" The scheduled run at {} {what}.", at(next)));
    let start = at(start);
    let earlier = "Earlier periods are not included, even if their file was not delivered.";
    match uses {
        [true, true] => {
            format!(
                "The file has the rows from {start} until now. {earlier}{}",
                next("then has only the rows that come later")
            )
        }
        [true, false] => format!(
            "The file has the rows since {start}. {earlier}{} The query does not use the period's end, so rows that arrive before the file is built are in both files.",
            next("then starts from now")
        ),
        [false, _] => format!("{ALL_ROWS}{}", next("still takes place, and may send the same rows again")),
    }
}

/// Where names differ only by their date, an extra file must not take the name of the run before or after it.
async fn require_own_name(
    pool: &Pool,
    state: &ScheduleState,
    setting: &str,
    rules: &DestinationRules,
    [start, end]: [OffsetDateTime; 2],
    next: Option<OffsetDateTime>,
) -> Result<(), OperationError> {
    if setting.contains("{key}") || waybill_rules::counting::is_numbered(setting) {
        return Ok(());
    }
    let (schedule, zone) = (&state.schedule, rules.time_zone.clone().unwrap_or_default());
    let name_of = |[start, end]: [OffsetDateTime; 2]| {
        let scope = schedule.scope_of_period(&schedule.scope, [start, end]);
        filled_name(setting, &name_values::of_job(end, &zone, &scope, schedule.calendar.as_ref()))
    };
    let name = name_of([start, end]);
    let period_until = |last: OffsetDateTime| [schedule.latest_through(last - Duration::SECOND).unwrap_or(last), last];
    let other = match (state.last, next) {
        (Some(last), _) if name_of(period_until(last)) == name && !had_other_name(pool, state, &name).await? => last,
        (_, Some(next)) if name_of([end, next]) == name => next,
        _ => return Ok(()),
    };
    let text = format!(
        "A file sent now would be called {name}, but that name belongs to the run at {}. Each name is used only \
         once. If that run's file was not delivered, retry its job.",
        at(other)
    );
    Err(OperationError::conflict("NameTaken", Message::new(text)))
}

/// True if the last run was delivered before the name's setting was changed, and no recent file has this name.
async fn had_other_name(pool: &Pool, state: &ScheduleState, name: &str) -> Result<bool, OperationError> {
    let search = store::JobSearch { destinations: vec![state.destination], ..store::JobSearch::default() };
    let jobs = store::list_jobs(pool, state.tenant, &search, None, store::LARGEST_PAGE).await?.jobs;
    let [_, end] = PERIOD;
    let end_of = |job: &Job| OffsetDateTime::parse(job.scope.get(end)?.as_str()?, &Rfc3339).ok();
    let is_delivered = jobs.iter().any(|job| job.status == Status::Completed && end_of(job) == state.last);
    let mut files = jobs.iter().filter_map(|job| job.expected.as_ref());
    // A name with a placeholder that only a build can fill cannot be compared.
    Ok(is_delivered && !name.contains('{') && !files.any(|file| fold_name(&file.name).starts_with(&fold_name(name))))
}

fn moved() -> OperationError {
    let text = "The schedule has had another run or was changed in the meantime; nothing was created. Check whether you still need this one.";
    OperationError::conflict("ScheduleMoved", Message::new(text))
}

fn held() -> OperationError {
    let text = "The schedule is paused after a restore, because its rows may have been sent since the backup. First end \
         recovery mode, and confirm the schedule's last run.";
    OperationError::conflict("Held", Message::new(text))
}
