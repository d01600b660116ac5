//! A retired partner is left out of the daily pages, except for what it is still owed.

use serde_json::json;
use waybill_tests::sftp_partner::KEEPS;
use waybill_tests::{ApiHost, SftpPartner, wait};

use crate::answers::{BY_FILE, answer, read_answers};
use crate::rows::{add, payments};
use crate::schedules::periods::{BY_PERIOD, DESTINATIONS, OFTEN, assert_one_chain, more_files};

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn what_a_retired_partner_is_owed_stays_visible_and_so_does_a_late_refusal() -> anyhow::Result<()> {
    let acme = payments(&[KEEPS], "once", "").await?;
    read_answers(&acme, "builtin = 'csv'\nname = 'out/*.csv'", BY_FILE)?;
    let acme = ApiHost::of(acme, "").await?;
    acme.delivered("pay").await?;
    add(&acme, 3);
    acme.unsent("lost").await?;
    let later = json!({ "destination": "acme", "delivery_key": "later", "not_before": "2999-01-01T00:00:00Z" });
    let create = || acme.admin.send("POST", "/v1/jobs", &later.to_string(), &["Idempotency-Key: later"]);
    let first = create();

    let owed = ["1 open job", "1 problem", "1 owed row", "`waybill row owed acme`", "may still answer 1 file"];
    acme.run("waybill partner retire acme --dry-run").says(0, &owed);
    acme.admin.get("/partners/acme?tab=setup").is(200, &["destination.retire"]);
    acme.run("waybill partner retire acme --reason 'contract ended'").says(0, &owed);
    acme.run("waybill partner list; waybill partner list --tenant main").says(0, &[]).omits(&["acme"]);
    acme.admin.get("/partners").is(200, &["Retired partners", "contract ended"]);
    for command in ["job create --destination acme", "job retry lost --reason r", "partner run acme"] {
        acme.run(&format!("waybill {command}")).says(4, &["Retired", "partner resume"]);
    }
    acme.admin.post("/v1/jobs", &json!({ "destination": "acme" })).is(409, &["Retired"]);
    assert_eq!(create().at("/job"), first.at("/job"));
    acme.run("waybill status").says(4, &["queued jobs", "owed rows", "lost"]);

    acme.ok("/usr/bin/mv partners/acme away");
    acme.until("waybill doctor", "a refusal would go unseen").await?;
    acme.run("waybill partner list").says(0, &[]).omits(&["acme"]);
    acme.run("waybill partner list --retired").says(0, &["retired: by", "contract ended"]);
    acme.run("waybill partner show acme; waybill job list --destination acme").says(0, &["retired", "pay"]);
    acme.ok("waybill job give-up later --rows owed --reason r; waybill job give-up lost --rows written-off --reason r");
    acme.ok("/usr/bin/mv away partners/acme");
    acme.until("waybill status", "Nothing needs attention").await?;
    acme.run("waybill doctor").omits(&["acme"]);

    answer(&acme, "late.csv", "file,row,result,reason\npay,1,ok,\npay,2,rejected,closed\n").await?;
    acme.until("waybill status", "Incomplete: acme").await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn no_edit_brings_a_retired_partners_schedule_back_and_resuming_leaves_no_gap() -> anyhow::Result<()> {
    wait::clear_of_new_year().await;
    let yearly = "[[destination.schedule]]\nname = 'often'\ncron = '0 0 1 1 *'\n";
    let acme = SftpPartner::new(&[KEEPS]).await?;
    acme.set_query(BY_PERIOD);
    acme.rule("acme", &format!("[destination.expected]\ncron = '0 0 1 1 *'\n{yearly}"));
    let host = acme.host().await?;
    acme.ok("waybill partner run acme --wait");
    acme.run("waybill partner retire acme --reason ended").says(0, &["often last ran at", "No file covers"]);
    acme.edit(DESTINATIONS, yearly, OFTEN);
    host.logs("the changed bundle is served").await?;
    assert_eq!(acme.ok("waybill partner show acme --json").json()["destination"]["schedules"], json!([]));
    assert_eq!((acme.count("schedules"), acme.count("expected_files")), (0, 0));
    acme.run("waybill doctor").omits(&["acme"]);

    acme.run("waybill partner resume acme --reason mistake").says(0, &["no longer retired"]);
    assert_eq!(acme.count("expected_files"), 1);
    more_files(&acme, 1).await?;
    assert_one_chain(&acme, &[]).await
}
