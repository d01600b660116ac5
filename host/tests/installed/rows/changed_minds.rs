//! The partner accepts rows after a person has decided to send them again, or calls them duplicates.

use serde_json::{Value, json};
use waybill_tests::sftp_partner::KEEPS;
use waybill_tests::{ApiHost, SftpPartner};

use super::{DESTINATIONS, add, ids, next_file, payments, state};
use crate::answers::{answer, read_answers};
use crate::kept_files::statements::{totals, zone_at_noon};

const GREEN: &str = "Nothing needs attention";
const PAIN_002: &str = "builtin = 'pain002'\nname = 'out/*.xml'";

/// The payments 1 and 2, of 10 EUR each, to a bank that answers with status reports.
async fn bank(rules: &str) -> anyhow::Result<SftpPartner> {
    let acme = payments(&[KEEPS], "once", rules).await?;
    acme.edit(DESTINATIONS, "row_key =", "amount = 'amount'\ncurrency = 'EUR'\nrow_key =");
    read_answers(&acme, PAIN_002, "")?;
    Ok(acme)
}

/// The bank reports on a file, and on single rows as in `2 RJCT AC04`. The file's status can have a reason code too.
async fn report(acme: &SftpPartner, file: &str, status: &str, rows: &[&str]) -> anyhow::Result<String> {
    let with_reason = |element: &str, text: &str| {
        let (status, code) = text.split_once(' ').unwrap_or((text, "NARR"));
        format!("<{element}>{status}</{element}><StsRsnInf><Rsn><Cd>{code}</Cd></Rsn></StsRsnInf>")
    };
    let row = |text: &&str| {
        let (id, status) = text.split_once(' ').unwrap();
        format!("<TxInfAndSts><OrgnlEndToEndId>{id}</OrgnlEndToEndId>{}</TxInfAndSts>", with_reason("TxSts", status))
    };
    let document = format!(
        "<Document xmlns='urn:iso:std:iso:20022:tech:xsd:pain.002.001.10'><CstmrPmtStsRpt><OrgnlGrpInfAndSts>\
         <OrgnlMsgId>{file}</OrgnlMsgId>{}</OrgnlGrpInfAndSts><OrgnlPmtInfAndSts><OrgnlPmtInfId>1</OrgnlPmtInfId>{}\
         </OrgnlPmtInfAndSts></CstmrPmtStsRpt></Document>",
        with_reason("GrpSts", status),
        rows.iter().map(row).collect::<Vec<_>>().concat()
    );
    answer(acme, &format!("{}.xml", uuid::Uuid::new_v4()), document).await
}

fn advice(acme: &SftpPartner, key: &str) -> Value {
    acme.ok(&format!("waybill job explain {key} --json")).json()["recommended"].clone()
}

