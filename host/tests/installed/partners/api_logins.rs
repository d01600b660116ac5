//! An API behind a gateway, whose login is more than the standard's, a login with a refresh token, and the test of a bundle's requests.

use serde_json::json;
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
async fn a_login_can_have_extra_fields_and_two_secret_headers_that_never_appear_in_the_history() -> anyhow::Result<()> {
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
        [("audience", "resource", "No audience was given"), ("resource", "client_secret", "--oauth-field-file")]
    {
        acme.edit("partners/shop/destinations.toml", old, new);
        acme.run("waybill partner check shop").says(4, &[why]);
    }
    Ok(())
}

/// An identity server that takes JSON and a pre-shared key. A refusal quotes what was wrong.
fn identity_server(request: &Request) -> Reply {
    let refusal = |quoted: &str| Reply::new(401, json!({"error": "denied", "error_description": quoted}).to_string());
    let key = request.header("Shared-Key").unwrap_or_default();
    let body: serde_json::Value = serde_json::from_slice(&request.body).unwrap_or_default();
    let expected = json!({"grant_type": "client_credentials", "client_id": "us", "client_secret": "a\"canary&1"});
    if key != "canary-shared" {
        refusal(key)
    } else if body != expected || request.header("Content-Type") != Some("application/json") {
        refusal(&String::from_utf8_lossy(&request.body))
    } else {
        Reply::new(200, r#"{"access_token": "canary-issued"}"#)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_login_is_sent_as_json_with_a_secret_header_that_only_the_issuer_gets() -> anyhow::Result<()> {
    const DESTINATIONS: &str = "partners/tax/destinations.toml";
    let acme = SftpPartner::new(&[]).await?;
    let issuer = HttpServer::start(None, |request| std::future::ready(Some(identity_server(&request)))).await?;
    let api = HttpServer::start(None, |request| {
        let has_token = request.header("Authorization") == Some("Bearer canary-issued");
        let status = if has_token && request.header("Shared-Key").is_none() { 201 } else { 401 };
        std::future::ready(Some(Reply::new(status, "")))
    })
    .await?;
    let set = |file: &str, secret: &str| acme.ok(&format!("umask 077; echo '{secret}' >{file}"));
    set("client.secret", "a\"canary&2");
    let options = format!(
        "--to http://127.0.0.1:{}/imports --delivered 201 --oauth-url http://127.0.0.1:{}/token --oauth-client us \
         --oauth-secret-file client.secret --oauth-secret-in-body --oauth-header Content-Type=application/json \
         --oauth-header Shared-Key=unset",
        api.port(),
        issuer.port()
    );
    acme.add("tax", &options, &[]);
    acme.edit(DESTINATIONS, "\"unset\"", "{ file = '../../shared.key' }");
    let check = || acme.run("waybill partner check tax");
    check().says(4, &["shared.key", "does not exist"]);
    set("shared.key", "canary-wrong");
    check().says(4, &["(denied)", "`Shared-Key` in"]).omits(&["canary"]);
    set("shared.key", "canary-shared");
    check().says(4, &["(denied)"]).omits(&["canary"]);
    set("client.secret", "a\"canary&1");

    let host = acme.serve(&["tax"]).await?;
    acme.becomes(&acme.create_at("tax", "day"), "Completed").await?;
    assert!(!host.log().contains("canary"), "{}", host.log());
    host.stop();

    acme.edit(DESTINATIONS, "application/json", "text/xml");
    check().says(4, &["can only be application/json"]);
    Ok(())
}

/// The refresh token says how it is treated. A refusal quotes it.
fn refreshing(request: &Request) -> Reply {
    if request.target != "/token" {
        return Reply::new(if request.header("Authorization") == Some("Bearer canary-issued") { 201 } else { 401 }, "");
    }
    let issued = |next| Reply::new(200, json!({"access_token": "canary-issued", "refresh_token": next}).to_string());
    let form = String::from_utf8_lossy(&request.body);
    match form.strip_prefix("grant_type=refresh_token&client_id=us&refresh_token=") {
        Some("canary%2Flasting") if request.header("Authorization").is_none() => issued("canary/lasting"),
        Some("canary%2Frotating") => issued("canary/next"),
        _ => Reply::new(400, json!({"error": "invalid_grant", "error_description": form}).to_string()),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_refresh_token_comes_from_a_file_and_its_rotation_is_reported() -> anyhow::Result<()> {
    const ROTATES: &str = "rotates refresh tokens";
    let acme = SftpPartner::new(&[]).await?;
    let renewed = acme.path("access.token");
    let api = HttpServer::start(None, move |request| {
        // Another program renews this token after the session was opened.
        if request.method == "OPTIONS" && renewed.exists() {
            std::fs::write(&renewed, "canary-issued").unwrap();
        }
        std::future::ready(Some(refreshing(&request)))
    })
    .await?;
    let url = format!("http://127.0.0.1:{}", api.port());
    let set_token = |token: &str| acme.ok(&format!("umask 077; echo canary/{token} >refresh.token"));
    set_token("revoked");
    let login = format!("--oauth-url {url}/token --oauth-client us --oauth-field-file refresh_token=refresh.token");
    acme.add("shop", &format!("--to {url}/imports --delivered 201 {login}"), &[]);
    let check = || acme.run("waybill partner check shop");
    check().says(4, &["(invalid_grant)", "refresh.token may have expired"]).omits(&["canary"]);
    set_token("rotating");
    check().says(4, &[ROTATES, "`token_file`"]).omits(&["canary"]);

    let host = acme.serve(&["shop"]).await?;
    let job = acme.create_at("shop", "day");
    acme.until("waybill status", ROTATES).await?.omits(&["canary"]);
    set_token("lasting");
    acme.ok("waybill partner resume shop");
    acme.becomes(&job, "Completed").await?;
    acme.ok("umask 077; echo canary-expired >access.token");
    acme.add("renewed", &format!("--to {url}/imports --delivered 201 --token-file access.token"), &[]);
    host.logs("the bundle is served bundle=\"renewed\"").await?;
    acme.becomes(&acme.create_at("renewed", "night"), "Completed").await?;
    assert!(!host.log().contains("canary"), "{}", host.log());
    host.stop();

    acme.edit("partners/shop/destinations.toml", "{ file =", "{ env = 'canary', file =");
    check().says(4, &["`oauth_fields`"]).omits(&["canary"]);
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
    test("--fault plain").says(0, &["requests are not checked"]);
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
