//! Which rows the ledger lets a build take, and what makes them owed again.

use anyhow::Result;
use serde_json::json;
use waybill_store::DeliveryOutcome::{Completed, OutcomeUnknown};

use super::fixture::{FAILED, KeyedDestination, key};

const UNTIL: &str = "extract(epoch FROM delivered_until(1, (SELECT scope_digest FROM row_batches WHERE id = 1)))";

#[tokio::test]
async fn row_01_only_the_rows_of_a_file_that_never_arrived_are_taken_again() -> Result<()> {
    let acme = KeyedDestination::new("once").await?;
    acme.deliver(&[1]).await?;
    let after_the_first = acme.ask(UNTIL).await?;
    let unknown = acme.send(&[1, 2], OutcomeUnknown).await?.of.job;
    let open = acme.build(&[1, 2, 3]).await?;
    assert_eq!(acme.send(&[1, 2, 3, 4], FAILED).await?.taken, [4]);
    let keys = [1, 2, 3, 4].map(|row| key(row).to_string()).join(",");
    assert_eq!(
        acme.ask(&format!("classify_rows(1, '{{{keys}}}', '{{9,9,9,9}}')")).await?,
        json!(["sent", "open", "open", "new"])
    );
    assert_eq!(acme.deliver(&[101, 2, 3, 4, 5]).await?.taken, [4, 5]);
    assert_eq!(acme.ask(UNTIL).await?, after_the_first, "the time does not pass a file that is not settled");
    acme.publish(open, Completed).await?;

    let replacement = acme.attempt(acme.replacement_of(unknown).await?).await?;
    assert_eq!(acme.build_for(replacement, &[1, 2, 3, 6]).await?.taken, [2], "it has the rows that may have arrived");
    Ok(())
}

#[tokio::test]
async fn row_02_a_new_row_version_waits_for_the_previous_one_and_a_failed_one_does_not_count_as_sent() -> Result<()> {
    let acme = KeyedDestination::new("changes").await?;
    acme.deliver(&[1, 2]).await?;
    let open = acme.build(&[101, 2]).await?;
    assert_eq!(acme.deliver(&[201, 102]).await?.taken, [102]);
    acme.publish(open, FAILED).await?;
    assert_eq!(acme.deliver(&[1, 2]).await?.taken, [2]);
    assert_eq!(acme.deliver(&[201, 2]).await?.taken, [201]);
    Ok(())
}

#[tokio::test]
async fn skipping_resending_or_correcting_a_row_blocks_a_built_file_only_if_it_contains_that_row() -> Result<()> {
    let acme = KeyedDestination::new("once").await?;
    let failed = acme.send(&[3], FAILED).await?.of.job;
    let files = [acme.build(&[1]).await?, acme.build(&[2]).await?, acme.build(&[3]).await?, acme.build(&[4]).await?];
    assert_eq!(acme.skip(&[1, 5]).await?, [1, 5]);
    assert_eq!(acme.release(2).await?, 1);
    acme.decide("settle", failed, "--anyway --outcome delivered --evidence ticket")?.says(0, &[]);
    for (file, obstacle) in files.iter().zip([Some("decided"), Some("decided"), Some("arrived"), None]) {
        assert_eq!(acme.about(file.of.job, "obstacle_of_rows_in(job)").await?, json!(obstacle));
        assert_eq!(acme.may_be_sent(file).await, obstacle.is_none());
    }
    assert_eq!(acme.deliver(&[1, 2, 3, 4, 5]).await?.taken, [2]);
    Ok(())
}

#[tokio::test]
async fn a_retried_refused_row_is_sent_again_unless_it_was_accepted_meanwhile() -> Result<()> {
    let acme = KeyedDestination::new("once").await?;
    let job = acme.deliver(&[1, 2, 3, 4]).await?.of.job;
    assert_eq!(acme.release_refused(job).await?, "NothingToRelease");
    acme.answer(Some(job), &[(1, "accepted"), (2, "refused"), (3, "refused"), (4, "received")]).await?;
    assert_eq!(acme.about(job, "has_open_refusals(id)").await?, true);
    assert!(acme.deliver(&[1, 2, 3, 4]).await?.taken.is_empty());
    assert_eq!(acme.release_refused(job).await?, "Released");
    acme.answer(Some(job), &[(3, "accepted")]).await?;
    assert_eq!(acme.deliver(&[1, 2, 3, 4]).await?.taken, [2]);
    assert_eq!(acme.release_refused(job).await?, "NothingToRelease");
    Ok(())
}

#[tokio::test]
async fn row_03_a_refusal_needs_a_person_again_if_the_corrected_row_does_not_arrive_and_is_changed_back() -> Result<()>
{
    const OPEN: &str = "count(*) FROM open_problems WHERE state = 'rows_refused'";
    let acme = KeyedDestination::new("changes").await?;
    let job = acme.deliver(&[1, 2]).await?.of.job;
    acme.answer(Some(job), &[(1, "accepted"), (2, "refused")]).await?;
    let corrected = acme.build(&[1, 102]).await?;
    acme.ask("close_problems()::text").await?;
    assert_eq!(acme.ask(OPEN).await?, 0);
    acme.publish(corrected, FAILED).await?;
    assert!(acme.deliver(&[1, 2]).await?.taken.is_empty());
    assert_eq!(acme.ask(OPEN).await?, 1);
    assert_eq!(acme.release_refused(job).await?, "Released");
    assert_eq!(acme.deliver(&[1, 2]).await?.taken, [2]);
    Ok(())
}

