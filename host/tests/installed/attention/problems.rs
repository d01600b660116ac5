//! An undelivered file needs attention, and `status`, the doctor, the metrics and the events all agree on that.

use serde_json::json;
use waybill_tests::api_host::{documents, receiver};
use waybill_tests::sftp_partner::{ANSWERS, DECIDED, KEEPS};
use waybill_tests::sftp_server::{Action, Fault, When};
use waybill_tests::{ApiHost, SftpPartner};

/// Checks that these keys need a person, and no others.
#[track_caller]
fn are_open(api_host: &ApiHost, keys: &[&str]) {
    let status = api_host.run("waybill status --json").json();
    let problems = status["attention"]["problems"].as_array().unwrap();
    let mut open: Vec<_> = problems.iter().map(|one| one["delivery_key"].as_str().unwrap()).collect();
    open.sort_unstable();
    assert_eq!(open, keys, "{status}");
    let undelivered = problems.iter().filter(|one| one["state"] != "unknown").count();
    let metrics = api_host.admin.get("/metrics").text;
    let gauge = metrics.lines().find(|line| line.starts_with("waybill_undelivered_files{")).unwrap();
    assert!(gauge.ends_with(&format!(" {undelivered}")), "{gauge}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn prb_01_a_file_that_failed_or_was_rejected_or_refused_needs_attention_until_it_is_delivered_or_dismissed()
-> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS, ANSWERS]).await?;
    acme.ok("echo whsec_YSBzZWNyZXQgb2YgdGhlIHRlc3RzLCBsb25nIGVub3VnaA== >secret");
    let (receiver, url) = receiver(&acme).await?;
    let hooks = format!(
        "[[webhook]]\nname = 'shop'\nurl = '{url}'\nsecret_file = 'secret'\nevents = ['problem.opened', 'problem.closed']\n\
         [[webhook]]\nname = 'busy'\nurl = '{url}/busy'\nsecret_file = 'secret'\nevents = ['problem.closed']"
    );
    let api_host = ApiHost::of(acme, &hooks).await?;
    let (failed, refused) = (api_host.unsent("failed").await?, api_host.delivered("refused").await?);
    api_host.server.put("/refused.csv.ack", "NO refused")?;
    api_host.ok("waybill job create --destination acme --key rejected --scope unknown=1");
    api_host.ok("waybill job create --destination acme --key canceled --not-before 2999-01-01T00:00Z; waybill job cancel canceled");
    api_host.until("waybill doctor", "PROBLEM contradiction").await?;
    api_host.until("waybill doctor", "acme: rejected").await?.says(4, &["PROBLEM undelivered", "acme: failed (job"]);
    are_open(&api_host, &["failed", "refused", "rejected"]);
    // The watcher adds the description of the cause in its next round.
    let refusal = "Refused: acme, refused. The partner refused";
    api_host.until("waybill status", refusal).await?.says(4, &[]);
    api_host.admin.get("/v1/concerns").is(200, &["undelivered", "contradiction"]);
    receiver.logs("refused.csv").await?;

    // A dismissal covers only the failure known at the time. If a replacement fails too, the problem opens again.
    api_host.run("waybill job explain failed").says(0, &["waybill job give-up"]);
    api_host.run("waybill job give-up failed --reason 'sent by post'").says(0, &[]);
    api_host.run("waybill job explain failed").says(0, &["rosa", "sent by post"]);
    are_open(&api_host, &["refused", "rejected"]);
    api_host.server.once(When::Before, Action::Write, Fault::Cut);
    let second = api_host.retry(&failed, "");
    api_host.becomes(&second, "Failed/NotDelivered").await?;
    // A dismissal refuses an earlier job of the delivery. `job give-up` would give up the whole delivery.
    api_host.dismiss(&failed).is(200, &["0 of 1", &second]);
    are_open(&api_host, &["failed", "refused", "rejected"]);
    api_host.becomes(&api_host.retry(&second, ""), "Completed").await?;
    are_open(&api_host, &["refused", "rejected"]);

    // An unknown outcome cannot be given up, not even by giving up all problems of its destination.
    api_host.collects(".part");
    api_host.becomes(&api_host.create("unknown"), "OutcomeUnknown").await?;
    api_host.run("waybill job give-up unknown --reason bored").refuses(4, "OutcomeUnknown");
    api_host.dismiss("unknown").is(200, &["0 of 1", "may have"]);
    api_host.run("waybill job give-up mistyped --reason gone").refuses(3, "NotFound");
    api_host.run("waybill job give-up --destination acme --reason old").says(2, &["--yes"]);
    api_host.run("waybill job give-up --destination acme --reason old --dry-run").says(0, &["2 files"]);
    api_host.run("waybill job give-up --destination acme --reason old --yes").says(0, &["refused", "rejected"]);
    are_open(&api_host, &["unknown"]);
    assert_eq!(["failed", "refused", "rejected"].map(|key| api_host.publishes(key)), [1, 1, 0]);

    receiver.logs("\"state\": \"dismissed\"").await?;
    let opened = documents(&receiver).into_iter().find(|event| event["data"]["job"] == json!(refused)).unwrap();
    assert_eq!(
        ["destination_name", "file", "state", "link"].map(|key| opened["data"][key].as_str().unwrap()),
        ["acme", "refused.csv", "contradicted", &format!("{}/jobs/{refused}", api_host.admin.url)]
    );
    // A receiver that keeps asking to wait causes no failure, so only the age of its events shows it.
    api_host.ok("psql $DB -c \"UPDATE outbox SET created_at = created_at - interval '1 hour' WHERE kind = 'Webhook'\"");
    api_host.until("waybill doctor", "PROBLEM unsent_events\n  webhook:busy: 6").await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_acknowledged_finding_is_silenced_for_the_given_time_and_hides_no_other_finding() -> anyhow::Result<()> {
    let api_host = ApiHost::of(SftpPartner::new(&[KEEPS]).await?, "").await?;
    let snooze = |options: &str| api_host.run(&format!("waybill doctor snooze {options} --reason known"));
    snooze("database_settings --for 1h --matching fsync").says(0, &["1 finding", "fsync"]);
    api_host
        .run("waybill doctor")
        .says(4, &["ACKNOWLEDGED database_settings\n  fsync", "PROBLEM database_settings\n  full_page"]);
    snooze("database_settings --for 1h").says(0, &[]);
    api_host.run("waybill doctor").says(0, &["by rosa, until"]);
    api_host.run("waybill status").says(0, &[]).omits(&["fsync"]);
    api_host.admin.get("/metrics").is(200, &[r#"{check="database_settings"} 0"#]);

    snooze("disk --for 1h").says(4, &["disk"]);
    snooze("undelivered --for 1h").refuses(4, "DismissInstead").says(4, &["waybill job explain"]);
    snooze("mistyped --for 1h").says(3, &[]);
    snooze("database_settings --for 2years").says(2, &["a year"]);
    snooze("database_settings").says(2, &["how long"]);
    snooze("database_settings --withdraw --matching fsync").says(0, &[]);
    api_host.run("waybill doctor").says(4, &["PROBLEM database_settings\n  fsync"]);
    snooze("database_settings --for 1s").says(0, &[]);
    api_host.until("waybill status", "full_page_writes").await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn dismissing_a_dispute_leaves_the_failed_replacement_of_that_job_open() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS, ANSWERS]).await?;
    let _host = acme.host().await?;
    let first = acme.delivered("a").await?;
    assert!(acme.server.collect("/a.csv"));
    acme.ok(&format!("waybill job settle {first} --outcome not-delivered --anyway {DECIDED}"));
    acme.server.once(When::Before, Action::Write, Fault::Cut);
    let second = acme.retry(&first, "--cannot-upload ended --file-removed");
    acme.becomes(&second, "Failed/NotDelivered").await?;
    acme.server.put("/a.csv.ack", "OK a")?;
    acme.until(&format!("waybill job look {first} || true; waybill status"), "Disputed: ").await?;
    acme.run(&format!("waybill job give-up {first} --reason stale")).says(0, &["Another job"]);
    acme.run("waybill doctor").says(4, &[&second]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn no_problem_opens_until_automatic_retries_are_used_up_and_canceling_an_overdue_job_closes_its_problem()
-> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    let _host = acme.host().await?;
    acme.ok("waybill job retry --destination acme --automatically 1 --reason flaky");
    acme.unsent("replaced").await?;
    acme.completes(1).await?;
    acme.server.hook(|event| ((event.when, event.action) == (When::Before, Action::Write)).then_some(Fault::Cut));
    acme.create("given-up");
    let announced = "psql $DB -Atc \"SELECT type, detail ->> 'delivery_key', detail ->> 'state' FROM events WHERE type LIKE 'problem.%'\"";
    acme.until(announced, "problem.opened|given-up|failed").await?;

    acme.ok("waybill partner disable acme --reason test");
    acme.create("late --deadline 2020-01-01T00:00Z");
    acme.until(announced, "problem.opened|late|overdue").await?;
    acme.ok("waybill job cancel late");
    let all = acme.until(announced, "problem.closed|late|canceled").await?.stdout;
    assert_eq!(all.lines().count(), 3, "{all}");
    assert_eq!(acme.count("export_jobs WHERE delivery_key = 'given-up'"), 2);
    Ok(())
}
