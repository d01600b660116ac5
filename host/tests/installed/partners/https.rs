//! Partners with an API: their credentials, what each reply proves, and the two plugins. The tests check the API's log.

use sha2::Digest as _;
use waybill_rules::job::facts::Sha256;
use waybill_tests::certificates::Authority;
use waybill_tests::files::copy;
use waybill_tests::https_api::{Fault, SECRET, key_of};
use waybill_tests::installation::CSV;
use waybill_tests::sftp_server::When;
use waybill_tests::{HttpsApi, RealServers, SftpPartner, bundle_directory, repository};

use super::server_table::{delivered_row, partner_name};

const STATUS_ROUTE: &str = "--status-route '/imports/{key}'";
const IMPORT: (&str, &str) = ("POST", "/imports");

#[tokio::test]
async fn a_file_is_delivered_to_a_web_server_that_takes_a_put() -> anyhow::Result<()> {
    const TITLE: &str = "rclone, WebDAV";
    let (mut servers, authority) = (RealServers::start(&[]).await?, Authority::new("a partner")?);
    let own = authority.signed(&["127.0.0.1"])?;
    for (file, text) in [("authority.pem", authority.pem()), ("own.pem", own.pem()), ("own.key", own.key_pem())] {
        std::fs::write(servers.path(file), text)?;
    }
    let serve = "exec /usr/bin/rclone serve webdav files --addr 127.0.0.1:PORT --cert own.pem --key own.key --user us --pass 'open sesame'";
    let (port, name) = (servers.listen(serve).await?, partner_name(TITLE));
    servers.ok(&format!(
        "curl -sSf --noproxy '*' --cacert authority.pem -u 'us:open sesame' -T content https://127.0.0.1:{port}/{name}.control \
              -T ask https://127.0.0.1:{port}/{name}-taken.dat; /usr/bin/cmp content files/{name}.control"
    ));
    let login = format!(
        "--to 'https://us@127.0.0.1:{port}/{{name}}' --password-file password --ca-file authority.pem \
         --method PUT --delivered 201 --status-route 'HEAD /{{name}}'"
    );
    delivered_row(&servers, TITLE, &login, "").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn each_kind_of_credential_delivers_and_a_wrong_one_is_found_without_a_delivery() -> anyhow::Result<()> {
    let servers = RealServers::start(&[]).await?;
    let (api, strict) = (HttpsApi::start(&servers).await?, HttpsApi::demanding_a_certificate(&servers).await?);
    let (address, content) = (format!("{} {STATUS_ROUTE}", api.address()), std::fs::read(servers.path("content"))?);
    let oauth = format!("--oauth-url {}/token --oauth-client us --oauth-secret-file", api.url());

    servers.add("wrong", &format!("{address} --token-file password")).says(4, &["401", "credentials"]);
    servers.add("wrong", &format!("{address} {oauth} password")).says(4, &["invalid_client"]);
    servers.add("wrong", &address.replace(&api.ca_file, &strict.ca_file)).says(4, &["certificate"]);
    servers.add("wrong", &address.replace("--delivered 201", "")).says(2, &["--delivered"]);
    api.once(When::Before, ("GET", ""), Fault::Status(200));
    servers.add("wrong", &format!("{address} --token-file api.secret")).says(4, &["200 OK", "[api.status]"]);
    assert_ne!(servers.add("wrong", &strict.address()).code, Some(0));
    assert!(strict.log().is_empty() && api.log().iter().all(|logged| logged.request.target != "/imports"));

    for (name, api, options) in [
        ("header", &api, format!("{address} --token-file api.secret --token-header X-Api-Key")),
        ("oauth", &api, format!("{address} {oauth} api.secret")),
        (
            "certificate",
            &strict,
            format!("{} --client-certificate-file client.pem --client-key-file client.key", strict.address()),
        ),
    ] {
        let story = servers.deliver(name, &options).await?.said;
        assert_eq!(api.imports(name), [content.as_slice()], "{name}");
        assert!(story.contains("201 Created") && !story.contains(SECRET), "{story}");
    }
    servers.run("waybill partner show oauth").says(0, &["POST /imports delivers", "api.secret"]);
    servers.run("waybill partner check certificate").says(0, &["there is no status route"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_commit_is_sent_once_and_only_agreed_statuses_prove_anything() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[]).await?;
    let api = HttpsApi::start(&acme).await?;
    acme.add(
        "blind",
        &format!("{} --token-file api.secret", api.address().replace("--refused 422", "--refused 422,429")),
        &[],
    );
    let form = "--option body=multipart --option content_type=text/csv --option 'form_fields=batch={key}'";
    acme.add("seeing", &format!("{} --token-file api.secret {STATUS_ROUTE} {form}", api.address()), &[]);
    let _host = acme.serve(&["blind", "seeing"]).await?;

    for (key, partner, when, fault, state) in [
        ("refused", "blind", When::Before, Fault::Status(422), "Failed/NotDelivered"),
        ("limited", "blind", When::Before, Fault::RetryAfter(1), "Failed/NotDelivered"),
        ("expired", "blind", When::Before, Fault::Status(401), "Failed/NotDelivered"),
        ("moved", "blind", When::Before, Fault::Status(307), "OutcomeUnknown"),
        ("silent", "blind", When::After, Fault::Cut, "OutcomeUnknown"),
        ("broken", "blind", When::Before, Fault::Status(500), "OutcomeUnknown"),
        ("found", "seeing", When::After, Fault::Cut, "Completed"),
        ("late", "seeing", When::After, Fault::Status(504), "Completed"),
        ("lost", "seeing", When::Before, Fault::Cut, "OutcomeUnknown"),
    ] {
        api.once(when, IMPORT, fault);
        let job = acme.create_at(partner, key);
        acme.becomes(&job, state).await?;
        assert_eq!((api.commits(key).len(), api.imports(key).len()), (1, usize::from(when == When::After)), "{key}");
        let story = acme.explain(&job).said;
        assert!(!story.contains(SECRET), "{story}");
        match key {
            "refused" => drop(
                acme.run("waybill job explain refused")
                    .says(0, &["refused the file with status 422", "you sent Bearer (a secret)"]),
            ),
            "limited" => {
                drop(acme.run("waybill job explain limited").says(0, &["refused the file with status 429"]));
            }
            "expired" | "moved" => {
                acme.run("waybill partner check blind").says(0, &["waybill partner resume blind"]);
                acme.ok("waybill partner resume blind --anyway");
            }
            // This skips one delay, and keeps the next from doubling. After "silent" and "late", the host must
            // try the destination again by itself.
            "found" => drop(acme.ok("waybill partner resume seeing --anyway")),
            _ => {}
        }
    }
    assert!(api.log().iter().all(|logged| logged.request.method != "POST" || logged.request.target == "/imports"));
    assert_eq!(api.imports("silent"), [CSV]);

    let sent = api.commits("found").remove(0).request;
    let boundary =
        sent.header("Content-Type").and_then(|kind| kind.strip_prefix("multipart/form-data; boundary=")).unwrap();
    let part = format!("--{boundary}\r\nContent-Disposition: form-data; name=");
    let file = format!("{part}\"file\"; filename=\"found.csv\"\r\nContent-Type: text/csv\r\n\r\n{CSV}");
    assert_eq!(sent.body, format!("{part}\"batch\"\r\n\r\nfound\r\n{file}\r\n--{boundary}--\r\n"));

    for (partner, later) in [("blind", "Unknown(not_visible)"), ("seeing", "Completed(acknowledged_key)")] {
        let report = acme.ok(&format!("waybill plugin test partners/{partner} --json")).json();
        assert_eq!(bundle_directory::fault(&report, "cut-after-commit")["later"]["concluded"], later);
        assert_eq!(
            bundle_directory::fault(&report, "refused-commit")["concluded"],
            "NotDelivered(refused_and_unchanged)"
        );
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_idempotency_key_at_an_api_belongs_to_one_tenant_and_one_content() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[]).await?;
    let api = HttpsApi::start(&acme).await?;
    let to = format!("{} --token-file api.secret {STATUS_ROUTE}", api.address());
    acme.ok(&format!(
        "waybill partner add ours {to} --from-env DB --all-rows --sql 'SELECT gen_random_uuid() AS id' --no-check"
    ));
    acme.add("theirs", &format!("{to} --tenant other"), &[]);
    let _host = acme.serve(&["ours", "theirs"]).await?;
    let create = |key: &str, tenant: &str, destination: &str| {
        acme.run(&format!("waybill job create --tenant {tenant} --destination {destination} --key {key} --wait"))
    };

    api.once(When::Before, IMPORT, Fault::Status(422));
    assert!(create("day", "main", "ours").said.contains("Failed: "));
    let second = create("day", "other", "theirs").said;
    assert!(second.contains("Another tenant") && second.contains("key \"day\""), "{second}");
    assert_eq!(api.commits("day").len(), 1);

    let retry = |key: &str| acme.retry(key, "--tenant main --build-anew --cannot-upload ended --file-removed");
    acme.becomes(&retry("day"), "Completed").await?;
    let sent = api.log().into_iter().find(|logged| logged.imported.is_some()).unwrap().request;
    let digest = Sha256(sha2::Sha256::digest(&sent.body).into()).to_string();
    assert_eq!(key_of(&sent), Some(format!("day-{digest:.12}").as_str()));

    create("arrived", "main", "ours").says(0, &[]);
    acme.ok(
        "waybill job settle arrived --tenant main --outcome not-delivered --anyway --reason mistaken --evidence call",
    );
    acme.becomes(&retry("arrived"), "Failed/OriginalDelivered").await?;
    assert_eq!(api.log().iter().filter(|logged| logged.imported.is_some()).count(), 2);
    Ok(())
}

#[tokio::test]
async fn a_self_signed_certificate_counts_if_it_is_in_the_ca_file() -> anyhow::Result<()> {
    let mut servers = RealServers::start(&[]).await?;
    servers.ok("for name in own other; do
            /usr/bin/openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout $name.key -out $name.pem \
                -subj /CN=partner -addext subjectAltName=IP:127.0.0.1
        done");
    let serve = "exec /usr/bin/rclone serve webdav files --addr 127.0.0.1:PORT --cert own.pem --key own.key";
    let port = servers.listen(serve).await?;
    let to = |host: &str| format!("--to 'https://{host}:{port}/{{name}}' --method PUT --delivered 201");
    servers.add("acme", &to("127.0.0.1")).says(4, &["set `ca_file`"]);
    servers.add("acme", &format!("{} --ca-file other.pem", to("127.0.0.1"))).says(4, &["not signed", "other.pem"]);
    servers.add("acme", &format!("{} --ca-file own.pem", to("localhost"))).says(4, &["not for localhost"]);
    servers.add("acme", &format!("{} --ca-file own.pem", to("127.0.0.1"))).says(0, &["the server is trusted"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_example_plugin_creates_uploads_and_commits() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[]).await?;
    let api = HttpsApi::start(&acme).await?;
    copy(&repository().join("plugins/examples/upload-destination/bundle"), &acme.path("partners/tideway"))?;
    std::fs::copy(
        repository().join("target/plugins/upload-destination.wasm"),
        acme.path("partners/tideway/destination.wasm"),
    )?;
    let report = acme.ok("waybill plugin test partners/tideway --json").json();
    for (fault, concluded) in [
        ("garbled-stage", "NotDelivered(never_sent)"),
        ("key-taken", "Failed(FinalNameOccupied)"),
        ("commit-lands-late", "Unknown(unanswered_and_absent)"),
    ] {
        assert_eq!(bundle_directory::fault(&report, fault)["concluded"], concluded);
    }

    acme.ok("rm -r partners/acme; cd partners/tideway; cp destinations.example.toml destinations.toml");
    for (old, new) in [
        ("https://api.tideway.example/v2\"", format!("{}\"\nca_file = '../../{}'", api.url(), api.ca_file)),
        ("https://login.tideway.example", api.url()),
        ("/etc/waybill/keys/tideway-alder", "../../api.secret".to_owned()),
        ("\"alder\"", "'us'".to_owned()),
        ("CRM_URL", "DB".to_owned()),
        (
            "FROM contacts WHERE tenant_id =",
            "FROM (VALUES (1, 'Ann')) t (number, name) WHERE gen_random_uuid() <>".to_owned(),
        ),
    ] {
        acme.edit("partners/tideway/destinations.toml", old, &new);
    }
    let _host = acme.serve(&["tideway"]).await?;
    api.once(When::After, ("PUT", ""), Fault::Cut);
    acme.becomes(&acme.create_at("tideway", "half"), "Failed/NotDelivered").await?;
    api.once(When::After, ("POST", "/commit"), Fault::Cut);
    acme.becomes(&acme.create_at("tideway", "whole"), "Completed").await?;
    assert_eq!(api.imports("whole"), ["number,name\n1,Ann\n"]);
    let writes = api.log().into_iter().map(|logged| logged.request).filter(|sent| sent.target.starts_with("/uploads"));
    let writes: Vec<_> = writes.map(|sent| format!("{} {}", sent.method, sent.target)).collect();
    assert_eq!(
        writes,
        ["POST /uploads", "PUT /uploads/0", "POST /uploads", "PUT /uploads/1", "POST /uploads/1/commit"]
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_server_that_asks_to_wait_costs_no_further_job_and_all_sessions_share_one_token() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[]).await?;
    let api = HttpsApi::start(&acme).await?;
    let oauth = format!("--oauth-url {}/token --oauth-client us --oauth-secret-file api.secret", api.url());
    acme.add("shop", &format!("{} {oauth} {STATUS_ROUTE}", api.address()), &[]);
    let _host = acme.serve(&["shop"]).await?;
    let tokens = || api.log().iter().filter(|logged| logged.request.target == "/token").count();

    // The first token is revoked, and then a status request is turned away.
    api.once(When::Before, ("GET", "/first"), Fault::Status(401));
    api.once(When::Before, ("GET", "/first"), Fault::RetryAfter(4));
    acme.becomes(&acme.create_at("shop", "first"), "Completed").await?;

    api.once(When::Before, IMPORT, Fault::RetryAfter(3600));
    acme.becomes(&acme.create_at("shop", "limited"), "OutcomeUnknown").await?;
    acme.run("waybill job explain limited").says(0, &["429"]).omits(&["did not reply"]);
    let requests = api.log().len();
    acme.tells(&acme.create_at("shop", "next"), "`rate`").await?;
    // Without that request, the destination would be tried again after a second.
    tokio::time::sleep(std::time::Duration::from_secs(4)).await;
    assert_eq!((api.log().len(), tokens()), (requests, 2));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn waiting_ends_when_no_check_can_help_and_a_finished_request_needs_no_cannot_upload_statement()
-> anyhow::Result<()> {
    let acme = SftpPartner::new(&[]).await?;
    let api = HttpsApi::start(&acme).await?;
    for name in ["file", "run"] {
        acme.add(name, &format!("{} --token-file api.secret", api.address()), &[]);
    }
    let pieces = "[[member]]\nquery = 'rows'\nname = '{key}.csv'\npieces = { rows = 9 }\n[contract]";
    acme.edit("partners/run/partner.toml", "[contract]", pieces);
    acme.edit("partners/run/destinations.toml", "all_rows = true", "all_rows = true\nrow_key = ['id']\nsend = 'once'");
    let _host = acme.serve(&["file", "run"]).await?;

    for (name, job) in [("file", "file"), ("run", "run-p1")] {
        api.once(When::Before, IMPORT, Fault::Status(200));
        acme.run(&format!("waybill job create --destination {name} --key {name} --wait --timeout 45s"))
            .says(4, &["needs attention"]);
        acme.ok(&format!("waybill job settle {job} --outcome not-delivered --reason refused --evidence reply"));
        acme.ok(&format!("waybill partner resume {name} --anyway; waybill job retry {job} --reason again --wait"));
        assert_eq!(api.imports(job).len(), 1);
    }
    Ok(())
}
