//! An API that verifies a signature on each request, and a plugin that tries to get at its key.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use sha2::{Digest as _, Sha256};
use waybill_rules::job::facts;
use waybill_simulated::http::{HttpServer, Reply, Request};
use waybill_tests::{SftpPartner, repository};

const MANIFEST: &str = "partners/shop/partner.toml";
const DESTINATIONS: &str = "partners/shop/destinations.toml";
const SECRET: &str = "canary-request-key";
const KEY: &str =
    "request_keys.main = { algorithm = 'hmac-sha256', key_file = '../../shop.key', derivation_steps = 2 }";
const SIGNING: &str = "[api.signing]\nkeys = ['main']\nheaders = ['X-Stamp', 'X-Signature', 'Authorization']";

/// RFC 2104, for a key of at most one block.
fn hmac(key: &[u8], text: &str) -> [u8; 32] {
    let padded =
        |pad: u8| Sha256::new_with_prefix((0..64).map(|at| key.get(at).unwrap_or(&0) ^ pad).collect::<Vec<_>>());
    padded(0x5c).chain_update(padded(0x36).chain_update(text).finalize()).finalize().into()
}

#[derive(Default)]
struct Api {
    /// The stamps of the requests that it has verified. It accepts none twice.
    stamps: BTreeSet<String>,
    commits: Vec<String>,
    imports: Vec<String>,
}

impl Api {
    fn answer(&mut self, request: &Request) -> Option<Reply> {
        let header = |name| request.header(name).unwrap_or_default().to_owned();
        let (stamp, key, digest) =
            (header("X-Stamp"), header("Idempotency-Key"), facts::Sha256(Sha256::digest(&request.body).into()));
        let text = format!("{stamp}\n{} http://{}{}\n{digest}", request.method, header("Host"), request.target);
        let signature = facts::Sha256(hmac(&hmac(&hmac(SECRET.as_bytes(), "first"), "second"), &text)).to_string();
        let is_first = !self.commits.contains(&key);
        self.commits.extend((request.method == "POST").then(|| key.clone()));
        if header("X-Signature") != signature || !self.stamps.insert(stamp) || (key == "quoted" && is_first) {
            return Some(Reply::new(401, format!("{} is wrong", header("X-Signature"))));
        }
        if self.stamps.len() == 1 {
            return Some(Reply { headers: vec![("Retry-After".to_owned(), "1".to_owned())], ..Reply::new(429, "") });
        }
        if let Some(asked) = request.target.strip_prefix("/imports/") {
            return Some(Reply::new(if self.imports.iter().any(|key| key == asked) { 200 } else { 404 }, ""));
        }
        self.imports.push(key.clone());
        (key != "cut").then(|| Reply::new(201, ""))
    }
}

