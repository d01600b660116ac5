//! A query is refused exactly if row-level security hides a whole table from it.

use std::collections::BTreeMap;

use sqlx::{AssertSqlSafe, Executor as _};
use waybill_source::{Database, Queries, Query, SourceError};

use super::TENANT;

/// The queries run as `waybill_reader`. Two other roles of the host stand for the owners of tables and views.
const SET_UP: &str = "DROP SCHEMA IF EXISTS shop, export CASCADE; CREATE SCHEMA shop; CREATE SCHEMA export;
    SET search_path = shop;
    CREATE TABLE t (id int); CREATE TABLE other (id int); CREATE TABLE parted (id int) PARTITION BY LIST (id);
    CREATE TABLE part PARTITION OF parted DEFAULT;
    INSERT INTO t VALUES (1), (2); INSERT INTO other TABLE t; INSERT INTO parted TABLE t;
    CREATE VIEW v AS TABLE t; CREATE VIEW outer_v AS TABLE v; CREATE VIEW export.t AS TABLE t;
    CREATE MATERIALIZED VIEW copy AS TABLE t;
    GRANT USAGE ON SCHEMA shop, export TO PUBLIC; GRANT SELECT ON ALL TABLES IN SCHEMA shop, export TO PUBLIC;
    ALTER TABLE t OWNER TO waybill_api, ENABLE ROW LEVEL SECURITY; ALTER VIEW v OWNER TO waybill_api";
const FILTERS_OTHER: &str = "ALTER TABLE other ENABLE ROW LEVEL SECURITY; CREATE POLICY p ON other USING (id = 1)";

/// The change to the set-up, what the query reads, and whether it is refused.
const CASES: &[(&str, &str, bool)] = &[
    ("", "shop.t", true),
    ("", "shop.other LEFT JOIN shop.\"t\" USING (id)", true),
    ("", "shop.other AS t", false),
    ("CREATE POLICY p ON t USING (id = 1)", "shop.t", false),
    ("CREATE POLICY p ON t FOR SELECT TO waybill_reader USING (true)", "shop.t", false),
    ("CREATE POLICY p ON t TO waybill_worker USING (true)", "shop.t", true),
    ("CREATE POLICY p ON t FOR UPDATE USING (true)", "shop.t", true),
    ("CREATE POLICY p ON t WITH CHECK (true)", "shop.t", true),
    ("CREATE POLICY p ON t AS RESTRICTIVE USING (true)", "shop.t", true),
    ("ALTER TABLE t OWNER TO waybill_reader", "shop.t", false),
    ("ALTER TABLE t OWNER TO waybill_reader, FORCE ROW LEVEL SECURITY", "shop.t", true),
    ("", "shop.v", false),
    ("", "shop.other, shop.t", true),
    (FILTERS_OTHER, "shop.v AS t JOIN shop.other ON (t.id = other.id AND 't' <> '')", false),
    ("", "shop.copy", false),
    ("", "shop.v JOIN shop.t USING (id)", true),
    ("", "(SELECT id, v.id AS n, t FROM shop.v, shop.other AS o (t)) AS s", false),
    (FILTERS_OTHER, "export.t JOIN shop.other USING (id)", false),
    ("ALTER TABLE t FORCE ROW LEVEL SECURITY", "shop.v", true),
    ("ALTER VIEW v OWNER TO waybill_worker", "shop.outer_v", true),
    ("ALTER VIEW v OWNER TO waybill_worker; CREATE POLICY p ON t TO waybill_worker USING (true)", "shop.v", false),
    ("ALTER VIEW v SET (security_invoker = on)", "shop.outer_v", true),
    ("ALTER TABLE parted ENABLE ROW LEVEL SECURITY", "shop.parted", true),
    ("ALTER TABLE part ENABLE ROW LEVEL SECURITY", "shop.parted", false),
    ("ALTER TABLE part ENABLE ROW LEVEL SECURITY", "shop.part", true),
    (
        "ALTER TABLE other ENABLE ROW LEVEL SECURITY; CREATE POLICY p ON other USING (id = 1 OR id IN (TABLE t))",
        "shop.other",
        false,
    ),
];

/// Reads twice in one snapshot, because the first query leaves its locks.
async fn is_refused(database: &waybill_tests::Database, role: &str, from: &str) -> anyhow::Result<bool> {
    let url = format!("postgres://{role}@{}", database.url().split_once('@').unwrap().1);
    let query = Query { sql: format!("SELECT :tenant FROM {from}"), database: Database::Url(url) };
    let queries = Queries::new(TENANT, BTreeMap::from([("rows".to_owned(), query)])).in_one_snapshot();
    for _ in 0..2 {
        let mut rows = match queries.open("rows", &[]).await {
            Err(SourceError::Forbidden { why, .. }) if why.contains("row-level security") => return Ok(true),
            opened => opened?,
        };
        assert!(!rows.next(10).await?.is_empty(), "{from} is empty");
        while !rows.next(10).await?.is_empty() {}
    }
    Ok(false)
}

#[tokio::test]
async fn a_query_is_refused_if_no_policy_admits_the_role_that_reads_a_table() -> anyhow::Result<()> {
    let database = waybill_tests::Database::fresh().await?;
    let admin = database.admin().await?;
    for (change, from, expected) in CASES {
        admin.execute(AssertSqlSafe(format!("{SET_UP}; {change}"))).await?;
        assert_eq!(is_refused(&database, "waybill_reader", from).await?, *expected, "{from} after {change}");
    }
    Ok(())
}

#[tokio::test]
async fn a_policy_covers_the_roles_that_inherit_from_its_role_and_some_roles_need_none() -> anyhow::Result<()> {
    // Roles belong to the whole server.
    let server = waybill_tests::failover::Server::primary().await?;
    let database = server.database();
    let roles = "CREATE ROLE readers; CREATE ROLE heir LOGIN IN ROLE readers; CREATE ROLE exempt LOGIN BYPASSRLS;
        CREATE ROLE mere_member LOGIN NOINHERIT IN ROLE readers; CREATE POLICY p ON t TO readers USING (true)";
    database.admin().await?.execute(AssertSqlSafe(format!("{SET_UP}; {roles}"))).await?;
    for (role, expected) in [("heir", false), ("exempt", false), ("mere_member", true)] {
        assert_eq!(is_refused(&database, role, "shop.t").await?, expected, "{role}");
    }
    Ok(())
}
