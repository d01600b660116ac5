//! Naming jobs by their keys, waiting for a job, informative lists, and the audit's filters.

use serde_json::json;
use waybill_tests::sftp_partner::{DECIDED, KEEPS};
use waybill_tests::sftp_server::{Action, Fault, When};
use waybill_tests::{ApiHost, SftpPartner};

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_key_names_its_latest_job_and_never_changes_one_that_was_not_meant() -> anyhow::Result<()> {
    let api_host = ApiHost::start().await?;
    let (api, original) = (&api_host.admin, api_host.unsent("PO-1").await?);
    let replace = |key: &str| api.send("POST", "/v1/jobs/PO-1/replacements", r#"{"reason":"again"}"#, &[key]);
    api_host.server.once(When::Before, Action::Write, Fault::Cut);
    let second = replace("Idempotency-Key: first").is(201, &[]).at("/replacement");
    api_host.becomes(&second, "Failed/NotDelivered").await?;

    // By its id the original could be replaced again now. The repeated request and the repeated command create nothing.
    replace("Idempotency-Key: first").is(201, &[&second]);
    replace("Idempotency-Key: second").is(409, &["SeveralJobs"]);
    for change in ["cancel PO-1", "cancel PO-1 PO-1"] {
        api_host.run(&format!("waybill job {change} --reason r")).says(4, &["SeveralJobs", &original, &second]);
    }
    api_host.run("waybill job explain PO-1 --full").says(0, &[&format!("Job {second}:"), "acme"]);
    api_host.run("waybill job list").says(0, &[&format!("replacement {second}"), &format!("job {original}")]);
    assert_eq!((api_host.count("export_jobs"), api_host.publishes("PO-1")), (2, 0));

    // A key can look like an id, or like the beginning of another job's.
    let queue = |key: &str| api_host.create(&format!("'{key}' --not-before 2999-01-01T00:00Z"));
    let (like_an_id, like_a_beginning) = (uuid::Uuid::new_v4().to_string(), &original[..30]);
    let [first, _, odd, _] = [&like_an_id, like_a_beginning, "a b+ü#", &second].map(queue);
    api_host.run(&format!("waybill job explain {second}")).says(0, &["PO-1"]);
    api_host.run(&format!("waybill job explain {like_a_beginning}")).says(0, &["PO-1"]);
    api_host.run(&format!("waybill job cancel {like_a_beginning}")).says(4, &["SeveralJobs"]);
    api.get("/jobs/a%20b+%C3%BC%23").is(200, &[&odd]);
    let many = format!("{} waybill job cancel --reason r {like_an_id}", api.environment());
    api_host.run(&format!("{many} PO-2")).says(3, &["PO-2"]);
    api_host.run(&format!("{many} 'a b+ü#'")).says(0, &[&first, &odd, "Canceled: 2 jobs"]);
    api_host.run("waybill job cancel ..").says(2, &["delivery key"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn waiting_is_quiet_and_lists_and_the_audit_say_when_why_and_what_they_understood() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    acme.set_query("SELECT 1 / :divisor::integer AS one");
    acme.edit("partners/acme/destinations.toml", "scope = []", "scope = ['divisor']");
    let api_host = ApiHost::of(acme, "corrections = true").await?;
    let api = &api_host.admin;
    let wait = |more: &str| api_host.run(&format!("waybill job create --destination acme --wait --key {more}"));
    let delivered = wait("sent --scope divisor=1 --not-before 2020-01-01Z").says(0, &["Delivered ", "has passed"]);
    assert_eq!(delivered.stdout.lines().count(), 2, "{}", delivered.stdout);
    wait("broken --scope divisor=0").says(4, &["SQLSTATE 22012"]);
    wait("later --scope divisor=1 --not-before 2999-01-01Z --timeout 1s").says(5, &["waybill job watch"]);
    api_host.edit(
        "partners/acme/destinations.toml",
        "host_keys = [",
        &format!("host_keys = ['SHA256:{}'] # ", "A".repeat(43)),
    );
    api_host.host.logs("the changed bundle is served").await?;
    wait("locked --scope divisor=1").says(4, &["waybill job explain"]);

    let reasons = ["division by zero", "It starts at", "destination needs attention"];
    api_host.run("waybill job list").says(0, &reasons).says(0, &["DESTINATION", "DELIVERED"]);
    api.get("/jobs").is(200, &reasons).is(200, &["Delivered"]);
    let sent = api.get("/v1/jobs/sent");
    let day = &sent.at("/created_at")[..10];
    api.get("/jobs?format=csv")
        .is(200, &reasons)
        .is(200, &["Created,Delivered,Reason", &sent.at("/delivered_at")[..19]]);
    api_host
        .run(&format!("waybill job list --search 'partner:acme on:{day}'"))
        .says(0, &["Jobs for acme, created on ", "sent"]);
    api_host.run("waybill job list --search 'acme tuesday'").says(0, &["no jobs", "partner:acme on:tuesday"]);
    api.get("/v1/jobs?search=on:2020-03-29&time_zone=Europe/Berlin")
        .is(200, &["on Sunday 29 March 2020 (Europe/Berlin)"]);

    api_host.ok(&format!("waybill job settle sent --outcome not-delivered --anyway {DECIDED} --as ada"));
    api_host.run("waybill partner serial acme --last 4711 --reason log --as ada").says(4, &["NoSerial"]);
    let entries =
        |filter: &str| api.get(&format!("/v1/audit?{filter}")).is(200, &[]).json["items"].as_array().unwrap().len();
    let filters =
        ["actor=ada", "action=job.create", "actor=ada&action=job.correct&since=1h", "before=2020-01-01", "target=sent"];
    // Settling has one entry for the action, and one for the correction that is its step.
    assert_eq!(filters.map(entries), [3, 4, 1, 0, 3]);
    let next = api.get("/v1/audit?action=job.create&limit=3").at("/next");
    assert_eq!(entries(&format!("action=job.create&cursor={next}")), 1);
    api_host.run("waybill audit --by ada --since 1h").says(0, &["Entries by “ada”, recorded since", "evidence: "]);
    api_host.run("waybill audit --action cancel").says(2, &["job.cancel"]);
    let evidence = api.get("/v1/audit?action=job.correct").at("/items/0/stated/evidence");
    let stated = [&format!("\"{evidence}\""), "last serial number: 4711"];
    api_host.run("waybill audit --by ada --csv").says(0, &stated);
    api.get("/audit?action=all&actor=ada&format=csv").is(200, &stated);
    api.get("/audit?actor=ada").is(200, &["?actor=ada&amp;format=csv"]);
    let exports = api.get("/v1/audit?action=access.export_audit").json["items"].clone();
    assert_eq!([&exports[0]["stated"], &exports[1]["stated"]], [&json!({ "actor": "ada" }); 2]);

    // Only those who could make a token anyway get a link that signs in.
    let console =
        |client: &waybill_tests::api_host::ApiClient| api_host.ok(&format!("{} waybill console", client.environment()));
    assert!(console(api).stdout.starts_with(&format!("{}/login/link?token=", api.url)));
    assert_eq!(console(&api_host.client("desk --role operator")).stdout.trim(), api.url);
    Ok(())
}
