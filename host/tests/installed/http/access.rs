//! Tokens, roles, sign-in, TLS, limits and the audit.

use serde_json::{Value, json};
use uuid::Uuid;
use waybill_tests::api_host::{ApiClient, new_key};
use waybill_tests::certificates::Authority;
use waybill_tests::services::free_port;
use waybill_tests::sftp_partner::KEEPS;
use waybill_tests::{ApiHost, Proxy, SftpPartner, extra_tool};

/// The role that each operation needs beside admin; with `*`, for all tenants.
const NEEDS: [(&str, &str); 9] = [
    (
        "reader",
        "job.answers answer.list answer.show row.find row.list row.look_up day.show day.by_tenant day.last_days installation.attention installation.advice installation.concerns job.statistics destination.show destination.show_setup destination.statement schedule.list destination.serial job.list job.show job.explain job.receipt job.events job.history job.files event.follow destination.list destination.show_standing_order installation.tenants access.whoami",
    ),
    (
        "reader*",
        "notify.list partner.list partner.show outbox.list outbox.show installation.hosts installation.doctor database.show",
    ),
    ("creator", "job.create job.send_file destination.run_now"),
    (
        "operator",
        "action.give_up action.resume answer.dismiss answer.fetch row.skip row.confirm row.balance row.decide job.give_up job.dismiss job.cancel_many job.approve job.remove_file job.release destination.state_serial schedule.resume schedule.allow_overlap schedule.send_period schedule.skip_period schedule.approve_query job.edit job.cancel job.look destination.pause destination.retire destination.enable destination.resume destination.check destination.try_query destination.preview destination.search access.audit access.export_audit",
    ),
    ("operator*", "outbox.replay notify.test installation.acknowledge"),
    (
        "replacer",
        "action.retry action.resend row.release job.replace job.resend job.adopt destination.replace_unsent destination.give_standing_order",
    ),
    ("reconciler", "action.settle job.reconcile job.correct answer.tie answer.hand_in answer.record"),
    ("downloader", "job.preview job.download job.refused_rows row.values row.owed answer.notices answer.download"),
    (
        "admin*",
        "token.create token.list token.revoke access.create_link database.restored database.recover database.accept",
    ),
];

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn api_02_every_route_against_every_role_and_another_tenant() -> anyhow::Result<()> {
    let api_host = ApiHost::start().await?;
    let (job, tenant) = (api_host.admin.queued(), api_host.admin.get("/v1/tenants").at("/0/tenant"));
    let destination = api_host.admin.get("/v1/destinations").at("/0/destination");
    let roles = ["reader", "creator", "operator", "replacer", "reconciler", "downloader", "approver", "admin"];
    let clients = roles
        .map(|role| {
            ["", "--all-tenants"]
                .map(|over| (role, !over.is_empty(), api_host.client(&format!("{role} --role {role} {over}"))))
        })
        .concat();
    let stranger = api_host.client(&format!("stranger --role admin --tenant {}", Uuid::new_v4()));
    let nobody = ApiClient { token: String::new(), ..stranger.clone() };
    let missing = Uuid::new_v4().to_string();

    for (path, methods) in api_host.admin.get("/v1/openapi.json").json["paths"].as_object().unwrap() {
        for (method, operation) in methods.as_object().unwrap() {
            let name = operation["operationId"].as_str().unwrap();
            let (needs, _) = NEEDS.iter().find(|(_, names)| names.split(' ').any(|one| one == name)).expect(name);
            let ask = |client: &ApiClient, job: &str, destination: &str, query: &str| {
                let query = match (name, query) {
                    ("answer.hand_in", "") => "?reason=r",
                    ("row.list", "") => "?search=4711",
                    _ => query,
                };
                let path =
                    path.replace("{job}", job).replace("{destination}", destination).replace(['{', '}'], "") + query;
                // For requests about the whole installation, only the role check is tested.
                let body = if needs.ends_with('*') { json!({}) } else { valid_body(operation, job, destination) };
                client.send(&method.to_uppercase(), &path, &body.to_string(), &[&new_key(), "If-Match: \"1-Failed\""])
            };
            // A fast machine exceeds the limit on requests without a token, and has to wait for it.
            let anonymous = waybill_tests::wait::until("room for a request without a token", async || {
                Ok(Some(ask(&nobody, &job, &destination, "").status).filter(|status| *status != 429))
            });
            assert_eq!(anonymous.await?, 401, "{name}");
            for (role, everywhere, client) in &clients {
                let as_approver = *role == "approver" && (*needs == "downloader" || name == "job.approve");
                let allowed =
                    (needs.starts_with(role) || as_approver || needs.starts_with("reader") || *role == "admin")
                        && (*everywhere || !needs.ends_with('*'));
                let reply = ask(client, &job, &destination, "");
                assert!(
                    reply.status < 500 && reply.status != 401 && (reply.status != 403) == allowed,
                    "{name} {role} {everywhere}: {}",
                    reply.text
                );
            }
            let (foreign, absent) = (ask(&stranger, &job, &destination, ""), ask(&stranger, &missing, &missing, ""));
            assert!(!foreign.text.contains(&tenant) && !foreign.text.contains("acme"), "{name}: {}", foreign.text);
            if path.contains("{job}") || path.contains("{destination}") || name == "job.create" {
                assert_eq!(
                    foreign.is(404, &[]).text.replace(&job, &missing).replace(&destination, &missing),
                    absent.text
                );
            }
            if operation["parameters"][0]["name"] == "tenant" {
                ask(&stranger, &job, &destination, &format!("?tenant={tenant}")).is(403, &[]);
            }
        }
    }
    stranger.get("/v1/events?cursor=start").is(200, &["\"items\":[]"]);
    stranger.get(&format!("/v1/jobs/{}", &job[..8])).is(404, &[]);
    Ok(())
}

