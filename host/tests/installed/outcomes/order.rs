//! The delivery order and serial numbers when a job does not deliver, and exports that are too small.

use waybill_simulated::{Action, Fault, When};
use waybill_tests::ApiHost;
use waybill_tests::SftpPartner;
use waybill_tests::sftp_partner::{KEEPS, REUSED};

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_serial_number_stays_with_its_key_until_it_is_given_up_and_is_reused_only_if_its_file_cannot_have_arrived()
-> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    acme.no_later_checks();
    acme.rule("acme", "serial = { first = 1 }");
    acme.edit("partners/acme/partner.toml", "name = \"{key}", "name = \"N{serial}");
    let acme = ApiHost::of(acme, "").await?;
    let serial = |job: &str| acme.details(job)["serial"].as_i64();
    let release =
        |job: &str| acme.admin.post(&format!("/v1/jobs/{job}/releases"), &serde_json::json!({ "reason": "dropped" }));

    let first = acme.unsent("a").await?;
    let [canceled, second] = ["b", "c --priority 9"].map(|key| acme.create(key));
    acme.explain(&second).says(0, &[&format!("previous job, {canceled}")]);
    acme.ok(&format!("waybill job cancel {canceled}"));
    acme.explain(&second).says(0, &[&format!("previous job, {first}")]);
    acme.run("waybill doctor").says(4, &["order_blocked", &first]);
    release(&second).refuses(409, "NotBlocking");
    let replacement = acme.retry(&first, "");
    acme.becomes(&second, "Completed").await?;
    assert_eq!([&replacement, &canceled, &second].map(|job| serial(job)), [Some(1), None, Some(2)]);

    let (dropped, third) = (acme.unsent("d").await?, acme.create("e"));
    acme.run(&format!("waybill job give-up {dropped} --reason dropped")).says(0, &["number, 3"]);
    acme.run(&format!("waybill job retry {dropped} --reason again")).refuses(4, "NotReplaceable").says(4, &["rosa"]);
    acme.becomes(&third, "Completed").await?;

    acme.collects("N4.csv");
    acme.server.once(When::After, Action::Link, Fault::Cut);
    let [unknown, fifth] = ["f", "g"].map(|key| acme.create(key));
    acme.becomes(&unknown, "OutcomeUnknown").await?;
    release(&unknown).is(200, &["Released", "4 is not"]);
    acme.becomes(&fifth, "Completed").await?;
    assert_eq!(["N1", "N2", "N3", "N4", "N5"].map(|name| acme.publishes(name)), [1; 5]);
    Ok(())
}

async fn counting(contract: &[&str], rules: &str) -> anyhow::Result<SftpPartner> {
    let acme = SftpPartner::new(contract).await?;
    acme.set_query("SELECT generate_series(1, :n::integer) AS n");
    acme.rule("acme", rules);
    Ok(acme)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_empty_export_replaces_a_full_file_only_once_a_person_approves() -> anyhow::Result<()> {
    let acme = counting(&[KEEPS, REUSED], "").await?;
    let _host = acme.host().await?;
    let full = acme.delivered("full --scope n=2").await?;
    assert_eq!(acme.ok(&format!("waybill job receipt {full} --json")).json()["rows"], 2);
    let empty = acme.create("empty --scope n=0");
    acme.run(&format!("waybill job watch {empty}")).says(4, &["`empty`"]);
    acme.run("waybill doctor").says(4, &["small_export", &empty]);
    assert_eq!(acme.server.read("/feed.csv").unwrap(), b"n\r\n1\r\n2\r\n");
    acme.ok(&format!("waybill job approve {empty} --reason holiday"));
    acme.becomes(&empty, "Completed").await?;
    assert_eq!(acme.server.read("/feed.csv").unwrap(), b"n\r\n");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_contract_decides_how_empty_and_small_exports_are_handled_and_neither_uses_a_serial_number()
-> anyhow::Result<()> {
    let acme = counting(&[KEEPS, "empty = 'skip'\nmin_rows = 3\nmin_percent = 50"], "serial = { first = 1 }").await?;
    let _host = acme.host().await?;
    acme.delivered("full --scope n=100").await?;
    acme.run("waybill job create --destination acme --scope n=0 --wait").says(4, &["Closed: ", "send no file"]);
    for (rows, why) in
        [(2, "at least 3. The job is waiting"), (49, "50 % of the 100 in the previous delivery. The job is waiting")]
    {
        let job = acme.create(&format!("small{rows} --scope n={rows}"));
        acme.tells(&job, why).await?;
        acme.ok(&format!("waybill job cancel {job}"));
    }
    acme.explain(&acme.delivered("half --scope n=50").await?).says(0, &["50 rows", "number is 2"]);
    assert_eq!(acme.server.names_in("/"), ["full.csv", "half.csv"]);
    Ok(())
}
