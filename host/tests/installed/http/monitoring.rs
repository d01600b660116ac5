//! Webhooks, dead letters, metrics, health and the doctor.

use serde_json::{Value, json};
use uuid::Uuid;
use waybill_tests::api_host::{documents, receiver};
use waybill_tests::sftp_partner::KEEPS;
use waybill_tests::{ApiHost, Process, SftpPartner, repository};

async fn with_webhooks() -> anyhow::Result<(ApiHost, Process)> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    acme.frequent_checks();
    acme.no_later_checks();
    acme.ok("echo whsec_YSBzZWNyZXQgb2YgdGhlIHRlc3RzLCBsb25nIGVub3VnaA== >secret");
    let (receiver, url) = receiver(&acme).await?;
    let tables = format!(
        "[[webhook]]\nname = 'hangs'\nurl = '{url}/hangs'\nsecret_file = 'secret'\n\
         [[webhook]]\nname = 'other'\nurl = '{url}'\nsecret_file = 'secret'\ntenant = '{}'\n\
         [[webhook]]\nname = 'shop'\nurl = '{url}'\nsecret_file = 'secret'\nmax_failures = 2\nfirst_retry_seconds = 1",
        Uuid::new_v4()
    );
    Ok((ApiHost::of(acme, &tables).await?, receiver))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn ops_03_problems_reach_webhooks_metrics_and_the_doctor_although_another_receiver_hangs() -> anyhow::Result<()> {
    let (api_host, receiver) = with_webhooks().await?;
    let job = api_host.delivered("a").await?;
    api_host.server.put("/a.csv", "")?;
    api_host.ok(&format!("waybill job look {job}"));
    api_host.collects(".part");
    api_host.create("b");
    for event in
        ["job.ended", "job.contradicted", "job.outcome_unknown", "destination.needs_attention", "problem.opened"]
    {
        receiver.logs(event).await?;
    }
    let mut told = documents(&receiver);
    told.retain(|one| one["type"] != "problem.opened");
    assert_eq!((told.len(), &told[1]["data"]["job"]), (5, &json!(job)));
    api_host.run("waybill doctor").says(4, &["PROBLEM unknown_outcomes", "PROBLEM needs_attention", "fsync is off"]);

    api_host.admin.get("/livez").is(200, &[]);
    api_host.run(&format!("curl -sS --fail {}/metrics", api_host.admin.url)).says(22, &["401"]);
    let metrics = api_host
        .admin
        .get("/metrics")
        .is(
            200,
            &[
                r#"destination="acme",outcome="Completed"} 1"#,
                r#"destination="acme",outcome="Failed"} 0"#,
                r#"state="OutcomeUnknown"} 1"#,
                "waybill_contradictions_total 1",
                r#"{channel="broker",outcome="published"} 2"#,
                r#"{check="unknown_outcomes"} 1"#,
            ],
        )
        .text;
    assert!(!metrics.contains(&job));
    std::fs::write(api_host.path("metrics"), &metrics)?;
    api_host.ok("$PROGRAMS/promtool check metrics <metrics");

    let read = |file| std::fs::read_to_string(repository().join(file));
    let (alerts, guide, dashboard) = (
        read("deploy/alerts.yml")?,
        read("docs/guides/operation/monitoring.md")?,
        read("deploy/grafana.json")?.parse::<Value>()?,
    );
    let all = |pattern, text: &str| -> Vec<String> {
        regex::Regex::new(pattern).unwrap().captures_iter(text).map(|found| found[1].to_owned()).collect()
    };
    for used in all(r#"(waybill_\w+|check="\w+")"#, &format!("{alerts} {dashboard}")) {
        assert!(metrics.contains(&used), "{used} does not exist");
    }
    for documented in
        [all(r"alert: (\w+)", &alerts), all(r"# TYPE (\w+)", &metrics), all(r#"check="(\w+)"#, &metrics)].concat()
    {
        assert!(guide.contains(&documented), "{documented} is not in the guide");
    }
    let alerting = all(r#"check=~?"([^"]+)""#, &alerts).join("|");
    // The alert WaybillNotDelivered counts the files of these checks by destination.
    let of_files = ["undelivered", "contradiction", "rows_refused", "rows_owed", "missing_file", "deadline_missed"];
    let doctor: Value = api_host.admin.get("/v1/doctor").text.parse()?;
    let checks = doctor["checks"].as_array().unwrap().iter().map(|one| one["check"].as_str().unwrap());
    let silent: Vec<_> =
        checks.filter(|check| !alerting.split('|').chain(of_files).any(|named| named == *check)).collect();
    assert!(silent.is_empty(), "no alert has these checks: {silent:?}");
    // No rule or panel mixes two installations.
    let groupings = all(r"\b(?:max|sum|group|on) ?((?:by )?\([^)]*)", &alerts);
    assert!(groupings.iter().all(|labels| labels.contains("(job, namespace")), "{groupings:?}");
    let selectors = all(r"waybill_\w+(\{[^}]*|.)", &dashboard["panels"].to_string());
    assert!(selectors.iter().all(|labels| labels.contains("$job") && labels.contains("$namespace")), "{selectors:?}");
    let rules: Vec<_> = dashboard["panels"]
        .as_array()
        .unwrap()
        .iter()
        .map(|panel| json!({ "record": format!("panel{}", panel["id"]), "expr": panel["targets"][0]["expr"] }))
        .collect();
    std::fs::write(
        api_host.path("panels.yml"),
        json!({ "groups": [{ "name": "panels", "rules": rules }] }).to_string(),
    )?;
    api_host.ok("$PROGRAMS/promtool check rules panels.yml");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn out_11_a_failed_webhook_becomes_a_dead_letter_which_a_person_replays() -> anyhow::Result<()> {
    let (api_host, receiver) = with_webhooks().await?;
    api_host.ok(&format!("echo >down; {}", api_host.admin.creating("acme", 2)));
    api_host.until("waybill doctor", "webhook:shop: 2 dead").await?;
    let dead = api_host
        .admin
        .get("/v1/dead-letters?limit=1")
        .is(200, &["max_failures_exceeded", "receiver_failed"])
        .at("/next");
    api_host.run("rm down; waybill outbox replay").says(2, &["--reason"]);
    api_host.run("waybill outbox replay --channel mistyped --reason x").says(3, &["mistyped"]);
    api_host.run("waybill outbox replay --limit 1 --reason 'it is back'").says(0, &["1 dead letter", "More remain"]);
    api_host
        .until(&format!("waybill outbox show {dead}"), "published")
        .await?
        .says(0, &["by rosa: it is back", "max_failures_exceeded"]);
    api_host.run(&format!("waybill outbox replay {dead} --reason again")).says(4, &["NotDead"]);
    let answers: Vec<_> =
        documents(&receiver).iter().filter(|one| one["id"] == dead).map(|one| one["answered"].clone()).collect();
    assert_eq!(answers, [500, 500, 200]);
    assert_eq!(api_host.ok("waybill outbox list").stdout.matches("webhook:shop").count(), 1);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_host_without_its_database_is_live_but_not_ready() -> anyhow::Result<()> {
    let (acme, postgres) = SftpPartner::with_postgres(&[KEEPS]).await?;
    let api_host = ApiHost::of(acme, "public_metrics = true").await?;
    api_host.admin.get("/readyz").is(200, &[]);
    let away = async |_: &std::path::Path| {
        api_host.admin.get("/livez").is(200, &[]);
        api_host.admin.get("/readyz").is(503, &[]);
        api_host.admin.get("/v1/jobs").is(503, &["\"retry\":true"]);
        api_host.admin.get("/metrics").is(200, &["waybill_database_up 0"]);
        Ok(())
    };
    let _postgres = postgres.restart(away).await?;
    api_host.until(&format!("curl -s {}/readyz", api_host.admin.url), "ok\n").await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn out_02_out_08_disabled_outbox_leases_and_duplicate_owner_names_are_reported() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    acme.run("waybill doctor").says(4, &["PROBLEM hosts", "role worker"]);
    let hosts = tokio::try_join!(acme.host(), acme.host())?;
    assert!(!acme.run("waybill doctor").said.contains("duplicate_workers"));
    hosts.0.stop();
    hosts.1.stop();
    acme.edit("waybill.toml", "dispatcher = {", "dispatcher = { claim_leases = false, owner = 'twin',");
    let first = acme.host().await?;
    first.logs("[dispatcher] claim_leases").await?;
    acme.delivered("a").await?;
    assert!(!acme.run("waybill doctor").says(4, &["NOTE claim_leases"]).said.contains("duplicate_workers"));
    acme.edit("waybill.toml", "claim_leases = false,", "");
    let _second = acme.host().await?;
    acme.until("waybill doctor", "owner twin").await?.says(4, &["duplicate_workers", "`claim_leases` is off"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_doctor_reports_a_partners_key_that_expires_soon() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    let key = acme.ok("PATH=$PROGRAMS; gpg --batch --passphrase '' --quick-gen-key them future-default default 3d; gpgconf --kill all; gpg -a --export").stdout;
    acme.edit("partners/acme/partner.toml", "[options]", &format!("[options]\nrecipients = '''{key}'''"));
    acme.edit("partners/acme/partner.toml", "builtin = \"csv\"", "builtin = \"openpgp\"");
    let _host = acme.serve(&["acme"]).await?;
    acme.until("waybill doctor", "OpenPGP key of acme").await?;
    Ok(())
}
