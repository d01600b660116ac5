//! Matching an answer to its job, and combining several answers about one job.

use waybill_rules::job::quotes::stems;
use waybill_tests::SeededDatabase;
use waybill_tests::sftp_partner::{DECIDED, KEEPS};

use super::{BY_FILE, answer, read_answers};
use crate::rows::{add, ids, payments};

const CSV: &str = "builtin = 'csv'\nname = 'out/*.csv'";

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn successive_answers_are_combined_and_only_refused_rows_are_sent_again() -> anyhow::Result<()> {
    let acme = payments(&[KEEPS], "once", "serial = { first = 17 }").await?;
    add(&acme, 3);
    add(&acme, 4);
    read_answers(&acme, CSV, BY_FILE)?;
    let _host = acme.host().await?;
    acme.delivered("pay").await?;

    // Each answer quotes the file in another way.
    answer(&acme, "1.csv", "file,row,result,reason\npay.csv,1,ok,\npay.csv,2,ok,\npay.csv,3,pending,\n").await?;
    acme.ok("waybill job explain pay").omits(&["accepted it"]);
    answer(&acme, "2.csv", "file,row,result,reason\n0017,3,rejected,closed account\n0017,4,ok,\n").await?;
    acme.run("waybill job explain pay").says(0, &["3 of 4 accepted"]).omits(&["job resend", "job settle"]);
    acme.run("waybill job answers pay").says(0, &["closed account"]);
    acme.run("waybill status").says(4, &["pay"]);
    acme.run(&format!("waybill job settle pay --outcome not-delivered --anyway {DECIDED}"))
        .refuses(4, "PartlyAccepted")
        .says(4, &["job retry"]);

    acme.ok("waybill job retry pay --reason fixed").says(0, &["1 refused row"]);
    acme.delivered("again").await?;
    assert_eq!(ids(&acme, "again"), [3]);
    acme.until("waybill status; echo ended with $?", "ended with 0").await?;

    // A later refusal is applied too. Retrying it does not send the row of the earlier refusal once more.
    answer(&acme, "3.csv", "file,row,result,reason\npay,2,rejected,returned\n").await?;
    acme.run("waybill job explain pay").says(0, &["2 of 4 accepted"]);
    acme.ok("waybill job retry pay --reason fixed");
    acme.delivered("third").await?;
    assert_eq!(ids(&acme, "third"), [2]);

    // If the partner refuses a file and then accepts a row of it, we cannot tell what they have processed.
    answer(&acme, "4.csv", "file,row,result,reason\nagain,3,rejected,still closed\n").await?;
    acme.tells("again", "refused a delivery that is recorded").await?;
    acme.until("psql $DB -Atc 'SELECT detail FROM export_attempt_events'", "out/4.csv").await?;
    answer(&acme, "5.csv", "file,row,result,reason\nagain,3,ok,\n").await?;
    for command in ["waybill job explain again", "waybill job explain again --full"] {
        let told = acme.run(command).says(0, &["answers conflict", "what they processed"]);
        told.omits(&["job settle", "job retry", "job resend", "job create"]);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn ans_02_an_answer_that_matches_no_job_or_several_jobs_waits_for_a_person() -> anyhow::Result<()> {
    let acme = payments(&[KEEPS], "all", "serial = { first = 1 }").await?;
    read_answers(&acme, CSV, "delivery_column = 'file'\nresult_column = 'result'")?;
    let _host = acme.host().await?;
    // The first listing of the folder skips the files that it finds as old ones, so it must end before the test adds any.
    acme.ok("waybill answer fetch acme --wait");
    // This answer exists before the job does, so it cannot be about that job.
    acme.server.put("/out/old.csv", "file,result\n2,rejected\n")?;
    acme.ok("waybill answer fetch acme");
    let old = acme.until("waybill answer list --needs-person", "out/old.csv").await?;
    old.omits(&["both.csv"]);
    acme.delivered("2").await?;
    acme.delivered("b").await?;

    // This is the key of one job, and the serial number of the other.
    let both = answer(&acme, "both.csv", "file,result\n2,rejected\n").await?;
    acme.run("waybill doctor").says(4, &["out/both.csv"]);
    for key in ["2", "b"] {
        acme.ok(&format!("waybill job explain {key}")).omits(&["refused", "ALERT"]);
    }
    acme.ok(&format!("waybill answer tie {both} --job b --reason 'they quote numbers'"));
    acme.tells("b", "refused").await?;
    acme.until("waybill status", "refused").await?;
    acme.ok("waybill job explain 2").omits(&["refused"]);

    // The replacement is not refused by a copy of the old answer.
    acme.server.collect("/b.csv");
    acme.ok(&format!("waybill job settle b --outcome not-delivered {DECIDED}"));
    let replacement = acme.retry("b", "--file-removed");
    acme.becomes(&replacement, "Completed").await?;
    answer(&acme, "new.csv", "file,result\nb.csv,ok\n").await?;
    acme.tells(&replacement, "accepted").await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_answer_is_matched_by_its_row_keys_and_settles_an_unknown_outcome() -> anyhow::Result<()> {
    let acme = payments(&[], "once", "").await?;
    // This partner compresses only its large answers.
    read_answers(&acme, &format!("{CSV}\nunpack = 'gzip'"), "row_columns = 'row'\nresult_column = 'result'")?;
    let _host = acme.host().await?;
    acme.delivered("first").await?;
    add(&acme, 3);
    acme.collects("taken.csv");
    let taken = acme.create("taken");
    acme.becomes(&taken, "OutcomeUnknown").await?;

    answer(&acme, "day.csv", "row;result\r\n1;OK\r\n2;REJECTED\r\n3;OK\r\n99;REJECTED\r\n").await?;
    acme.becomes(&taken, "Completed").await?;
    acme.run("waybill job explain first").says(0, &["1 of 2 accepted"]);
    acme.run("waybill row find 2").says(0, &["refused"]);
    acme.run("waybill answer list --needs-person").says(0, &["out/day.csv"]);
    assert_eq!(acme.publishes("taken"), 1);
    Ok(())
}

/// A host matches answers by the file name stems that the database computes, whereas `waybill plugin test` computes them in Rust.
#[tokio::test]
async fn the_database_and_plugin_test_compute_the_same_stems_of_a_file_name() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let (job, admin) = (db.delivering().await?.job, db.database.admin().await?);
    let names =
        "a a. a.csv a.csv.gz.PGP a.2026.csv a.v1.csv a.7z a.b2345 a.b23456.gz a..csv .csv a.x_y.gz a.über.gz a.bé.gz";
    for name in names.split(' ') {
        let mut undone = admin.begin().await?;
        let add =
            "SELECT index_job_identifiers(jsonb_populate_record(job, jsonb_build_object('expected_file_name', 'in.d/' || $2)))
                   FROM export_jobs AS job WHERE id = $1";
        sqlx::query(add).bind(job).bind(name).execute(&mut *undone).await?;
        let read = sqlx::query_scalar("SELECT quote FROM quotes WHERE kind = 'stem' ORDER BY length(quote)");
        let recorded: Vec<String> = read.fetch_all(&mut *undone).await?;
        undone.rollback().await?;
        let mut own: Vec<_> = stems(name).into_iter().filter(|stem| !stem.is_empty()).collect();
        own.sort_by_key(|stem| stem.len());
        own.dedup();
        assert_eq!(recorded, own, "{name}");
    }
    Ok(())
}
