//! Reloading a host's configuration, and checking one without a host.

use rustix::process::Signal;
use serde_json::{Value, json};
use waybill_tests::api_host::{documents, receiver};
use waybill_tests::services::free_port;
use waybill_tests::sftp_partner::KEEPS;
use waybill_tests::{ApiHost, SftpPartner, extra_tool, wait};

const RELOADED: &str = "configuration reloaded";
const REFUSED: &str = "configuration not reloaded";

/// Writes the configuration, sends SIGHUP, and checks the result and these parts of what the host logs until then.
async fn reload(api_host: &ApiHost, configuration: &str, result: &str, parts: &[&str]) -> anyhow::Result<String> {
    std::fs::write(api_host.path("waybill.toml"), configuration)?;
    let before = api_host.host.log().len();
    api_host.host.signal(Signal::HUP);
    let logged = wait::until("the result of the reload", async || {
        let logged = api_host.host.log().split_off(before);
        Ok(Some(logged)
            .filter(|logged| logged.ends_with('\n') && [RELOADED, REFUSED].iter().any(|one| logged.contains(one))))
    })
    .await?;
    for part in parts.iter().chain([&result]) {
        assert!(logged.contains(part), "{part:?} is not in: {logged}");
    }
    Ok(logged)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_reload_applies_all_or_nothing_and_loses_neither_an_event_nor_a_delivery() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    // The receiver knows only the secret in the file `secret`, and the host begins with another.
    acme.ok(
        "echo whsec_YSBzZWNyZXQgb2YgdGhlIHRlc3RzLCBsb25nIGVub3VnaA== >secret; sed s/YSBz/YiBz/ secret >shop-secret",
    );
    let (receiver, url) = receiver(&acme).await?;
    let shop = |path: &str| format!("[[webhook]]\nname = 'shop'\nurl = '{url}{path}'\nsecret_file = 'shop-secret'\n");
    let api_host = ApiHost::of(acme, &format!("public_url = 'URL'\n{}", shop("/busy"))).await?;
    let base = api_host.read("waybill.toml")?.replace(&shop("/busy"), "");
    let waiting = api_host.delivered("waiting").await?;
    let upload = api_host.hold_close(".part");
    let during = api_host.create("during");
    upload.reached().await?;

    // A host that applied only the valid parts of these files would offer sign-in, or have another channel.
    let (own, port) = (&api_host.admin.url, free_port()?);
    api_host.ok("echo 'a secret+/' >client-secret");
    let oidc = |group: &str| {
        format!(
            "[http.oidc]\nissuer = 'http://127.0.0.1:{port}'\nclient_id = 'waybill'\nsecret_file = 'client-secret'\n\
             access = [{{ claim = 'groups', value = '{group}', roles = ['operator'], tenants = ['*'] }}]\n"
        )
    };
    let chat = "[[notify]]\nname = 'chat'\nkind = 'slack'\nsecret_file = 'chat-url'\n";
    let faulty = format!("{base}{}{}{chat}[log]\nfiltr = 'warn'\n", shop(""), oidc("ops"));
    reload(&api_host, &faulty, REFUSED, &["`filtr`", "secret_file chat-url"]).await?;
    api_host.ok(&format!("echo {url}/slack >chat-url"));
    let without_shop = format!("{base}{}{chat}", oidc("ops"));
    reload(&api_host, &without_shop, REFUSED, &["without webhook:shop", "events = []"]).await?;
    api_host.admin.get("/login").is(404, &[]);
    assert_eq!(api_host.count("webhooks"), 1);
    api_host.until("waybill doctor", "PROBLEM reload").await?;

    // A webhook that is subscribed to no more events still has one to send, so it cannot be removed yet.
    reload(&api_host, &format!("{base}{}events = []\n", shop("/busy")), RELOADED, &[]).await?;
    reload(&api_host, &base, REFUSED, &["without webhook:shop"]).await?;

    api_host.ok("cp secret shop-secret");
    let changed =
        base.replace("worker = {", "worker = { concurrency = 3,").replace("[http]", "[http]\nread_only = true");
    let sound = format!("{changed}{}{}{chat}[log]\nfilter = 'warn'\n", shop(""), oidc("ops"));
    let restart = ["[http] read_only has changed", "[worker] concurrency has changed"];
    assert_eq!(reload(&api_host, &sound, RELOADED, &restart).await?.matches("has changed").count(), 2);
    let quiet_from = api_host.host.log().len();
    upload.open();
    api_host.becomes(&during, "Completed").await?;
    assert_eq!((api_host.publishes("during"), api_host.count("export_jobs WHERE attempt_count = 1")), (1, 2));
    let unsent = "outbox_claims WHERE channel = 'webhook:shop' AND finished_at IS NULL";
    api_host.until(&format!("psql $DB -Atc \"SELECT 'unsent: ' || count(*) FROM {unsent}\""), "unsent: 0").await?;
    let mut told: Vec<_> = documents(&receiver)
        .into_iter()
        .filter(|event| event["type"] == "job.ended")
        .map(|event| event["data"]["job"].clone())
        .collect();
    told.sort_by_key(|job| *job != waiting);
    assert_eq!(told, [waiting, during]);
    assert_eq!(api_host.ok("waybill notify list").stdout, "chat\n");
    assert!(!api_host.host.log().split_off(quiet_from).contains(" INFO "), "{}", api_host.host.log());
    api_host.until("waybill doctor --json", "[http] read_only, [worker] concurrency").await?;
    api_host.run("waybill doctor").omits(&["PROBLEM reload"]);
    // `read_only` has not taken effect yet.
    api_host.admin.queued();

    let tools = extra_tool("target/tools/node");
    let provider = api_host.start(&format!("exec {tools}/node {tools}/provider.js {port} {own}/login/callback"))?;
    provider.logs("ready").await?;
    let sign_in = format!(
        "rm -f jar; go() {{ curl -sL -b jar -c jar -o page -w '%{{url_effective}}' \"$@\"; }}
         go -d prompt=consent $(go -d 'prompt=login&login=bob&password=x' $(go {own}/login)) >last; cat page"
    );
    api_host.run(&sign_in).says(0, &["Forbidden", "No rule", "bob@example.com"]);
    let last = format!("{base}{}{chat}", oidc("staff"));
    reload(&api_host, &format!("{last}{}events = []\n", shop("")), RELOADED, &[]).await?;
    api_host.run(&sign_in).says(0, &["<summary>bob@example.com"]);
    assert!(!reload(&api_host, &last, RELOADED, &[]).await?.contains("has changed"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_host_stops_gracefully_when_its_terminal_is_closed() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    let terminal = acme.start("exec script -qfc 'exec waybill serve' /dev/null")?;
    terminal.logs("changes are picked up").await?;
    drop(terminal);
    acme.until("psql $DB -Atc \"SELECT 'stopped: ' || count(stopped_at) FROM hosts\"", "stopped: 1").await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn config_check_lists_all_errors_without_a_secret_and_without_a_connection() -> anyhow::Result<()> {
    const CHECK: &str = "unset WAYBILL_DATABASE_URL DB; waybill config check";
    let acme = SftpPartner::new(&[KEEPS]).await?;
    let servers = std::net::TcpListener::bind("127.0.0.1:0")?;
    servers.set_nonblocking(true)?;
    let at = servers.local_addr()?;
    let configuration = format!(
        "[database]\nurl = 'postgres://{at}/waybill?sslmode=verify-full&sslrootcert=absent.pem'\n\
         [worker]\nconcurrency = 4\nmax_attempts = 3\n\
         [[webhook]]\nname = 'shop'\nurl = 'http://{at}'\nsecret_env = 'ABSENT'\nevents = ['job.awaits_approval']\n\
         [[webhook]]\nname = 'bank'\nurl = 'https://{at}'\nsecret_file = 'absent-secret'\n\
         [[notify]]\nname = 'ops'\nkind = 'mail'\nsmtp_url = 'smtp://waybill@{at}'\nsecret_file = 'absent-password'\n\
         from = 'waybill@example.com'\nto = ['ops@example.com']\n\
         [http]\nlisten = '{at}'\npublic_url = 'https://{at}'\ncertificate_file = 'absent.pem'\nkey_file = 'absent.key'\n\
         [http.oidc]\nissuer = 'http://{at}'\nclient_id = 'waybill'\nsecret_file = 'absent-client'\naccess = []\n\
         [broker]\nnats_url = 'nats://{at}'\ncredentials_file = 'absent.creds'\n\
         [retention]\nevents = '30 days'\n"
    );
    std::fs::write(acme.path("waybill.toml"), configuration)?;
    acme.ok("rm -rf password data");
    acme.run(CHECK).says(0, &["waybill.toml", "1 bundle", "--secrets"]);
    acme.run(&format!("export WAYBILL_HTTP_LISTN=1; {CHECK}"))
        .says(0, &["waybill config-reference", "WAYBILL_HTTP_LISTN"]);
    acme.run(&format!("export WAYBILL_LOG_FILTER=debgu; {CHECK}")).says(4, &["\"debgu\""]);
    acme.run(&format!("export WAYBILL_PASSWORD_API_FILE=absent; {CHECK} --secrets"))
        .says(4, &["WAYBILL_PASSWORD_API_FILE"]);

    let lists = |faults: &Value, expected: &[&str]| {
        let faults = faults.as_array().unwrap();
        let fits = faults.iter().zip(expected).all(|(fault, part)| fault.as_str().unwrap().contains(part));
        assert!(fits && faults.len() == expected.len(), "{faults:#?}");
    };
    let report = acme.run(&format!("{CHECK} --secrets --no-bundles --json")).says(4, &[]).only_json()?;
    let of_all_hosts = ["`sslrootcert`", "absent.creds", "certificate_file absent.pem", "absent-client"];
    lists(&report["faults"], &[&of_all_hosts[..], &["shop: secret_env", "absent-secret", "absent-password"]].concat());
    let report = acme.run(&format!("{CHECK} --secrets --roles worker --json")).says(4, &[]).only_json()?;
    lists(&report["faults"], &of_all_hosts);

    acme.ok("cp -r partners/acme partners/copy; mv partners bundles");
    acme.edit("bundles/acme/partner.toml", "[options]", "[options]\ndelimeter = ';'");
    for (right, wrong) in [
        ("concurrency = 4", "concurency = 4"),
        ("max_attempts = 3", "max_attempts = 0"),
        ("job.awaits_approval", "job.done"),
        ("secret_env = 'ABSENT'", ""),
        ("name = 'bank'", "name = 5"),
        ("['ops@example.com']", "['ops']"),
        ("key_file = 'absent.key'", ""),
        ("30 days", "30"),
    ] {
        acme.edit("waybill.toml", right, wrong);
    }
    let report = acme.run(&format!("{CHECK} --partners bundles --json")).says(4, &[]).only_json()?;
    let expected = [
        "waybill.toml line 4: unknown field `concurency`",
        "waybill.toml line 12: invalid type",
        "[worker] max_attempts",
        "[http] needs both certificate_file and key_file",
        "[[webhook]] shop: there is no event \"job.done\"",
        "[[webhook]] shop: needs either secret_file or secret_env",
        "[[notify]] ops: \"ops\"",
        "[retention] events",
    ];
    lists(&report["faults"], &expected);
    lists(&report["bundles"][0]["faults"], &["`delimiter`"]);
    lists(&report["bundles"][1]["faults"], &["by bundle acme"]);
    assert_eq!((&report["valid"], &report["bundles"][1]["bundle"]), (&json!(false), &json!("copy")));
    acme.run(CHECK).says(4, &["--partners", "Found 9 ", "bundles were not"]);
    acme.run(&format!("echo '[worker' >waybill.toml; {CHECK}")).says(4, &["waybill.toml line 1", "Found 1 "]);

    assert_eq!(servers.accept().unwrap_err().kind(), std::io::ErrorKind::WouldBlock);
    assert!(!acme.path("data").exists());
    Ok(())
}
