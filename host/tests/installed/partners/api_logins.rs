//! An API behind a gateway, whose login is more than the standard's, and the test of a bundle's requests.

use waybill_simulated::http::{HttpServer, Reply, Request};
use waybill_tests::SftpPartner;

const GATEWAY_KEY: &str = "canary-gateway-77";

/// It refuses every file, and quotes the headers with which that came.
fn gateway(request: &Request) -> Reply {
    let has = |name, value| request.header(name) == Some(value);
    match request.target.as_str() {
        _ if !has("Gateway-Key", GATEWAY_KEY) => Reply::new(403, ""),
        "/token" if has("SHOP.NAME", "alder") && request.body == "grant_type=client_credentials&audience=a+b" => {
            Reply::new(200, r#"{"access_token": "canary-issued"}"#)
        }
        "/token" => Reply::new(400, r#"{"error": "access_denied", "error_description": "No audience was given"}"#),
        _ if request.header("Authorization").is_some() || !has("SHOP.TOKEN", "canary-issued") => Reply::new(401, ""),
        _ => Reply::new(
            422,
            ["SHOP.TRACE_ID", "SHOP.TOKEN", "Gateway-Key"].map(|name| request.header(name).unwrap()).join(" "),
        ),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_login_has_further_fields_and_two_secret_headers_that_no_record_shows() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[]).await?;
    let api = HttpServer::start(None, |request| std::future::ready(Some(gateway(&request)))).await?;
    let url = format!("http://127.0.0.1:{}", api.port());
    acme.ok(&format!("umask 077; echo {GATEWAY_KEY} >gateway.key; echo canary-client >client.secret"));
    let options = format!(
        "--to {url}/imports --delivered 201 --refused 422 --oauth-url {url}/token --oauth-client us --oauth-secret-file client.secret \
         --oauth-field 'audience=a b' --oauth-header SHOP.NAME=alder --token-header SHOP.TOKEN \
         --second-token-header Gateway-Key --second-token-file gateway.key"
    );
    acme.add("shop", &options, &[]);
    acme.edit("partners/shop/partner.toml", "[api.commit]", "[api.commit]\nheaders = { 'SHOP.TRACE_ID' = '{key}' }");
    let host = acme.serve(&["shop"]).await?;
    acme.becomes(&acme.create_at("shop", "day"), "Failed/NotDelivered").await?;
    acme.run("waybill job explain day --full").says(0, &["day (a secret) (a secret)"]).omits(&["canary"]);
    host.stop();

    for (old, new, why) in
        [("audience", "resource", "No audience was given"), ("resource", "client_secret", "would put a secret")]
    {
        acme.edit("partners/shop/destinations.toml", old, new);
        acme.run("waybill partner check shop").says(4, &[why]);
    }
    Ok(())
}

const IN_STEPS: &str = r#"
[api.stage.create]
request = "POST /imports"
body = '{"state": "open", "trace": "{attempt}", "size": {bytes}}'
keep = { id = "result.0.id", url = "header:Location" }
[api.stage.upload]
request = "PUT {url}"
[api.status]
request = "GET /imports/{id}"
delivered = [200]
field = "state"
delivered_values = ["closed"]
absent_values = ["open"]
absent = [404]
[api.commit]
body = '{"state": "closed"}'
"#;

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_requests_of_a_bundle_are_compared_with_a_golden_file() -> anyhow::Result<()> {
    const MANIFEST: &str = "partners/shop/partner.toml";
    let acme = SftpPartner::new(&[]).await?;
    let api = HttpServer::start(None, |_| std::future::ready(Some(Reply::new(204, "")))).await?;
    acme.add("shop", &format!("--to http://127.0.0.1:{}/close --delivered 200", api.port()), &[]);
    acme.edit(MANIFEST, "POST /close", "PATCH /imports/{id}");
    acme.edit(MANIFEST, "[api.commit]", IN_STEPS);
    acme.ok("rm -f partners/shop/destinations.toml partners/shop/tests/golden/*.requests");
    let test = |options: &str| acme.run(&format!("waybill plugin test partners/shop {options}"));
    test("--fault plain").says(0, &["the requests are not checked"]);
    test("--fault plain --bless").says(0, &[".requests was created"]);
    acme.run("cat partners/shop/tests/golden/*.requests").says(
        0,
        &[r#""trace": "{attempt}", "size": {bytes}}"#, "PUT /presigned/url", "\n{file}\n", "PATCH /imports/made-up-id"],
    );
    let report = test("--json").says(0, &["what was sent matches"]).json();
    let settled = waybill_tests::bundle_directory::fault(&report, "cut-after-commit").to_string();
    assert!(settled.contains("Completed("), "{settled}");
    acme.edit(MANIFEST, r#""state": "closed""#, r#""state": "aborted""#);
    test("--fault plain").says(4, &["what was sent differs", "aborted"]);
    Ok(())
}
