//! What people are told about answers, who may see their content, and what people can decide.

use serde_json::json;
use waybill_tests::ApiHost;
use waybill_tests::api_host::new_key;
use waybill_tests::sftp_partner::{DECIDED, KEEPS};

use super::{BY_FILE, answer, read_answers, release_refused};
use crate::kept_files::set_faults::with_members;
use crate::rows::{add, payments};

const CSV: &str = "builtin = 'csv'\nname = 'out/*.csv'";
const HEADER: &str = "file,row,result,reason\n";

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn ans_01_a_partly_accepted_file_is_not_retried_as_a_whole_and_its_reasons_are_hidden_from_readers()
-> anyhow::Result<()> {
    let acme = payments(&[KEEPS], "once", "keep_files = '1d'").await?;
    add(&acme, 3);
    read_answers(&acme, CSV, BY_FILE)?;
    let acme = ApiHost::of(acme, "").await?;
    let (admin, reader) = (&acme.admin, acme.client("visitor --role reader"));
    let as_reader = |command: &str| acme.run(&format!("{} waybill {command}", reader.environment()));
    acme.delivered("pay").await?;
    acme.run("waybill job explain pay").says(0, &["has until"]).omits(&["accepted"]);
    answer(&acme, "1.csv", format!("{HEADER}pay,1,pending,\n")).await?;
    acme.run("waybill job receipt pay").says(0, &["received by the partner", "to complete"]).omits(&["accepted"]);

    answer(&acme, "2.csv", format!("{HEADER}pay,1,ok,\npay,2,rejected,<b>closed\npay,3,rejected,blocked\n")).await?;
    for command in ["job explain pay", "job receipt pay", "job list", "job answers pay"] {
        as_reader(command).says(0, &["1 of 3 accepted"]).omits(&["closed", "accepted it"]);
    }
    acme.explain("pay").says(0, &["We count 1 of 3 accepted", "job retry"]).omits(&["job resend", "job create"]);
    acme.run("waybill doctor").says(4, &["rows_refused", "1 of 3 accepted"]);
    acme.until("psql $DB -Atc 'SELECT why FROM problems'", "Do not send the file again").await?;
    reader.get("/v1/events?cursor=start").is(200, &["job.answered", r#""summary":"1 of 3 accepted""#]);
    for repetition in [
        format!("job settle pay --outcome not-delivered --anyway {DECIDED}"),
        "row resend --job pay --reason again".to_owned(),
    ] {
        acme.run(&format!("waybill {repetition}")).refuses(4, "PartlyAccepted").says(4, &["job retry"]);
    }
    admin.post("/v1/jobs/pay/replacements", &json!({ "reason": "again" })).refuses(409, "PartlyAccepted");

    as_reader("row find 2").says(0, &["refused it (rejected)"]).omits(&["closed"]);
    reader.get("/jobs/pay/refused-rows").is(403, &[]);
    let page = reader.get("/jobs/pay").is(200, &["Answers: 1 of 3 accepted", "downloader role"]);
    assert!(!page.text.contains("&gt;closed"));
    acme.run("waybill row find 2").says(0, &["<b>closed"]);
    acme.run("waybill job answers pay --limit 1").says(0, &["<b>closed", "--cursor 1"]).omits(&["blocked"]);
    acme.run("waybill job answers pay --cursor 1").says(0, &["blocked"]).omits(&["closed"]);
    admin.get("/jobs/pay/refused-rows").is(200, &["&lt;b&gt;closed"]);
    acme.run("waybill audit").says(0, &["job.refused_rows", "row.find"]).omits(&["closed"]);

    acme.run("waybill job retry pay --dry-run").says(0, &["Nothing was changed", "2 refused rows"]);
    admin.get("/jobs/pay").is(200, &["Retry the refused rows"]);
    let form = format!("known={}&reason=fixed", json!({ "destination": "acme", "job": "pay", "refused": true }));
    admin.send("POST", "/actions/row.release", &form, &[&new_key()]).is(200, &["Marked 2 rows"]);
    release_refused(&acme, "pay").refuses(409, "NothingToRelease").is(409, &["already"]);
    acme.run("waybill job explain pay").says(0, &["(2 retried)", "waybill partner run acme"]);
    assert_eq!(crate::rows::state(&acme, "pay"), "rows_to_follow");
    acme.run("waybill job resend pay --name copy.csv --reason asked").says(4, &["PartlyAccepted", "--anyway"]);
    acme.ok("waybill job resend pay --name copy.csv --reason asked --anyway");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_set_sums_the_results_of_its_files_and_a_person_matches_or_dismisses_unmatched_answers() -> anyhow::Result<()>
{
    let acme = with_members("").await?;
    read_answers(&acme, CSV, BY_FILE)?;
    let acme = ApiHost::of(acme, "").await?;
    let set = acme.create("day");
    acme.becomes(&set, "Completed").await?;
    let content = format!("{HEADER}day-customers.csv,1,ok,\nday-orders.csv,1,ok,\nother,1,ok,\nolder,1,rejected,\n");
    let id = answer(&acme, "1.csv", content.clone()).await?;
    acme.run("waybill job explain day").says(0, &["2 of 3 accepted so far"]).omits(&["ALERT", "Next:"]);
    acme.run("waybill doctor").says(4, &["answer_needs_person", &id]);
    acme.admin.get("/").is(200, &[&format!("/answers/{id}")]);
    acme.admin.get(&format!("/answers/{id}")).is(200, &["answer.tie", "the name of our file"]);
    acme.admin.get("/partners/acme?tab=answers").is(200, &["out/*.csv", "Fetch now", "out/1.csv"]);
    acme.run("waybill partner show acme").says(0, &["out/*.csv", "Last fetched"]);

    let items =
        acme.ok("psql $DB -Atc \"SELECT id FROM export_jobs WHERE expected_file_name = 'day-items.csv'\"").stdout;
    let tie = format!("waybill answer tie {} --job {} --reason phoned", &id[..18], items.trim());
    acme.run(&tie).says(4, &["SeveralParts"]);
    acme.run(&format!("{tie} --part 3")).says(0, &["1 of 1 accepted"]);
    acme.run(&format!("waybill answer show {id}"))
        .says(0, &["matched it: phoned", "Part 4 quotes “older”", "answer dismiss"]);
    acme.ok(&format!("waybill answer dismiss {id} --reason 'of the old tool'"));
    acme.ok("waybill answer list acme --needs-person").omits(&["out/"]);

    let last = answer(&acme, "2.csv", format!("{HEADER}day-orders.csv,1,ok,\n")).await?;
    acme.run("waybill answer list --limit 1").says(0, &["out/2.csv", &format!("--cursor {last}")]);
    acme.admin.get(&format!("/answers?destination=acme&cursor={last}")).is(200, &["out/1.csv", "of the old tool"]);
    acme.ok(&format!("{} waybill answer download {id} --output saved/", acme.admin.environment()));
    assert_eq!(acme.read("saved/1.csv")?, content);
    acme.client(&format!("stranger --role admin --tenant {}", uuid::Uuid::new_v4()))
        .get(&format!("/v1/answers/{id}/download"))
        .is(404, &["NoSuchAnswer"]);
    Ok(())
}
