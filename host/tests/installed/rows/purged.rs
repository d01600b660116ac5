//! What is said about a settled delivery stays true once its history and its rows are purged.

use waybill_tests::SftpPartner;
use waybill_tests::sftp_partner::KEEPS;

use super::sets::{split_into_set, stopped_at};
use super::{next_file, sql, with_payments};

async fn with_short_memory() -> anyhow::Result<SftpPartner> {
    let acme = with_payments(SftpPartner::with_clock(&[KEEPS]).await?, "once", "keep_rows = '1d'");
    acme.ok("printf '\n[retention]\nhistory = \"30d\"\n' >>waybill.toml");
    Ok(acme)
}

async fn purge_everything(acme: &SftpPartner) -> anyhow::Result<()> {
    acme.database.pass("70 days").await?;
    let _host = acme.serve(&["acme"]).await?;
    let purged = "SELECT 'purged', count(purged_until) FROM ledgers";
    acme.until(&format!("waybill purge --admin-url $DB; psql $DB -Atc \"{purged}\""), "purged|1").await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_refused_file_whose_rows_were_sent_again_stays_settled() -> anyhow::Result<()> {
    let acme = with_short_memory().await?;
    let host = acme.host().await?;
    acme.delivered("a").await?;
    acme.ok("waybill answer add --job a --result refused --reason call");
    acme.until("waybill status", "Refused: ").await?;
    acme.ok("waybill job retry a --reason corrected");
    assert_eq!(next_file(&acme, "b").await?, [1, 2]);
    acme.until("waybill job list --key a --json", "rows_settled").await?;
    sql(&acme, "DELETE FROM source.payments");
    host.stop();
    purge_everything(&acme).await?;
    assert_eq!(acme.listed("a")["file_state"], "rows_settled");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_unconfirmed_rows_of_a_broken_set_are_never_called_delivered() -> anyhow::Result<()> {
    let acme = split_into_set(with_short_memory().await?);
    let host = acme.host().await?;
    stopped_at(&acme, "/a-manifest.csv").await?;
    acme.ok("waybill job give-up a --rows owed --reason abandoned");
    acme.explain("a").says(0, &["unconfirmed"]);
    host.stop();
    purge_everything(&acme).await?;
    acme.explain("a").says(0, &["cannot tell what became"]).omits(&["each was delivered"]);
    Ok(())
}
