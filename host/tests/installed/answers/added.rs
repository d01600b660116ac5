//! `waybill answer add`: a person uploads an answer file, or records by hand what the partner has answered.

use super::release_refused;
use serde_json::json;
use waybill_tests::ApiHost;
use waybill_tests::api_host::new_key;
use waybill_tests::sftp_partner::{DECIDED, KEEPS};

use super::{BY_FILE, answer, read_answers};
use crate::rows::{add, lines, payments};

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_corrected_copy_or_a_manually_recorded_answer_replaces_an_unreadable_answer() -> anyhow::Result<()> {
    let acme = payments(&[KEEPS], "once", "").await?;
    read_answers(&acme, "builtin = 'csv'\nname = 'out/*.csv'", BY_FILE)?;
    let acme = ApiHost::of(acme, "corrections = true").await?;
    acme.delivered("pay").await?;
    let id = answer(&acme, "1.csv", "Dear customer").await?;
    acme.run(&format!("waybill answer show {id}")).says(0, &["answer add", &format!("--for {id}")]);
    acme.admin.get(&format!("/answers/{id}")).is(200, &["answer.hand_in", "answer.record"]);

    let hand_in = |rows: &str, more: &str| {
        std::fs::write(acme.path("copy.csv"), format!("file,row,result,reason\n{rows}\n")).unwrap();
        acme.run(&format!("waybill answer add acme --file copy.csv --reason edited --as ada --wait {more}"))
    };
    hand_in("pay,1,perhaps,", &format!("--for {id}")).says(4, &["cannot be read"]);
    assert_eq!(acme.count("answers WHERE needs_person"), 2);
    for told in ["is recorded", "already recorded"] {
        hand_in("pay,1,ok,\npay,2,ok,", &format!("--for {id}")).says(0, &[told, "ada added", "edited"]);
        assert_eq!((acme.count("answers"), acme.count("answers WHERE needs_person")), (3, 0));
    }
    acme.run("waybill job receipt pay").says(0, &["2 of 2 accepted", "ada added"]);

    let id = answer(&acme, "2.csv", "We have returned the second").await?;
    add(&acme, 3);
    acme.delivered("next").await?;
    acme.run(&format!("waybill answer add --job next --refused 3 --for {id} --reason read"))
        .says(4, &["NotSentBefore"]);
    let form = format!("known={}&job=pay&result=&key_file=2&reason=read", json!({ "answer": id }));
    acme.admin.send("POST", "/actions/answer.record", &form, &[&new_key()]).is(200, &["1 of 2 accepted"]);
    assert_eq!(acme.count("answers WHERE needs_person"), 0);

    // An answer that came by mail may be older than the replacement job, so its refusal must not be matched to that job.
    acme.ok(&format!("waybill job settle next --outcome not-delivered --anyway {DECIDED}"));
    assert!(acme.server.collect("/next.csv"));
    acme.becomes(&acme.retry("next", "--cannot-upload ended --file-removed"), "Completed").await?;
    hand_in("next,3,rejected,", "").says(4, &["not matched"]);
    let over_api = format!("{} waybill answer add acme --file copy.csv --reason again", acme.admin.environment());
    acme.run(&over_api).says(0, &["AlreadyAdded"]);
    let form = "/actions/answer.hand_in?known=%7B%7D&destination=acme&file_name=copy.csv&reason=again";
    acme.admin.send("POST", form, &acme.read("copy.csv")?, &[&new_key()]).is(200, &["already recorded"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_manually_recorded_answer_needs_no_reader_settles_an_unknown_outcome_and_resends_nothing()
-> anyhow::Result<()> {
    let acme = payments(&[], "once", "").await?;
    let acme = ApiHost::of(acme, "").await?;
    acme.collects("pay.csv");
    let job = acme.create("pay");
    acme.becomes(&job, "OutcomeUnknown").await?;
    let record = |what: &str| acme.run(&format!("waybill answer add --job pay {what} --reason phoned --as ada"));
    record("").says(2, &["the file's result"]);
    record("--refused 2 02").says(4, &["NotInFile", "key 02"]);
    let partly = "--result partly-accepted --refused 2 --their-reason closed";
    record(partly).says(0, &["1 of 2 accepted", "ada added"]);
    acme.becomes(&job, "Completed").await?;
    acme.run("waybill row find 2").says(0, &["by ada", "closed"]);
    acme.run("waybill audit --json").says(0, &["answer.record", "phoned", "partly_accepted"]).omits(&["closed"]);

    add(&acme, 3);
    acme.delivered("before").await?;
    acme.ok("waybill job retry pay --reason edited");
    acme.delivered("after").await?;
    assert_eq!([lines(&acme, "before"), lines(&acme, "after")], [["3,10"], ["2,10"]]);
    record(partly).says(0, &["AlreadyAdded"]);
    release_refused(&acme, "pay").refuses(409, "NothingToRelease").is(409, &["already"]);
    Ok(())
}
