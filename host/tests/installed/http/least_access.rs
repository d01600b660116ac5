//! Tokens that are limited to destinations, and the page that says what each role may do.

use serde_json::{Value, json};
use uuid::Uuid;
use waybill_api::{ENDPOINTS, Limiting, Route, Scope};
use waybill_rules::access::AccessRole;
use waybill_tests::api_host::{ApiClient, Reply, listen, new_key};
use waybill_tests::installation::ROWS;
use waybill_tests::sftp_partner::KEEPS;
use waybill_tests::{SftpPartner, is_current};

use super::access::valid_body;

/// What a limited token cannot use, besides the operations that need a token for all tenants.
const REFUSED: [&str; 3] = ["job.statistics", "access.audit", "access.export_audit"];

const ABOUT_ROLES: &str = "# Roles

This page is generated from the code. [Access](../guides/operation/access.md) says how to give roles.

Every role may do what `reader` may, `approver` may do what `downloader` may, and `admin` may do everything. The last column says
which tokens can use an operation: any, only one that is not [limited to destinations](../guides/operation/access.md#limit-a-token-to-destinations),
or only one for all tenants. The audit uses the same names for operations.
";

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_limited_token_sees_and_changes_nothing_of_another_destination() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    acme.allow_uploads("acme");
    acme.ok(&format!(
        "mkdir out; waybill partner add zenith --to out {ROWS} --file-name '{{key}}.csv' --schedule '0 0 1 1 *' --no-check"
    ));
    // The host with the API has no worker, so what needs a bundle is relayed.
    let (admin, _worker) = (listen(&acme, "api.toml", "corrections = true")?, acme.serve(&["acme", "zenith"]).await?);
    let front = acme.start("WAYBILL_PARTNERS=none exec waybill serve --roles api --config api.toml")?;
    front.logs("listening on").await?;
    acme.run("waybill job create --destination zenith --file api.toml").says(4, &["FilesRefused"]);

    let delivered = acme.create_at("zenith", "zenith-1");
    acme.becomes(&delivered, "Completed").await?;
    let rejected = acme.create_at("zenith", "zenith-2 --scope unknown=1");
    acme.becomes(&rejected, "Rejected").await?;
    let problem = admin.get("/v1/attention").at("/problems/0/id");
    let queued = acme.create_at("zenith", "zenith-3 --not-before 2999-01-01T00:00Z");
    let other = admin.get(&format!("/v1/jobs/{queued}")).at("/destination");

    for destinations in [json!([]), json!(["acme", "nowhere"])] {
        let reply = admin.post("/v1/tokens", &json!({ "name": "a", "roles": ["admin"], "destinations": destinations }));
        assert!([400, 404].contains(&reply.status), "{}", reply.text);
    }
    admin
        .post("/v1/tokens", &json!({ "name": "a", "roles": ["admin"], "all_tenants": true, "destinations": ["acme"] }))
        .is(400, &["exactly one tenant"]);
    let token = acme.ok("waybill token create shop --role admin --destination acme").stdout.trim().to_owned();
    let shop = ApiClient { token, ..admin.clone() };
    let own = shop.get("/v1/me").at("/grants/0/destinations/0");
    acme.run("waybill token list").says(0, &[&format!("; only at {own:.8}")]);
    admin.get("/system/tokens").is(200, &["; only at acme", "Limit it to destinations"]);

    let tells_nothing = |reply: Reply| {
        let foreign = ["zenith", &delivered, &rejected, &queued, &other];
        assert!(!foreign.iter().any(|word| reply.text.contains(word)), "{}", reply.text);
        reply
    };
    acme.run(&format!("{} waybill job create --destination acme --key own --file api.toml --wait", shop.environment()))
        .says(0, &[]);
    let job = shop.queued();
    for page in ["/", "/jobs", "/jobs/own", "/partners", "/partners/acme", "/new", "/v1/events?cursor=start"] {
        tells_nothing(shop.get(page)).is(200, &["acme"]);
    }
    for name in ["zenith-1", "zenith-1.csv", &delivered[..30]] {
        admin.get(&format!("/v1/jobs/{name}")).is(200, &[]);
        shop.get(&format!("/v1/jobs/{name}")).is(404, &[]);
        shop.get(&format!("/v1/jobs?search={name}")).is(200, &["\"items\":[]"]);
    }
    shop.get("/v1/jobs?search=destination:zenith").is(400, &[]);
    tells_nothing(shop.get(&format!("/v1/last-days?destinations={other}&destinations={own}"))).is(200, &[&own]);
    let advice = format!("/v1/attention/advice?jobs={rejected}&jobs={job}");
    tells_nothing(shop.get(&advice)).is(200, &[&job]);
    let explained = admin.get(&format!("/v1/jobs/{rejected}/explanation")).json;
    let advised = admin.get(&advice).json;
    assert_eq!([&advised[1]["recommended"], &advised[1]["next"]], [&explained["recommended"], &explained["next"]]);
    shop.get("/v1/answers").is(400, &["must name one"]);
    shop.get(&format!("/v1/answers?job={job}")).is(400, &["unknown field"]);

    // Delivery keys are unique within a tenant, but the refusal of a taken key does not reveal which destination has it.
    tells_nothing(shop.post("/v1/jobs", &json!({ "destination": "acme", "delivery_key": "zenith-1" })))
        .is(409, &["KeyTaken"]);
    let wider = acme.ok("waybill token create shop --role admin").stdout.trim().to_owned();
    let cancel = |client: &ApiClient| {
        let body = r#"{"search":"","reason":"all","dry_run":false}"#;
        client.send("POST", "/v1/cancellations", body, &["Idempotency-Key: all"])
    };
    tells_nothing(shop.post("/v1/cancellations", &json!({ "search": "", "reason": "all" }))).is(200, &[&job]);
    shop.post("/v1/cancellations", &json!({ "previewed": [queued], "reason": "one" })).is(404, &[]);
    let dismissals = shop.post("/v1/dismissals", &json!({ "jobs": [rejected, problem], "reason": "all" }));
    assert_eq!([dismissals.at("/answers/0/outcome"), dismissals.at("/answers/1/outcome")], ["NotFound"; 2]);
    let job = shop.queued();
    let terms = format!("/v1/jobs/{job}/terms");
    shop.send("PATCH", &terms, r#"{"destination":"zenith"}"#, &[&new_key(), "If-Match: \"1-Queued\""]).is(404, &[]);

    let (document, missing) = (admin.get("/v1/openapi.json").json, Uuid::new_v4().to_string());
    for route in ENDPOINTS.iter().map(|endpoint| &endpoint.route) {
        let (name, operation) = (route.name, described(&document, route));
        let ask = |job: &str, destination: &str, query: &str| {
            let path = route.path.replace("{job}", job).replace("{destination}", destination);
            let path = format!("/v1{}{query}", path.replace("{answer}", &missing).replace(['{', '}'], ""));
            let body = valid_body(operation, job, destination).to_string();
            shop.send(route.method, &path, &body, &[&new_key(), "If-Match: \"1-Failed\""])
        };
        let reply = tells_nothing(ask(&job, &own, ""));
        let is_refused = route.scope == Scope::Installation || REFUSED.contains(&name);
        assert!(reply.status < 500 && (reply.status == 403) == is_refused, "{name}: {}", reply.text);

        let parameters = operation["parameters"].as_array().unwrap();
        let in_query = |field: &str| parameters.iter().any(|one| one["name"] == field && one["in"] == "query");
        let about = |job: &str, destination: &str| match (in_query("job"), in_query("destination")) {
            (true, _) => ask(job, destination, &format!("?job={job}")),
            (false, true) => ask(job, destination, &format!("?destination={destination}")),
            (false, false) => ask(job, destination, ""),
        };
        let body = valid_body(operation, &queued, &other);
        let is_named = |field: &str| body.get(field).is_some() || parameters.iter().any(|one| one["name"] == field);
        if !is_refused && (is_named("job") || is_named("destination")) {
            let foreign = about(&queued, &other).is(404, &[]).text.replace(&queued, &missing).replace(&other, &missing);
            assert_eq!(foreign, about(&missing, &missing).text, "{name}");
        }
    }
    admin.get("/v1/attention").is(200, &[&problem]);
    assert_eq!(admin.get(&format!("/v1/jobs/{queued}")).at("/etag"), "\"1-Queued\"");

    // The stored response to a wider token of the same name is not replayed to the limited one.
    cancel(&ApiClient { token: wider, ..admin.clone() }).is(200, &[&queued]);
    tells_nothing(cancel(&shop)).is(422, &["OtherContent"]);

    is_current("docs/reference/roles.md", &page_of_roles(&document));
    Ok(())
}

fn described<'a>(document: &'a Value, route: &Route) -> &'a Value {
    &document["paths"][format!("/v1{}", route.path)][route.method.to_lowercase()]
}

fn page_of_roles(document: &Value) -> String {
    let mut page = ABOUT_ROLES.to_owned();
    for role in AccessRole::ALL {
        page += &format!("\n## {}\n\n| operation | what it does | token |\n| --- | --- | --- |\n", role.as_str());
        for endpoint in ENDPOINTS.iter().filter(|one| one.route.role == role || one.route.other_role == Some(role)) {
            let route = &endpoint.route;
            let token = match (route.scope, endpoint.limiting) {
                (Scope::Installation, _) => "for all tenants",
                (_, Limiting::Refused) => "not limited",
                _ => "any",
            };
            let summary = described(document, route)["summary"].as_str().unwrap().replace('\n', " ");
            page += &format!("| `{}` | {summary} | {token} |\n", route.name);
        }
    }
    page
}
