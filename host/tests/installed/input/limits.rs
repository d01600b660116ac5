//! The limits of docs/reference/limits.md, each just past its bound, with little memory and time.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use serde_json::json;
use waybill_tests::api_host::{ApiClient, new_key};
use waybill_tests::installation::ROWS;
use waybill_tests::real_servers::at;
use waybill_tests::sftp_partner::{ANSWERS, KEEPS};
use waybill_tests::{ApiHost, Installation, RealServers, SftpPartner, cap_resources};

/// `x 3 a` prints `aaa`; `fill FILE SIZE` pads a file with a comment.
const HELPERS: &str = r#"PATH=$PATH:$PROGRAMS; x() { head -c $1 /dev/zero | tr '\0' "${2:-x}"; }; fill() { x $(($2 - $(wc -c <$1))) '#' >>$1; };"#;

/// The keys of `[limits]`, each with its least and its greatest value.
const PLUGIN_LIMITS: [(&str, u32, u32); 3] =
    [("memory_mib", 1, 4096), ("output_mib", 1, 1_048_576), ("read_back_mib", 0, 1_048_576)];

/// Checks that the script ends with this exit code, and that its output contains these texts.
#[track_caller]
fn refused(installation: &Installation, script: &str, code: i32, words: &str) {
    installation.run(&format!("{HELPERS} {script}")).says(code, &[words]);
}

