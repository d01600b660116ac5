//! The limits for empty and small exports apply to each member of a set separately.

use waybill_tests::SftpPartner;
use waybill_tests::sftp_partner::KEEPS;

use crate::rows::sql;

const MANIFEST: &str = "partners/acme/partner.toml";
const DESTINATIONS: &str = "partners/acme/destinations.toml";

/// A set of `few.csv` with 2 rows and `many.csv` with 100, whose names are the same each time.
async fn with_set(contract: &str) -> anyhow::Result<SftpPartner> {
    let acme = SftpPartner::new(&[KEEPS, contract]).await?;
    sql(&acme, "CREATE TABLE few AS SELECT generate_series(1, 2) AS id");
    acme.set_query("SELECT id FROM few");
    let members = "\n[[member]]\nname = 'few.csv'\nquery = 'rows'\n[[member]]\nname = 'many.csv'\nquery = 'many'\n";
    let query =
        "\n[destination.queries.many]\nsql = 'SELECT generate_series(1, 100) AS id'\nurl_env = 'DB'\nall_rows = true\n";
    std::fs::write(acme.path(MANIFEST), acme.read(MANIFEST)? + members)?;
    std::fs::write(acme.path(DESTINATIONS), acme.read(DESTINATIONS)? + query)?;
    Ok(acme)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_emptied_member_waits_although_the_set_has_hardly_shrunk() -> anyhow::Result<()> {
    let acme = with_set("names_reused = true\noverwrites_last = 'agreed'\nempty = 'wait'\nmin_percent = 80").await?;
    let _host = acme.host().await?;
    acme.delivered("monday").await?;
    sql(&acme, "DELETE FROM few");
    acme.tells(&acme.create("tuesday"), "few.csv is empty").await?.says(0, &["had 2 rows"]);
    assert_eq!(acme.server.read("/few.csv"), Some("id\r\n1\r\n2\r\n".into()));
    acme.until("waybill job approve tuesday --reason meant", "Approved").await?;
    acme.becomes("tuesday", "Completed").await?;
    assert_eq!(acme.server.read("/few.csv"), Some("id\r\n".into()));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_name_taken_by_our_own_earlier_set_is_not_reported_as_a_foreign_file() -> anyhow::Result<()> {
    let acme = with_set("").await?;
    acme.edit(DESTINATIONS, "scope = []", "scope = ['week']");
    for member in ["few", "many"] {
        acme.edit(MANIFEST, &format!("'{member}.csv'"), &format!("'{member}-{{scope.week}}.csv'"));
    }
    let _host = acme.host().await?;
    acme.ok("waybill job create --destination acme --key monday --scope week=1 --wait");
    acme.create("tuesday --scope week=1");
    acme.until("waybill job explain tuesday", "monday").await?.omits(&["came from", "remove the file"]);
    acme.ok("waybill job explain tuesday/1").omits(&["came from", "remove the file"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_halved_member_of_an_archive_waits_although_the_set_has_hardly_shrunk() -> anyhow::Result<()> {
    let acme = with_set("min_percent = 80").await?;
    acme.edit(MANIFEST, "name = \"{key}.csv\"", "name = '{key}.zip'\ncompress = 'zip'");
    let host = acme.host().await?;
    acme.delivered("monday").await?;
    sql(&acme, "DELETE FROM few WHERE id = 2");
    acme.tells(&acme.create("tuesday"), "few.csv has 1 row").await?.says(0, &["80 % of the 2"]);
    acme.ok("waybill job give-up tuesday --reason small");
    host.stop();
    acme.edit(MANIFEST, "few.csv", "some.csv");
    let _host = acme.serve(&["acme"]).await?;
    acme.tells(&acme.create("wednesday"), "as few.csv").await?;
    assert_eq!(acme.server.names_in("/"), ["monday.zip"]);
    Ok(())
}
