//! `waybill purge`.

use serde_json::json;
use waybill_tests::ApiHost;
use waybill_tests::sftp_partner::DECIDED;

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_purge_removes_settled_history_but_keeps_what_prevents_a_second_delivery() -> anyhow::Result<()> {
    let api_host = ApiHost::start().await?;
    let purge = |more: &str| api_host.run(&format!("waybill purge --admin-url $DB {more}"));
    let cursor = api_host.admin.get("/v1/events").at("/next");
    let contradicted = api_host.delivered("c").await?;
    api_host.server.put("/c.csv", "")?;
    api_host.ok(&format!("waybill job look {contradicted}"));
    let failed = api_host.unsent("b").await?;
    let done = api_host
        .admin
        .post("/v1/jobs", &json!({ "destination": "acme", "delivery_key": "a", "scope": { "who": "Ann Private" } }))
        .at("/job");
    api_host.becomes(&done, "Completed").await?;
    api_host.until("psql $DB -Atc 'SELECT count(*) = count(ended_at) FROM looks'", "t").await?;
    api_host.collects(".part");
    let (unknown, queued) = (api_host.create("d"), api_host.admin.queued());
    api_host.becomes(&unknown, "OutcomeUnknown").await?;

    purge("").says(0, &["Off:", "[retention]"]);
    api_host.edit("waybill.toml", "[http]", "[retention]\nhistory = '1 day'\nevents = '1 day'\nidempotency_keys = '1 day'\nexport_directory = 'old'\n[http]");
    purge("").says(0, &["0 jobs, 0 events and 0 idempotency keys"]);
    api_host.edit("waybill.toml", "1 day", "1s");
    // A failed delivery keeps its history until it is given up, because a retry needs that history.
    api_host.until("waybill purge --admin-url $DB --dry-run", "1 job would").await?;
    api_host.ok(&format!("waybill job give-up {failed} --reason 'no longer needed'"));
    api_host.until("waybill purge --admin-url $DB --dry-run", "2 jobs would").await?;
    api_host.run("echo >old; waybill purge --admin-url $DB").says(1, &["old/history-", "os error 17"]);
    api_host.ok("rm old");
    purge("").says(0, &["history of 2 jobs"]);
    api_host.run("cat old/*").says(0, &["Ann Private", "PublishIntended", &failed]);
    assert!(!api_host.ok("pg_dump $DB").stdout.contains("Ann Private"));
    assert_eq!(api_host.count(&format!("idempotency_keys WHERE answer ->> 'job' = '{done}'")), 0);
    api_host.admin.get(&format!("/v1/events?cursor={cursor}")).is(409, &["CursorLost"]);
    for kept in [&unknown, &queued, &contradicted] {
        assert!(!api_host.explain(kept).said.contains("purged"));
    }

    api_host.explain(&done).says(0, &["Completed", "were purged"]);
    api_host.run("waybill job create --destination acme --key a").says(4, &["KeyTaken"]);
    for command in [
        format!("retry {failed} --reason r"),
        format!("look {done}"),
        format!("settle {done} --outcome not-delivered --anyway {DECIDED}"),
    ] {
        api_host.run(&format!("waybill job {command}")).says(4, &["Purged"]);
    }
    api_host.run("waybill job retry --destination acme --reason r").says(0, &["0 jobs"]);
    // Each of those commands has checked the witness (the host's note of its last publish) against the database. The
    // witness's job is purged, which must not be mistaken for a restore.
    api_host.run("waybill database show").says(0, &["paused     no jobs"]);
    api_host.ok("waybill database restored --reason snapshot");
    purge("").says(4, &[]);
    Ok(())
}
