//! APIs with common habits, none of which needs a person.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use serde_json::{Value, json};
use waybill_simulated::http::{HttpServer, Reply, Request};
use waybill_tests::SftpPartner;

use super::imports::{MANIFEST, add_crm};

const COMMIT: &str = "[api.commit]\nrequest = 'POST /imports'\ndelivered = [200]\nkeep = { id = 'id' }\n";
const PROGRESS: &str = "[api.look.progress]\nrequest = 'GET /imports/{id}'\nfield = 'state'\nready_values = ['done']\n";
const ERRORS: &str = "[api.look.errors]\nafter = 'progress'\nrequest = 'GET /imports/{id}/errors'\n";
const REFUSALS: &str = "unnamed_rows = 'accepted'\noptions = { refused_records = 'errors', row_fields = 'id' }";

fn reader(route: &str, keys: &str) -> String {
    format!("[[answers]]\nroute = '{route}'\nbuiltin = 'json'\nperiod_seconds = 600\nevery_seconds = 1\n{keys}\n")
}

fn ok(body: &Value) -> Reply {
    Reply::new(200, body.to_string())
}

async fn server(answer: impl Fn(&Request) -> Reply + Send + Sync + 'static) -> anyhow::Result<(HttpServer, String)> {
    let server = HttpServer::start(None, move |request| std::future::ready(Some(answer(&request)))).await?;
    let url = format!("http://127.0.0.1:{}", server.port());
    Ok((server, url))
}

