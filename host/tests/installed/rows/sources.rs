//! A source database that does not show all of its rows: it lags, hides them, or has not committed them yet.

use sqlx::{AssertSqlSafe, Executor as _};
use waybill_tests::failover::Server;
use waybill_tests::sftp_partner::KEEPS;
use waybill_tests::switchover::Pair;
use waybill_tests::{Database, MysqlServer, Process, SftpPartner, wait};

use super::status::quiet;
use super::{DESTINATIONS, ids, next_file, payments, sql};

const BY_PERIOD: &str =
    "SELECT id FROM payments WHERE at >= :period_start::timestamptz AND at < :period_end::timestamptz ORDER BY id";

fn read_from(acme: &SftpPartner, url: &str) {
    acme.ok(&format!("sed -i 's|^url.* =.*|url_file = \"from\"|' {DESTINATIONS}; echo '{url}' >partners/acme/from"));
}

/// The address for a database role without any special privilege.
fn as_reader(database: &Database) -> String {
    format!("postgres://waybill_reader@{}", database.url().split_once('@').unwrap().1)
}

/// A database of its own, with the row 1 in the table `payments`.
async fn shop() -> anyhow::Result<Database> {
    let shop = Database::fresh().await?;
    let table = "CREATE TABLE payments (id int, at timestamptz DEFAULT now()); INSERT INTO payments VALUES (1); \
        GRANT SELECT ON payments TO waybill_reader";
    shop.admin().await?.execute(table).await?;
    Ok(shop)
}