/// Adds the partner `shop`, whose plugin signs.
async fn signing_partner() -> anyhow::Result<(SftpPartner, HttpServer, Arc<Mutex<Api>>)> {
    let (acme, api) = (SftpPartner::new(&[]).await?, Arc::<Mutex<Api>>::default());
    let served = Arc::clone(&api);
    let server =
        HttpServer::start(None, move |request| std::future::ready(served.lock().unwrap().answer(&request))).await?;
    acme.ok(&format!("umask 077; echo {SECRET} >shop.key; echo canary-token >shop.token"));
    let to = format!("--to http://127.0.0.1:{}/imports --delivered 201 --token-file shop.token", server.port());
    acme.add("shop", &to, &[]);
    std::fs::copy(
        repository().join("target/plugins/misbehaving-destination.wasm"),
        acme.path("partners/shop/destination.wasm"),
    )?;
    let manifest = format!(
        "partner = 'shop'\n[builder]\nbuiltin = 'csv'\n[destination]\nfile = 'destination.wasm'\n\
         [names]\nfinal = 'contacts-{{key}}.csv'\n[options]\nquery = 'rows'\nbehaviour = 'commit'\nlabel = 'old'\n\
         [api.commit]\nrequest = 'POST /imports?dry=no'\ndelivered = [201]\n\
         [api.status]\nrequest = 'GET /imports/{{key}}'\ndelivered = [200]\nabsent = [404]\n{SIGNING}\n"
    );
    std::fs::write(acme.path(MANIFEST), manifest)?;
    acme.run("waybill plugin inspect partners/shop").says(4, &["signs requests with the key \"main\""]);
    acme.edit(DESTINATIONS, "\nurl = ", &format!("\n{KEY}\nurl = "));
    Ok((acme, server, api))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn every_request_is_signed_anew_and_no_plugin_gets_at_the_key() -> anyhow::Result<()> {
    let (acme, _server, api) = signing_partner().await?;
    acme.run("waybill plugin inspect partners/shop").says(0, &["key main", "X-Signature"]);
    acme.run("waybill partner check shop").says(0, &["accepts our credentials"]);
    let host = acme.serve(&["shop"]).await?;
    acme.becomes(&acme.create_at("shop", "day"), "Completed").await?;

    // The session of that delivery is still kept, and must not sign by the old settings.
    acme.edit(MANIFEST, "'old'", "'new'");
    host.logs("the changed bundle is served").await?;
    acme.becomes(&acme.create_at("shop", "cut"), "Completed").await?;
    assert!(api.lock().unwrap().stamps.iter().any(|stamp| stamp.starts_with("new commit ")));

    for (key, words) in [
        ("derived-key", "`derivation_steps = 2`"),
        ("other-key", "`keys` of [api.signing]"),
        ("unlisted", "does not list it"),
        ("credentials", "have set already"),
        ("many", "at most 8 signatures"),
        ("dump", "idempotency-key"),
        ("quoted", "(a secret) is wrong"),
    ] {
        acme.ok("waybill partner resume shop --anyway");
        acme.becomes(&acme.create_at("shop", key), "Failed/NotDelivered").await?;
        acme.run(&format!("waybill job explain {key} --full")).says(0, &[words]).omits(&["canary"]);
        acme.run("waybill partner check shop").says(0, &["waybill partner resume shop"]);
    }
    assert_eq!(api.lock().unwrap().commits, ["day", "cut", "quoted"]);
    acme.ok("waybill partner resume shop --anyway");
    acme.ok("waybill job retry quoted --reason fixed --wait");
    assert!(!host.log().contains("canary"));

    acme.ok("echo wrong >shop.key");
    let signed = ["signed \"new status ", "\\nGET http://127.0.0.1:", "\\ne3b0c44298fc1c14"];
    let checked =
        acme.run("waybill partner check shop").says(4, &["401 Unauthorized ((a secret) is wrong)", "`request_keys`"]);
    checked.says(4, &signed).omits(&["canary"]);
    acme.run("waybill partner show shop --full").says(0, &["is wrong"]).omits(&signed);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_golden_requests_show_what_is_signed() -> anyhow::Result<()> {
    let (acme, ..) = signing_partner().await?;
    acme.ok(&format!("rm shop.key {DESTINATIONS}; /usr/bin/sed -i '/^final_name/d' partners/shop/tests/*.toml"));
    let test = |options: &str| acme.run(&format!("waybill plugin test partners/shop --fault plain {options}"));
    test("--bless").says(0, &[]);
    acme.run("cat partners/shop/tests/golden/*.requests").says(
        0,
        &[
            r#"x-signature: {hex(sign(text #1, key "main" derived with ["first", "second"]))}"#,
            "text #1\n> old commit 1772439300 00000000-",
            "> POST https://api.example.com/imports?dry=no\n> {hex(sha256(body))}\n",
            "### status, asked by the host\nGET /imports/",
        ],
    );
    acme.edit(MANIFEST, "GET /imports/{key}", "GET /imports/{key}?full");
    test("").says(4, &["first.requests at byte"]);
    // A golden file without the status request fails too.
    acme.ok("/usr/bin/sed -i -z 's/\\n### status, asked.*//' partners/shop/tests/golden/*.requests");
    test("").says(4, &["first.requests"]);
    test("--bless").says(0, &[]);
    acme.edit(MANIFEST, "'old'", "'new'");
    test("").says(4, &["first.requests at byte"]);
    acme.edit(MANIFEST, "'X-Stamp', ", "");
    test("").says(4, &["X-Stamp", "does not list it"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_plugin_can_sign_what_the_built_in_one_sends() -> anyhow::Result<()> {
    let (acme, _server, api) = signing_partner().await?;
    acme.edit(MANIFEST, "[destination]", "[destination]\nbuiltin = 'https'");
    acme.edit(
        MANIFEST,
        "[names]\nfinal = 'contacts-{key}.csv'\n[options]",
        "[options]\nname = 'own-{key}.csv'\nbody = 'form'",
    );
    acme.run("waybill config check").says(4, &["use one of: raw, multipart"]);
    acme.edit(MANIFEST, "'form'", "'multipart'");
    let _host = acme.serve(&["shop"]).await?;
    acme.becomes(&acme.create_at("shop", "day"), "Completed").await?;
    acme.run("waybill job receipt day").says(0, &["own-day.csv"]);
    assert_eq!(api.lock().unwrap().imports, ["day"]);
    Ok(())
}