fn follow_advice(acme: &SftpPartner, key: &str) {
    acme.ok(&advice(acme, key)["command"].as_str().unwrap().replace("WHY", "asked").replace("YOU", "rosa"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn only_a_later_acceptance_withdraws_the_resend_of_a_lost_file() -> anyhow::Result<()> {
    let acme = bank("").await?;
    let _host = acme.host().await?;
    acme.delivered("a").await?;
    acme.ok("waybill job resend a --build-anew --reason lost");
    report(&acme, "a", "ACTC", &[]).await?;
    assert_eq!(state(&acme, "a"), "rows_to_follow");
    report(&acme, "a", "ACCP", &[]).await?;
    assert_eq!(state(&acme, "a"), "delivered");
    add(&acme, 3);
    assert_eq!(next_file(&acme, "b").await?, [3]);
    acme.ok("waybill status").says(0, &[GREEN]);

    // This decision is made in spite of the acceptance, which a further answer does not make new.
    acme.ok("waybill job resend a --build-anew --reason 'their import failed'");
    report(&acme, "a", "RCVD", &[]).await?;
    assert_eq!(next_file(&acme, "c").await?, [1, 2]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_refusal_shows_that_a_file_was_not_lost_so_its_rows_wait_for_a_new_decision() -> anyhow::Result<()> {
    let acme = bank("").await?;
    let _host = acme.host().await?;
    acme.delivered("a").await?;
    acme.ok("waybill job resend a --build-anew --reason lost");
    report(&acme, "a", "RJCT AM05", &[]).await?;
    add(&acme, 3);
    add(&acme, 4);
    assert_eq!(next_file(&acme, "b").await?, [3, 4]);
    acme.until("waybill status", "Refused: acme, a").await?;
    assert!(advice(&acme, "a")["advice"].as_str().unwrap().contains("ask whether they have processed it"));

    acme.ok("waybill job resend b --build-anew --reason lost");
    report(&acme, "b", "PART", &["4 RJCT AC04"]).await?;
    add(&acme, 5);
    assert_eq!(next_file(&acme, "c").await?, [5]);
    assert_eq!(state(&acme, "b"), "rows_refused");

    // These decisions rest on the refusals, so it changes nothing that the partner repeats those.
    acme.ok("waybill job retry a --reason 'not processed'; waybill job retry b --reason corrected");
    report(&acme, "a", "RJCT AM05", &["1 RJCT AM05"]).await?;
    report(&acme, "b", "PART", &["4 RJCT AC04"]).await?;
    assert_eq!(next_file(&acme, "d").await?, [1, 2, 4]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_unmatched_acceptance_that_may_be_about_a_lost_file_keeps_its_rows_back() -> anyhow::Result<()> {
    let acme = bank("").await?;
    let _host = acme.host().await?;
    acme.delivered("a").await?;
    add(&acme, 3);
    // This key is also the name of the first file, so an answer that quotes it fits both.
    acme.delivered("a.csv").await?;
    acme.ok("waybill job resend a --build-anew --reason lost");
    let answer = report(&acme, "a.csv", "ACCP", &[]).await?;
    add(&acme, 4);
    assert_eq!(next_file(&acme, "b").await?, [4]);
    acme.until("waybill status", "Disputed: acme, a").await?.says(4, &["not matched"]);

    acme.ok("waybill job resend a --build-anew --reason 'they still lack it'");
    acme.ok("waybill job give-up a --rows owed --reason asked");
    acme.ok(&format!("waybill answer tie {answer} --job a.csv --reason asked"));
    assert_eq!(next_file(&acme, "c").await?, [1, 2]);
    acme.until("waybill status", GREEN).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_lost_file_counts_once_and_awaits_no_answer_until_it_turns_up() -> anyhow::Result<()> {
    let acme = bank("").await?;
    let (_host, zone) = (acme.host().await?, format!("--time-zone {}", zone_at_noon(&acme)));
    acme.delivered("a").await?;
    let is_awaited = || !acme.ok("waybill job explain a --json").json()["standing"]["awaited_until"].is_null();
    assert!(is_awaited());
    acme.ok("waybill job resend a --build-anew --reason lost");
    add(&acme, 3);
    assert_eq!(next_file(&acme, "b").await?, [1, 2, 3]);
    assert!(!is_awaited());
    assert_eq!(totals(&acme, &zone), json!([["delivered", 1, 3, ["30"]], ["resent", 1, 2, ["20"]]]));

    report(&acme, "a", "ACCP", &[]).await?;
    acme.until("waybill status", "may have arrived twice").await?.says(4, &["Disputed: acme, a"]);
    acme.explain("b").says(0, &["2 rows arrived twice"]);
    assert_eq!(totals(&acme, &zone), json!([["delivered", 2, 5, ["50"]]]));
    follow_advice(&acme, "a");
    acme.ok("waybill status").says(0, &[GREEN]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_acceptance_withdraws_the_retry_of_a_refused_file_but_not_of_a_row_refused_by_name() -> anyhow::Result<()> {
    let acme = bank("").await?;
    let _host = acme.host().await?;
    acme.delivered("a").await?;
    report(&acme, "a", "RJCT FF01", &[]).await?;
    acme.until("waybill partner show acme", "refused 2 rows").await?;
    acme.until("waybill status", "Refused: ").await?;
    acme.ok("waybill job retry a --reason corrected");
    report(&acme, "a", "ACSC", &[]).await?;
    acme.run("waybill status").says(4, &["acme, a", "answers conflict"]).omits(&["refused this file"]);
    acme.ok("waybill job give-up a --reason 'they have processed it'; waybill status").says(0, &[GREEN]);
    add(&acme, 3);
    add(&acme, 4);
    assert_eq!(next_file(&acme, "b").await?, [3, 4]);

    report(&acme, "b", "PART", &["4 RJCT AC04"]).await?;
    acme.ok("waybill job retry b --reason corrected");
    report(&acme, "b", "ACSC", &[]).await?;
    assert_eq!(next_file(&acme, "c").await?, [4]);
    assert_eq!(state(&acme, "b"), "delivered");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_row_that_is_refused_during_a_dispute_is_retried_before_the_dispute_is_given_up() -> anyhow::Result<()> {
    let acme = bank("").await?;
    let _host = acme.host().await?;
    acme.delivered("a").await?;
    acme.ok("waybill row resend acme 2 --reason 'they lack it'");
    report(&acme, "a", "ACCP", &[]).await?;
    acme.until("waybill status", "Disputed: acme, a").await?;
    report(&acme, "a", "PART", &["2 RJCT AC04"]).await?;
    follow_advice(&acme, "a");
    follow_advice(&acme, "a");
    assert_eq!(next_file(&acme, "b").await?, [2]);
    acme.until("waybill status", GREEN).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_acceptance_after_the_resend_of_a_single_row_needs_a_person() -> anyhow::Result<()> {
    let acme = bank("").await?;
    let _host = acme.host().await?;
    acme.delivered("a").await?;
    acme.ok("waybill row resend acme 2 --reason 'they lack it'");
    report(&acme, "a", "ACCP", &[]).await?;
    add(&acme, 3);
    assert_eq!(next_file(&acme, "b").await?, [3]);
    acme.run("waybill status").says(4, &["Disputed: acme, a"]);
    assert!(advice(&acme, "a")["advice"].as_str().unwrap().contains("unless a person repeats that decision"));

    acme.ok("waybill row resend acme 2 --reason 'they still lack it'; waybill job give-up a --reason asked");
    assert_eq!(next_file(&acme, "c").await?, [2]);
    acme.until("waybill status", GREEN).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_file_that_waits_for_approval_is_not_sent_once_its_rows_turn_out_to_be_accepted() -> anyhow::Result<()> {
    let acme = ApiHost::of(bank("approval = true").await?, "").await?;
    let bob = acme.client("bob --role approver");
    let approve = async |key: &str| {
        acme.tells(key, "job approve").await?;
        let checksum = bob.get(&format!("/v1/jobs/{key}/files")).at("/checksum_to_approve");
        anyhow::Ok(bob.post(&format!("/v1/jobs/{key}/approvals"), &json!({ "reason": "right", "checksum": checksum })))
    };
    // The first file is refused by its approver, so its key has two jobs when it is approved.
    acme.create("a");
    acme.tells("a", "job approve").await?;
    bob.post("/v1/jobs/a/actions/give-up", &json!({ "reason": "wrong" })).is(200, &[]);
    acme.ok("waybill job retry a --reason corrected");
    approve("a").await?.is(200, &["Approved"]);
    acme.becomes("a", "Completed").await?;

    acme.ok("waybill job resend a --build-anew --reason lost");
    acme.create("b");
    acme.tells("b", "job approve").await?;
    let checksum = bob.get("/v1/jobs/b/files").at("/checksum_to_approve");
    report(&acme, "a", "ACCP", &[]).await?;
    acme.run("waybill status").says(4, &["Disputed: acme, a"]);
    acme.ok("waybill job explain b").says(0, &["cannot be sent"]).omits(&["job approve"]);
    bob.post("/v1/jobs/b/approvals", &json!({ "reason": "right", "checksum": checksum }));
    acme.becomes("b", "Rejected").await?;
    assert_eq!(acme.publishes("b"), 0);
    acme.explain("b").omits(&["2 rows are owed"]);
    acme.run("waybill partner balance acme").says(0, &["2 delivered", "0 owed"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_lost_set_is_found_as_a_whole() -> anyhow::Result<()> {
    let acme = super::sets::with_manifest("once", "").await?;
    read_answers(&acme, PAIN_002, "")?;
    let _host = acme.host().await?;
    acme.delivered("a").await?;
    acme.ok("waybill job resend a --build-anew --reason lost");
    report(&acme, "a-1.csv", "ACCP", &[]).await?;
    add(&acme, 5);
    acme.delivered("b").await?;
    assert_eq!((ids(&acme, "b-1"), state(&acme, "a")), (vec![5], "delivered".to_owned()));

    // The key of a set names its manifest, which has no rows.
    acme.ok("waybill job resend b --build-anew --reason lost");
    acme.ok("waybill answer add --job b --result accepted --reason phoned");
    add(&acme, 6);
    acme.delivered("c").await?;
    assert_eq!(ids(&acme, "c-1"), [6]);

    report(&acme, "c-1.csv", "RJCT FF01", &[]).await?;
    acme.until("waybill status", "Refused: ").await?;
    acme.ok("waybill job retry c --reason corrected");
    report(&acme, "c-1.csv", "ACSC", &[]).await?;
    acme.explain("c").says(0, &["give this job up"]);
    acme.ok("waybill job give-up c --reason 'they have processed it'");
    acme.until("waybill status", GREEN).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_acceptance_stops_a_waiting_copy_and_two_accepted_copies_need_a_person() -> anyhow::Result<()> {
    let acme = bank("keep_files = '1h'").await?;
    let _host = acme.host().await?;
    let accept = |job: &str| acme.ok(&format!("waybill answer add --job {job} --result accepted --reason phoned"));
    acme.delivered("a").await?;
    acme.ok("waybill partner disable acme --reason maintenance; waybill job resend a --name copy.csv --reason lost");
    accept("a");
    acme.ok("waybill partner resume acme --reason done");
    acme.becomes("a/resend-1", "Rejected").await?;
    acme.run("waybill status").says(4, &["a/resend-1", "accepted the first copy"]);
    follow_advice(&acme, "a/resend-1");

    // A person who resends it now knows of the acceptance.
    acme.ok("waybill job resend a --name archive.csv --reason 'for their archive' --wait");
    accept("a/resend-2");
    acme.until("waybill status", GREEN).await?;

    add(&acme, 3);
    acme.delivered("b").await?;
    acme.ok("waybill job resend b --name second.csv --reason lost --wait");
    accept("b");
    acme.until("waybill status", GREEN).await?;
    accept("b/resend-1");
    acme.until("waybill status", "arrived twice").await?.says(4, &["Disputed: acme, b"]);
    acme.run("waybill partner balance acme").says(0, &["3 delivered"]);
    follow_advice(&acme, "b");
    assert_eq!(acme.publishes("copy"), 0);
    acme.until("waybill status", GREEN).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn copies_are_stopped_and_reported_without_a_ledger_too() -> anyhow::Result<()> {
    let acme = bank("keep_files = '1h'").await?;
    acme.ok(&format!("sed -i '/^row_key\\|^send\\|^amount\\|^currency/d' {DESTINATIONS}"));
    let _host = acme.host().await?;
    let accept = |job: &str| acme.ok(&format!("waybill answer add --job {job} --result accepted --reason phoned"));
    acme.delivered("a").await?;
    acme.ok("waybill job resend a --name second.csv --reason lost --wait");
    acme.ok("waybill partner disable acme --reason maintenance; waybill job resend a --name third.csv --reason lost");
    accept("a/resend-1");
    accept("a");
    acme.ok("waybill partner resume acme --reason done");
    acme.becomes("a/resend-2", "Rejected").await?;
    for job in ["a", "a/resend-2"] {
        follow_advice(&acme, job);
    }
    acme.until("waybill status", GREEN).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_row_tells_that_its_file_was_given_up_before_the_partner_accepted_it() -> anyhow::Result<()> {
    let acme = bank("").await?;
    let _host = acme.host().await?;
    acme.delivered("a").await?;
    report(&acme, "a", "RJCT FF01", &[]).await?;
    acme.until("waybill status", "Refused: ").await?;
    acme.ok("waybill job give-up a --rows written-off --reason 'paid by hand'");
    report(&acme, "a", "ACSC", &[]).await?;
    acme.ok("waybill row find 1").says(0, &["paid by hand", "they may have it twice"]).omits(&["row resend"]);
    acme.run("waybill status").says(4, &["acme, a"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_lost_piece_whose_name_cannot_be_used_again_is_not_marked_for_the_next_run() -> anyhow::Result<()> {
    let acme = super::pieces::warehouse().await?;
    let _host = acme.host().await?;
    acme.delivered("mon").await?;
    acme.run("waybill job resend mon-p1 --build-anew --reason lost").says(4, &["same name", "{key}"]);
    assert_eq!(acme.ok("waybill row find 1 10 --json").json()["rows"][0]["standing"], "delivered");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_file_that_is_refused_as_a_duplicate_is_retried_only_after_a_warning() -> anyhow::Result<()> {
    let acme = bank("").await?;
    let _host = acme.host().await?;
    acme.delivered("a").await?;
    report(&acme, "a", "RJCT DU01", &[]).await?;
    acme.until("waybill status", "Refused: ").await?;
    let advised = advice(&acme, "a");
    assert!(advised["advice"].as_str().unwrap().contains("ask whether") && advised["action"].is_null(), "{advised}");
    acme.ok("waybill job explain a --full").says(0, &["ask whether"]);
    let at_terminal = |reply: &str| {
        acme.run(&format!("echo {reply} | SHELL=/bin/bash script -qec 'waybill job retry a --reason again' /dev/null"))
    };
    at_terminal("n").says(4, &["as a duplicate", "Nothing was changed"]);
    assert_eq!(state(&acme, "a"), "contradicted");
    at_terminal("y").says(0, &[]);
    assert_eq!(state(&acme, "a"), "rows_to_follow");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_empty_list_of_keys_selects_nothing_and_a_written_off_row_is_not_owed() -> anyhow::Result<()> {
    let acme = ApiHost::of(bank("").await?, "").await?;
    add(&acme, 3);
    acme.delivered("a").await?;
    report(&acme, "a", "PART", &["2 RJCT AC04", "3 RJCT AM05"]).await?;
    let refused =
        || acme.ok("waybill partner show acme --json").json()["destination"]["record_of_rows"]["refused"].clone();
    let post = |verb: &str, body: &Value| acme.admin.post(&format!("/v1/jobs/a/actions/{verb}"), body);
    post("retry", &json!({ "keys": [], "reason": "none today" })).is(400, &["empty"]);
    post("give-up", &json!({ "keys": [], "rows": "written_off", "reason": "none today" })).is(400, &["empty"]);
    assert_eq!(refused(), 2);
    post("give-up", &json!({ "keys": [], "key_file": "3", "reason": "paid before" })).is(200, &[]);
    assert_eq!(refused(), 1);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_refusal_of_the_second_copy_is_no_reason_to_pay_a_row_again() -> anyhow::Result<()> {
    for (status, rows) in [("RJCT FF01", &[][..]), ("PART", &["2 RJCT AC04", "3 RJCT AC04"])] {
        let acme = bank("").await?;
        let _host = acme.host().await?;
        acme.delivered("a").await?;
        acme.ok("waybill job resend a --build-anew --reason lost");
        add(&acme, 3);
        acme.delivered("b").await?;
        report(&acme, "a", "ACCP", &[]).await?;
        acme.ok("waybill job give-up a --reason 'they have found it'");
        report(&acme, "b", status, rows).await?;
        acme.until("waybill status", "acme, b").await?;
        let standing =
            |key: u32| acme.ok(&format!("waybill row find {key} --json")).json()["rows"][0]["standing"].clone();
        assert_eq!([2, 3].map(standing), ["delivered", "refused"]);
        acme.ok("waybill job retry b --reason corrected");
        assert_eq!(next_file(&acme, "c").await?, [3]);

        let story = acme.ok("waybill job explain b --json").json();
        assert!(story["recommended"]["advice"].as_str().unwrap().contains("Ask"), "{story}");
        acme.ok(&story["dismissal"].as_str().unwrap().replace("WHY", "asked").replace("YOU", "rosa"));
        acme.until("waybill status", GREEN).await?;
        acme.ok("waybill row find 2").says(0, &["was delivered in the file a.csv"]).omits(&["wrote it off", "Next:"]);
    }
    Ok(())
}
