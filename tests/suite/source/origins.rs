//! What a source says of its own time.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::Context as _;
use tokio::io::AsyncReadExt as _;
use tokio::net::{TcpListener, TcpStream};
use waybill_embedded::postgres::SUPERUSER;
use waybill_rules::period_wait::OpenWriters;
use waybill_source::{Database, Origin, Queries, Query, SourceError, Value};
use waybill_tests::failover::Server;
use waybill_tests::services::free_port;
use waybill_tests::switchover::Pair;
use waybill_tests::{Installation, MysqlServer, extra_tool, wait};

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
    let doubt = wait::until("the standby", async || Ok(origin_at(&standby).await?.late_rows.pop())).await?;
    assert!(doubt.contains("GRANT pg_read_all_stats"), "{doubt}");
    assert_eq!(origin_at(&standby).await?.identity, origin_at(&primary).await?.identity);
    pair.cut_off_standby().await?;
    wait::until("the lag", async || Ok(origin_at(&standby).await?.replayed_until.map(drop))).await
}

#[tokio::test]
async fn a_replica_of_mariadb_names_the_missing_right_and_is_behind_while_it_is_stopped() -> anyhow::Result<()> {
    let server = MysqlServer::start().await?;
    assert_eq!(origin_at(&server.url()).await?.late_rows, [""; 0]);
    server.sql("SET GLOBAL read_only = 1; CHANGE MASTER TO master_host = '127.0.0.1'").await?;
    assert!(origin_at(&server.url()).await?.late_rows.concat().contains("GRANT REPLICA MONITOR"));
    server.sql("GRANT REPLICA MONITOR ON *.* TO reader@'%'").await?;
    assert_eq!(origin_at(&server.url()).await?.replayed_until, Some(time::OffsetDateTime::UNIX_EPOCH));
    assert!(origin_at(&server.url()).await?.late_rows.concat().contains("whether it has received everything"));

    server.sql("SET GLOBAL read_only = 0").await?;
    let advice = origin_at(&server.url()).await?.stalled.context("no advice for a promoted replica")?;
    server.sql(advice.split('`').nth(1).unwrap()).await?;
    assert_eq!(origin_at(&server.url()).await?.replayed_until, None);
    Ok(())
}

#[tokio::test]
async fn a_read_only_mysql_server_without_a_channel_is_in_doubt() -> anyhow::Result<()> {
    let server = MysqlServer::start().await?;
    server.sql("GRANT ALL ON *.* TO reader@'%'").await?;
    assert!(!origin_at(&server.url()).await?.late_rows.concat().contains("may be missed"));
    server.sql("SET GLOBAL read_only = 1").await?;
    assert!(origin_at(&server.url()).await?.late_rows.concat().contains("may be a copy that lags"));
    Ok(())
}

#[tokio::test]
#[ignore = "make test-all"]
async fn a_node_of_galera_is_asked_to_catch_up_and_is_not_read_outside_its_cluster() -> anyhow::Result<()> {
    let provider = std::path::PathBuf::from(extra_tool("target/servers/galera/usr/lib/galera/libgalera_smm.so"));
    let options = format!(
        "--binlog-format=row --wsrep-on=on --wsrep-provider={} --wsrep-cluster-address=gcomm:// --wsrep-dirty-reads=on \
         --wsrep-node-address=127.0.0.1 --wsrep-provider-options=gmcast.listen_addr=tcp://127.0.0.1:{};gcache.size=4M",
        provider.display(),
        free_port()?
    );
    let node = MysqlServer::with_options(&options.split(' ').collect::<Vec<_>>()).await?;
    assert_eq!(origin_at(&node.url()).await?.late_rows, [""; 0]);
    assert_ne!(node.sql("SHOW STATUS LIKE 'wsrep_causal_reads'").await?, "wsrep_causal_reads\t0");
    node.sql("SET GLOBAL wsrep_cluster_address = ''").await?;
    assert!(origin_at(&node.url()).await.unwrap_err().downcast::<SourceError>()?.is_offline_member());
    Ok(())
}

