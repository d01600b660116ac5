//! Resends, replacements and approvals send the bytes that were built first, even if the source has changed since.

use waybill_tests::SftpPartner;
use waybill_tests::sftp_partner::{ANSWERS, DECIDED, KEEPS, REUSED};

use super::statements::zone_at_noon;

pub(super) const ONE_ROW: &[u8] = b"n\r\n1\r\n";

/// A partner whose rows come from the table `source.rows`, which has one row.
pub(super) async fn with_table(contract: &[&str], rules: &str) -> anyhow::Result<SftpPartner> {
    let acme = SftpPartner::new(contract).await?;
    acme.ok("psql $DB -c 'CREATE SCHEMA source; CREATE TABLE source.rows AS SELECT 1 AS n'");
    acme.set_query("SELECT n FROM source.rows ORDER BY random()");
    acme.rule("acme", rules);
    Ok(acme)
}

pub(super) fn add_row(acme: &SftpPartner) {
    acme.ok("psql $DB -c 'INSERT INTO source.rows SELECT max(n) + 1 FROM source.rows'");
}

/// How many jobs a search finds.
pub(super) fn found(acme: &SftpPartner, search: &str) -> usize {
    acme.ok(&format!("waybill job list --search '{search}' --json")).json().as_array().unwrap().len()
}

