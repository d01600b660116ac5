//! Collects the facts about destinations, and describes each violation that `waybill_rules::status` finds in them.

use std::collections::HashMap;

use uuid::Uuid;
use waybill_rules::attention::AttentionKind;
use waybill_rules::shown::literal;
use waybill_rules::status::{Balance, DestinationFacts, OwedRows, PlannedRuns, RemovedSchedule, Violation};
use waybill_store::attention::conditions::{self, StoredFacts};
use waybill_store::health::Concern;
use waybill_store::schedules::ScheduleState;
use waybill_store::{Pool, StoreError};

use super::snoozes::Snoozes;
use crate::destinations::schedules;
use crate::text::words::at;

/// The most files that one item names.
const NAMED_FILES: usize = 3;

/// The violations at these destinations, as concerns.
pub(crate) async fn concerns(
    pool: &Pool,
    tenants: Option<&[Uuid]>,
    destinations: Option<&[Uuid]>,
) -> Result<Vec<Concern>, StoreError> {
    let checked = conditions::destinations_to_check(pool, tenants, destinations).await?;
    if checked.is_empty() {
        return Ok(Vec::new());
    }
    // Read the schedules first, so that no run is seen without its job.
    let all_schedules = waybill_store::schedules::list_among(pool, None, Some(&checked)).await?;
    let schedules_of: HashMap<_, _> =
        schedules::by_destination(&all_schedules).filter_map(|own| Some((own.first()?.destination, own))).collect();
    let mut all = Vec::new();
    for stored in conditions::read(pool, None, Some(&checked)).await? {
        let own_schedules = schedules_of.get(&stored.id).copied().unwrap_or_default();
        all.extend(facts(&stored, own_schedules).violations().into_iter().map(|one| in_words(&stored, one)));
    }
    Ok(all)
}

/// True if the status lists sent rows of this destination whose amounts have changed, or whose keys were reused.
pub async fn has_keys_in_doubt(pool: &Pool, destination: Uuid) -> Result<bool, StoreError> {
    let Some(stored) = conditions::read(pool, None, Some(&[destination])).await?.pop() else { return Ok(false) };
    let snoozes = Snoozes::read(pool).await?;
    let doubt = facts(&stored, &[]).violations().into_iter().find(|one| matches!(one, Violation::RowsChanged(_)));
    Ok(doubt.is_some_and(|one| !snoozes.covers(&in_words(&stored, one))))
}

fn facts(stored: &StoredFacts, own_schedules: &[ScheduleState]) -> DestinationFacts {
    let next_run = |state: &ScheduleState| state.position().coming_runs(&state.schedule).next();
    let planned = own_schedules.iter().filter(|state| !state.is_removed()).map(|state| PlannedRuns {
        scope: state.schedule.scope.clone(),
        last: state.last,
        next: next_run(state),
    });
    let removed = own_schedules.iter().filter_map(|state| {
        let (_, end) = schedules::time_since_removal(state, own_schedules)?;
        // A successor that begins later leaves a gap only if the queries select by the period.
        let is_replaced = end != state.now && !state.parameters.iter().any(|name| name == "period_start");
        Some(RemovedSchedule { name: state.schedule.name.clone(), first_missed_run: next_run(state)?, is_replaced })
    });
    let owed = stored.owed.iter().map(|rows| OwedRows {
        query: rows.query.clone(),
        scope: rows.scope.clone(),
        since: rows.since.0,
        skipped_since: rows.skipped_since.map(|since| since.0),
        is_found_by_balance: rows.is_found_by_balance,
        has_job: rows.has_job,
        expected_job: stored.expected.as_ref().and_then(|files| {
            // The job of a file that was already awaited may have come before the rows were owed.
            let next = files.next_after(rows.since.0)?;
            Some(if next.counts_from <= rows.since.0 { files.next_after(next.due_at)?.due_at } else { next.due_at })
        }),
        backlogs: rows.backlogs.clone(),
    });
    DestinationFacts {
        now: stored.now.0,
        is_enabled: stored.is_enabled,
        is_retired: stored.is_retired,
        rows_changed_at: stored.balance.as_ref().and_then(|last| Some(last.rows_changed_at?.0)),
        why_not_fully_balanced: stored.balance.as_ref().and_then(|last| last.why_not_full.clone()),
        lost_jobs: stored.lost_jobs.clone(),
        unanswered: stored.unanswered.clone(),
        unclear_answers: stored.unclear_answers.clone(),
        job_due_since: stored.job_due_since.map(|since| since.0),
        schedules: planned.collect(),
        removed_schedules: removed.collect(),
        owed: owed.collect(),
        skipped_since: stored.skipped_since.map(|since| since.0),
        balance: stored.balance.as_ref().map(|last| match &last.why_incomplete {
            Some(why) => Balance::Incomplete(why.clone()),
            None if last.can_start => Balance::AwaitedSince(last.awaited_since.0),
            None => Balance::Blocked,
        }),
    }
}

