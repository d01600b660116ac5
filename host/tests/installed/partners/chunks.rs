//! Uploads in chunks, configured by settings or made by a plugin that misbehaves. The tests check the API's log.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use waybill_tests::bundle_directory::fault;
use waybill_tests::https_api::{Fault, TUS_ROUTES};
use waybill_tests::installation::CSV;
use waybill_tests::sftp_server::http::Reply;
use waybill_tests::sftp_server::{Gate, When};
use waybill_tests::{HttpsApi, SftpPartner, repository};

/// As Google's resumable uploads: the chunks and the commit go to an address from the first reply.
const RESUMABLE: &str = "
    [api.stage.create]
    request = 'POST /uploads'
    body = ''
    keep.url = 'header:Location'
    [api.stage.chunk]
    request = 'PUT {url}'
    chunk_bytes = 16
    headers.Content-Range = 'bytes {chunk_offset}-{chunk_last}/{bytes}'
    delivered = [308]
    field = 'header:Range'
    delivered_values = ['bytes=0-{chunk_last}']
    [api.commit]
    request = 'PUT {url}'
    headers.Content-Range = 'bytes {chunk_offset}-{chunk_last}/{bytes}'
    delivered = [200]";

/// All chunks are staged, and the commit carries none.
const BLOCKS: &str = "
    [api.stage.chunk]
    request = 'PUT /{name}?block={chunk_id}'
    chunk_bytes = 16
    delivered = [201]
    [api.commit]
    request = 'PUT /{name}?done'
    body = ''
    delivered = [201]";

fn add(acme: &SftpPartner, api: &HttpsApi, name: &str, routes: &str) -> anyhow::Result<()> {
    acme.add(name, &format!("{} --token-file api.secret", api.address()), &[]);
    HttpsApi::set_routes(acme, name, &routes.replace("chunk_bytes = 4", "chunk_bytes = 10"))
}

/// The offset of each chunk that was sent to this upload.
fn offsets(api: &HttpsApi, upload: usize) -> String {
    let sent = api.log().into_iter().filter(|logged| logged.request.target == format!("/files/{upload}"));
    sent.filter_map(|logged| logged.request.header("Upload-Offset").map(str::to_owned)).collect::<Vec<_>>().join(" ")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn only_a_complete_upload_counts_and_no_plugin_commits_early_or_twice() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[]).await?;
    let api = HttpsApi::start(&acme).await?;
    add(&acme, &api, "tus", TUS_ROUTES)?;
    add(&acme, &api, "hostile", TUS_ROUTES)?;
    // Each step with whether the host allows it.
    let script = [
        ("stage:create literal", false),
        ("stage:create file", false),
        ("stage:create bytes=10", false),
        ("stage:create", true),
        ("stage:create", false),
        ("commit:file", false),
        ("stage:chunk file literal", false),
        ("stage:chunk file id=7", false),
        ("stage:chunk file", true),
        ("stage:chunk file chunk_offset=0", false),
        ("stage:chunk file", true),
        ("stage:chunk file", false),
        ("commit:", false),
        ("commit:file id=7", false),
        ("commit:file", true),
        ("commit:file", false),
    ];
    let (manifest, steps) = ("partners/hostile/partner.toml", script.map(|(step, _)| step).join(","));
    acme.edit(manifest, "builtin = \"https\"", "file = 'own.wasm'");
    acme.edit(
        manifest,
        "[options]",
        &format!("[names]\nfinal = 'contacts-{{key}}.csv'\n[options]\nbehaviour = 'script'\nscript = '{steps}'"),
    );
    std::fs::copy(
        repository().join("target/plugins/misbehaving-destination.wasm"),
        acme.path("partners/hostile/own.wasm"),
    )?;
    let _host = acme.serve(&["tus", "hostile"]).await?;

    acme.becomes(&acme.create_at("hostile", "scripted"), "Completed").await?;
    let writes = api.log().iter().filter(|logged| logged.request.method != "HEAD").count();
    assert_eq!(
        (writes, offsets(&api, 0).as_str()),
        (script.iter().filter(|(_, is_allowed)| *is_allowed).count(), "0 10 20")
    );
    assert_eq!(api.imports("scripted"), [CSV]);

    let stored = |bytes: usize| {
        Fault::Reply(Reply { headers: vec![("Upload-Offset".to_owned(), bytes.to_string())], ..Reply::new(204, "") })
    };
    let cases = [
        ("short", When::Before, stored(15), "0 10", "Failed/NotDelivered", "only a part of it"),
        ("short-end", When::Before, stored(22), "0 10 20", "OutcomeUnknown", "Upload-Offset"),
        ("lost", When::After, Fault::Cut, "0 10 20", "Completed", "id 3"),
        ("invalid", When::After, Fault::Reply(Reply::new(422, "")), "0 10 20", "OutcomeUnknown", "stored all bytes"),
        ("early", When::Before, stored(CSV.len()), "0", "OutcomeUnknown", "acted on a part of the file"),
    ];
    for (upload, (key, when, fault, sent, state, words)) in (1..).zip(cases) {
        let mut fault = Some(fault);
        api.hook(move |now, request| {
            fault.take_if(|_| now == when && request.header("Upload-Offset") == sent.rsplit(' ').next())
        });
        let job = acme.create_at("tus", key);
        acme.becomes(&job, state).await?;
        acme.explain(&job).says(0, &[words]);
        assert_eq!((offsets(&api, upload).as_str(), api.imports(key).len()), (sent, usize::from(when == When::After)));
        if state == "OutcomeUnknown" {
            acme.run(&format!("waybill job look {key}"));
            acme.becomes(&job, state).await?;
        }
    }
    Ok(())
}