/// Creates the job for a period that ends now.
fn create_period(acme: &SftpPartner, shop: &Database, key: &str) -> String {
    let now = acme.ok(&format!("psql '{}' -Atc \"SELECT to_json(now()) #>> '{{}}'\"", shop.url())).stdout;
    acme.create(&format!("{key} --scope period_start=2020-01-01T00:00:00Z --scope period_end={}", now.trim()))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn neither_a_period_nor_the_watermark_passes_what_a_standby_has_replayed() -> anyhow::Result<()> {
    let (acme, pair) = (payments(&[KEEPS], "once", "").await?, Box::pin(Pair::of(Server::primary().await?)).await?);
    let (primary, standby) = (pair.url("postgres"), pair.url("postgres").replace("read-write", "standby"));
    let write = |commit: &str, sql: &str| {
        acme.ok(&format!("psql '{primary}' -c 'SET synchronous_commit = {commit}' -c \"{sql}\""))
    };
    write(
        "remote_apply",
        "CREATE SCHEMA source; CREATE TABLE source.payments (id int, amount int, at timestamptz DEFAULT now()); INSERT INTO source.payments VALUES (1), (2)",
    );
    read_from(&acme, &acme.database.url());
    acme.edit(DESTINATIONS, "ORDER BY id", "WHERE at >= :delivered_until::timestamptz ORDER BY id");
    let host = acme.host().await?;
    acme.delivered("a").await?;
    std::fs::write(acme.path("partners/acme/from"), &standby)?;
    pair.pause_standby().await?;
    write("on", "INSERT INTO source.payments VALUES (3)");
    acme.tells(&acme.create("b"), "different database").await?;
    acme.ok("waybill partner resume acme --answer yes --reason moved");
    acme.becomes("b", "Completed").await?;
    acme.run("waybill partner check acme").says(0, &["current as of"]);
    pair.resume_standby().await?;
    write("remote_apply", "INSERT INTO source.payments VALUES (4)");
    assert_eq!(next_file(&acme, "c").await?, [3, 4]);

    let _host = super::edited(&acme, host, "ORDER BY", "AND at < :period_end::timestamptz ORDER BY").await?;
    pair.pause_standby().await?;
    write("on", "INSERT INTO source.payments VALUES (5)");
    let now = acme.ok("psql $DB -Atc \"SELECT to_json(now()) #>> '{}'\"").stdout;
    acme.ok(&format!("waybill job create --destination acme --key d --scope period_end={}", now.trim()));
    acme.tells("d", "not caught up").await?;
    pair.resume_standby().await?;
    acme.becomes("d", "Completed").await?;
    assert_eq!(ids(&acme, "d"), [5]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_period_waits_for_a_transaction_that_spans_its_end_and_for_no_later_one() -> anyhow::Result<()> {
    let (acme, shop) = (quiet(SftpPartner::new(&[KEEPS]).await?), shop().await?);
    acme.set_query(BY_PERIOD);
    acme.rule("acme", "scope = ['period_start', 'period_end']");
    read_from(&acme, &shop.url());
    let (_host, pool) = (acme.host().await?, shop.admin().await?);
    // Only the first of these roles sees when the transactions of others began.
    for (url, key, id, expected) in [(shop.url(), "a", 2, &[1, 2][..]), (as_reader(&shop), "b", 3, &[1, 2, 3])] {
        read_from(&acme, &url);
        let mut spanning = pool.begin().await?;
        spanning.execute(AssertSqlSafe(format!("INSERT INTO payments VALUES ({id})"))).await?;
        let job = create_period(&acme, &shop, key);
        acme.tells(&job, "transaction").await?;
        acme.run("waybill status").says(0, &[]).omits(&["nreachable"]);
        let mut later = pool.begin().await?;
        later.execute("INSERT INTO payments VALUES (9)").await?;
        spanning.commit().await?;
        acme.becomes(&job, "Completed").await?;
        assert_eq!(ids(&acme, key), expected);
        later.rollback().await?;
    }
    assert_eq!(acme.count("export_jobs WHERE spent_attempts(id, attempt_count) = 1"), 2);
    acme.ok("waybill status; waybill doctor").omits(&["may lack"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_period_is_built_and_reported_if_a_transaction_outlasts_five_minutes() -> anyhow::Result<()> {
    let (acme, shop) = (quiet(SftpPartner::new(&[KEEPS]).await?), shop().await?);
    acme.set_query(BY_PERIOD);
    acme.rule("acme", "scope = ['period_start', 'period_end']");
    read_from(&acme, &as_reader(&shop));
    let (_host, pool) = (acme.host().await?, shop.admin().await?);
    let mut spanning = pool.begin().await?;
    spanning.execute("INSERT INTO payments VALUES (2)").await?;
    let job = create_period(&acme, &shop, "a");
    acme.tells(&job, "transaction").await?;
    sql(&acme, "UPDATE period_waits SET since = since - interval '5 minutes'");
    acme.becomes(&job, "Completed").await?;
    assert_eq!(ids(&acme, "a"), [1]);

    // The report outlasts the transaction, and the next build.
    spanning.commit().await?;
    acme.becomes(&create_period(&acme, &shop, "b"), "Completed").await?;
    acme.run("waybill status").says(4, &["May lack rows", "from 1 January 2020"]);
    acme.run("waybill doctor").says(4, &["period_may_lack_rows", "waybill partner balance"]);

    // It also outlasts a purge of the delivery.
    let purge = "WAYBILL_RETENTION_HISTORY=1s WAYBILL_RETENTION_EVENTS=1s WAYBILL_RETENTION_IDEMPOTENCY_KEYS=1s \
                 waybill purge --admin-url $DB";
    let purged = "SELECT 'purged', delivery_key FROM export_jobs WHERE purged_at IS NOT NULL";
    acme.until(&format!("{purge}; psql $DB -Atc \"{purged}\""), "purged|a").await?;
    acme.run("waybill status").says(4, &["May lack rows", "from its period"]);
    acme.ok("waybill doctor snooze period_may_lack_rows --reason 'sent by hand'; waybill status");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn nothing_is_sent_while_row_level_security_has_no_policy_for_the_role() -> anyhow::Result<()> {
    let (acme, shop) = (quiet(SftpPartner::new(&[KEEPS]).await?), shop().await?);
    acme.set_query("SELECT id FROM payments");
    acme.edit(DESTINATIONS, "all_rows = true", "all_rows = true\nrow_key = ['id']\nsend = 'once'");
    read_from(&acme, &as_reader(&shop));
    let (_host, pool) = (acme.host().await?, shop.admin().await?);
    assert_eq!(next_file(&acme, "a").await?, [1]);
    pool.execute("INSERT INTO payments VALUES (2), (3); ALTER TABLE payments ENABLE ROW LEVEL SECURITY").await?;
    for command in ["partner check acme", "partner balance acme", "row skip acme --all --reason old"] {
        let ran = acme.run(&format!("waybill {command}"));
        assert!(ran.code != Some(0) && ran.said.contains("hides all rows of payments"), "{}", ran.said);
    }
    let job = acme.create("b");
    acme.until("waybill status", "hides all rows of payments").await?;

    pool.execute("CREATE POLICY some_rows ON payments FOR SELECT TO waybill_reader USING (id < 3)").await?;
    acme.ok("waybill partner resume acme");
    acme.becomes(&job, "Completed").await?;
    assert_eq!(ids(&acme, "b"), [2]);
    acme.ok("waybill partner check acme; waybill partner balance acme; waybill doctor").omits(&["ow-level"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_period_is_not_compared_with_a_column_that_is_filled_in_an_earlier_zone() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    sql(&acme, "CREATE TABLE payments (id int, at timestamp DEFAULT (now() AT TIME ZONE 'utc'))");
    acme.set_query(BY_PERIOD);
    acme.rule("acme", "scope = ['period_start', 'period_end']");
    acme.edit(DESTINATIONS, "[[destination]]", "[[destination]]\ntime_zone = 'Europe/Berlin'");
    let _host = acme.serve(&["acme"]).await?;
    let job = create_period(&acme, &acme.database, "a");
    acme.becomes(&job, "Failed/BuildFailed").await?;
    acme.explain(&job).says(0, &["at AT TIME ZONE 'utc'"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_warning_about_late_rows_is_left_out_where_the_balance_finds_them() -> anyhow::Result<()> {
    let acme = payments(&[KEEPS], "once", "scope = ['period_start']").await?;
    sql(&acme, "ALTER TABLE source.payments ALTER at TYPE timestamp");
    acme.edit(DESTINATIONS, "[[destination]]", "[[destination]]\ntime_zone = 'Europe/Berlin'");
    acme.edit(DESTINATIONS, "ORDER BY id", "WHERE at >= :period_start::timestamptz ORDER BY id");
    let host = acme.host().await?;
    acme.becomes(&acme.create("a --scope period_start=2020-01-01T00:00:00Z"), "Completed").await?;
    for command in ["waybill partner check acme", "waybill doctor || true"] {
        acme.run(command).says(0, &["has no time zone"]);
    }
    let _host = super::edited(&acme, host, ":period_start", ":delivered_until").await?;
    acme.becomes(&acme.create("b --scope period_start=2020-01-01T00:00:00Z"), "Completed").await?;
    acme.run("waybill partner check acme; waybill doctor").omits(&["has no time zone"]);
    Ok(())
}

/// The servers are the primary and the secondary of a replication group, and have the row 1.
async fn reading_a_secondary() -> anyhow::Result<(SftpPartner, MysqlServer, MysqlServer, Process)> {
    let (acme, [primary, secondary]) = (quiet(SftpPartner::new(&[KEEPS]).await?), MysqlServer::group().await?);
    primary.sql("CREATE TABLE payments (id int PRIMARY KEY); INSERT INTO payments VALUES (1)").await?;
    secondary.sql("SET group_replication_consistency = 'BEFORE'; SELECT * FROM payments").await?;
    acme.set_query("SELECT id FROM payments ORDER BY id");
    read_from(&acme, &secondary.url());
    let host = acme.host().await?;
    Ok((acme, primary, secondary, host))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "it needs MySQL; `make mysql-check` runs it"]
async fn a_lagging_member_of_a_mysql_group_catches_up_before_it_is_read() -> anyhow::Result<()> {
    let (acme, primary, secondary, _host) = reading_a_secondary().await?;
    // A backup's lock keeps the member from applying the next row.
    let lagging = async {
        let is_locked = "SELECT count(*) FROM information_schema.processlist WHERE state = 'User sleep'";
        wait::until("the lock", async || Ok((secondary.sql(is_locked).await? == "1").then_some(()))).await?;
        primary.sql("INSERT INTO payments VALUES (2)").await?;
        next_file(&acme, "a").await
    };
    let (_, sent) = tokio::try_join!(secondary.sql("FLUSH TABLES WITH READ LOCK; DO SLEEP(4)"), lagging)?;
    assert_eq!(sent, [1, 2]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "it needs MySQL; `make mysql-check` runs it"]
async fn jobs_wait_while_a_member_has_left_its_mysql_group() -> anyhow::Result<()> {
    let (acme, primary, secondary, _host) = reading_a_secondary().await?;

    secondary.sql("STOP GROUP_REPLICATION").await?;
    primary.sql("INSERT INTO payments VALUES (3)").await?;
    let job = acme.create("b");
    acme.until("waybill status", "offline member").await?;
    secondary.join_group().await?;
    acme.becomes(&job, "Completed").await?;
    assert_eq!(ids(&acme, "b"), [1, 3]);
    acme.ok("waybill status; waybill doctor").omits(&["member"]);
    Ok(())
}
