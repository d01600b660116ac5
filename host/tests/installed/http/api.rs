//! The API's conventions.

use serde_json::json;
use waybill_tests::api_host::{ApiClient, documents, listen, new_key, receiver};
use waybill_tests::sftp_partner::KEEPS;
use waybill_tests::sftp_server::{Action, When};
use waybill_tests::{ApiHost, Process, SftpPartner, extra_tool, is_current, repository};

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn api_01_the_document_is_current() -> anyhow::Result<()> {
    let api_host = ApiHost::start().await?;
    is_current("docs/openapi.json", &api_host.admin.get("/v1/openapi.json").text);
    api_host
        .admin
        .get("/v1/docs")
        .is(200, &["/v1/jobs/{job}/cancellations", "delivery_key", "KeyTaken", "Signed in as"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "make test-all"]
async fn api_01_a_fuzzer_finds_no_answer_outside_the_document() -> anyhow::Result<()> {
    let api_host = ApiHost::start().await?;
    let ApiClient { url, token } = &api_host.admin;
    // Without real ids and fresh keys it would not get past the first checks.
    let jobs = [api_host.delivered("a").await?, api_host.unsent("b").await?, api_host.admin.queued()].join(",");
    let own = api_host.admin.get("/v1/tokens").at("/0/id");
    let root = repository().display().to_string();
    let schemathesis = extra_tool("target/tools/python/bin/schemathesis");
    api_host.ok(&format!(
        "OWN_TOKEN={own} JOBS={jobs} PYTHONDONTWRITEBYTECODE=1 SCHEMATHESIS_HOOKS={root}/tests/tools/fuzz_hooks.py {schemathesis} \
         run {url}/v1/openapi.json -H 'Authorization: Bearer {token}' --phases coverage,fuzzing --max-examples 15 --seed 1 \
         --suppress-health-check all \
         --checks not_a_server_error,status_code_conformance,content_type_conformance,response_schema_conformance"
    ));
    api_host.admin.get("/v1/me").is(200, &[]);
    api_host
        .admin
        .get("/metrics")
        .is(200, &[r#"route="/v1/jobs",status="201""#, r#"route="/v1/jobs/{job}/explanation",status="200""#]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn api_03_a_write_needs_an_idempotency_key_and_is_performed_once_per_key() -> anyhow::Result<()> {
    let api_host = ApiHost::start().await?;
    let (api, failed) = (&api_host.admin, api_host.unsent("a").await?);
    let missing = api
        .send("POST", "/v1/jobs", r#"{"destination":"acme"}"#, &[])
        .is(400, &["urn:waybill:problem:IdempotencyKeyMissing", "\"next\""]);
    assert_eq!(missing.header("content-type"), "application/problem+json");
    for (path, body, other) in [
        ("/v1/jobs".to_owned(), r#"{"destination":"acme","delivery_key":"b"}"#, r#"{"destination":"acme"}"#),
        (format!("/v1/jobs/{failed}/replacements"), r#"{"reason":"again"}"#, r#"{"reason":"other"}"#),
    ] {
        let key = new_key();
        api.send("POST", &path, r#"{"reson":""}"#, &[&key]).is(400, &["unknown field `reson`"]);
        let first = api.send("POST", &path, body, &[&key]).is(201, &[]);
        api_host.becomes(&api.get(first.header("location")).at("/job"), "Completed").await?;
        assert_eq!(api.send("POST", &path, body, &[&key]).is(201, &[]).json, first.json);
        api.send("POST", &path, other, &[&key]).is(422, &["OtherContent"]);
    }
    assert_eq!((api_host.publishes("a"), api_host.publishes("b")), (1, 1));
    api.post("/v1/jobs", &json!({ "destination": "acme", "delivery_key": "b" }))
        .is(409, &["KeyTaken", "\"next\":\"GET /v1/jobs/"]);

    // A client that hangs up leaves its request in flight, and gets the answer later.
    let (held, ApiClient { url, token }) = (api_host.server.hold(When::Before, Action::Write), api);
    let check =
        format!("exec curl -s -X POST --oauth2-bearer {token} -H Idempotency-Key:c {url}/v1/destinations/acme/checks");
    let first = api_host.start(&check)?;
    held.reached().await?;
    drop(first);
    api_host.run(&check).says(0, &["InFlight", "\"status\":409", "\"retry\":true"]);
    held.open();
    api_host.until(&check, "\"outcome\":\"Agrees\"").await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn api_03_edits_and_corrections_need_the_current_etag_and_paging_is_stable_under_writes() -> anyhow::Result<()> {
    let api_host = ApiHost::start().await?;
    let api = &api_host.admin;
    let mut jobs: Vec<_> = (0..5).map(|_| api.queued()).collect();
    let (path, mut page) = (format!("/v1/jobs/{}", jobs[0]), api.get("/v1/jobs?limit=2"));
    loop {
        page.json["items"].as_array().unwrap().iter().for_each(|job| assert_eq!(job["job"], jobs.pop().unwrap()));
        api.queued();
        let Some(next) = page.json["next"].as_str() else { break };
        page = api.get(&format!("/v1/jobs?limit=2&status=queued&cursor={next}"));
    }
    assert!(jobs.is_empty());

    let tag = || format!("If-Match: {}", api.get(&path).header("etag"));
    let edit = |body, tag: &str| api.send("PATCH", &format!("{path}/terms"), body, &[&new_key(), tag]);
    let first = tag();
    edit(r#"{"scope":{"a":"b"}}"#, "X: y").is(428, &[]);
    api.get(&path.replace("jobs/", "audit?target=")).is(200, &["IfMatchMissing"]);
    edit(r#"{"scope":{"a":"b"}}"#, &first).is(200, &["\"not_before\":\"2999-01-01T00:00:00Z\""]);
    edit(r#"{"start_now":true}"#, &first).is(412, &["version 1"]);
    api_host.becomes(&edit(r#"{"start_now":true}"#, &tag()).at("/job"), "Completed").await?;

    let correct = |to, tag: &str| {
        api.send(
            "POST",
            &format!("{path}/corrections"),
            &json!({ "to": to, "reason": "r", "evidence": "e" }).to_string(),
            &[&new_key(), tag],
        )
    };
    correct("completed", "If-Match: \"3-Failed\"").is(412, &[]);
    correct("completed", &tag()).is(409, &["NothingToCorrect"]);
    correct("not_delivered", &tag()).is(200, &["Corrected"]);
    let with_code = json!({ "to": "completed", "failure_reason": "NotDelivered", "reason": "r", "evidence": "e" });
    api.send("POST", &format!("{path}/corrections"), &with_code.to_string(), &[&new_key(), &tag()])
        .is(409, &["CodeWithoutFailure"]);
    let history = api.get(&format!("{path}/history")).is(200, &["PublishIntended", "job.correct"]);
    assert!(history.header("content-disposition").starts_with("attachment"));
    for step in api.get(&format!("{path}/explanation")).is(200, &["\"request\""]).json["next"].as_array().unwrap() {
        if let Some((method, path)) = step["request"].as_str().and_then(|request| request.split_once(' ')) {
            assert!([200, 400].contains(&api.send(method, path, "", &[]).status), "{step}");
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn can_08_the_http_status_of_a_cancellation_reports_its_outcome() -> anyhow::Result<()> {
    let api_host = ApiHost::start().await?;
    let cancel = |job: &str| api_host.admin.post(&format!("/v1/jobs/{job}/cancellations"), &json!({}));
    cancel(&api_host.admin.queued()).is(200, &["CanceledWhileQueued"]);
    for (key, action, status, code, end, publishes) in
        [("a", Action::Stat, 202, "StopRequested", "Stopped", 0), ("b", Action::Write, 409, "TooLate", "Completed", 1)]
    {
        let (held, job) = (api_host.server.hold(When::Before, action), api_host.create(key));
        held.reached().await?;
        assert!(!cancel(&job).is(status, &[code]).text.to_lowercase().contains("canceled"));
        held.open();
        api_host.becomes(&job, end).await?;
        assert_eq!(api_host.publishes(key), publishes);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn events_resume_without_a_gap_although_an_earlier_one_commits_later() -> anyhow::Result<()> {
    let api_host = ApiHost::start().await?;
    let reader = api_host.client("feed --role reader");
    let follow = |header: &str| {
        api_host.start(&format!(
            "exec curl -sN --oauth2-bearer {} -H Accept:text/event-stream -H '{header}' {}/v1/events",
            reader.token, reader.url
        ))
    };
    let slow = api_host.admin.queued();
    // The cancellation's commit waits, as for a slow disk, with its event written.
    api_host.ok("psql $DB -c 'CREATE FUNCTION slow() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM pg_sleep(0.05) \
        FROM generate_series(1, 1200) WHERE NOT pg_try_advisory_xact_lock(7); RETURN NULL; END $$; \
        CREATE CONSTRAINT TRIGGER slow AFTER INSERT ON cancellation_requests INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION slow()'");
    let mut disk = api_host.database.admin().await?.acquire().await?.detach();
    sqlx::query("SELECT pg_advisory_lock(7)").execute(&mut disk).await?;
    let (stream, cancel) = (follow("X: y")?, api_host.start(&format!("exec waybill job cancel {slow}"))?);
    api_host
        .until("psql $DB -c 'SELECT wait_event FROM pg_stat_activity WHERE datname = current_database()'", "PgSleep")
        .await?;
    stream.logs("id: ").await?;
    stream.logs(&api_host.admin.queued()).await?;
    let seen = stream.log();
    assert!(!seen.contains(&slow));
    let lines = |start: &str| seen.lines().filter(|line| line.starts_with(start)).count();
    assert_eq!((lines("id: "), lines("event: stream.position")), (lines("data: {"), 1), "{seen}");
    drop((stream, disk));
    cancel.wait();

    let last = seen.lines().rev().find_map(|line| line.strip_prefix("id: ")).unwrap();
    let stream = follow(&format!("Last-Event-ID: {last}"))?;
    api_host.create("a");
    stream.logs("Completed").await?;
    let types: Vec<_> =
        stream.log().lines().filter_map(|line| line.strip_prefix("event: job.").map(str::to_owned)).collect();
    assert_eq!(types, ["ended", "queued", "running", "delivering", "ended"]);
    api_host.ok(&format!("waybill token revoke {}", api_host.admin.get("/v1/tokens").at("/1/id")));
    stream.wait();
    api_host.admin.post("/v1/database/restores", &json!({ "reason": "snapshot" })).is(200, &[]);
    api_host.admin.get(&format!("/v1/events?cursor={last}")).is(409, &["CursorLost"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn hosts_with_one_role_each_need_only_that_roles_database_logins_and_share_a_trace() -> anyhow::Result<()> {
    const TRACE: &str = "0af7651916cd43dd8448eb211c80319c";
    let acme = SftpPartner::new(&[KEEPS]).await?;
    let ((collector, address), api) = (receiver(&acme).await?, listen(&acme, "api.toml", "")?);
    let serve = |more| acme.start(&format!("OTEL_EXPORTER_OTLP_ENDPOINT={address} {more}"));
    let logins = || {
        acme.ok("psql $DB -Atc \"SELECT string_agg(DISTINCT substr(usename, 9), ' ') FROM pg_stat_activity WHERE datname = current_database() AND application_name LIKE 'waybill %'\"").stdout
    };
    let front = serve("WAYBILL_PARTNERS=none exec waybill serve --roles api --config api.toml")?;
    front.logs("listening on").await?;
    assert_eq!(logins(), "api\n");
    api.get("/v1/partners").is(409, &["NoWorker"]);
    let upkeep = serve("exec waybill serve --roles upkeep")?;
    upkeep.logs("the bundle is served").await?;
    assert_eq!(logins(), "api dispatcher reconciler recovery\n");
    let worker = serve("exec waybill serve --roles worker")?;
    worker.logs("the bundle is served").await?;
    worker.logs("serving").await?;

    api.post("/v1/destinations/acme/checks", &json!({})).is(200, &["Agrees"]);
    api.post("/v1/destinations/acme/samples", &json!({ "rows": 1 })).is(200, &[r#""rows":[["1","Ann"]]"#]);
    api.post("/v1/destinations/acme/previews", &json!({})).is(200, &[r#""lines":["id,name","1,Ann""#]);
    api.get("/partners/acme?tab=setup").is(200, &["host key", "FROM (VALUES"]);
    api.get("/v1/partners/nobody").is(404, &["nobody"]);
    api.post("/v1/destinations/acme/pause", &json!({ "reason": "night" })).is(200, &[]);
    let headers = [&new_key(), &format!("traceparent: 00-{TRACE}-b7ad6b7169203331-01"), "X-Request-Id: order-7"];
    let job = api.send("POST", "/v1/jobs", r#"{"destination":"acme","delivery_key":"a"}"#, &headers).at("/job");
    api.post("/v1/destinations/acme/resume", &json!({})).is(200, &["\"woken\":1"]);
    acme.becomes(&job, "Completed").await?;
    api.post(&format!("/v1/jobs/{job}/reconciliations"), &json!({})).is(403, &["CorrectionsOff"]);
    acme.run(&format!("{} waybill job look {job}; waybill host list", api.environment()))
        .says(0, &["Looked", " api ", " worker ", " upkeep "]);
    front.logs("request_id=order-7").await?;
    assert!(!acme.ok("pg_dump $DB").stdout.contains("\"Ann\""), "a sample is not kept");

    [front, upkeep, worker].into_iter().for_each(Process::stop);
    let spans = documents(&collector);
    let span = |name| spans.iter().find(|span| span["span"] == name && span["trace"] == TRACE).expect(name);
    assert_eq!(
        (&span("publish")["parent"], &span("attempt")["parent"]),
        (&span("attempt")["id"], &span("request")["id"])
    );
    assert!(spans.iter().any(|span| span["span"] == "duty"));
    assert_eq!(acme.ok("waybill host list").stdout.matches("stopped").count(), 3);
    Ok(())
}
