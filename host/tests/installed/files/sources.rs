//! What is in a file is what the query gives in psql.

use waybill_tests::installation::ROWS;
use waybill_tests::sftp_partner::KEEPS;
use waybill_tests::{Database, Installation, SftpPartner};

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
    installation.ok("sed -i 's,url_env = .*,url = \"mysql://localhost/crm\",' partners/acme/destinations.toml");
    installation.run("waybill partner show acme").says(4, &["destinations.toml line", "only PostgreSQL"]);
    Ok(())
}