#[tokio::test]
async fn a_purge_stops_at_the_first_file_that_is_young_unsettled_or_kept() -> Result<()> {
    const PURGED: &str =
        "coalesce(sum(removed), 0) FROM rows_to_purge(1), purge_rows(batch, chunk, read_before, false)";
    let acme = KeyedDestination::new("once").await?;
    acme.deliver(&[1, 2]).await?;
    let unknown = acme.send(&[3], OutcomeUnknown).await?.of.job;
    let kept = acme.build(&[4]).await?;
    acme.keep(&kept, 7).await?;
    acme.publish(kept, Completed).await?;
    acme.deliver(&[5]).await?;
    assert_eq!(acme.ask(PURGED).await?, 0);
    acme.database.pass("2 days").await?;
    acme.deliver(&[7]).await?;
    assert_eq!(acme.ask(PURGED).await?, 2);
    acme.decide("settle", unknown, "--outcome delivered --evidence ticket")?.says(0, &[]);
    assert_eq!(acme.ask(PURGED).await?, 1);
    assert_eq!(acme.deliver(&[4, 5, 6]).await?.taken, [6]);
    Ok(())
}

#[tokio::test]
async fn a_new_receiver_withdraws_approvals() -> Result<()> {
    let acme = KeyedDestination::new("once").await?;
    acme.register(json!({ "keeping": { "approval": true } })).await?;
    acme.activate_version("first", "/test").await?;
    let file = acme.build(&[1]).await?;
    acme.keep(&file, 7).await?;
    assert_eq!(
        acme.about(file.of.job, "approve_with_token(id, 'anna', true, checksum_to_approve(job), NULL)").await?,
        "Approved"
    );
    for (digest, receiver, has_moved) in [("new password", "/test", false), ("live", "/live", true)] {
        acme.activate_version(digest, receiver).await?;
        assert_eq!(acme.ask("awaits_approval(kept) FROM kept_files AS kept").await?, has_moved);
    }
    assert_eq!(waybill_store::job_conditions(&acme.worker, file.of.job).await?.keyed.misdirected_versions.len(), 2);
    Ok(())
}

#[tokio::test]
async fn sums_are_exact_and_follow_the_answers() -> Result<()> {
    let acme = KeyedDestination::new("once").await?;
    let job = acme.deliver(&[1, 2, 3]).await?.of.job;
    let amounts = ["0.10", "90071992547409.93", "0.20"].map(Some);
    waybill_store::rows::note_amounts(&acme.worker, 1, 0, &[1, 2, 3].map(key), &amounts, &["EUR"; 3]).await?;
    acme.answer(Some(job), &[(1, "refused"), (2, "accepted")]).await?;
    let sums = &acme.about(job, "(SELECT sums FROM sums_of(ARRAY[job]))").await?[0];
    assert_eq!(
        [&sums["sent"], &sums["accepted"], &sums["refused"]],
        ["90071992547410.23", "90071992547409.93", "0.10"]
    );
    Ok(())
}

/// The planner's statistics were gathered when no row was owed again. A plan that compares every key with every ledger entry
/// would exceed the worker's statement timeout.
#[tokio::test]
async fn many_rows_of_a_failed_file_are_taken_again_quickly_despite_stale_planner_statistics() -> Result<()> {
    use waybill_store::rows::{self, AskedQuery, Beginning, NewBatches, Taker};
    let acme = KeyedDestination::new("once").await?;
    let (keys, digests): (Vec<_>, Vec<_>) = (0..33_000).map(|_| (uuid::Uuid::new_v4(), 1)).unzip();
    let rules = serde_json::from_value(acme.ask("rules #> '{rows,queries}' FROM destinations").await?)?;
    for outcome in [FAILED, Completed] {
        let of = acme.running().await?;
        let asked = [(
            "rows".to_owned(),
            AskedQuery {
                period: None,
                scope: String::new(),
                covers: true,
                lower_bound: rows::LowerBound::Watermark,
                period_end: None,
                since: None,
            },
        )]
        .into();
        let new = NewBatches {
            destination: acme.destination,
            rules: &rules,
            asked,
            taker: &Taker::Attempt { job: of.job, attempt: of.attempt },
        };
        let batch = loop {
            match rows::begin(&acme.worker, &new).await? {
                Beginning::Begun(batches) => break batches["rows"].batch,
                other => assert!(matches!(other, Beginning::Again)),
            }
        };
        let taken = rows::take(&acme.worker, batch, 0, &keys, &digests, &[], &[]).await?.unwrap();
        assert!(taken.len() == keys.len() && rows::finish(&acme.worker, batch, 33_000, true).await?);
        acme.publish(super::fixture::Build { of, taken }, outcome).await?;
        sqlx::query("ANALYZE row_entries, owed_rows").execute(&acme.admin).await?;
    }
    assert!(rows::owed::summary(&acme.api, acme.destination).await?.owed.is_empty());
    Ok(())
}
