//! Rust and SQL derive the same state of a delivery from the same facts.

use std::collections::BTreeSet;

use anyhow::Result;
use serde_json::json;
use waybill_rules::status::delivery::FileState;
use waybill_rules::status::file_facts::{Ending, FileFacts, Objection, Progress, RowFacts, Unsent};

use super::fixture::KeyedDestination;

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
    }
    Ok(())
}

#[test]
fn a_delivery_has_the_state_delivered_only_if_it_has_arrived_and_nothing_is_owed_or_disputed() {
    for facts in all_facts().iter().filter(|facts| facts.state() == FileState::Delivered) {
        assert!(matches!(facts.progress, Progress::Delivered) && facts.objection.is_none(), "{facts:?}");
        assert!(!matches!(facts.rows, RowFacts::Owed | RowFacts::NeedPerson), "{facts:?}");
    }
}
