//! What a source says of its own time.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Context as _;
use waybill_source::{Database, Origin, Queries, Query};
use waybill_tests::failover::Server;
use waybill_tests::switchover::Pair;
use waybill_tests::{Installation, MysqlServer, wait};

use super::{TENANT, queries};

async fn origin_at(url: &str) -> anyhow::Result<Origin> {
    let query = Query { sql: "SELECT CONCAT(:tenant, '') AS one".to_owned(), database: Database::Url(url.to_owned()) };
    let queries = Queries::new(TENANT, BTreeMap::from([("rows".to_owned(), query)]));
    queries.open("rows", &[]).await?.origin().cloned().context("no origin")
}

#[tokio::test]
async fn a_standby_of_postgresql_names_the_missing_right_and_is_behind_once_it_is_cut_off() -> anyhow::Result<()> {
    let pair = Box::pin(Pair::of(Server::primary().await?)).await?;
    let primary = pair.url("postgres");
    Installation::new()?
        .ok(&format!("psql '{primary}' -c 'SET synchronous_commit = remote_apply' -c 'CREATE ROLE plain LOGIN'"));
    let standby = format!("postgres://plain@{}", primary.split_once('@').unwrap().1.replace("read-write", "standby"));
    let doubt = wait::until("the standby", async || Ok(origin_at(&standby).await?.doubts.pop())).await?;
    assert!(doubt.contains("GRANT pg_read_all_stats"), "{doubt}");
    assert_eq!(origin_at(&standby).await?.identity, origin_at(&primary).await?.identity);
    pair.cut_off_standby().await?;
    wait::until("the lag", async || Ok(origin_at(&standby).await?.replayed_until.map(drop))).await
}

#[tokio::test]
async fn a_replica_of_mariadb_names_the_missing_right_and_is_behind_while_it_is_stopped() -> anyhow::Result<()> {
    let server = MysqlServer::start().await?;
    assert_eq!(origin_at(&server.url()).await?.doubts, [""; 0]);
    server.sql("SET GLOBAL read_only = 1; CHANGE MASTER TO master_host = '127.0.0.1'").await?;
    assert!(origin_at(&server.url()).await?.doubts.concat().contains("GRANT REPLICA MONITOR"));
    server.sql("GRANT REPLICA MONITOR ON *.* TO reader@'%'").await?;
    assert_eq!(origin_at(&server.url()).await?.replayed_until, Some(time::OffsetDateTime::UNIX_EPOCH));
    Ok(())
}

#[tokio::test]
async fn a_column_without_a_zone_is_doubted_until_the_query_names_one() -> anyhow::Result<()> {
    let database = waybill_tests::Database::fresh().await?;
    sqlx::query("CREATE TABLE orders (plain timestamp, zoned timestamptz)").execute(&database.admin().await?).await?;
    for (column, doubts) in [("plain", 1), ("zoned", 0), ("plain AT TIME ZONE 'UTC'", 0)] {
        let sql = format!("SELECT :tenant FROM orders WHERE {column} >= :delivered_until::timestamptz");
        let in_berlin = queries(&database, &sql).in_time_zone(Some("Europe/Berlin".to_owned()));
        let (_, origin) = in_berlin.examine(Duration::from_secs(60)).await.remove(0);
        assert_eq!(origin.unwrap().doubts.len(), doubts, "{column}");
    }
    Ok(())
}
