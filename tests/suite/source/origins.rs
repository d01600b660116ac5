//! What a source says of its own time.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::Context as _;
use tokio::io::AsyncReadExt as _;
use tokio::net::{TcpListener, TcpStream};
use waybill_embedded::postgres::SUPERUSER;
use waybill_source::{Database, Origin, Queries, Query, Value};
use waybill_tests::failover::Server;
use waybill_tests::services::free_port;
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
    assert!(origin_at(&server.url()).await?.doubts.concat().contains("whether it has received everything"));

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
    assert!(!origin_at(&server.url()).await?.doubts.concat().contains("may be missed"));
    server.sql("SET GLOBAL read_only = 1").await?;
    assert!(origin_at(&server.url()).await?.doubts.concat().contains("may be a copy that lags"));
    Ok(())
}

#[tokio::test]
#[ignore = "it needs MySQL; `make mysql-check` runs it"]
async fn a_secondary_of_a_mysql_replication_group_is_in_doubt_until_its_reads_wait() -> anyhow::Result<()> {
    let ports = [free_port()?, free_port()?];
    let member = async |id: usize| {
        let options = format!(
            "--server-id={} --log-bin=log --gtid-mode=on --enforce-gtid-consistency=on --report-host=127.0.0.1 \
             --plugin-load-add=group_replication.so --group-replication-start-on-boot=off \
             --group-replication-group-name=aaaaaaaa-aaaa-aaaa-aaaa-aaaaaaaaaaaa --group-replication-recovery-get-public-key=on \
             --group-replication-ip-allowlist=127.0.0.1 --group-replication-local-address=127.0.0.1:{} \
             --group-replication-group-seeds=127.0.0.1:{} --group-replication-ssl-mode=disabled --group-replication-recovery-use-ssl=off",
            id + 1,
            ports[id],
            ports[0]
        );
        let server = MysqlServer::with_options(&options.split(' ').collect::<Vec<_>>()).await?;
        let rights = "GRANT REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO reader@'%'; RESET BINARY LOGS AND GTIDS";
        let first = if id == 0 { "ON" } else { "OFF" };
        let start = "START GROUP_REPLICATION USER = 'reader', PASSWORD = 'se@cret'";
        let started =
            server.sql(&format!("{rights}; SET GLOBAL group_replication_bootstrap_group = {first}; {start}")).await;
        started.context(std::fs::read_to_string(server.path("log.err"))?)?;
        anyhow::Ok(server)
    };
    let (primary, secondary) = (member(0).await?, member(1).await?);
    let online = "SELECT count(*) FROM performance_schema.replication_group_members WHERE member_state = 'ONLINE'";
    wait::until("both members", async || Ok((secondary.sql(online).await? == "2").then_some(()))).await?;
    let doubts = async |server: &MysqlServer| anyhow::Ok(origin_at(&server.url()).await?.doubts.concat());
    assert!(!doubts(&primary).await?.contains("may be missed"));
    assert!(doubts(&secondary).await?.contains("a member of a replication group"));
    secondary.sql("SET GLOBAL group_replication_consistency = 'BEFORE'").await?;
    assert!(!doubts(&secondary).await?.contains("may be missed"));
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
    assert!(running.doubts.concat().contains("logical replication") && running.replayed_until.is_none());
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
        assert_eq!(origin.unwrap().doubts.len(), doubts, "{column}");
    }
    Ok(())
}
