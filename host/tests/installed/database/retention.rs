//! `waybill purge`.

use serde_json::json;

use crate::acme::DECIDED;
use crate::service::Service;

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_purge_takes_settled_history_and_leaves_what_guards_against_a_second_delivery() -> anyhow::Result<()> {
    let service = Service::start().await?;
    let purge = |more: &str| service.run(&format!("waybill purge --admin-url $DB {more}"));
    let cursor = service.admin.get("/v1/events").at("/next");
    let contradicted = service.delivered("c").await?;
    service.server.put("/c.csv", "")?;
    service.ok(&format!("waybill job look {contradicted}"));
    let failed = service.unsent("b").await?;
    let done = service
        .admin
        .post("/v1/jobs", &json!({ "destination": "acme", "delivery_key": "a", "scope": { "who": "Ann Private" } }))
        .at("/job");
    service.becomes(&done, "Completed").await?;
    service.until("psql $DB -Atc 'SELECT count(*) = count(ended_at) FROM looks'", "t").await?;
    service.collects(".part");
    let (unknown, queued) = (service.create("d"), service.admin.queued());
    service.becomes(&unknown, "OutcomeUnknown").await?;

    purge("").says(0, &["everything is kept"]);
    service.edit("waybill.toml", "[http]", "[retention]\nhistory = '1 day'\nevents = '1 day'\nidempotency_keys = '1 day'\nexport_directory = 'old'\n[http]");
    purge("").says(0, &["0 jobs, 0 events and 0 idempotency keys"]);
    service.edit("waybill.toml", "1 day", "1s");
    service.until("waybill purge --admin-url $DB --dry-run", "2 jobs would").await?;
    service.run("echo >old; waybill purge --admin-url $DB").says(1, &["nothing more was removed"]);
    service.ok("rm old");
    purge("").says(0, &["the history of 2 jobs"]);
    service.run("cat old/*").says(0, &["Ann Private", "PublishIntended", &failed]);
    assert!(!service.ok("pg_dump $DB").stdout.contains("Ann Private"));
    assert_eq!(service.count(&format!("idempotency_keys WHERE answer ->> 'job' = '{done}'")), 0);
    service.admin.get(&format!("/v1/events?cursor={cursor}")).is(409, &["CursorLost"]);
    for kept in [&unknown, &queued, &contradicted] {
        assert!(!service.explain(kept).said.contains("purged"));
    }

    service.explain(&done).says(0, &["Completed", "were purged"]);
    service.run("waybill job create --destination acme --key a").says(4, &["KeyTaken"]);
    for command in [
        format!("replace {failed} --reason r"),
        format!("look {done}"),
        format!("correct {done} --from completed --to failed {DECIDED}"),
    ] {
        service.run(&format!("waybill job {command}")).says(4, &["Purged"]);
    }
    service.run("waybill job replace-unsent --destination acme --reason r").says(0, &["0 jobs"]);
    // Each of those commands has shown the witness, whose job is purged.
    service.run("waybill database show").says(0, &["held back  no jobs"]);
    service.ok("waybill database restored --reason snapshot");
    purge("").says(4, &["nothing is purged"]);
    Ok(())
}
