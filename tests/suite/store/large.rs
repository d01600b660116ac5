//! The statements that a host runs constantly read only a few pages, however many jobs there are. The tests count pages, not
//! seconds.

use serde_json::Value;
use sqlx::{AssertSqlSafe, Executor, Row};
use waybill_tests::{SeededDatabase, failover};

/// The last two arguments of `list_jobs`, for a search that includes delivered jobs.
const ANY_STATE: &str = "'{}', '{Completed}'";

#[tokio::test]
async fn out_12_dead_letters_retries_and_old_jobs_do_not_slow_down_frequent_statements() -> anyhow::Result<()> {
    measure(&SeededDatabase::new().await?, 200_000).await
}

#[tokio::test]
#[ignore = "make scale-check: it needs 10 GB of disk"]
async fn frequent_statements_read_few_pages_even_with_ten_million_jobs() -> anyhow::Result<()> {
    let server = failover::Server::primary().await?;
    measure(&SeededDatabase::on(server.database()).await?, 10_000_000).await
}

async fn measure(db: &SeededDatabase, jobs: u32) -> anyhow::Result<()> {
    let mut connection = db.database.admin().await?.acquire().await?.detach();
    let mut run = async |sql: String| connection.fetch_all(AssertSqlSafe(sql)).await;
    run(include_str!("large.sql").replace(":jobs", &jobs.to_string())
        + "SET jit = off; SET max_parallel_workers_per_gather = 0")
    .await?;
    let (tenant, served) = (db.tenant, format!("'{{{}}}'", db.destination));
    let search = |filter: &str, by: &str, states: &str| {
        format!("'{tenant}', {filter}, NULL, NULL, NULL, 50, NULL, NULL, NULL, NULL, NULL, NULL, false, {by}, {states}")
    };
    let built = |filter: &str, by: &str| search(filter, by, ANY_STATE);
    let list = |filter: &str| built(filter, "NULL");
    let masked_search = format!(
        "'{tenant}', '{{}}', '{{}}', NULL, NULL, NULL, NULL, 50, NULL, NULL, '000000007', NULL, NULL, NULL, true, NULL, \
         {ANY_STATE}"
    );
    let number = |report: &Value, key: &str| report[0]["Plan"][key].as_f64().unwrap();
    let mut too_many = Vec::new();
    for (statement, arguments, rows, most_pages) in [
        ("outbox/claim_outbox", "'me', job(0), 10, 60, 'broker'".to_owned(), 1, 70),
        ("wakeups/receive_wakeups", format!("'me', job(0), {served}, 8, 30"), 1, 70),
        ("wakeups/sweep", "1800, 500, true".to_owned(), 1, 90),
        ("looks/claim_look", format!("'me', job(0), 600, {served}, 600"), 1, 90),
        // The rows are the job itself, the latest hundred jobs, and the old job with the same content.
        ("history/key_history", "job(2), job(2), NULL, NULL, NULL".to_owned(), 102, 2000),
        ("jobs/list_jobs", list("'{}', ARRAY[job(0)], NULL"), 0, 30),
        (
            "jobs/list_jobs",
            search("'{Failed,OutcomeUnknown}', '{}', NULL", "NULL", "'{}', '{Failed,OutcomeUnknown}'"),
            1,
            30,
        ),
        // This is the search `is:failed`.
        ("jobs/list_jobs", search("'{}', '{}', NULL", "NULL", "'{failed}', '{}'"), 0, 300),
        ("jobs/list_jobs", list("'{}', '{}', '000000007'"), 1, 30),
        ("jobs/list_jobs", list("'{}', '{}', NULL"), 50, 300),
        ("jobs/list_jobs", built("'{}', '{}', NULL", "'revision:0 %'"), 50, 300),
        ("jobs/list_jobs", built("'{}', '{}', NULL", "'% builder:ab%'"), 50, 400),
        ("jobs/list_jobs", built("'{}', '{}', NULL", "'% builder:cd%'"), 0, 50),
        // This reads the newest 5,000 jobs.
        ("jobs/list_jobs", masked_search, 1, 600),
    ] {
        let sql = std::fs::read_to_string(format!("{}/../host/store/src/{statement}.sql", env!("CARGO_MANIFEST_DIR")))?;
        run(format!("DEALLOCATE ALL; PREPARE asked AS {sql}")).await?;
        // After five runs PostgreSQL may change to a plan that does not know the arguments. Both kinds are checked.
        let (mut report, mut pages) = (Value::Null, 0.0_f64);
        for turn in 1..=7 {
            report =
                run(format!("BEGIN; EXPLAIN (ANALYZE, BUFFERS, FORMAT JSON) EXECUTE asked ({arguments}); ROLLBACK"))
                    .await?[0]
                    .get(0);
            if turn == 5 || turn == 7 {
                pages = pages.max(number(&report, "Shared Hit Blocks") + number(&report, "Shared Read Blocks"));
            }
        }
        println!(
            "{statement}, {rows} rows: {pages} pages, planned in {} ms, run in {} ms",
            report[0]["Planning Time"], report[0]["Execution Time"]
        );
        assert_eq!(number(&report, "Actual Rows").to_string(), rows.to_string(), "{statement}");
        too_many.extend((pages > f64::from(most_pages)).then_some(statement));
    }
    assert_eq!(too_many, [""; 0]);
    let reconciler = db.pool(waybill_rules::job::status::Role::Reconciler).await?;
    let first =
        waybill_store::claim_look(&reconciler, "me", &[db.destination], waybill_tests::seeded_database::LEASE).await?;
    assert_eq!(first.unwrap().job.as_u128(), 3003, "an unknown outcome comes before older routine looks");
    Ok(())
}