pub(super) fn valid_body(operation: &Value, job: &str, destination: &str) -> Value {
    let schema = &operation["requestBody"]["content"]["application/json"]["schema"];
    let last = if operation["operationId"] == "schedule.resume" { json!("2026-01-01T00:00:00Z") } else { json!(1) };
    let mut values = json!({ "last": last, "search": "key:none", "job": job, "destination": destination, "reason": "r", "evidence": "e", "outcome": "completed", "to": "completed", "times": 0, "send": true });
    if operation["operationId"] == "row.values" {
        values["row_ids"] = json!([Uuid::nil()]);
    }
    values
        .as_object()
        .unwrap()
        .clone()
        .into_iter()
        .filter(|(name, _)| schema["properties"].get(name).is_some())
        .collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn api_02_another_tenants_job_takes_the_same_statements_as_a_missing_one() -> anyhow::Result<()> {
    let api_host = ApiHost::start().await?;
    let proxy = Proxy::before(&api_host.database)?;
    let url = proxy.address().url("any", api_host.database.name());
    let statements = |job: &str| {
        let before = proxy.executed().len();
        api_host
            .run(&format!("WAYBILL_DATABASE_URL={url} waybill job explain {job} --tenant {}", Uuid::new_v4()))
            .says(3, &[]);
        // Each connection begins with a SET, and the pool opens one more when the last is not back yet.
        proxy.executed().into_iter().skip(before).filter(|statement| *statement != "SET").collect::<Vec<_>>()
    };
    let foreign = statements(&api_host.delivered("a").await?);
    assert!(
        foreign.iter().any(|statement| statement.contains("find_job"))
            && foreign == statements(&Uuid::new_v4().to_string()),
        "{foreign:?}"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn tokens_can_expire_or_be_revoked_are_never_stored_and_their_requests_are_audited() -> anyhow::Result<()> {
    let api_host = ApiHost::of(SftpPartner::new(&[KEEPS]).await?, "trusted_proxies = ['127.0.0.1']").await?;
    let (api, brief) = (&api_host.admin, api_host.client("brief --role reader --expires-in 1s"));
    let create = || api.send("POST", "/v1/tokens", r#"{"name":"shop","roles":["creator"]}"#, &["Idempotency-Key: t"]);
    let made = create().is(201, &[]);
    create().is(409, &["AlreadyDone"]);
    let shop = ApiClient { token: made.at("/token"), ..api.clone() };
    assert!(api.get("/v1/tokens").json[2]["last_used_at"].is_null());
    let job = shop.queued();
    assert!(api.get("/v1/tokens").json[2]["last_used_at"].is_string());
    let through_proxy = [&new_key(), "X-Forwarded-For: 198.51.100.1, 192.0.2.7"];
    shop.send("POST", &format!("/v1/jobs/{job}/cancellations"), r#"{"reason":"not mine"}"#, &through_proxy)
        .is(403, &["role operator"]);
    for entry in ["192.0.2.8:4711", "[2001:db8::1]:4711", "[2001:db8::2]"] {
        shop.send("GET", "/v1/tokens", "", &[&format!("X-Forwarded-For: {entry}")]).is(403, &[]);
    }
    shop.get("/metrics").is(403, &[]);
    api_host.ok(&format!("waybill job cancel {job} --reason twice"));
    api_host.run(&format!("waybill token revoke {}", shop.token)).says(2, &[]);
    api_host.ok(&format!("waybill token revoke {}", &made.at("/id")[..8]));
    shop.post("/v1/jobs", &json!({})).is(401, &["revoked"]);
    api_host
        .until(&format!("{} waybill job list", brief.environment()), "has expired")
        .await?
        .says(1, &["waybill login"]);

    api_host.run("waybill audit").says(0, &[
        &format!("job.create {job}: Done\n    by shop from 127.0.0.1, token {}", made.at("/id")),
        &format!("job.cancel {job}: Forbidden\n    by shop from 192.0.2.7, token {}\n    reason: not mine", made.at("/id")),
        &format!("job.cancel {job}: CanceledWhileQueued\n    by rosa from local socket, login waybill_api\n    reason: twice"),
        "by shop from 192.0.2.8, token",
        "by shop from 2001:db8::1, token",
        "by shop from 2001:db8::2, token",
        "job.create none: Unauthenticated\n    by shop",
    ]);
    assert!(!(api_host.ok("pg_dump $DB").stdout + &api_host.host.log()).contains(&shop.token));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_read_only_host_changes_nothing_and_limits_are_refused() -> anyhow::Result<()> {
    let api_host = ApiHost::of(SftpPartner::new(&[KEEPS]).await?, "read_only = true\nrequests_per_second = 5").await?;
    waybill_tests::cap_resources()?;
    let api @ ApiClient { url, token } = &api_host.admin;
    let padded = |bytes: usize| api.send("POST", "/v1/jobs", &format!("{{}}{}", " ".repeat(bytes - 2)), &[&new_key()]);
    padded(65_536).is(403, &["ReadOnly"]);
    padded(65_537).is(413, &["65536"]);
    api.send("POST", "/v1/jobs", &"{\"a\":".repeat(5000), &[&new_key()]).is(400, &["recursion limit"]);
    api.get("/v1/jobs?limit=501").is(400, &["1 to 500"]);
    api_host
        .run(&format!("curl -si --oauth2-bearer {token} '{url}/v1/jobs?limit=[1-60]'"))
        .says(0, &["200 OK", "429 Too Many", "retry-after: 1"]);
    api_host.run(&format!("curl -si '{url}/v1/jobs?limit=[1-120]'")).says(0, &["401 Unauthorized", "429 Too Many"]);
    api_host.client("other --role reader").get("/v1/jobs").is(200, &[]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn listening_beyond_loopback_needs_tls_and_the_doctor_watches_the_certificate() -> anyhow::Result<()> {
    let (acme, authority) = (SftpPartner::new(&[KEEPS]).await?, Authority::new("ours")?);
    acme.run("echo \"http.listen = '0.0.0.0:0'\" >open.toml; waybill serve --config open.toml")
        .says(1, &["certificate_file", "trusted_proxies"]);
    let now = waybill_telemetry::wall_clock();
    let identity = authority.signed_for(&["127.0.0.1"], &(now - time::Duration::DAY..now + time::Duration::WEEK))?;
    acme.ok(&format!(
        "echo '{}' >ca; echo '{}' >crt; echo '{}' >key",
        authority.pem(),
        identity.pem(),
        identity.key_pem()
    ));
    let api_host = ApiHost::of(acme, "certificate_file = 'crt'\nkey_file = 'key'").await?;
    let remote = api_host.admin.environment().replace("http:", "https:");
    api_host.run(&format!("{remote} waybill doctor")).says(1, &["certificate", "SSL_CERT_FILE"]);
    api_host
        .run(&format!("{remote} SSL_CERT_FILE=ca waybill doctor"))
        .says(4, &["PROBLEM expiry\n  the certificate crt"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn people_sign_in_at_a_provider_and_get_the_roles_of_their_groups() -> anyhow::Result<()> {
    let (acme, port) = (SftpPartner::new(&[KEEPS]).await?, free_port()?);
    acme.ok("echo 'a secret+/' >secret");
    let oidc = format!(
        "public_url = 'URL'\n[http.oidc]\nissuer = 'http://127.0.0.1:{port}'\nclient_id = 'waybill'\nsecret_file = 'secret'\n\
         access = [{{ claim = 'groups', value = 'ops', roles = ['operator'], tenants = ['*'] }}]"
    );
    let api_host = ApiHost::of(acme, &oidc).await?;
    let (url, tools) = (&api_host.admin.url, extra_tool("target/tools/node"));
    api_host.admin.get("/login").is(503, &["provider"]);
    let provider = api_host.start(&format!("exec {tools}/node {tools}/provider.js {port} {url}/login/callback"))?;
    provider.logs("ready").await?;
    let sign_in = |name: &str, query: &str| {
        api_host.ok(&format!(
            "rm -f jar; go() {{ curl -sL -b jar -c jar -o page -w '%{{url_effective}}' \"$@\"; }}
             go -d prompt=consent $(go -d 'prompt=login&login={name}&password=x' $(go {url}/login{query})) >last; cat page"
        ))
    };
    sign_in("bob", "").says(0, &["No rule gives bob@example.com"]);
    // With "@example.com", these names have 200 and 201 bytes.
    sign_in(&"x".repeat(188), "").says(0, &["No rule gives xxx"]);
    sign_in(&"x".repeat(189), "").says(0, &["Forbidden", "name_claim"]);
    sign_in("unverified", "").says(0, &["Forbidden", "name_claim"]);
    sign_in("changed", "").says(0, &["Forbidden", "name_claim"]);
    api_host.run("curl -s $(cat last)").says(0, &["in this browser"]);
    api_host.run("curl -s -b jar $(cat last)").says(0, &["did not confirm"]);
    sign_in("ada", "").says(0, &["<summary>ada@example.com"]);
    for elsewhere in ["Sec-Fetch-Site: same-site", "Origin: http://sibling.localhost"] {
        api_host.run(&format!("curl -s -b jar -H '{elsewhere}' -X POST {url}/logout")).says(0, &["another site"]);
    }
    api_host
        .run(&format!("curl -s -b jar {url}/v1/me {url}/v1/tokens"))
        .says(0, &["\"role\":\"operator\"", "Forbidden"]);
    api_host.run(&format!("curl -s -b jar -X POST {url}/logout; curl -s -b jar {url}/v1/me")).says(0, &["revoked"]);
    sign_in("ada", "?for=terminal");
    api_host
        .run(&format!(r"sed 's/.*<pre>\(.*\)<.pre>.*/\1/' page | waybill login {url}"))
        .says(0, &["as ada@example.com", "operator of all tenants"]);
    api_host.run("waybill audit").says(0, &["sign_in none: Forbidden\n    by bob@", "sign_in none: Done\n    by ada@"]);
    Ok(())
}