/// Lets the next chunk at this offset meet a fault.
fn at_offset(api: &HttpsApi, when: When, offset: &'static str, fault: Fault) {
    let mut fault = Some(fault);
    api.hook(move |now, request| fault.take_if(|_| now == when && request.header("Upload-Offset") == Some(offset)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_failed_chunk_is_repeated_but_a_complete_size_never_outweighs_an_error() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[]).await?;
    let api = HttpsApi::start(&acme).await?;
    add(&acme, &api, "tus", TUS_ROUTES)?;
    let _host = acme.serve(&["tus"]).await?;

    at_offset(&api, When::Before, "10", Fault::Status(503));
    acme.ok("waybill job create --destination tus --key busy --wait");
    assert_eq!((offsets(&api, 0).as_str(), api.imports("busy")), ("0 10 10 20", vec![CSV.into()]));

    at_offset(&api, When::After, "20", Fault::Status(500));
    acme.run("waybill job create --destination tus --key failed --wait").says(4, &["stored all bytes"]);
    acme.tells("failed", "checked again").await?;
    acme.becomes("failed", "OutcomeUnknown").await?;
    assert_eq!(offsets(&api, 1), "0 10 20");
    // The first upload is still complete, which must not stop the retry once the partner has said that it failed.
    acme.ok("waybill job settle failed --outcome not-delivered --reason 'not imported' --evidence call");
    acme.run("waybill partner resume tus");
    acme.ok("waybill job retry failed --reason again --cannot-upload ended --wait");
    assert_eq!(offsets(&api, 2), "0 10 20");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_staged_chunk_survives_throttling_a_broken_connection_and_a_lost_reply() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[]).await?;
    let api = HttpsApi::start(&acme).await?;
    add(&acme, &api, "tus", TUS_ROUTES)?;
    let _host = acme.serve(&["tus"]).await?;
    let faults = [(When::Before, Fault::Status(429)), (When::Before, Fault::Cut), (When::After, Fault::Cut)];
    for (upload, (when, fault)) in faults.into_iter().enumerate() {
        at_offset(&api, when, "10", fault);
        let key = format!("day-{upload}");
        acme.ok(&format!("waybill job create --destination tus --key {key} --wait"));
        assert_eq!((offsets(&api, upload).as_str(), api.imports(&key)), ("0 10 10 20", vec![CSV.into()]));
    }
    Ok(())
}

/// From the time that the returned flag is set, the status route calls this upload complete.
fn completes_early(api: &HttpsApi, upload: usize) -> Arc<AtomicBool> {
    let is_complete = Arc::<AtomicBool>::default();
    let seen = Arc::clone(&is_complete);
    api.hook(move |_, request| {
        let headers = ["Upload-Offset", "Upload-Length"].map(|name| (name.to_owned(), "10".to_owned())).into();
        let is_asked = request.method == "HEAD" && request.target == format!("/files/{upload}");
        (is_asked && seen.load(Ordering::SeqCst)).then(|| Fault::Reply(Reply { headers, ..Reply::new(200, "") }))
    });
    is_complete
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_upload_without_a_commit_is_asked_about_before_it_fails_or_starts_again() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[]).await?;
    let api = HttpsApi::start(&acme).await?;
    add(&acme, &api, "tus", TUS_ROUTES)?;
    acme.short_leases();
    let host = acme.serve(&["tus"]).await?;

    completes_early(&api, 0).store(true, Ordering::SeqCst);
    at_offset(&api, When::After, "0", Fault::Cut);
    acme.becomes(&acme.create_at("tus", "cut"), "OutcomeUnknown").await?;
    acme.explain("cut").says(0, &["may have taken it"]);
    acme.ok("waybill partner resume tus");

    let is_complete = completes_early(&api, 1);
    at_offset(&api, When::After, "0", Fault::Status(400));
    acme.becomes(&acme.create_at("tus", "later"), "Failed/NotDelivered").await?;
    is_complete.store(true, Ordering::SeqCst);
    acme.run("waybill partner resume tus");
    acme.becomes(&acme.retry("later", ""), "Failed/OriginalDelivered").await?;

    let reply = Gate::default();
    completes_early(&api, 2).store(true, Ordering::SeqCst);
    at_offset(&api, When::After, "0", Fault::Wait(reply.clone()));
    acme.create_at("tus", "killed");
    reply.reached().await?;
    drop(host);
    let _host = acme.serve(&["tus"]).await?;
    acme.tells("killed", "may have taken it").await?;
    acme.becomes("killed", "OutcomeUnknown").await?;
    assert_eq!(api.log().iter().filter(|logged| logged.request.method == "POST").count(), 3);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn each_kind_of_upload_is_rehearsed_in_three_chunks() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[]).await?;
    let api = HttpsApi::start(&acme).await?;
    for (name, routes, last) in
        [("resumable", RESUMABLE, "### commit\nPUT /presigned/url"), ("blocks", BLOCKS, "?block=00000003")]
    {
        add(&acme, &api, name, routes)?;
        let report = acme.ok(&format!("waybill plugin test partners/{name} --bless --json")).json();
        assert_eq!(fault(&report, "plain")["concluded"], "Completed(acknowledged_attempt)");
        acme.run(&format!("cat partners/{name}/tests/golden/*.requests")).says(0, &["{chunk-3}", last]);
        if routes == RESUMABLE {
            assert_eq!(fault(&report, "short-chunk")["concluded"], "NotDelivered(never_sent)");
            assert_eq!(fault(&report, "short-commit")["concluded"], "Unknown(not_visible)");
        }
    }
    Ok(())
}
