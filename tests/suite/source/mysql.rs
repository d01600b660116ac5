//! MySQL and MariaDB as a source. Each test starts a server, so each covers a whole subject.

use std::collections::BTreeMap;
use std::time::Duration;

use waybill_rules::job::remedy::Remedy;
use waybill_source::{Database as Place, Queries, Query, Rows, SourceError, Value};
use waybill_tests::{Database, MysqlServer};

use super::{TENANT, only_row};

/// A table of 100,000 rows, which is more than the buffers between the server and a reader hold.
const MANY: &str = "CREATE TABLE digits (d int); INSERT INTO digits VALUES (0), (1), (2), (3), (4), (5), (6), (7), (8), (9); \
    CREATE TABLE many AS SELECT a.d * 10000 + b.d * 1000 + c.d * 100 + e.d * 10 + f.d AS id \
    FROM digits a, digits b, digits c, digits e, digits f";

fn queries(url: &str, all: &[(&str, &str)]) -> Queries {
    let query = |sql: &str| Query { sql: sql.to_owned(), database: Place::Url(url.to_owned()) };
    let by_name: BTreeMap<_, _> = all.iter().map(|(name, sql)| ((*name).to_owned(), query(sql))).collect();
    let names = by_name.keys().cloned().collect();
    Queries::new(TENANT, by_name).without_tenant(names)
}

async fn rest_of(rows: &mut dyn Rows) -> Result<Vec<Vec<Value>>, SourceError> {
    let mut all = Vec::new();
    while let some @ [_, ..] = &rows.next(1000).await?[..] {
        all.extend_from_slice(some);
    }
    Ok(all)
}

async fn read(url: &str, sql: &str) -> Result<Vec<Vec<Value>>, SourceError> {
    let times = ["period_start", "other"].map(|name| (name.to_owned(), "2026-07-01T06:00:00+02:00".to_owned()));
    rest_of(queries(url, &[("rows", sql)]).open("rows", &times).await?.as_mut()).await
}

fn texts<const N: usize>(row: [&str; N]) -> [[Value; N]; 1] {
    [row.map(|text| Value::Text(text.to_owned()))]
}