#[test]
fn the_limits_on_the_files_of_a_bundle_are_enforced() -> anyhow::Result<()> {
    cap_resources()?;
    let installation = Installation::new()?;
    installation.ok(&format!("mkdir out; waybill partner add a --to out {ROWS} --no-check"));
    let changed =
        |change: &str| format!("rm -rf b; cp -r partners/a b; cd b; {change}; cd ..; waybill plugin inspect b");
    installation.ok(&format!("{HELPERS} {}", changed("fill partner.toml 1048576")));
    for (change, words) in [
        ("fill partner.toml 1048577", "partner.toml has 1048577 bytes, and the limit is 1048576"),
        ("fill destinations.toml 1048577", "destinations.toml has 1048577 bytes, and the limit is 1048576"),
        (
            "x 1048577 >t.j2; printf '[files]\ntemplate = \"t.j2\"' >>partner.toml",
            "t.j2 cannot be read: has 1048577 bytes, and the limit is 1048576",
        ),
        (
            "sed -i '/^builtin.*csv/d' partner.toml; truncate -s 67108865 builder.wasm",
            "builder.wasm has 67108865 bytes, and the limit is 67108864",
        ),
        ("echo \"a = $(x 81 [)$(x 81 ])\" >>partner.toml", "recursion"),
        (
            "sed -i \"s/^tenant_name = .*/tenant_name = '$(x 65)'/\" destinations.toml",
            "`tenant_name` must be one line of 1 to 64",
        ),
        ("sed -i \"s/^temporary = .*/final = '$(x 1020){key}'/\" partner.toml", "1024 bytes"),
        ("sed -i \"s/^temporary = ./&$(printf {final}%.0s {1..9})/\" partner.toml", "eight placeholders"),
        ("seq -f '[[contract.auxiliary]]@name = \"{final}.%g\"' 65 | tr @ '\n' >>partner.toml", "64 auxiliary"),
        ("x 1048576 >t.j2; (echo [files]; seq -f 'f%g = \"t.j2\"' 4) >>partner.toml", "4 MiB"),
        ("sed -i \"s/^partner = .*/partner = '$(x 65)'/\" partner.toml", "the partner's name must have 1 to 64"),
        (r#"sed -i '/^temporary = /a key = "\\\\w{256}"' partner.toml"#, "too large"),
        (
            "echo \"[[destination.schedule]]\nname = '$(x 41)'\ncron = '0 6 * * *'\" >>destinations.toml",
            "a schedule's name has 1 to 40",
        ),
        ("sed -i \"s/^path = .*/bucket = '$(x 64)'/\" destinations.toml", "`bucket` must"),
    ] {
        refused(&installation, &changed(change), 4, words);
    }
    for (key, least, most) in PLUGIN_LIMITS {
        let script = changed(&format!("echo '[limits]\n{key} = {}' >>partner.toml", most + 1));
        refused(&installation, &script, 4, &format!("{key} is {}; it must be from {least} to {most}", most + 1));
    }
    Ok(())
}

#[test]
fn the_limits_on_arguments_and_configuration_are_enforced() -> anyhow::Result<()> {
    cap_resources()?;
    let installation = Installation::new()?;
    installation.ok("mkdir out");
    refused(&installation, "waybill plugin new $(x 41) --language rust", 4, "up to 40");
    for (options, words) in [
        (format!("$(x 65) {ROWS}"), "1 to 64"),
        (format!("c {ROWS} --file-name \"$(x 256){{key}}\""), "255 bytes"),
        ("c --from-env DB --sql-file <(x 524289)".to_owned(), "512 KiB"),
    ] {
        refused(&installation, &format!("waybill partner add {options} --to out --no-check"), 2, words);
    }
    let serve = |file: &str, words: &str| refused(&installation, &format!("waybill serve --config {file}"), 1, words);
    serve("<(echo \"webhook = [{ name = '$(x 101)', url = 'http://127.0.0.1' }]\")", "100 bytes");
    serve("<(x 1048577 '#')", "1 MiB");
    serve("/dev/zero", "1 MiB");
    for (key, least, most) in PLUGIN_LIMITS {
        let words = format!("{key} must be from {least} to {most}");
        serve(&format!("<(echo 'plugins.limits.{key} = {}')", most + 1), &words);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_limits_on_requests_are_enforced() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    acme.allow_uploads("acme");
    cap_resources()?;
    acme.set_query("SELECT repeat('x', 201) AS id");
    let api_host = ApiHost::of(acme, "").await?;
    let (api @ ApiClient { url, token }, x) = (&api_host.admin, |bytes| "x".repeat(bytes));
    api.post("/v1/jobs", &json!({ "destination": "acme", "delivery_key": x(201) })).is(400, &["200"]);
    api.send("POST", "/v1/jobs", "{}", &[&format!("Idempotency-Key: {}", x(256))]).is(400, &["255"]);
    api.send("POST", "/v1/jobs", &("{\"a\":".repeat(128) + "1" + &"}".repeat(128)), &[&new_key()])
        .is(400, &["recursion limit"]);
    api.send("GET", "/v1/jobs", "", &[&format!("X: {}", x(32 << 10))]).is(431, &[]);
    api.get(&format!("/v1/jobs?search={}", x(1000))).is(200, &[]);
    api.get(&format!("/v1/jobs?search={}", x(1001))).is(400, &["1000 bytes"]);
    api.get("/v1/schedules?runs=255").is(200, &[]);
    api.get("/v1/schedules?runs=256").is(400, &["256"]);
    for (bytes, is_kept) in [(64, true), (65, false)] {
        let reply = api.send("GET", "/v1/jobs", "", &[&format!("X-Request-Id: {}", x(bytes))]);
        assert_eq!(reply.header("x-request-id") == x(bytes), is_kept);
    }
    assert_eq!(api.post("/v1/destinations/acme/samples", &json!({})).at("/rows/0/0"), x(200) + "…");
    api.post("/v1/destinations/acme/samples", &json!({ "rows": 101 })).is(400, &["100"]);
    refused(&api_host, "waybill token create $(x 201) --role reader", 2, "200 bytes");
    refused(&api_host, "waybill job retry --destination acme --automatically 11 --reason more", 2, "0..=10");
    refused(&api_host, "waybill outbox replay --channel broker --limit 501 --reason more", 2, "1 to 500");

    let connect = || TcpStream::connect(url.trim_start_matches("http://")).unwrap();
    let open = |token: &str, (request, headers): (&str, &str)| {
        let mut line = connect();
        write!(
            line,
            "{request} HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer {token}\r\n{headers}{}\r\n\r\n",
            new_key()
        )
        .unwrap();
        line
    };
    let status = |mut line: &TcpStream| {
        let mut start = [0; 12];
        line.set_read_timeout(Some(Duration::from_secs(30))).and_then(|()| line.read_exact(&mut start)).ok()?;
        String::from_utf8_lossy(&start[9..]).parse::<u16>().ok()
    };
    let mut held = Vec::new();
    let mut takes = |token: &str, request: (&str, &str), admitted: u16, share: usize| {
        for _ in 0..share {
            let line = open(token, request);
            assert_eq!(status(&line), Some(admitted), "{request:?}");
            held.push(line);
        }
        assert_eq!(status(&open(token, request)), Some(429), "{request:?} after {share}");
    };
    // Each token name may use half of the capacity that the others have left.
    let tokens: Vec<_> = (0..9).map(|name| api_host.client(&format!("t{name} --role creator")).token).collect();
    let unsent_body = "Content-Length: 9\r\nExpect: 100-continue\r\n";
    for (token, share) in tokens.iter().zip([16, 8, 4, 2, 1, 1, 0]) {
        takes(token, ("POST /v1/files?destination=acme", unsent_body), 100, share);
    }
    for (token, share) in tokens.iter().zip([64, 32, 16, 8, 4, 2, 1, 1, 0]) {
        takes(token, ("GET /v1/events", "Accept: text/event-stream\r\n"), 200, share);
    }
    takes(token, ("POST /v1/jobs", unsent_body), 100, (256 - 32) / 2);

    // Idle connections are closed to make room, beginning with the oldest. The first upload is older still, but continues.
    let idle: Vec<_> = (0..512).map(|_| connect()).collect();
    for request in ["GET /livez", "GET /readyz", "GET /v1/jobs"] {
        assert_eq!(status(&open(&tokens[8], (request, ""))), Some(200), "{request}");
    }
    let (mut oldest, mut upload) = (&idle[0], &held[0]);
    oldest.set_nonblocking(true)?;
    assert_eq!(oldest.read(&mut [0])?, 0);
    upload.read_exact(&mut [0; " Continue\r\n\r\n".len()])?;
    upload.write_all(b"123456789")?;
    assert_eq!(status(upload), Some(201));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_limits_on_rows_answers_and_secrets_are_enforced() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS, &ANSWERS.replace("{final}", "*")]).await?;
    cap_resources()?;
    acme.edit("partners/acme/partner.toml", "[options]", "[options]\nupload = 'input'");
    let host = acme.host().await?;
    (0..1001).try_for_each(|number| acme.server.put(&format!("/{number}.ack"), ""))?;
    acme.create("a");
    host.logs("1000 files").await?;
    let create = "waybill job create --destination acme --file f --wait";
    refused(&acme, &format!("seq -s, 1665 >f; {create}"), 4, "1664 columns");
    refused(&acme, &format!("(echo a; x 16850000) >f; {create}"), 4, "16 MiB");
    refused(&acme, "x 65537 >password; waybill partner check acme", 4, "64 KiB");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_limits_on_long_lists_are_enforced() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    cap_resources()?;
    let api_host = ApiHost::of(acme, "requests_per_second = 10000").await?;
    let api = &api_host.admin;
    api_host.ok("waybill partner disable acme --reason many");
    api_host.ok(&api.creating("acme", 501));
    let cancel = || api.post("/v1/cancellations", &json!({ "search": "", "reason": "many" }));
    assert_eq!(cancel().is(200, &["Canceled: 500 jobs"]).json["more"], true);
    cancel().is(200, &["Canceled: 1 job."]);

    let record = |rows: u32| {
        api_host.ok(&format!(
            "psql $DB -c \"INSERT INTO audit (actor, action, target, origin) \
             SELECT 'rosa', 'job.create', 'many', 'test' FROM generate_series(1, {rows})\""
        ));
        api.get("/audit?action=all&q=many&format=csv")
    };
    assert_eq!(record(20_000).is(200, &[]).text.lines().count(), 20_001);
    record(1).is(400, &["20,000 entries"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_limits_on_templates_are_enforced() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    cap_resources()?;
    let manifest = "partners/acme/partner.toml";
    acme.edit(manifest, "builtin = \"csv\"", "builtin = 'template'");
    acme.edit(manifest, "[options]", "[files]\ntemplate = 't.j2'\n[options]\nformat = 'text'");
    let write = |template: &str| std::fs::write(acme.path("partners/acme/t.j2"), template);
    // The value counts twice, and so does each pair of parentheses.
    let nested = |pairs| ["{{", &"(".repeat(pairs), "1", &")".repeat(pairs), "}}"].concat();
    write(&nested(75))?;
    refused(&acme, "waybill plugin inspect partners/acme", 4, "recursion limits");

    let cases = [
        ("{{ ('9' * 39) | decimal }}", "38 digits"),
        ("{{ range(100001) | count }}", "too many elements"),
        ("{{ down(83) }}", "recursion limit"),
        ("{{ 'a' | left(65536) }}", "65535 characters"),
    ];
    let mut template = nested(74) + "{% macro down(n) %}{% if n %}{{ down(n - 1) }}{% endif %}{% endmacro %}";
    template += "{{ down(82) }}{{ range(100000) | count }}{{ 'a' | left(65535) }}";
    for (key, (part, _)) in cases.iter().enumerate() {
        template += &format!("{{% if key == '{key}' %}}{part}{{% endif %}}");
    }
    write(&template)?;
    let _host = acme.serve(&["acme"]).await?;
    acme.delivered("within").await?;
    for (key, (_, words)) in cases.into_iter().enumerate() {
        refused(&acme, &format!("waybill job create --destination acme --key {key} --wait"), 4, words);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_limits_on_folders_and_reading_back_are_enforced() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    cap_resources()?;
    let mut deep = acme.path("").canonicalize()?;
    while deep.as_os_str().len() < 800 {
        deep.push("x".repeat(199));
    }
    // With its slash, this part makes 1025 bytes.
    deep.push("x".repeat(1024 - deep.as_os_str().len()));
    acme.ok(&format!("mkdir -p out {}", deep.display()));
    acme.add("deep", &format!("--to {}", deep.display()), &[KEEPS]);
    acme.add("small", "--to out", &[KEEPS]);
    acme.allow_uploads("small");
    acme.edit("partners/small/partner.toml", "[options]", "[limits]\nread_back_mib = 1\n[options]");
    let _host = acme.serve(&["deep", "small"]).await?;
    for (bytes, words) in [(1_048_576, "checksum verified"), (1_048_577, "size verified")] {
        acme.ok(&format!("{HELPERS} x {bytes} >f"));
        acme.tells(&acme.create_at("small", &format!("of-{bytes} --file f")), words).await?;
    }
    refused(&acme, "waybill job create --destination deep --wait", 4, "1025 bytes, and the limit is 1024");
    assert_eq!(std::fs::read_dir(deep)?.count(), 0);
    Ok(())
}

#[tokio::test]
async fn the_limits_on_the_rounds_and_files_of_a_login_are_enforced() -> anyhow::Result<()> {
    let mut servers = RealServers::start(&[]).await?;
    let port = servers.listen("exec PYTHON odd_partner.py PORT host").await?;
    cap_resources()?;
    let account = |user: &str, login: &str| at(&format!("{user}@127.0.0.1:{port}"), login);
    servers.add("four", &account("rounds4", "--password-file password")).says(0, &[]);
    servers.add("no", &account("rounds5", "--password-file password")).says(4, &["keeps sending"]);

    servers.ok(&format!("{HELPERS} x 1048577 '#' >large"));
    servers
        .add("no", &account("any", "--key-file key --certificate-file large"))
        .says(4, &["its certificate", "1 MiB"]);
    servers
        .add("no", &format!("--to sftp://any@127.0.0.1:{port} --key-file key --known-hosts-file large"))
        .says(4, &["known_hosts_file", "1 MiB"]);
    Ok(())
}

#[tokio::test]
async fn the_limits_on_a_servers_address_are_enforced() -> anyhow::Result<()> {
    let mut servers = RealServers::start(&[]).await?;
    let server = format!("@127.0.0.1:{}", servers.listen("exec PYTHON odd_partner.py PORT host").await?);
    cap_resources()?;
    let account = "x".repeat(301 - server.len()) + &server;
    assert!(servers.deliver("long", &at(&account, "--password-file password")).await.is_err());
    let create = "waybill job create --destination long --key b --file content --wait";
    refused(&servers, create, 4, "301 bytes, and the limit is 300");
    Ok(())
}
