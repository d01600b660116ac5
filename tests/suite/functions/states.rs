//! Rust and SQL derive the same state of a delivery from the same facts.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use serde_json::json;
use waybill_rules::job::status::Status;
use waybill_rules::status::delivery::{FileState, StatusFacts};
use waybill_rules::status::file_facts::{Ending, FileFacts, Objection, Progress, RowFacts, Unsent};
use waybill_rules::status::list_facts::{ListFacts, PieceFacts};
use waybill_store::DeliveryOutcome;

use super::fixture::{FAILED, KeyedDestination};

/// All combinations of `N` facts that are true or false.
fn flags<const N: usize>() -> impl Iterator<Item = [bool; N]> {
    (0..1 << N).map(|bits: u32| std::array::from_fn(|place| bits >> place & 1 == 1))
}

fn all_facts() -> Vec<FileFacts> {
    use Ending::{AwaitsAutomaticRetry, Canceled, Failed, PiecesMissing, RefusedByApprover, Rejected};
    let mut stages = vec![Progress::Unknown, Progress::Delivered];
    stages.extend(flags().map(|[is_queued, is_manual_retry]| Progress::UnderWay { is_queued, is_manual_retry }));
    stages.extend(flags().map(|[replaces_file_with_rows]| Progress::Empty { replaces_file_with_rows }));
    for ending in [Failed, AwaitsAutomaticRetry, Rejected, PiecesMissing, RefusedByApprover, Canceled] {
        stages.extend(flags().map(|[is_run, is_owed, set_has_begun, is_superseded]| {
            Progress::Unsent(Unsent { ending, is_run, is_owed, set_has_begun, is_superseded })
        }));
    }
    let mut all = Vec::new();
    for progress in stages {
        for objection in [None, Some(Objection::ToOutcome), Some(Objection::ToReleasedFile), Some(Objection::ToRows)] {
            for rows in [RowFacts::NoneOwed, RowFacts::Owed, RowFacts::NeedPerson, RowFacts::MadeUpFor] {
                all.extend(flags().map(|[is_given_up, is_late, run_sends_rows, pieces_owe_rows]| FileFacts {
                    progress,
                    objection,
                    is_given_up,
                    is_late,
                    rows,
                    run_sends_rows,
                    pieces_owe_rows,
                }));
            }
        }
    }
    all
}

#[tokio::test]
async fn rust_and_sql_derive_the_same_state_from_all_facts() -> Result<()> {
    let acme = KeyedDestination::new("once").await?;
    let all = all_facts();
    let in_sql: Vec<(String, String)> = sqlx::query_as(
        "SELECT state_of_file(facts), state_of_delivery(facts)
         FROM jsonb_array_elements($1) WITH ORDINALITY AS given (facts, place) ORDER BY place",
    )
    .bind(sqlx::types::Json(&all))
    .fetch_all(&acme.admin)
    .await?;
    assert_eq!(in_sql.len(), all.len());
    for (facts, in_sql) in all.iter().zip(in_sql) {
        assert_eq!((facts.state_of_file().code(), facts.state().code()), in_sql, "{facts:?}");
    }
    // Only a file without a job is missing or planned.
    let reached: BTreeSet<_> =
        all.iter().map(FileFacts::state).chain([FileState::Missing, FileState::Planned]).collect();
    assert_eq!(reached, FileState::ALL.into());
    for state in FileState::ALL {
        let in_sql = acme.ask(&format!("state_needs_person('{}')", state.code())).await?;
        assert_eq!(in_sql, json!(state.needs_person()), "{state:?}");
        let in_sql = acme.ask(&format!("status_of_state('{}')", state.code())).await?;
        assert_eq!(in_sql, json!(StatusFacts::of(state).assess().status), "{state:?}");
    }
    Ok(())
}