pub(super) fn resend(acme: &SftpPartner, arguments: &str) -> String {
    acme.ok(&format!("waybill job resend {arguments} --reason 'they lost it' --json")).json()["job"]
        .as_str()
        .unwrap()
        .to_owned()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_resend_has_the_same_bytes_and_number_and_overwrites_nothing() -> anyhow::Result<()> {
    let acme = with_table(&[KEEPS], "keep_files = '1h'\nserial = { first = 7 }").await?;
    let _host = acme.host().await?;
    let first = acme.delivered("a").await?;
    add_row(&acme);

    let too_early = resend(&acme, "a");
    acme.becomes(&too_early, "Failed/FinalNameOccupied").await?;
    acme.explain(&too_early).says(0, &["once they have removed it", &format!("waybill job resend {too_early}")]);
    acme.server.collect("/a.csv");
    acme.ok("waybill partner disable acme --reason later");
    let again = resend(&acme, &too_early);
    acme.run("waybill job resend a --reason twice").says(4, &["ResendOpen", &again]);
    acme.run(&format!("waybill job edit {again} --version 1 --scope x=1"))
        .refuses(4, "NotChanged")
        .says(4, &["already built"]);
    acme.ok("waybill partner resume acme --reason now");
    acme.becomes(&again, "Completed").await?;
    let said = acme.explain(&too_early).says(0, &["a/resend-2, which was delivered"]).said;
    assert!(!said.contains("job resend") && !said.contains("job retry"), "{said}");
    let said = acme.run(&format!("waybill status --time-zone {}", zone_at_noon(&acme))).said;
    assert!(said.contains("resend of a.csv") && !said.contains("Failed"), "{said}");
    acme.run("waybill job resend a --name ../up.csv --reason lost").says(2, &["`..`"]);
    acme.ok("waybill job resend a --name copy.csv --reason lost --wait");

    assert_eq!(["/a.csv", "/copy.csv"].map(|name| acme.server.read(name).unwrap()), [ONE_ROW; 2]);
    assert_eq!([acme.publishes("a"), acme.publishes("copy")], [2, 1]);
    let (first_shown, again_shown) = (acme.details("a"), acme.details(&again));
    assert_eq!((&first_shown["status"], &first_shown["resent_by"][1]), (&"Completed".into(), &again.as_str().into()));
    assert_eq!((&again_shown["resends"], &again_shown["serial"]), (&first.into(), &7.into()));
    acme.run(&format!("waybill job explain {again}")).says(0, &["resend of", "“a”", "they lost it"]);
    assert_eq!(acme.details(&acme.delivered("b").await?)["serial"], 8);

    let failed = acme.unsent("c").await?;
    acme.run(&format!("waybill job resend {failed} --reason lost")).says(4, &["NotDelivered"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_resend_never_puts_an_older_file_over_a_newer_one() -> anyhow::Result<()> {
    let acme = with_table(&[KEEPS, REUSED], "keep_files = '1h'").await?;
    let _host = acme.host().await?;
    acme.delivered("old").await?;
    add_row(&acme);
    acme.delivered("new").await?;
    acme.becomes(&resend(&acme, "old"), "Failed/FinalNameOccupied").await?;
    assert_eq!(acme.publishes("feed"), 2);
    acme.server.collect("/feed.csv");
    acme.becomes(&resend(&acme, "old"), "Completed").await?;
    assert_eq!(acme.server.read("/feed.csv").unwrap(), ONE_ROW);
    acme.delivered("next").await?;

    // Resending the old file does not make it count as newer than a later delivery.
    acme.server.collect("/feed.csv");
    let failed = acme.unsent("failed").await?;
    acme.becomes(&resend(&acme, "old"), "Completed").await?;
    let said = acme.explain(&failed).said;
    assert!(!said.contains("newer"), "{said}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_resend_is_acknowledged_under_the_original_key_and_is_not_sent_unencrypted_once_encryption_is_on()
-> anyhow::Result<()> {
    let acme = with_table(&[KEEPS, ANSWERS], "keep_files = '1h'").await?;
    let _host = acme.host().await?;
    acme.delivered("a").await?;
    let again = resend(&acme, "a --name copy.csv");
    acme.becomes(&again, "Completed").await?;
    acme.server.put("/copy.csv.ack", "NO a")?;
    acme.tells(&again, "acme refused the resend of copy.csv").await?;

    let encrypted = "zip_password_file = 'password'\nsettings = { compress = 'zip' }\ntenant = ";
    acme.ok("umask 077; echo secret >partners/acme/password");
    acme.edit("partners/acme/destinations.toml", "tenant = ", encrypted);
    acme.until("waybill audit", "zip_password_file").await?;
    acme.delivered("b").await?;
    assert!(acme.server.read("/b.csv").unwrap().starts_with(b"PK"));
    let in_clear = resend(&acme, "a --name clear.csv");
    acme.becomes(&in_clear, "Failed/BuildFailed").await?;
    acme.explain(&in_clear).says(0, &["not encrypted"]);
    assert_eq!(acme.publishes("clear"), 0);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_replacement_sends_the_kept_file_unless_it_is_rebuilt_and_then_reports_the_difference() -> anyhow::Result<()>
{
    let acme = with_table(&[KEEPS], "keep_files = '1h'").await?;
    let _host = acme.host().await?;
    let (kept, anew) = (acme.unsent("kept").await?, acme.delivered("anew").await?);
    acme.ok("sed -i '1i revision = 12' partners/acme/partner.toml");
    acme.until("psql $DB -Atc 'SELECT revision FROM destinations'", "12").await?;
    add_row(&acme);
    acme.explain(&kept).says(0, &["sent unchanged"]);
    let same = acme.retry(&kept, "");
    acme.becomes(&same, "Completed").await?;
    assert_eq!(acme.server.read("/kept.csv").unwrap(), ONE_ROW);
    assert_eq!(acme.details(&same)["differs_from_earlier"], false);

    acme.server.collect("/anew.csv");
    acme.ok(&format!("waybill job settle {anew} --outcome not-delivered --anyway {DECIDED}"));
    acme.run(&format!("waybill job retry {anew} --reason lost --cannot-upload over --file-removed --build-anew"))
        .says(0, &["from current data"]);
    acme.until("waybill job explain anew", "2 rows instead of 1").await?;
    acme.until("waybill job explain anew --json", "\"state\": \"Completed\"").await?;
    assert_eq!(acme.details("anew")["differs_from_earlier"], true);

    let inspected = acme.ok("waybill plugin inspect partners/acme --json").json();
    let builder = format!("builder:{}", inspected["bundle"]["components"][0]["sha256"].as_str().unwrap());
    let history = acme.ok(&format!("waybill job explain {same} --full")).says(0, &[&format!("{builder:.20}")]).said;
    let first = history.split_whitespace().find(|word| word.starts_with("revision:")).unwrap();
    let failed = format!("{first} state:failed");
    let searches = [first, "revision:12", "revision:1", builder.as_str(), "builder:000000", failed.as_str()];
    assert_eq!(searches.map(|search| found(&acme, search)), [3, 1, 0, 4, 0, 2]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_same_content_under_a_new_key_waits_and_names_the_earlier_delivery() -> anyhow::Result<()> {
    let acme = with_table(&[KEEPS], "same_content = 'wait'").await?;
    acme.allow_uploads("acme");
    acme.ok("psql $DB -c 'INSERT INTO source.rows SELECT generate_series(2, 20)'; echo invoice >invoice.edi");
    let _host = acme.host().await?;
    let first = acme.delivered("rows").await?;
    acme.delivered("file --file invoice.edi").await?;
    assert_eq!(acme.count("kept_files"), 0);

    let [rows, file] = ["rows-again", "file-again --file invoice.edi"].map(|key| acme.create(key));
    acme.tells(&rows, &format!("same content as the delivery rows (job {first})")).await?;
    acme.tells(&file, "same content as the delivery file ").await?;
    acme.run("waybill job explain file-again").says(0, &["Give it up.", "waybill job give-up"]);
    acme.ok(&format!("waybill job cancel {file}"));
    add_row(&acme);
    acme.delivered("other").await?;
    assert_eq!(acme.publishes("rows-again"), 0);
    acme.ok(&format!("waybill job approve {rows} --reason 'they asked for both'"));
    acme.becomes(&rows, "Completed").await?;
    assert_eq!(String::from_utf8(acme.server.read("/rows-again.csv").unwrap())?.lines().count(), 21);
    assert_eq!(acme.publishes("file-again"), 0);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_edit_discards_the_waiting_file_and_a_small_export_is_sent_exactly_as_approved() -> anyhow::Result<()> {
    let acme = with_table(&[KEEPS, "min_rows = 5"], "keep_files = '1h'").await?;
    let _host = acme.host().await?;
    let job = acme.create("small");
    acme.tells(&job, "export has 1 row").await?;
    acme.becomes(&job, "Queued").await?;
    add_row(&acme);
    acme.ok(&format!("waybill job edit {job} --version 1 --scope region=emea"));
    acme.tells(&job, "export has 2 rows").await?;
    add_row(&acme);
    acme.ok(&format!("waybill job approve {job} --reason holiday"));
    acme.becomes(&job, "Completed").await?;
    assert_eq!(String::from_utf8(acme.server.read("/small.csv").unwrap())?.lines().count(), 3);
    Ok(())
}