/// Distinguishes the violations of one kind at one destination. Where a snooze accepts a situation permanently, this
/// identifies that situation, so that the next one is reported.
fn subject_id(stored: &StoredFacts, violation: &Violation) -> String {
    match violation {
        Violation::DueWhileDisabled => String::new(),
        Violation::ScheduleRemoved { name, .. } => format!("removed/{name}"),
        Violation::RowsPassedOver { query }
        | Violation::RowsWithoutJob { query }
        | Violation::BacklogGrows { query } => format!("query/{query}"),
        Violation::SkippedAsTooSmall => "skipped".to_owned(),
        Violation::BalanceIncomplete { .. } => {
            format!("incomplete/{}", stored.query_digest.as_deref().unwrap_or_default())
        }
        // `active_snoozes` ends this snooze when a balance finds a further change.
        Violation::RowsChanged(_) => "changed_rows".to_owned(),
        Violation::BalanceOverdue => "overdue".to_owned(),
        Violation::FullBalanceFails(_) => "old_rows".to_owned(),
        Violation::JobsLost(newest_first)
        | Violation::Unanswered(newest_first)
        | Violation::UnclearAnswers(newest_first) => {
            format!("up_to/{}", newest_first.first().map_or("", String::as_str))
        }
    }
}

fn in_words(stored: &StoredFacts, violation: Violation) -> Concern {
    let identity = format!("{}/{}", stored.id, subject_id(stored, &violation));
    let rows_of = |query: String| format!("owed rows{}", crate::text::titles::of_query(&query));
    let (kind, subject, why) = match violation {
        Violation::DueWhileDisabled => (AttentionKind::DisabledOwes, "pending work".to_owned(), None),
        Violation::ScheduleRemoved { name, first_missed_run } => {
            let why = format!("This schedule was removed, and has missed its run of {}.", at(first_missed_run));
            (AttentionKind::ScheduleStuck, name, Some(why))
        }
        Violation::RowsPassedOver { query } => (
            AttentionKind::RowsWithoutJob,
            rows_of(query),
            Some("A scheduled run did not pick up these rows.".to_owned()),
        ),
        Violation::RowsWithoutJob { query } => (AttentionKind::RowsWithoutJob, rows_of(query), None),
        Violation::BacklogGrows { query } => (AttentionKind::RowsBacklog, rows_of(query), None),
        Violation::SkippedAsTooSmall => {
            let why = "An export was skipped as too small over a week ago, and the partner still lacks its data.";
            (AttentionKind::RowsBacklog, "skipped exports".to_owned(), Some(why.to_owned()))
        }
        Violation::BalanceIncomplete { why } => (AttentionKind::BalanceFailed, "the balance".to_owned(), Some(why)),
        Violation::FullBalanceFails(why) => {
            let why = format!(
                "The daily balance checks only recent rows, and the full one cannot finish. {why} Make the query \
                 faster, and run `waybill partner balance {} --back 100y`.",
                stored.name
            );
            (AttentionKind::BalanceFailed, "old rows".to_owned(), Some(why))
        }
        Violation::RowsChanged(since) => {
            let why = format!(
                "The balance of {} found sent rows whose amounts have changed, or whose keys were reused for new rows.",
                at(since)
            );
            (AttentionKind::BalanceFailed, "changed rows".to_owned(), Some(why))
        }
        Violation::JobsLost(keys) => {
            let why = format!("A database restore lost these jobs before they sent anything: {}.", newest(&keys));
            (AttentionKind::JobsLost, "unsent jobs".to_owned(), Some(why))
        }
        Violation::Unanswered(keys) => {
            let why =
                format!("The partner's answer is more than a week overdue for these deliveries: {}.", newest(&keys));
            (AttentionKind::AnswerOverdue, "earlier files".to_owned(), Some(why))
        }
        Violation::UnclearAnswers(found) => (
            AttentionKind::UnclearAnswer,
            "earlier files".to_owned(),
            Some(format!("The last checks found that {}.", newest(&found))),
        ),
        Violation::BalanceOverdue => (
            AttentionKind::BalanceFailed,
            "the balance".to_owned(),
            Some("The balance check has not run for two days.".to_owned()),
        ),
    };
    Concern {
        kind,
        tenant: stored.tenant,
        destination: stored.id,
        destination_name: stored.name.clone(),
        job: None,
        subject,
        why,
        answer: None,
        created_at: None,
        identity,
    }
}

fn newest(names: &[String]) -> String {
    let (named, older) = names.split_at(names.len().min(NAMED_FILES));
    literal(&named.join(", ")) + if older.is_empty() { "" } else { " and older files" }
}