/// Adds the partner crm with these tables, and two contacts for it.
async fn crm(url: &str, tables: &str) -> anyhow::Result<SftpPartner> {
    let acme = SftpPartner::new(&[]).await?;
    add_crm(&acme, url, tables)?;
    acme.ok("psql $DB -c \"INSERT INTO source.contacts (name) VALUES ('Ann'), ('Bob')\"
        waybill doctor snooze database_settings --for 1d --reason tests");
    Ok(acme)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn counts_that_accept_every_row_end_the_wait_for_an_error_report() -> anyhow::Result<()> {
    let (_api, url) = server(|request| match request.target.as_str() {
        "/imports" => ok(&json!({ "id": "7" })),
        "/imports/7" => ok(&json!({ "state": "done", "good": 2 })),
        _ => Reply::new(404, ""),
    })
    .await?;
    let counts =
        reader("progress", "accepted = ['done']\noptions = { file_result_field = 'state', accepted_count = 'good' }");
    let acme =
        crm(&url, &[COMMIT, PROGRESS, ERRORS, "absent = [404]\n", &reader("errors", REFUSALS), &counts].concat())
            .await?;
    let _host = acme.serve(&["crm"]).await?;
    acme.create_at("crm", "day");
    acme.until("waybill job answers day", "no error report").await?.says(0, &["2 of 2 accepted"]);
    acme.ok("waybill status");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_result_is_polled_by_post_and_only_a_named_origin_gets_the_credentials() -> anyhow::Result<()> {
    let seen = Arc::new(Mutex::new(Vec::new()));
    let tokens = Arc::clone(&seen);
    let (_store, store) = server(move |request| {
        tokens.lock().unwrap().push(request.header("Authorization").map(str::to_owned));
        Reply::new(if request.header("Authorization").is_some() { 200 } else { 401 }, "")
    })
    .await?;
    let (address, result) = (format!("{store}/upload"), Arc::new(Mutex::new("")));
    let second = Arc::clone(&result);
    let (_api, url) = server(move |request| match (request.method.as_str(), request.target.as_str()) {
        ("POST", "/uploads") => ok(&json!({ "url": address })),
        ("POST", "/imports") => ok(&json!({ "id": "7" })),
        ("POST", "/status") if request.body == r#"{"id": "7"}"# => {
            ok(&json!({ "state": "done", "rows": [{ "id": 1, "result": "ok" }, { "id": 2, "result": *second.lock().unwrap() }] }))
        }
        _ => Reply::new(404, ""),
    })
    .await?;
    let routes = format!(
        "[api.stage.create]\nrequest = 'POST /uploads'\nbody = ''\nkeep.url = 'url'\n[api.stage.content]\nrequest = 'PUT {{url}}'\n\
         {COMMIT}body = ''\n[api.look.rows]\nrequest = 'POST /status'\nbody = '{{\"id\": \"{{id}}\"}}'\nfield = 'state'\n\
         ready_values = ['done']\n"
    );
    let rows =
        reader("rows", "received = ['']\noptions = { records = 'rows', row_fields = 'id', result_field = 'result' }");
    let acme = crm(&url, &(routes + &rows)).await?;
    let destinations = "partners/crm/destinations.toml";
    acme.edit(destinations, "[[destination]]", &format!("[[destination]]\npresigned_origins = ['{store}']"));
    let host = acme.serve(&["crm"]).await?;
    acme.becomes(&acme.create_at("crm", "day"), "Failed/NotDelivered").await?;
    acme.until("waybill doctor", "credential_origins").await?;
    host.stop();

    acme.edit(destinations, "presigned_origins", "credential_origins");
    let _host = acme.serve(&["crm"]).await?;
    acme.run("waybill partner resume crm");
    acme.retry("day", "");
    acme.until("waybill row find 1", "accepted it").await?;
    acme.run("waybill row find 2").omits(&["accepted it"]);
    assert_eq!(acme.count("answers WHERE needs_person"), 0);
    // The result is requested again while a row is pending.
    *result.lock().unwrap() = "rejected";
    acme.until("waybill job answers day", "refused 1 row").await?;
    assert_eq!(acme.count("answers"), 2);
    assert_eq!(*seen.lock().unwrap(), [None, Some("Bearer our-token".to_owned())]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_reply_that_refuses_every_row_needs_no_import_id() -> anyhow::Result<()> {
    let (_api, url) = server(|_| ok(&json!({ "errors": [{ "id": 1 }, { "id": 2 }] }))).await?;
    let tables = [COMMIT, PROGRESS, ERRORS, &reader("commit", REFUSALS), &reader("errors", REFUSALS)].concat();
    let acme = crm(&url, &tables).await?;
    let _host = acme.serve(&["crm"]).await?;
    acme.becomes(&acme.create_at("crm", "day"), "Completed").await?;
    acme.tells("day", "refused").await?;
    acme.until("psql $DB -Atc \"SELECT 'awaited', count(*) FROM awaited_results\"", "awaited|0").await?;
    acme.run("waybill doctor").omits(&["answer_needs_person", "needs_attention"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_aborted_import_accepts_no_row_and_several_finished_states_are_noted() -> anyhow::Result<()> {
    let (_api, url) = server(|request| match request.target.as_str() {
        "/imports" => ok(&json!({ "id": "7" })),
        _ => ok(&json!({ "state": "Aborted", "errors": [] })),
    })
    .await?;
    let progress = PROGRESS.replace("'done'", "'JobComplete', 'Aborted'");
    let acme = crm(&url, &[COMMIT, &progress, ERRORS, &reader("errors", REFUSALS)].concat()).await?;
    let _host = acme.serve(&["crm"]).await?;
    acme.create_at("crm", "day");
    acme.until("waybill status", "Aborted").await?.says(4, &["Disputed"]);
    acme.run("waybill row find 1").omits(&["accepted it"]);
    acme.run("waybill doctor").omits(&["several_finished_values"]);

    acme.edit(MANIFEST, "'Aborted'", "'Halted'");
    acme.run("waybill partner check crm").says(0, &["JobComplete, Halted", "refused_values"]);
    acme.until("waybill doctor", "several_finished_values").await?;
    acme.run("waybill plugin test partners/crm --bless").says(0, &["finds a single refusal"]);
    acme.ok(r#"mkdir partners/crm/tests/answers; echo '{"errors": [{"id": 1}]}' >partners/crm/tests/answers/one.json"#);
    acme.ok("waybill plugin test partners/crm --bless").omits(&["finds a single refusal"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_token_that_ends_early_stops_nothing_but_a_new_one_that_is_refused_does() -> anyhow::Result<()> {
    let (issued, oldest_valid) = (AtomicUsize::new(0), Arc::new(AtomicUsize::new(0)));
    let valid = Arc::clone(&oldest_valid);
    let (_api, url) = server(move |request| {
        let token = request.header("Authorization").and_then(|header| header.rsplit('-').next()?.parse().ok());
        match request.target.as_str() {
            "/token" => ok(&json!({ "access_token": format!("token-{}", issued.fetch_add(1, Ordering::SeqCst)), "expires_in": 3600 })),
            _ => Reply::new(if token >= Some(valid.load(Ordering::SeqCst)) { 201 } else { 401 }, ""),
        }
    })
    .await?;
    let acme = SftpPartner::new(&[]).await?;
    acme.ok("rm -r partners/acme; umask 077; echo client-secret >client.secret");
    let login = format!("--oauth-url {url}/token --oauth-client us --oauth-secret-file client.secret");
    acme.add("shop", &format!("--to {url}/imports --delivered 201 {login}"), &[]);
    let _host = acme.serve(&["shop"]).await?;
    let send = async |key, end| acme.becomes(&acme.create_at("shop", key), end).await;

    send("first", "Completed").await?;
    oldest_valid.store(1, Ordering::SeqCst);
    send("second", "Failed/NotDelivered").await?;
    send("third", "Completed").await?;
    oldest_valid.store(usize::MAX, Ordering::SeqCst);
    send("fourth", "Failed/NotDelivered").await?;
    send("fifth", "Failed/NotDelivered").await?;
    acme.until("waybill doctor", "check our credentials").await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_redirect_is_shown_with_its_target() -> anyhow::Result<()> {
    let headers = vec![("Location".to_owned(), "https://new.example/imports?key=canary".to_owned())];
    let (_api, url) = server(move |_| Reply { headers: headers.clone(), ..Reply::new(301, "") }).await?;
    let acme = crm(&url, COMMIT).await?;
    let _host = acme.serve(&["crm"]).await?;
    acme.run("waybill partner check crm").says(0, &["https://new.example/imports"]).omits(&["canary"]);
    acme.create_at("crm", "day");
    acme.until("waybill doctor", "(to https://new.example/imports)").await?.omits(&["canary"]);
    Ok(())
}