async fn writers_at(url: &str) -> anyhow::Result<(OpenWriters, time::OffsetDateTime)> {
    let query =
        Query { sql: "SELECT CONCAT(:tenant, :period_start)".to_owned(), database: Database::Url(url.to_owned()) };
    let queries = Queries::new(TENANT, BTreeMap::from([("rows".to_owned(), query)]));
    let rows = queries.open("rows", &[("period_start".to_owned(), String::new())]).await?;
    rows.origin().map(|origin| (origin.open_writers.clone(), origin.now)).context("no origin")
}

#[tokio::test]
async fn mysql_shows_the_start_of_a_writing_transaction_only_with_the_right_process() -> anyhow::Result<()> {
    let server = MysqlServer::start().await?;
    server.sql("CREATE TABLE orders (id int)").await?;
    let url = format!("{}?parameter-zone=UTC", server.url());
    let checks = async {
        let is_open = "SELECT count(*) FROM information_schema.processlist WHERE state = 'User sleep'";
        wait::until("the transaction", async || Ok((server.sql(is_open).await? == "1").then_some(()))).await?;
        assert_eq!(writers_at(&url).await?.0, OpenWriters::default());
        server.sql("GRANT PROCESS ON *.* TO reader@'%'").await?;
        let (writers, now) = writers_at(&url).await?;
        let age = now - writers.earliest_start.context("no writer")?;
        assert!((0..300).contains(&age.whole_seconds()), "{age}");
        anyhow::Ok(())
    };
    tokio::select! {
        ended = server.sql("BEGIN; INSERT INTO orders VALUES (1); DO SLEEP(300)") => anyhow::bail!("{ended:?}"),
        checked = checks => checked,
    }
}

#[tokio::test]
async fn postgresql_shows_the_writers_of_its_own_database_to_any_role_and_on_a_standby() -> anyhow::Result<()> {
    let pair = Box::pin(Pair::of(Server::primary().await?)).await?;
    let primary = pair.url("postgres");
    let (_, host) = primary.split_once('@').unwrap();
    let (plain, here) = (format!("postgres://plain@{host}"), Installation::new()?);
    let commit =
        |sql: &str| here.ok(&format!("psql '{primary}' -c 'SET synchronous_commit = remote_apply' -c '{sql}'"));
    commit("CREATE ROLE plain LOGIN; CREATE TABLE orders (id int)");
    let open = async |url: &str, sql: &str| {
        let session =
            here.start(&format!("exec psql '{url}' -c BEGIN -c '{sql}' -c '\\warn open' -c 'SELECT pg_sleep(300)'"))?;
        session.logs("open").await?;
        anyhow::Ok(session)
    };
    let _reader = open(&primary, "TABLE orders").await?;
    let _elsewhere = open(&pair.url("template1"), "CREATE TABLE other ()").await?;
    assert_eq!(writers_at(&plain).await?.0, OpenWriters::default());

    let _writer = open(&primary, "INSERT INTO orders VALUES (1)").await?;
    commit("INSERT INTO orders VALUES (2)");
    let (dated, undated) = (writers_at(&primary).await?.0, writers_at(&plain).await?.0);
    assert!(dated.earliest_start.is_some() && dated.undated.is_none() && undated.earliest_start.is_none());
    let on_standby = writers_at(&plain.replace("read-write", "standby")).await?.0.undated.context("no writers")?;
    assert!(on_standby.contains(undated.undated.context("no writers")?.start()), "{on_standby:?}");
    Ok(())
}

