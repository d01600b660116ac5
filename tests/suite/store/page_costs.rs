//! The database pages that the console's queries read depend on how much they show, not on what else the database contains.

use anyhow::Result;
use serde_json::Value;
use sqlx::{AssertSqlSafe, Executor, PgConnection, Row};
use waybill_tests::SeededDatabase;

async fn connect(db: &SeededDatabase) -> Result<PgConnection> {
    let mut connection = db.database.admin().await?.acquire().await?.detach();
    run(&mut connection, "SET jit = off; SET max_parallel_workers_per_gather = 0").await?;
    Ok(connection)
}

async fn run(connection: &mut PgConnection, sql: &str) -> Result<()> {
    connection.execute(AssertSqlSafe(sql.to_owned())).await?;
    Ok(())
}

/// The pages that a statement reads on its seventh run, when PostgreSQL has settled on its plans.
async fn pages(connection: &mut PgConnection, statement: &str, arguments: &str) -> Result<u64> {
    run(connection, &format!("DEALLOCATE ALL; PREPARE asked AS {statement}")).await?;
    let mut report = Value::Null;
    for _ in 0..7 {
        let explain = format!("EXPLAIN (ANALYZE, BUFFERS, FORMAT JSON) EXECUTE asked ({arguments})");
        report = connection.fetch_all(AssertSqlSafe(explain)).await?[0].get(0);
    }
    Ok(["Shared Hit Blocks", "Shared Read Blocks"].iter().filter_map(|key| report[0]["Plan"][key].as_u64()).sum())
}

#[tokio::test]
async fn stored_sums_equal_those_of_the_single_rows() -> Result<()> {
    let db = SeededDatabase::new().await?;
    let mut connection = connect(&db).await?;
    run(&mut connection, &include_str!("large_file.sql").replace(":rows", "3200")).await?;
    run(&mut connection, include_str!("random_sums.sql")).await
}

#[tokio::test]
async fn the_cost_of_describing_a_large_file_depends_on_its_refusals_and_not_on_its_rows() -> Result<()> {
    const DESCRIBE: &str = "SELECT describe_rows_of($1)";
    const REFUSE: &str = "INSERT INTO answer_rows (part_id, number, is_group, row_digest, result, code)
                          SELECT 1, n, false, id(n * 997), 'refused', 'AC04' FROM generate_series(1, 50) AS n";
    let db = SeededDatabase::new().await?;
    let mut connection = connect(&db).await?;
    run(&mut connection, &include_str!("large_file.sql").replace(":rows", "50000")).await?;
    for (change, most) in [("SELECT", 600), (REFUSE, 2500), ("ANALYZE", 2500)] {
        run(&mut connection, change).await?;
        let read = pages(&mut connection, DESCRIBE, "id(1)").await?;
        assert!(read <= most, "{read} pages after {change}");
    }
    Ok(())
}

#[tokio::test]
async fn a_tenants_home_page_does_not_read_the_other_tenants() -> Result<()> {
    const OWN: &str = "ARRAY[md5('1')::uuid]";
    let db = SeededDatabase::new().await?;
    let mut connection = connect(&db).await?;
    let file = |name| std::fs::read_to_string(format!("{}/../host/store/src/{name}.sql", env!("CARGO_MANIFEST_DIR")));
    let statements = [
        (file("concerns")?, format!("{OWN}, NULL, 50")),
        (file("attention/list_problems")?, format!("{OWN}, NULL, 50")),
        (file("attention/due_files")?, format!("{OWN}, NULL, now() - interval '1 day', now(), '{{}}', 100, false")),
        (file("destinations/destination_state")?, format!("{OWN}, NULL")),
        (file("destinations/destination_state")?, format!("NULL, {OWN}")),
        (file("destinations/list_tenants")?, OWN.to_owned()),
        (file("destinations/tenant_with_namesakes")?, "md5('1')::uuid".to_owned()),
        ("SELECT condition_facts(NULL, destinations_with_conditions($1, NULL))".to_owned(), OWN.to_owned()),
    ];
    let mut earlier = Vec::new();
    for (first, last) in [("1", "300"), ("301", "3000")] {
        run(&mut connection, &include_str!("other_tenants.sql").replace(":first", first).replace(":last", last))
            .await?;
        let mut counts = Vec::new();
        for (index, (statement, arguments)) in statements.iter().enumerate() {
            let read = pages(&mut connection, statement, arguments).await?;
            // Each index may have gained a level.
            let most = earlier.get(index).map_or(u64::MAX, |earlier| earlier * 3 / 2 + 10);
            assert!(read <= most, "{read} pages, and at most {most} are expected: {statement}");
            counts.push(read);
        }
        earlier = counts;
    }
    Ok(())
}
