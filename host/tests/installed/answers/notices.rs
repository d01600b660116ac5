//! A notice reaches a person with its reason, and its row stays accepted.

use waybill_tests::ApiHost;
use waybill_tests::sftp_partner::KEEPS;

use super::{BY_FILE, answer, read_answers};
use crate::rows::{add, ids, payments};

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_notice_needs_attention_until_it_is_dismissed_and_its_reason_is_hidden_from_the_reader_role()
-> anyhow::Result<()> {
    let acme = payments(&[KEEPS], "once", "").await?;
    read_answers(&acme, "builtin = 'csv'\nname = 'out/*'\naccepted_with_notice = ['c01']\nkeep = '1s'", BY_FILE)?;
    let acme = ApiHost::of(acme, "[uploads]\nkeep = '0s'").await?;
    let reader = acme.client("visitor --role reader");
    acme.delivered("pay").await?;
    let id = answer(&acme, "1", "file,row,result,reason\npay,1,ok,booked late\npay,2,C01,new account\n").await?;

    for command in ["doctor", "status"] {
        acme.run(&format!("waybill {command}")).says(4, &["notice (C01)", "delivery pay"]).omits(&["new account"]);
    }
    acme.run("waybill job explain pay").says(0, &["2 of 2 accepted, with 1 notice", &format!("in the answer {id}")]);
    for command in ["job answers pay", "row find 2", &format!("answer show {id}")] {
        acme.run(&format!("waybill {command}")).says(0, &["notice", "(C01)", "new account"]).omits(&["answer tie"]);
        acme.run(&format!("{} waybill {command}", reader.environment())).says(0, &["notice"]).omits(&["new account"]);
    }
    acme.run("waybill row find 1").says(0, &["accepted it (ok)", "booked late"]);
    reader.get("/v1/events?cursor=start").is(200, &["answer.needs_person"]);
    acme.admin.get("/").is(200, &["notice (C01)"]);
    acme.admin.get("/jobs/pay").is(200, &["Show the records to review"]);
    acme.admin.get(&format!("/answers/{id}/notices")).is(200, &["new account"]);

    acme.run("waybill job retry pay --reason notice").says(4, &[]);
    add(&acme, 3);
    acme.delivered("next").await?;
    assert_eq!(ids(&acme, "next"), [3]);
    acme.run("waybill partner balance acme").says(0, &["3 delivered"]);

    acme.ok(&format!("waybill answer dismiss {id} --reason corrected"));
    acme.run("waybill doctor").omits(&["notice"]);
    acme.until("waybill job answers pay", "(no longer kept)  accepted (C01)").await?.omits(&["new account"]);
    acme.ok("waybill row find 1").omits(&["booked late"]);
    Ok(())
}