#[tokio::test]
async fn source_mysql_gives_the_values_of_postgresql_from_one_snapshot() -> anyhow::Result<()> {
    let (server, postgres) = (MysqlServer::start().await?, Database::empty("UTF8").await?);
    let columns = [
        ("boolean", "true", "true"),
        ("bit(1)", "0", "false"),
        ("tinyint", "-128", "-128"),
        ("smallint unsigned", "65535", "65535"),
        ("mediumint", "-3", "-3"),
        ("bigint", "-9223372036854775808", "'-9223372036854775808'::bigint"),
        ("year", "2026", "2026"),
        ("int(5) zerofill", "1067", "'01067'"),
        ("float", "19.99", "19.99::real"),
        ("double", "0.1e0 + 0.2e0", "0.1::float8 + 0.2::float8"),
        ("decimal(10, 2)", "-0.5", "(-0.5)::numeric(10, 2)"),
        ("decimal(6, 2) zerofill", "0.5", "0.50"),
        ("varchar(9) character set latin1", "'Jürg'", "'Jürg'"),
        ("text", "repeat('𝄞', 300)", "repeat('𝄞', 300)"),
        ("enum('a', 'b')", "'b'", "'b'"),
        ("varbinary(4)", "x'00ff'", "'\\x00ff'::bytea"),
        ("json", "'{\"a\": 1}'", "'{\"a\": 1}'::jsonb"),
        ("date", "'2024-02-29'", "date '2024-02-29'"),
        ("time(3)", "'08:15:00.25'", "time '08:15:00.25'"),
        ("time", "'00:00'", "time '00:00'"),
        ("datetime", "'2026-03-02 00:00:00'", "timestamp '2026-03-02'"),
        ("timestamp(6) null", "'2026-03-02 08:15:00.000001'", "timestamptz '2026-03-02 08:15:00.000001Z'"),
        ("int", "null", "null::int"),
    ];
    let types: Vec<_> = columns.iter().enumerate().map(|(at, (of, ..))| format!("c{at} {of}")).collect();
    let (types, values) = (types.join(", "), columns.map(|(_, value, _)| value).join(", "));
    server.sql(&format!("CREATE TABLE one ({types}); INSERT INTO one VALUES ({values}); {MANY}")).await?;
    let like = format!("SELECT {} WHERE :tenant <> ''", columns.map(|(.., like)| like).join(", "));
    let (url, (types, row)) = (server.url(), only_row(&postgres, &like).await?);
    let mut rows = queries(&url, &[("rows", "SELECT * FROM one")]).open("rows", &[]).await?;
    assert_eq!(rows.columns().iter().map(|column| column.of.clone()).collect::<Vec<_>>(), types);
    assert_eq!(rest_of(rows.as_mut()).await?, [row]);

    let (bound, tenant) = ("SELECT :tenant, :period_start, :other # it's not :more", TENANT.to_string());
    for (zone, start) in [("UTC", "2026-07-01 04:00:00"), ("America/Chicago", "2026-06-30 23:00:00")] {
        let given = read(&format!("{url}?parameter-zone={zone}"), bound).await?;
        assert_eq!(given, texts([&tenant, start, "2026-07-01T06:00:00+02:00"]));
    }

    // Defaults of the server that would lose rows, or let them change between two queries.
    server.sql("SET GLOBAL sql_select_limit = 5; SET GLOBAL TRANSACTION ISOLATION LEVEL READ COMMITTED").await?;
    let both = queries(&url, &[("rows", "SELECT id FROM many ORDER BY id"), ("count", "SELECT count(*) FROM many")]);
    let build = both.in_one_snapshot();
    let mut unread = build.open("rows", &[]).await?;
    server.sql("INSERT INTO many VALUES (-1)").await?;
    drop(build.open("rows", &[]).await?);
    assert_eq!(rest_of(build.open("count", &[]).await?.as_mut()).await?, [[Value::Integer(100_000)]]);
    assert!(rest_of(unread.as_mut()).await?.into_iter().eq((0..100_000).map(|id| [Value::Integer(id)])));
    assert_eq!(rest_of(both.open("rows", &[]).await?.as_mut()).await?.len(), 100_001);
    Ok(())
}

