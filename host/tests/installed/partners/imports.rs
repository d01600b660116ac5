//! APIs that assign their own ids and return results, set up with the guide's own text. The tests check the API's log.

use std::sync::{Arc, Mutex};

use serde_json::json;
use waybill_simulated::http::Reply;
use waybill_tests::https_api::Fault;
use waybill_tests::sftp_server::When;
use waybill_tests::{HttpsApi, SftpPartner, repository, wait};

use super::import_api::{ImportApi, Mishap};

pub(super) const MANIFEST: &str = "partners/crm/partner.toml";
const DESTINATIONS: &str = "partners/crm/destinations.toml";
const NEEDS_PERSON: &str = "waybill answer list --needs-person --json";

/// The guide's block of code that has this text.
pub(super) fn guide(text: &str) -> String {
    let guide = std::fs::read_to_string(repository().join("docs/guides/partners/https.md")).unwrap();
    let block = guide.split("```").skip(1).step_by(2).find(|block| block.contains(text)).unwrap();
    block.split_once('\n').unwrap().1.replace("every_seconds = 60", "every_seconds = 1")
}

pub(super) fn add_crm(acme: &SftpPartner, url: &str, tables: &str) -> anyhow::Result<()> {
    acme.ok("rm -r partners/acme; umask 077; echo our-token >crm.token
        psql $DB -c 'CREATE SCHEMA IF NOT EXISTS source; CREATE TABLE source.contacts (id serial, name text)'");
    acme.ok(&format!("{} --no-check", guide("partner add").trim().replace("https://api.crm.example", url)));
    let manifest = acme.read(MANIFEST)?;
    let (before, commit) = manifest.split_once("[api.commit]").unwrap();
    let after = commit.split_once("refused = []").unwrap().1;
    Ok(std::fs::write(acme.path(MANIFEST), format!("{before}{tables}{after}"))?)
}

/// Adds one good row and two bad ones, and sends what is due.
fn send(acme: &SftpPartner, key: &str) -> String {
    acme.ok("psql $DB -c \"INSERT INTO source.contacts (name) VALUES ('good'), ('bad'), ('bad')\"");
    acme.create_at("crm", key)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_throttled_commit_and_a_lost_reply_need_no_attention_but_three_refused_rows_do() -> anyhow::Result<()> {
    // This only skips the pauses after the two faults, which would take most of a minute.
    import_in_pieces(25, 10, "waybill partner resume crm").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "make test-all"]
async fn twenty_five_thousand_rows_are_imported_in_pieces() -> anyhow::Result<()> {
    import_in_pieces(25_000, 10_000, "true").await
}

async fn import_in_pieces(rows: usize, at_a_time: usize, meanwhile: &str) -> anyhow::Result<()> {
    let (acme, api) = (SftpPartner::new(&[]).await?, ImportApi::start(at_a_time).await?);
    add_crm(
        &acme,
        &api.url(),
        &(guide("api.stage.create") + &guide("pieces =").replace("10000", &at_a_time.to_string())),
    )?;
    acme.ok(&format!(
        "psql $DB -c \"INSERT INTO source.contacts SELECT n, CASE WHEN n IN (2, 3, 5) THEN 'bad' ELSE 'good' END FROM generate_series(1, {rows}) n\""
    ));
    api.once("PATCH", Mishap::Unanswered);
    api.throttles_once("PATCH");
    let _host = acme.serve(&["crm"]).await?;
    acme.create_at("crm", "all");
    let is_delivered = async || {
        tokio::time::sleep(std::time::Duration::from_millis(500)).await;
        acme.run(meanwhile);
        Ok((acme.count("export_jobs WHERE delivery_key = 'all' AND status = 'Completed'") == 1).then_some(()))
    };
    wait::until_within(3 * wait::BOUND, "all pieces", is_delivered).await?;
    acme.until("psql $DB -Atc \"SELECT count(*) || ' answered' FROM job_answers\"", "3 answered").await?;
    assert!(api.state().has_met_all_mishaps());
    assert_eq!(api.taken(), (1..=rows).filter(|row| ![2, 3, 5].contains(row)).collect::<Vec<_>>());

    let first =
        api.state().imports.iter().find(|one| one.commits == 1 && one.rows[0] == "1,good").unwrap().label.clone();
    acme.run(&format!("waybill job answers {first}")).says(0, &["no such name"]);
    acme.run("waybill partner balance crm").says(0, &["0 on the way, 3 refused, 0 owed"]).omits(&["unconfirmed"]);
    acme.until(
        "psql $DB -Atc \"SELECT array_agg(delivery_key) FROM problems WHERE closed_at IS NULL\"",
        &format!("{{{first}}}"),
    )
    .await?;
    acme.ok(&format!(
        "psql $DB -c \"UPDATE source.contacts SET name = 'good'\"; waybill job retry {first} --reason corrected"
    ));
    acme.create_at("crm", "rest");
    acme.until("waybill row find 5", "accepted it").await?;
    assert_eq!(api.taken(), (1..=rows).collect::<Vec<_>>());
    acme.ok("waybill partner balance crm").says(0, &["0 on the way, 0 owed"]).omits(&["unconfirmed"]);
    // Three imports have one page, and one has three.
    assert_eq!(api.state().log.iter().filter(|request| request.contains("/errors")).count(), 6);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn only_a_jobs_own_id_settles_it_and_stops_its_replacement_also_after_a_restore() -> anyhow::Result<()> {
    let (acme, api) = (SftpPartner::new(&[]).await?, ImportApi::start(100).await?);
    add_crm(&acme, &api.url(), &guide("api.stage.create"))?;
    let host = acme.serve(&["crm"]).await?;
    acme.ok("pg_dump --clean --exclude-schema source $DB >dump.sql");
    api.once("PATCH", Mishap::Lost);
    acme.becomes(&send(&acme, "late"), "OutcomeUnknown").await?;
    acme.tells("late", "checked again")
        .await?
        .says(0, &["OutcomeUnknown", "Your API gave it the id imp0"])
        .omits(&["to answer"]);
    host.stop();
    api.state().imports[0].commits = 1;
    acme.ok("psql -q -v ON_ERROR_STOP=1 $DB -f dump.sql; waybill database restored --reason backup");
    let _host = acme.serve(&["crm"]).await?;
    acme.ok(acme.run("waybill database recover").stdout.rsplit("this plan: ").next().unwrap());
    acme.until("waybill job explain late", "1 of 3 accepted").await?;
    assert_eq!(acme.details("late")["reply_fields"], json!({ "id": "imp0" }));
    acme.run("waybill job list --search imp0").says(0, &["late"]);

    for (key, request, reply, words) in [
        ("empty", "POST", json!({ "id": " " }), "has no \"id\""),
        ("taken", "POST", json!({ "id": "imp0" }), "imp0 already belongs"),
        ("early", "GET /imports/imp1", json!({ "state": "queued" }), "delivered before its commit"),
    ] {
        api.replies_once(request, &reply);
        acme.becomes(&send(&acme, key), if key == "early" { "OutcomeUnknown" } else { "Failed/NotDelivered" }).await?;
        acme.run("waybill partner show crm").says(0, &[words]);
        acme.ok("waybill partner resume crm");
    }
    assert_eq!(api.taken(), [1]);

    // Its result never comes, so only the status route can show that the person is wrong.
    api.replies_once("GET /imports/imp2/errors", &json!({}));
    acme.becomes(&send(&acme, "there"), "Completed").await?;
    acme.ok("waybill job settle there --outcome not-delivered --anyway --reason mistaken --evidence call");
    acme.becomes(&acme.retry("there", "--cannot-upload ended --file-removed"), "Failed/OriginalDelivered").await?;
    assert_eq!(api.state().imports.len(), 3);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_result_counts_only_with_all_its_pages() -> anyhow::Result<()> {
    let (acme, api) = (SftpPartner::new(&[]).await?, ImportApi::start(3).await?);
    let by_offset =
        guide("api.stage.create").replace("cursor={cursor}", "offset={offset}").replace("next_page = \"next\"", "");
    add_crm(&acme, &api.url(), &by_offset.replace("options = {", "options = { refused_count = 'total',"))?;
    for (old, new, words) in [
        ("after = \"progress\"", "# after", "`ready_values` and `waiting_values`"),
        ("keep = { id", "keep = { nr", "{id} has no value"),
        ("body = '{\"state", "# '{\"state", "`body = \"\"`"),
    ] {
        acme.edit(MANIFEST, old, new);
        let said = acme.run("waybill plugin test partners/crm").said;
        assert!(said.contains(words), "{said}");
        acme.edit(MANIFEST, new, old);
    }
    let second_page = |import: usize| format!("GET /imports/imp{import}/errors?offset=1");
    api.throttles_once(&second_page(0));
    api.once(&second_page(0), Mishap::Reply(Reply::new(404, "")));
    api.replies_once(&second_page(1), &json!({ "errors": [{ "id": "5", "message": "no such name" }], "total": 2 }));
    api.replies_once(&second_page(2), &json!({ "errors": [], "total": 2 }));
    api.once(&second_page(3), Mishap::Reply(Reply::new(200, " ".repeat(9 << 20))));
    for state in ["open", "paused"] {
        api.replies_once("GET /imports/imp4", &json!({ "state": state }));
    }
    let _host = acme.serve(&["crm"]).await?;
    let keys = ["interrupted", "looping", "short", "long", "failed"];
    for key in keys {
        acme.becomes(&send(&acme, key), "Completed").await?;
    }
    acme.until("waybill job explain interrupted", "1 of 3 accepted").await?;
    for words in ["repeats an earlier page", "counts 2 entries", "longer than 8 MiB", "does not list"] {
        acme.until(NEEDS_PERSON, words).await?;
    }
    assert_eq!(acme.count("job_answers"), 1);
    acme.run("waybill job explain failed").says(0, &["waybill answer show"]);
    acme.run("waybill status").says(4, &["Disputed", "result is not known", "offset={offset} repeats an earlier"]);
    acme.run(
        "waybill answer dismiss $(psql $DB -Atc 'SELECT id FROM answers WHERE needs_person LIMIT 1') --reason old",
    )
    .says(4, &["ResultUnknown"]);

    acme.ok("waybill answer fetch crm");
    for key in keys {
        acme.until(&format!("waybill job explain {key}"), "1 of 3 accepted").await?;
    }
    acme.run("waybill answer list --needs-person").says(0, &["No answer"]);
    acme.until("psql $DB -Atc \"SELECT count(*) || ' awaited' FROM awaited_results\"", "0 awaited").await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_throttled_result_goes_on_at_the_page_that_an_object_names() -> anyhow::Result<()> {
    let (acme, api) = (SftpPartner::new(&[]).await?, ImportApi::start(3).await?);
    let tables = guide("api.stage.create").replace("total = \"total\"", "");
    add_crm(&acme, &api.url(), &tables.replace("next_page = \"next\"", "next_page = 'paging/next/after[0]'"))?;
    let first_page = json!({ "errors": [{ "id": "2" }], "paging": { "next": { "after": [1] } } });
    api.replies_once("GET /imports/imp0/errors", &first_page);
    api.once("GET /imports/imp0/errors?cursor=1", Mishap::Reply(Reply::new(429, "")));
    let _host = acme.serve(&["crm"]).await?;
    send(&acme, "paged");
    acme.until("waybill job explain paged", "of 3 accepted").await?.says(0, &["1 of 3 accepted"]);
    assert_eq!(api.state().log.iter().filter(|request| request.ends_with("/errors")).count(), 1);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_presigned_address_gets_no_credentials_and_the_commits_reply_is_an_answer() -> anyhow::Result<()> {
    const SIGNATURE: &str = "canary-signature";
    let acme = SftpPartner::new(&[]).await?;
    let (api, store) = (HttpsApi::demanding_a_certificate(&acme).await?, HttpsApi::start(&acme).await?);
    let unlisted = ImportApi::start(0).await?;
    let tables = guide("api.stage.create");
    let reader =
        tables.split_once("route = \"errors\"").unwrap().1.replace("every_seconds = 1", "every_seconds = 3600");
    add_crm(&acme, &api.url(), &format!("{}[answers]\nroute = 'commit'{reader}", guide("PUT {url}")))?;
    acme.ok("cat api-*.pem >partners/crm/all.pem");
    let keys = format!(
        "presigned_origins = {:?}\nca_file = 'all.pem'\nclient_certificate_file = '../../client.pem'\nclient_key_file = '../../client.key'\ntoken_file",
        [api.url(), store.url()]
    );
    acme.edit(DESTINATIONS, "token_file", &keys);
    let next = Arc::<Mutex<(String, String)>>::default();
    let scripted = Arc::clone(&next);
    api.hook(move |_, request| {
        let (origin, feed) = scripted.lock().unwrap().clone();
        let body = match request.target.as_str() {
            "/documents" => json!({ "document": { "id": "a\"b", "url": format!("{origin}/in?sig={SIGNATURE}") } }),
            "/feeds" if feed == "lost" => return Some(Fault::Cut),
            "/feeds" => json!({ "errors": [{ "id": 2, "message": "no such name" }] }),
            _ => return None,
        };
        let headers = vec![("Location".to_owned(), format!("/feeds/{feed}"))];
        Some(Fault::Reply(Reply { headers, ..Reply::new(200, body.to_string()) }))
    });
    store.once(When::Before, ("PUT", ""), Fault::Reply(Reply::new(403, SIGNATURE)));
    store.hook(|_, _| Some(Fault::Reply(Reply::new(200, ""))));
    let host = acme.start("exec waybill serve >host.log 2>&1")?;
    acme.until("cat host.log", "the bundle is served").await?;

    // The API's own server demands our certificate, so an upload to it shows whether that is presented.
    for (key, origin, words) in
        [("unlisted", unlisted.url(), "presigned_origins"), ("strict", api.url(), ""), ("denied", store.url(), "403")]
    {
        *next.lock().unwrap() = (origin, "F1".to_owned());
        acme.becomes(&send(&acme, key), "Failed/NotDelivered").await?;
        acme.run("waybill partner show crm").says(0, &[words]);
        acme.run("waybill partner resume crm");
    }
    acme.run("waybill job create --destination crm --key whole --wait").says(4, &["8 of 9 accepted"]);
    acme.run("waybill job explain whole").says(0, &["feed F1"]);
    assert_eq!(api.commits("whole")[0].request.body, r#"{"document": "a\"b"}"#);
    assert!(unlisted.state().log.is_empty() && api.log().iter().all(|logged| logged.request.method != "PUT"));
    assert!(
        store
            .log()
            .iter()
            .all(|logged| logged.request.header("Authorization").is_none()
                && logged.request.body.starts_with(b"id,name"))
    );

    next.lock().unwrap().1 = "lost".to_owned();
    acme.becomes(&send(&acme, "lost"), "OutcomeUnknown").await?;
    acme.ok("waybill job settle lost --outcome delivered --reason asked --evidence call");
    acme.ok("waybill answer fetch crm");
    acme.until(NEEDS_PERSON, "commit was lost").await?;
    host.stop();
    acme.run(&format!("pg_dump $DB >dump.sql; /usr/bin/grep -rl {SIGNATURE} .")).says(1, &[]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn one_retry_sends_the_pieces_that_the_api_refused_and_needs_no_cannot_upload_statement() -> anyhow::Result<()> {
    let (acme, api) = (SftpPartner::new(&[]).await?, ImportApi::start(1).await?);
    add_crm(&acme, &api.url(), &(guide("api.stage.create") + &guide("pieces =").replace("10000", "1")))?;
    acme.ok("psql $DB -c \"INSERT INTO source.contacts SELECT generate_series(1, 3), 'good'\"");
    for _ in 0..2 {
        api.once("PATCH", Mishap::Reply(Reply::new(400, "too many requests")));
    }
    let _host = acme.serve(&["crm"]).await?;
    acme.create_at("crm", "all");
    acme.tells("all", "1 of 3 delivered, 2 failed").await?;
    acme.ok("waybill job retry all-p1 --dry-run || waybill job retry all-p2 --dry-run");
    acme.run("waybill job explain all").says(0, &["job retry all "]).omits(&["--cannot-upload"]);
    acme.ok("waybill job retry all --reason throttled");
    acme.becomes("all", "Completed").await?;
    assert_eq!(api.taken(), [1, 2, 3]);
    Ok(())
}
