//! A file contains the same values that its query returns in psql.

use waybill_tests::installation::ROWS;
use waybill_tests::sftp_partner::{KEEPS, login};
use waybill_tests::{Database, Installation, MysqlServer, Reach, SftpPartner};

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_query_has_the_databases_zone_and_date_order_unless_the_destination_names_a_zone() -> anyhow::Result<()> {
    const SQL: &str =
        "SELECT '03.04.2026'::date AS a, (timestamptz '2026-07-01 00:00+02')::date AS b, 19.99::real AS c";
    let acme = SftpPartner::new(&[KEEPS]).await?;
    let name = acme.database.name();
    acme.ok(&format!("psql $DB -c \"ALTER DATABASE {name} SET datestyle = 'iso, dmy'; ALTER DATABASE {name} SET timezone = 'Europe/Berlin'\""));
    acme.set_query(SQL);
    let host = acme.host().await?;
    acme.run("waybill partner check acme").says(0, &["time zone Europe/Berlin", "DMY"]);
    acme.delivered("a").await?;
    let in_psql = acme.run(&format!("psql $DB --csv -c \"{SQL}\"")).says(0, &["2026-04-03,2026-07-01,19.99"]).stdout;
    assert_eq!(acme.server.read("/a.csv"), Some(in_psql.replace('\n', "\r\n").into()));

    acme.edit("partners/acme/destinations.toml", "[[destination]]", "[[destination]]\ntime_zone = 'America/Chicago'");
    host.logs("the changed bundle is served").await?;
    acme.delivered("b").await?;
    assert_eq!(acme.server.read("/b.csv"), Some("a,b,c\r\n2026-04-03,2026-06-30,19.99\r\n".into()));
    acme.edit("partners/acme/destinations.toml", "America/Chicago", "America/Nowhere");
    acme.run("waybill partner show acme").says(4, &["destinations.toml line", "`time_zone`"]);
    acme.edit("partners/acme/destinations.toml", "America/Nowhere", "UTC+1");
    acme.run("waybill partner show acme").says(4, &["destinations.toml line", "such as Europe/Berlin"]);
    Ok(())
}

#[tokio::test]
async fn another_kind_of_database_is_refused_when_the_bundle_is_read() -> anyhow::Result<()> {
    let database = Database::fresh().await?;
    let installation = Installation::on(&database)?;
    installation.ok(&format!("mkdir out; waybill partner add acme --to out {ROWS}"));
    installation.ok("sed -i 's,url_env = .*,url = \"oracle://localhost/crm\",' partners/acme/destinations.toml");
    installation.run("waybill partner show acme").says(4, &["destinations.toml line", "only PostgreSQL"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn each_row_from_mysql_is_sent_once_and_none_is_sent_after_a_warning() -> anyhow::Result<()> {
    const DESTINATIONS: &str = "partners/acme/destinations.toml";
    let (acme, server) = (SftpPartner::new(&[KEEPS]).await?, MysqlServer::start().await?);
    let table = "CREATE TABLE payments (id int(3) zerofill, amount text, fee decimal(4, 2) zerofill DEFAULT 0.5, at timestamp DEFAULT current_timestamp)";
    server.sql(&format!("{table}; INSERT INTO payments (id, amount) VALUES (1, '10'), (2, '20')")).await?;
    // PostgreSQL's lexer would take the apostrophe for the start of a string.
    let sql = "SELECT id, CAST(amount AS SIGNED) AS amount, fee, CONCAT(fee) AS padded FROM `payments` # it's late by up to a day\n\
        WHERE at >= :delivered_until - INTERVAL 1 DAY ORDER BY id";
    std::fs::write(acme.path("rows.sql"), sql)?;
    let to = login(&Reach::in_process(&acme.server, &acme.path(""))?);
    let add = format!(
        "waybill partner add acme {to} --from-file url --sql-file rows.sql --all-rows --row-key id --file-name '{{key}}.csv' \
         --publishes-whole yes --keeps 1d --no-input"
    );
    acme.run(&format!("rm -r partners/acme; echo {} > url; {add}", server.url())).says(4, &["parameter-zone=UTC"]);
    acme.ok(&format!("echo '{}?parameter-zone=UTC' > url; {add}", server.url()));
    let host = acme.host().await?;
    acme.run("waybill partner check acme")
        .says(0, &["id integer, amount integer", "time zone UTC", "id has ZEROFILL", "fee has ZEROFILL"])
        .omits(&["padded has", "at has"]);
    acme.delivered("a").await?;
    assert_eq!(
        acme.server.read("/a.csv"),
        Some("id,amount,fee,padded\r\n1,10,0.50,00.50\r\n2,20,0.50,00.50\r\n".into())
    );

    server.sql("INSERT INTO payments (id, amount) VALUES (3, '30 EUR')").await?;
    let failed = acme.create("b");
    acme.becomes(&failed, "Failed/BuildFailed").await?;
    acme.explain(&failed).says(0, &["warning 1292"]);
    server.sql("UPDATE payments SET amount = '30' WHERE id = 3").await?;
    acme.delivered("c").await?;
    assert_eq!(
        (acme.publishes("b"), acme.server.read("/c.csv")),
        (0, Some("id,amount,fee,padded\r\n3,30,0.50,00.50\r\n".into()))
    );

    acme.edit(DESTINATIONS, "dialect = \"mysql\"", "");
    host.logs("the changed bundle is served").await?;
    let checked = acme.run("waybill partner check acme");
    assert!(checked.said.contains("dialect = \"mysql\""), "{}", checked.said);

    let table = "CREATE TABLE `order` (`key` int PRIMARY KEY, placed timestamp NULL DEFAULT NOW(), INDEX (placed))";
    let view = "CREATE VIEW some_orders AS SELECT * FROM `order` WHERE `key` > 1";
    server.sql(&format!("{table}; {view}; INSERT INTO `order` VALUES (1, NOW()), (2, NULL)")).await?;
    let add = |more: &str| acme.run(&format!("mkdir -p out; waybill partner add --to out {more}"));
    add("viewed --from-file url --table some_orders").says(2, &["primary key", "--row-key"]);
    add("shop --from-file url --table order").says(0, &["once, by key", ":delivered_until"]).omits(&["`created`"]);
    server.sql("CREATE TABLE notes (id int PRIMARY KEY, created_at timestamp NULL ON UPDATE NOW()); CREATE TABLE bills (id int PRIMARY KEY, created_at timestamp NULL)").await?;
    add("notes --from-file url --table notes").says(0, &[":delivered_until"]).omits(&["`created`"]);
    add("bills --from-file url --table bills").says(0, &["`created` names the column created_at"]);
    acme.ok("cat partners/notes/destinations.toml partners/shop/destinations.toml").omits(&["created ="]);
    host.logs("the bundle is served bundle=\"shop\"").await?;
    acme.run("waybill partner run shop --wait; cat out/shop-*").says(0, &["\n1,", "\n2,"]);
    add(&format!("zoneless --from {} --table order", server.url()))
        .says(0, &["Each run reads all rows", "parameter-zone"])
        .omits(&["primary key", "No bundle"]);
    Ok(())
}
