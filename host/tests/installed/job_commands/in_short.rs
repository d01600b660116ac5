//! The short form of `waybill job explain`, and `waybill job receipt`.

use waybill_store::{self as store, Release};
use waybill_tests::sftp_partner::{ANSWERS, DECIDED, KEEPS};
use waybill_tests::sftp_server::{Action, Fault, When};
use waybill_tests::{CommandOutput, SeededDatabase, SftpPartner};

#[track_caller]
fn in_short(acme: &SftpPartner, job: &str, most_words: usize, says: &[&str]) -> CommandOutput {
    let told = acme.run(&format!("waybill job explain {job}")).says(0, says);
    told.is_plain(most_words);
    told
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_delivery_has_a_receipt_that_claims_only_what_is_recorded() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    acme.edit("partners/acme/destinations.toml", "[[destination]]", "[[destination]]\ntime_zone = 'Asia/Tokyo'");
    acme.no_later_checks();
    let _host = acme.host().await?;

    let plain = acme.delivered("PO-1").await?;
    let told = in_short(&acme, &plain, 80, &["to acme", "key PO-1"]);
    let receipt = acme.ok(&format!("waybill job receipt {plain} --json")).json();
    let when = acme.ok(&format!("TZ=JST-9 /bin/date -d {} '+%A %-d %B, %R'", receipt["delivered_at"])).stdout;
    let sentence = format!("Delivered {} JST, to /PO-1.csv: 2 rows, checksum verified.", when.trim());
    assert_eq!((told.stdout.lines().next(), receipt["sentence"].as_str()), (Some(&*sentence), Some(&*sentence)));
    let clock = when.trim().rsplit(' ').next().unwrap();
    let status = acme.run("waybill status").stdout;
    assert!(status.contains(&format!("({clock} JST)")), "{status}");
    let bytes = acme.server.read("/PO-1.csv").unwrap().len();
    acme.explain(&plain).says(0, &[&format!("to your top folder on {} JST (2 rows, {bytes} bytes).", when.trim())]);

    // A failed job has no receipt until a replacement has delivered its key.
    let failed = acme.unsent("PO-2").await?;
    in_short(&acme, &failed, 80, &["PO-2.csv was not delivered", "upload failed: ", "waybill job retry"]);
    acme.run(&format!("waybill job receipt {failed}")).says(4, &["NoReceipt"]);
    let replacement = acme.retry(&failed, "--only-if-unsent");
    acme.becomes(&replacement, "Completed").await?;
    in_short(&acme, &failed, 80, &["to /PO-2.csv: 2 rows", "retry delivered"]).omits(&["Next:"]);
    acme.explain(&failed).omits(&["had our file"]);
    acme.run(&format!("waybill job receipt {failed}")).says(0, &[&replacement, "SHA-256"]);

    acme.collects(".csv");
    let unknown = acme.create("PO-3");
    acme.becomes(&unknown, "OutcomeUnknown").await?;
    let settle = "waybill job settle PO-3 --outcome delivered --reason WHY";
    in_short(&acme, &unknown, 150, &["PO-3.csv may have reached acme.", "another way", settle]);
    acme.run(&format!("waybill job resend {unknown} --anyway --reason r --only-if-unsent")).says(4, &["NeedsDecision"]);
    acme.ok(&format!("waybill job settle {unknown} --outcome delivered {DECIDED}"));
    in_short(&acme, &unknown, 80, &["to /PO-3.csv: 2 rows, confirmed by rosa."]).omits(&["verified"]);

    // The receipt names the folder to which the file was delivered, even after the setting has changed.
    acme.edit("partners/acme/destinations.toml", "directory = \".\"", "directory = \"moved\"");
    acme.until("waybill audit", "directory").await?;
    acme.run(&format!("waybill job receipt {plain}")).says(0, &[&sentence]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_short_form_and_the_receipt_never_leave_out_a_refusal() -> anyhow::Result<()> {
    let answers = ANSWERS.replace(r"^NO (?P<key>\S+)", r"^NO (?P<key>\S+) (?P<reason>.*)");
    let acme = SftpPartner::new(&[KEEPS, &answers]).await?;
    let _host = acme.host().await?;
    let job = acme.delivered("PO-1").await?;
    in_short(&acme, &job, 80, &["checksum verified", "has until"]);
    acme.server.put("/PO-1.csv.ack", "NO PO-1 wrong totals")?;
    acme.tells(&job, "refused it").await?;
    let told = in_short(&acme, &job, 100, &["had reached acme", "waybill job create --destination acme"]);
    assert_eq!(told.stdout.lines().next(), Some("acme refused PO-1.csv: wrong totals."));
    acme.until("psql $DB -Atc 'SELECT why FROM problems'", "refused").await?.omits(&["wrong totals"]);
    acme.run("waybill status").says(4, &["PO-1. The partner refused this file: wrong totals."]);
    acme.run(&format!("waybill job receipt {job}"))
        .says(0, &["verified. The partner refused this file: wrong totals."]);

    acme.server.once(When::Before, Action::Write, Fault::refuse(4, "the disk is full"));
    let full = acme.create("PO-2");
    acme.becomes(&full, "Failed/NotDelivered").await?;
    in_short(&acme, &full, 100, &["the disk is full"]);
    Ok(())
}

#[tokio::test]
async fn a_job_whose_attempts_are_exhausted_says_why_and_can_be_retried_without_a_confirmation() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let of = db.running().await?;
    let release = Release { why: "the spool is full".to_owned(), max_attempts: 1, ..SeededDatabase::release(of) };
    assert!(store::release(&db.worker, release, true).await?.is_written());
    db.explain(of.job)?.says(0, &["AttemptsExhausted", "failed: the spool is full."]);
    let story = db.waybill(&["explain", &of.job.to_string(), "--json"])?.only_json()?;
    assert!(story["notes"][0] == "The spool is full." && story["recommended"]["is_first_sending"] == true, "{story}");
    db.retried(of.job, &["--only-if-unsent"])?;
    Ok(())
}
