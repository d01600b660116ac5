//! What is in a file is what the query gives in psql.

use waybill_tests::Database;

use super::acme::{Acme, KEEPS};
use super::site::{ROWS, Site};

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_query_has_the_databases_zone_and_date_order_unless_the_destination_names_a_zone() -> anyhow::Result<()> {
    const SQL: &str =
        "SELECT '03.04.2026'::date AS a, (timestamptz '2026-07-01 00:00+02')::date AS b, 19.99::real AS c";
    let acme = Acme::new(&[KEEPS]).await?;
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
    assert!(acme.run("waybill destination sample acme").says(4, &["`time_zone`"]).said.contains("America/Nowhere"));
    acme.edit("partners/acme/destinations.toml", "America/Nowhere", "UTC+1");
    acme.run("waybill partner show acme").says(4, &["destinations.toml line", "such as Europe/Berlin"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn with_recipients_nothing_leaves_in_clear_text() -> anyhow::Result<()> {
    let acme = Acme::new(&[KEEPS]).await?;
    acme.edit("partners/acme/partner.toml", "[options]", "[options]\nrecipients = 'their key'");
    acme.run("waybill plugin test partners/acme").says(4, &["`recipients` is set"]);
    let _host = acme.host().await?;
    let job = acme.create("a");
    acme.becomes(&job, "Failed/BuildFailed").await?;
    acme.explain(&job).says(0, &["`recipients` is set", "openpgp"]);
    assert_eq!(acme.server.names_in("/"), [""; 0]);
    Ok(())
}

#[tokio::test]
async fn another_kind_of_database_is_refused_when_the_bundle_is_read() -> anyhow::Result<()> {
    let database = Database::fresh().await?;
    let site = Site::on(&database)?;
    site.ok(&format!("mkdir out; waybill partner add acme --to out {ROWS}"));
    site.ok("sed -i 's,url_env = .*,url = \"mysql://localhost/crm\",' partners/acme/destinations.toml");
    site.run("waybill partner show acme").says(4, &["destinations.toml line", "only PostgreSQL"]);
    Ok(())
}
