//! The figures of refused, returned and written-off rows, on which all pages and commands agree.

use serde_json::json;
use waybill_tests::sftp_partner::KEEPS;
use waybill_tests::{ApiHost, SftpPartner};

use super::answer;
use super::returns::{ach_return, bank};
use crate::http::console::browse;
use crate::rows::sql;

/// Sends five payments of 10.00 to 50.00 under a generated key, and returns the job's id and that key.
async fn five_payments() -> anyhow::Result<(ApiHost, String, String)> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    bank(&acme, "nacha", "ach.txt.j2", "once")?;
    sql(
        &acme,
        "INSERT INTO source.payments SELECT 'R-100' || n, name, n * 10.00, routing, account, iban, purpose \
         FROM source.payments, generate_series(3, 5) AS n WHERE id = 'R-1001'",
    );
    let acme = ApiHost::of(acme, "").await?;
    acme.ok("waybill job create --destination acme --wait");
    let jobs = acme.admin.get("/v1/jobs");
    Ok((acme, jobs.at("/items/0/job"), jobs.at("/items/0/delivery_key")))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_job_the_inbox_and_the_statement_tell_returns_and_write_offs_from_refusals() -> anyhow::Result<()> {
    let (acme, job, _) = five_payments().await?;
    let refused = "--refused R-1003 --refused R-1004 --refused R-1005";
    acme.ok(&format!("waybill answer add --job {job} --result partly-accepted {refused} --reason call"));
    acme.ok(&format!("waybill job give-up {job} --only R-1003 --reason 'paid by check'"));
    acme.ok(&format!("waybill job retry {job} --only R-1004 --reason corrected"));
    answer(&acme, "return-2", ach_return(2)).await?;

    let sum = |figure, rows, amount| json!({ "figure": figure, "query": "rows", "currency": "USD", "rows": rows, "amount": amount });
    let expected = json!([
        sum("open", 2, "70.00"),
        sum("refused", 3, "120.00"),
        sum("returned", 1, "20.00"),
        sum("written_off", 1, "30.00")
    ]);
    let statement = acme.admin.get("/v1/destinations/acme/statement").json;
    assert_eq!(acme.admin.get(&format!("/v1/jobs/{job}/explanation")).json["refusals"], expected);
    assert_eq!([&statement["totals"][0]["refusals"], &statement["deliveries"][0]["refusals"]], [&expected; 2]);

    // The released columns count the return as a refusal.
    acme.run("waybill partner statement acme --csv")
        .says(0, &[",5,1,4,", "150.00,10.00,140.00", &format!("{job}\",1,1,20.00,30.00")]);
    acme.run("waybill partner statement acme").says(0, &["RETURNED", "WRITTEN OFF", "120.00 USD"]).omits(&["140.00"]);
    acme.run("waybill status").says(4, &["refused 3 rows and returned 1 row (1 retried, 1 written off)"]);
    acme.run(&format!("waybill job explain {job} --full")).says(0, &["wrote rows off: “paid by check”"]);
    acme.run(&format!("waybill job answers {job}")).says(0, &["1 row returned", "returned (R23)"]);
    let story = acme.ok("waybill row find R-1002").says(0, &["The bank booked 20.00"]).stdout.clone();
    assert!(!story.contains("(the bank booked"), "{story}");
    browse(&acme, &acme.admin.url, &acme.admin.token, "figures");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_wholly_refused_file_is_open_in_full_and_contradicts_nothing() -> anyhow::Result<()> {
    let (acme, job, key) = five_payments().await?;
    acme.ok(&format!("waybill answer add --job {job} --result refused --reason 'wrong account'"));
    acme.until("waybill status", "Refused: acme").await?.omits(&["Disputed"]);
    assert!(!acme.admin.get("/").is(200, &["150.00 USD"]).text.contains("Disputed"));
    let page = acme.admin.get(&format!("/jobs/{job}")).is(200, &[">Refused</span>", "Still open", "state%3Aopen"]).text;
    let verdict = page.split("id=\"verdict\"").nth(1).unwrap().split("</section>").next().unwrap();
    assert!(
        verdict.contains("acme refused the file from") && verdict.contains("set the last number to 0"),
        "{verdict}"
    );
    assert!(![key.as_str(), "contradicts", "Then run"].iter().any(|words| verdict.contains(words)), "{verdict}");

    acme.ok(&format!("waybill job give-up {job} --rows written-off --reason 'paid by hand'"));
    acme.run("waybill partner statement acme --csv").says(0, &[",0,5,,150.00"]);
    Ok(())
}
