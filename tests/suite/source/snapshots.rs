//! The queries of one build see the same data, and builds share connections.

use waybill_source::{Database as Address, Queries, Query, Value};
use waybill_tests::{Database, wait};

fn queries(database: &Database, all: &[(&str, &str)]) -> Queries {
    let query =
        |sql| Query { sql: format!("SELECT {sql} WHERE :tenant <> ''"), database: Address::Url(database.url()) };
    Queries::new(uuid::Uuid::new_v4(), all.iter().map(|(name, sql)| ((*name).to_owned(), query(sql))).collect())
}

async fn all_rows(queries: &Queries, name: &str) -> anyhow::Result<Vec<Vec<Value>>> {
    let (mut open, mut all) = (queries.open(name, &[]).await?, Vec::new());
    while let rows @ [_, ..] = &open.next(1000).await?[..] {
        all.extend_from_slice(rows);
    }
    Ok(all)
}

#[tokio::test]
async fn rows_that_are_inserted_during_a_build_are_seen_by_none_of_its_queries() -> anyhow::Result<()> {
    let database = Database::empty("UTF8").await?;
    let admin = database.admin().await?;
    sqlx::query("CREATE TABLE orders AS SELECT generate_series(1, 50000) AS id").execute(&admin).await?;
    let queries = queries(&database, &[("count", "count(*) FROM orders"), ("rows", "id FROM orders")]);
    let build = queries.in_one_snapshot();
    assert_eq!(all_rows(&build, "count").await?, [[Value::Integer(50_000)]]);
    sqlx::query("INSERT INTO orders VALUES (0)").execute(&admin).await?;
    assert_eq!(all_rows(&build, "rows").await?.len(), 50_000);
    let unread = build.open("rows", &[]).await?;
    assert_eq!(all_rows(&build, "count").await?, [[Value::Integer(50_000)]], "beside an open query");
    drop(unread);
    assert_eq!(all_rows(&build, "count").await?, [[Value::Integer(50_000)]], "after an abandoned one");
    assert_eq!(all_rows(&queries.in_one_snapshot(), "count").await?, [[Value::Integer(50_001)]]);
    Ok(())
}

#[tokio::test]
async fn a_connection_serves_the_next_build_without_what_the_last_one_set() -> anyhow::Result<()> {
    let database = Database::empty("UTF8").await?;
    let queries = queries(
        &database,
        &[("who", "pg_backend_pid(), current_setting('timezone'), set_config('timezone', 'Asia/Tokyo', false)")],
    );
    let mut seen = Vec::new();
    wait::until("a connection that is used again", async || {
        let row = all_rows(&queries, "who").await?.remove(0);
        assert_ne!(row[1], row[2]);
        let again = seen.contains(&row);
        seen.push(row);
        Ok(again.then_some(()))
    })
    .await?;
    let end_them = "SELECT pg_terminate_backend(pid, 5000) FROM pg_stat_activity WHERE datname = current_database() AND application_name = 'waybill-source'";
    sqlx::query(end_them).execute(&database.admin().await?).await?;
    assert!(!seen.contains(&all_rows(&queries, "who").await?[0]));
    Ok(())
}

#[tokio::test]
async fn every_numeric_is_written_as_the_database_prints_it() -> anyhow::Result<()> {
    let database = Database::empty("UTF8").await?;
    let sql = "n, n::text FROM unnest('{0,1,-1,9999,10001,-12345678901234567890123}'::numeric[]) AS digits, \
        generate_series(-30, 12) AS shift, generate_series(0, 17) AS scale, round(digits * ('1e' || shift)::numeric, scale) AS n";
    let rows = all_rows(&queries(&database, &[("numbers", sql)]), "numbers").await?;
    assert_eq!((rows.len(), rows.iter().find(|row| row[0] != row[1])), (6 * 43 * 18, None));
    Ok(())
}