#[tokio::test]
async fn rust_and_sql_derive_the_same_state_for_lists() -> Result<()> {
    let acme = KeyedDestination::new("once").await?;
    // The rule for lists reads only the state of the delivery, so one delivery in each state is enough.
    let deliveries: BTreeMap<_, _> = all_facts().into_iter().map(|facts| (facts.state(), facts)).collect();
    let mut all_pieces = vec![None];
    for problem in FileState::ALL.into_iter().filter(|state| state.needs_person()).map(Some).chain([None]) {
        all_pieces.extend(flags().map(|[are_under_way, owe_rows, has_given_up]| {
            Some(PieceFacts { problem, are_under_way, owe_rows, has_given_up })
        }));
    }
    let mut all = Vec::new();
    for delivery in deliveries.into_values() {
        for &pieces in &all_pieces {
            all.extend(flags().map(|[has_unread_result]| ListFacts { delivery, has_unread_result, pieces }));
        }
    }
    let in_sql: Vec<String> = sqlx::query_scalar(
        "SELECT state_in_list(facts) FROM jsonb_array_elements($1) WITH ORDINALITY AS given (facts, place) ORDER BY place",
    )
    .bind(sqlx::types::Json(&all))
    .fetch_all(&acme.admin)
    .await?;
    assert_eq!(in_sql.len(), all.len());
    for (facts, in_sql) in all.iter().zip(in_sql) {
        assert_eq!(facts.state().code(), in_sql, "{facts:?}");
    }
    Ok(())
}

/// Asserts that the lists of jobs and of a day agree with the rule on the job's facts. Returns that state, and whether
/// the lists have skipped the facts.
async fn listed(acme: &KeyedDestination, job: uuid::Uuid) -> Result<(FileState, bool)> {
    let facts: ListFacts = serde_json::from_value(acme.about(job, "list_facts(tenant_id, delivery_key)").await?)?;
    let of_day =
        "(SELECT state FROM files_due(ARRAY[tenant_id], NULL, '-infinity', 'infinity') WHERE key = delivery_key)";
    assert_eq!(acme.about(job, of_day).await?, json!(facts.state()));
    let in_list = match waybill_store::circumstances_of(&acme.api, &[job]).await?.remove(0).list_facts {
        Some(facts) => facts.state(),
        None => FileFacts::of_status(acme.status(job).await?).state(),
    };
    assert_eq!(in_list, facts.state());
    assert_eq!(acme.about(job, "listed_status(id)").await?, json!(StatusFacts::of(in_list).assess().status));
    let implied = "(SELECT state FROM implied_state(id, tenant_id, delivery_key, status, completed_by_pieces))";
    Ok((facts.state(), !acme.about(job, implied).await?.is_null()))
}

#[tokio::test]
async fn a_state_that_follows_from_the_status_of_a_job_is_the_one_that_all_its_facts_give() -> Result<()> {
    let acme = KeyedDestination::new("once").await?;
    let canceled = acme.queued().await?;
    acme.cancel(canceled).await?;
    for (job, status, is_implied) in [
        (canceled, Status::Canceled, true),
        (acme.queued().await?, Status::Queued, true),
        (acme.deliver(&[1]).await?.of.job, Status::Completed, true),
        (acme.send(&[2], DeliveryOutcome::OutcomeUnknown).await?.of.job, Status::OutcomeUnknown, false),
        (acme.send(&[3], FAILED).await?.of.job, Status::Failed, false),
        (acme.running().await?.job, Status::Running, false),
    ] {
        assert_eq!(listed(&acme, job).await?, (FileFacts::of_status(status).state(), is_implied), "{status}");
    }
    Ok(())
}

#[tokio::test]
async fn lists_read_all_facts_of_a_completed_job_whose_rows_the_partner_has_refused() -> Result<()> {
    let acme = KeyedDestination::new("once").await?;
    let job = acme.deliver(&[1, 2]).await?.of.job;
    acme.answer(Some(job), &[(1, "accepted"), (2, "refused")]).await?;
    assert_eq!(listed(&acme, job).await?, (FileState::RowsRefused, false));
    Ok(())
}

#[test]
fn a_delivery_has_the_state_delivered_only_if_it_has_arrived_and_nothing_is_owed_or_disputed() {
    for facts in all_facts().iter().filter(|facts| facts.state() == FileState::Delivered) {
        assert!(matches!(facts.progress, Progress::Delivered) && facts.objection.is_none(), "{facts:?}");
        assert!(!matches!(facts.rows, RowFacts::Owed | RowFacts::NeedPerson), "{facts:?}");
    }
}