#[tokio::test]
async fn source_mysql_ignores_no_warning_and_gives_each_fault_its_class() -> anyhow::Result<()> {
    let mut server = MysqlServer::start().await?;
    let tables = "CREATE TABLE old (id int) ENGINE = MyISAM; CREATE VIEW over_old AS SELECT * FROM old; \
        CREATE TABLE odd (zero date, flag boolean, huge bigint unsigned, word text); \
        INSERT INTO odd VALUES ('0000-00-00', 2, 18446744073709551615, '12secret'); \
        CREATE TABLE numbered (tenant int, born date, KEY (tenant)); INSERT INTO numbered VALUES (0, '0000-00-00'); \
        SET GLOBAL max_allowed_packet = 67108864";
    server.sql(&format!("{tables}; {MANY}")).await?;
    let url = server.url();
    // Unlike MariaDB, MySQL warns of this by itself.
    let is_mariadb = server.sql("SELECT version()").await?.contains("MariaDB");
    let as_number = if is_mariadb { "compares :tenant with a number" } else { "warning 1292" };
    for (sql, says) in [
        ("SELECT CAST(word AS SIGNED) FROM odd", "warning 1292"),
        ("SELECT 1 / (99999 - id) FROM many", "division by zero"),
        ("SELECT zero FROM odd", "row 1, column \"zero\" of the query \"rows\" cannot be read: it is a zero date"),
        ("SELECT flag FROM odd", "neither 0 nor 1"),
        ("SELECT huge FROM odd", "largest integer"),
        ("SELECT CAST('-01:00' AS TIME)", "not a time of day"),
        (
            "SELECT 1, repeat('x', 17000000) AS wide, 2",
            "\"wide\" of the query \"rows\" cannot be read: the row reaches",
        ),
        ("SELECT point(1, 2)", "GEOMETRY"),
        ("SELECT * FROM old", "snapshots (old with MyISAM)"),
        ("SELECT count(*) FROM over_old", "snapshots (perhaps through a view"),
        ("SELECT (SELECT d FROM digits)", "more than one row"),
        ("SELECT :tenant::uuid", "has no `::`"),
        ("SELECT tenant FROM numbered WHERE tenant = :tenant", as_number),
        ("SELECT :tenant FROM numbered WHERE tenant IN (:tenant, 7)", as_number),
        ("SELECT tenant FROM numbered WHERE tenant = CAST(:other AS SIGNED)", "warning 1292"),
        ("SELECT ?", "different parameters"),
        ("DO 1", "returns no rows"),
    ] {
        let error = read(&url, sql).await.unwrap_err();
        let said = error.to_string();
        assert!(error.remedy().is_none() && said.contains(says) && !said.contains("secret"), "{sql}: {said}");
    }
    let advised = "SELECT IF(MONTH(born) * DAY(born) = 0, NULL, born) AS born FROM numbered";
    assert_eq!(read(&url, advised).await?, [[Value::Null]]);
    let described =
        queries(&url, &[("rows", "SELECT * FROM over_old LIMIT :most")]).describe(Duration::from_secs(60)).await;
    assert!(described[0].columns.as_ref().is_err_and(|error| error.to_string().contains("ENGINE = InnoDB")));

    let (by_name, authority) = (url.replace("127.0.0.1", "localhost"), server.path("ca.pem"));
    read(&format!("{url}?socket={}", server.path("socket")), "SELECT 1").await?;
    read(&format!("{url}?ssl-mode=disabled"), "SELECT 1").await?;
    server.sql("ALTER USER reader@'%' REQUIRE SSL").await?;
    read(&format!("{by_name}?ssl-ca={authority}"), "SELECT 1").await?;
    read(&format!("{url}?ssl-mode=verify_ca&ssl-ca={authority}"), "SELECT 1").await?;
    for (url, sql, says) in [
        (url.replace("se%40cret", "wrong"), "SELECT 1", "refuses the credentials"),
        (format!("{url}?ssl-mode=disabled"), "SELECT 1", "refuses the credentials"),
        (url.replace("/crm", "/none"), "SELECT 1", "refuses the credentials"),
        (format!("{url}?ssl-ca={authority}"), "SELECT 1", "certificate"),
        (url.clone(), "SELECT * FROM mysql.db", "lacks a privilege"),
        (url.clone(), "SELECT :period_start", "own time zone is -05:00"),
    ] {
        let error = read(&url, sql).await.unwrap_err();
        assert!(error.remedy() == Some(Remedy::Person) && error.to_string().contains(says), "{url}: {error}");
    }

    let mut cut = queries(&url, &[("rows", "SELECT repeat('x', 1000), id FROM many")]).open("rows", &[]).await?;
    let limit = if server.sql("SELECT version()").await?.contains("MariaDB") {
        "SET GLOBAL max_statement_time = 0.2"
    } else {
        "SET GLOBAL max_execution_time = 200"
    };
    server.sql(limit).await?;
    let slow = queries(&url, &[("rows", "SELECT count(*) FROM many a, many b WHERE a.id + b.id < 0")]);
    let slow = async { rest_of(slow.within(Duration::from_secs(60)).open("rows", &[]).await?.as_mut()).await };
    let error = slow.await.unwrap_err();
    assert!(error.remedy() == Some(Remedy::AnotherAttempt) && error.to_string().contains("timeout"), "{error}");
    server.kill().await?;
    assert!(matches!(rest_of(cut.as_mut()).await, Err(SourceError::Lost { .. })));
    assert!(matches!(read(&url, "SELECT 1").await, Err(SourceError::Unreachable { .. })));
    Ok(())
}