#[tokio::test]
async fn a_replica_of_mariadb_is_behind_while_a_transaction_is_still_arriving() -> anyhow::Result<()> {
    let (primary, replica) = tokio::try_join!(
        MysqlServer::with_options(&["--log-bin=log", "--server-id=7", "--binlog-format=row"]),
        MysqlServer::start()
    )?;
    primary
        .sql(
            "GRANT REPLICATION SLAVE ON *.* TO reader@'%'; RESET MASTER; CREATE TABLE orders (note text); \
        INSERT INTO orders SELECT REPEAT('x', 1000) FROM seq_1_to_1000",
        )
        .await?;
    // The link passes half of that transaction, and the rest when the test says so.
    let link = TcpListener::bind("127.0.0.1:0").await?;
    replica
        .sql(&format!(
            "GRANT REPLICA MONITOR ON *.* TO reader@'%'; CHANGE MASTER TO master_host = '127.0.0.1', master_port = {}, \
        master_user = 'reader', master_password = 'se@cret'; START SLAVE",
            link.local_addr()?.port()
        ))
        .await?;
    let (mut requests, mut to_replica) = link.accept().await?.0.into_split();
    let (mut changes, mut to_primary) = TcpStream::connect(("127.0.0.1", primary.port)).await?.into_split();
    tokio::spawn(async move { tokio::io::copy(&mut requests, &mut to_primary).await });
    tokio::io::copy(&mut (&mut changes).take(500_000), &mut to_replica).await?;
    let is_idle = "SELECT count(*) FROM information_schema.innodb_trx, information_schema.processlist WHERE state LIKE '%has read all relay log%'";
    wait::until("the first half", async || {
        // The server refreshes its list of transactions only if nobody has read it for 100 ms.
        tokio::time::sleep(Duration::from_millis(200)).await;
        Ok((replica.sql(is_idle).await? != "0").then_some(()))
    })
    .await?;
    assert_eq!(origin_at(&replica.url()).await?.replayed_until, Some(time::OffsetDateTime::UNIX_EPOCH));

    tokio::spawn(async move { tokio::io::copy(&mut changes, &mut to_replica).await });
    wait::until("the rest", async || Ok(origin_at(&replica.url()).await?.replayed_until.is_none().then_some(())))
        .await?;
    assert_eq!(replica.sql("SELECT count(*) FROM orders").await?, "1000");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn behind_a_pooler_the_position_is_that_of_the_server_with_the_snapshot() -> anyhow::Result<()> {
    let (pair, here, port) = (Box::pin(Pair::of(Server::primary().await?)).await?, Installation::new()?, free_port()?);
    pair.cut_off_standby().await?;
    let [primary, standby] = pair.sockets();
    std::fs::write(
        here.path("pooler.ini"),
        format!(
            "[databases]\npostgres = host={primary},{standby} user={SUPERUSER}\n[pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {port}\n\
         unix_socket_dir =\nauth_type = any\npool_mode = transaction\ndefault_pool_size = 2\nserver_round_robin = 1\n"
        ),
    )?;
    let pooler = here.start(&format!(
        "exec /usr/sbin/pgbouncer $([ $UID != 0 ] || /usr/bin/stat -c '-u %U' {primary}) pooler.ini"
    ))?;
    pooler.logs("process up").await?;
    // Two clients at once make the pooler connect to both servers, which then take turns.
    let url = format!("postgres://any@127.0.0.1:{port}/postgres");
    here.ok(&format!(r"psql {url} -c BEGIN -c '\! psql {url} -c SELECT' -c END"));
    let mut seen = BTreeSet::new();
    wait::until("both servers", async || {
        let query =
            Query { sql: "SELECT pg_is_in_recovery(), :tenant".to_owned(), database: Database::Url(url.clone()) };
        let mut rows = Queries::new(TENANT, BTreeMap::from([("rows".to_owned(), query)])).open("rows", &[]).await?;
        let is_behind = rows.origin().unwrap().replayed_until.is_some();
        assert_eq!(rows.next(1).await?[0][0], Value::Boolean(is_behind));
        if !seen.insert(is_behind) {
            here.ok(&format!("psql {url} -c SELECT"));
        }
        Ok((seen.len() == 2).then_some(()))
    })
    .await
}

#[tokio::test]
async fn a_logical_replica_gets_a_warning_and_its_stalled_subscription_is_named() -> anyhow::Result<()> {
    let logical =
        async |data: &std::path::Path| Ok(std::fs::write(data.join("postgresql.auto.conf"), "wal_level = logical")?);
    let (server, here) = (Server::primary().await?.restart(logical).await?, Installation::new()?);
    let publisher = server.database().url();
    let subscriber = format!("{}/postgres", publisher.rsplit_once('/').unwrap().0);
    here.ok(&format!(
        r#"psql '{publisher}' -c 'CREATE TABLE orders (id int); CREATE PUBLICATION orders FOR TABLE orders' \
               -c "SELECT pg_create_logical_replication_slot('orders', 'pgoutput')"
           psql '{subscriber}' -c 'CREATE TABLE orders (id int); CREATE ROLE plain LOGIN' \
               -c "CREATE SUBSCRIPTION orders CONNECTION '{publisher}' PUBLICATION orders WITH (create_slot = false, copy_data = false)""#));
    let plain = format!("postgres://plain@{}", subscriber.split_once('@').unwrap().1);
    let running =
        wait::until(
            "the subscription",
            async || Ok(Some(origin_at(&plain).await?).filter(|one| one.stalled.is_none())),
        )
        .await?;
    assert!(running.late_rows.concat().contains("logical replication") && running.replayed_until.is_none());
    here.ok(&format!("psql '{publisher}' -c 'ALTER TABLE orders ADD note text; INSERT INTO orders VALUES (1)'"));
    let advice = wait::until("the stall", async || Ok(origin_at(&plain).await?.stalled)).await?;
    assert!(advice.contains("subscription orders"), "{advice}");
    Ok(())
}

#[tokio::test]
async fn a_column_without_a_zone_gets_a_warning_until_the_query_names_one() -> anyhow::Result<()> {
    let database = waybill_tests::Database::fresh().await?;
    sqlx::query("CREATE TABLE orders (plain timestamp, zoned timestamptz)").execute(&database.admin().await?).await?;
    for (column, doubts) in [("plain", 1), ("zoned", 0), ("plain AT TIME ZONE 'UTC'", 0)] {
        let sql = format!("SELECT :tenant FROM orders WHERE {column} >= :delivered_until::timestamptz");
        let in_berlin = queries(&database, &sql).in_time_zone(Some("Europe/Berlin".to_owned()));
        let (_, origin) = in_berlin.examine(Duration::from_secs(60)).await.remove(0);
        assert_eq!(origin.unwrap().late_rows.len(), doubts, "{column}");
    }
    Ok(())
}

#[tokio::test]
async fn a_period_is_refused_only_if_the_default_of_its_column_names_a_zone_that_is_behind() -> anyhow::Result<()> {
    let database = waybill_tests::Database::fresh().await?;
    let table = "CREATE TABLE orders (utc timestamp DEFAULT timezone('utc', now()), own timestamp DEFAULT now(), \
        same timestamp DEFAULT (current_timestamp AT TIME ZONE 'UTC'))";
    sqlx::query(table).execute(&database.admin().await?).await?;
    for (column, zone, has_ledger, is_refused) in [
        ("utc", "Europe/Berlin", false, true),
        ("same", "Europe/London", false, true),
        ("utc", "Europe/Berlin", true, false),
        ("utc", "UTC", false, false),
        ("utc", "America/Chicago", false, false),
        ("utc AT TIME ZONE 'utc'", "Europe/Berlin", false, false),
        ("own", "Europe/Berlin", false, false),
    ] {
        let sql = format!("SELECT :tenant FROM orders WHERE {column} >= :period_start::timestamptz");
        let keys = has_ledger.then(|| ("rows".to_owned(), Vec::new())).into_iter().collect();
        let queries = queries(&database, &sql).in_time_zone(Some(zone.to_owned())).with_row_keys(keys);
        let described = queries.describe(Duration::from_secs(60)).await.remove(0).columns;
        assert_eq!(described.is_err(), is_refused, "{column} {zone}: {described:?}");
    }
    Ok(())
}
