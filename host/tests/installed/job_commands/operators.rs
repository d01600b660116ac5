//! What an operator is shown: the answers of a bulk cancellation, and text that others wrote.

use serde_json::{Value, json};
use waybill_tests::api_host::new_key;
use waybill_tests::sftp_partner::{ANSWERS, KEEPS};
use waybill_tests::sftp_server::{Action, Fault, When};
use waybill_tests::{ApiHost, SftpPartner};

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_bulk_cancellation_takes_the_jobs_that_were_shown_and_answers_for_each() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    acme.edit("waybill.toml", "sweeper = { every_seconds = 1 }", "sweeper = { every_seconds = 3600 }");
    let api_host = ApiHost::of(acme, "").await?;
    let (api, queue) = (&api_host.admin, |key: &str| api_host.create(&format!("{key} --not-before 2999-01-01T00:00Z")));
    api_host.ok("waybill job retry --destination acme --automatically 1 --reason flaky");
    let failed = api_host.unsent("failed").await?;
    let (upload, leaving) = (api_host.hold_close(".part"), api_host.create("leaving"));
    upload.reached().await?;
    let shown = queue("shown");

    let preview = api.post("/v1/cancellations", &json!({ "search": "", "reason": "wrong", "dry_run": true }));
    let ids: Vec<&Value> = preview.json["jobs"].as_array().unwrap().iter().map(|job| &job["job"]).collect();
    let unseen = queue("unseen");
    let confirmed = api.post("/v1/cancellations", &json!({ "search": "", "reason": "wrong", "previewed": ids }));
    let outcomes = json!({ &shown: "CanceledWhileQueued", &leaving: "TooLate", &failed: "AlreadyEnded" });
    assert_eq!(confirmed.is(200, &["may reach", "will not be retried"]).json["outcomes"], outcomes);
    // The console's form, sent as from a second tab.
    let form = format!("reason=wrong&known={}", json!({ "previewed": ids }));
    let rows = [">shown</a>", ">leaving</a>", ">failed</a>", "Had been canceled already: 1 job.", "note warn"];
    api.send("POST", "/actions/job.cancel_many", &form, &[&new_key()]).is(200, &rows);
    api.get("/jobs/cancel").is(200, &["Only the jobs below", "unseen"]);
    let form = format!("reason=wrong&known={}", json!({ "job": failed }));
    api.send("POST", "/actions/job.cancel", &form, &[&new_key()]).is(200, &["Done. ", "will not be retried"]);
    api_host.run(&format!("waybill job explain {unseen} --full")).says(0, &["code Queued"]);
    api_host.run("waybill audit --target shown").says(0, &[&format!("job.cancel {shown}: CanceledWhileQueued")]);
    api_host.run("waybill audit --target leaving").says(0, &[&format!("job.cancel {leaving}: TooLate"), "wrong"]);
    api.post("/v1/cancellations", &json!({ "reason": "wrong" })).is(400, &["previewed"]);

    let (many, missing) = ("waybill job cancel --reason wrong", uuid::Uuid::new_v4());
    api_host.run(&format!("{many} --search state:queued")).says(2, &["--yes"]);
    api_host.run(&format!("{many} --search state:queued --dry-run")).says(0, &["unseen", "would be canceled: 1 job"]);
    let at_a_terminal = |answer| {
        api_host.run(&format!("echo {answer} | SHELL=/bin/bash script -qec '{many} --search state:queued' /dev/null"))
    };
    at_a_terminal("n").says(4, &["unseen"]);
    at_a_terminal("y").says(0, &[&format!("{unseen}  unseen  CanceledWhileQueued")]);
    api_host
        .run(&format!("{} {many} {leaving} {missing}", api.environment()))
        .says(4, &[&format!("{leaving}  leaving  TooLate"), &format!("{missing}    NotFound")]);
    upload.open();
    api_host.becomes(&leaving, "Completed").await?;
    assert_eq!(["shown", "unseen", "failed", "leaving"].map(|key| api_host.publishes(key)), [0, 0, 0, 1]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn cli_02_text_from_outside_can_neither_reverse_nor_flood_the_output() -> anyhow::Result<()> {
    const REVERSES: char = '\u{202e}';
    let answers = ANSWERS.replace(r"^NO (?P<key>\S+)", r"^NO (?P<key>\S+) (?P<reason>.*)");
    let api_host = ApiHost::of(SftpPartner::new(&[KEEPS, &answers]).await?, "").await?;
    let (api, key) = (&api_host.admin, format!("inv{REVERSES}vsc.exe"));
    let refused = api_host.delivered(&key).await?;
    api_host.server.put(&format!("/{key}.csv.ack"), format!("NO {key} bad{REVERSES}rows"))?;
    api_host.tells(&refused, "refused it").await?;
    api_host.server.once(When::Before, Action::Write, Fault::refuse(4, &format!("disk{REVERSES}full")));
    let failed = api_host.create("failed");
    api_host.becomes(&failed, "Failed/NotDelivered").await?;
    let by = format!("--as ann{REVERSES}{}", "n".repeat(100_000));
    api_host.ok(&format!("waybill partner disable acme --reason 'wrong{REVERSES}month' {by}"));

    let printed = |command: &str| api_host.run(&format!("waybill {command}")).said;
    for (place, text, shows) in [
        ("explain", printed(&format!("job explain {refused}")), "bad[U+202E]rows"),
        ("explain", printed(&format!("job explain {failed}")), r"disk\u{202e}full"),
        ("list", printed("job list"), "inv[U+202E]vsc.exe"),
        ("audit", printed("audit"), "wrong[U+202E]month"),
        ("job page", api.get(&format!("/jobs/{refused}")).text, "inv[U+202E]vsc.exe"),
        ("audit page", api.get("/audit?action=all").text, "characters omitted"),
        ("log", api_host.host.log(), "202"),
    ] {
        assert!(text.contains(shows) && !text.contains(REVERSES) && text.len() < 50_000, "{place}: {text:.9000}");
    }
    // Programs get the exact text.
    let shown = api_host.ok(&format!("waybill job list --key {key} --json"));
    assert!(shown.json()[0]["delivery_key"] == key && !shown.said.contains(REVERSES));

    let cancel = |length| {
        api.post(&format!("/v1/jobs/{}/cancellations", api.queued()), &json!({ "reason": "ä".repeat(length) }))
    };
    cancel(2000).is(200, &[]);
    cancel(2001).is(400, &[" 2000"]);
    api_host.run(&format!("waybill job retry {failed} --reason {}", "x".repeat(120_000))).says(2, &[" 2000"]);
    assert_eq!(api_host.count("audit WHERE length(detail ->> 'reason') > 2000"), 0);
    Ok(())
}
