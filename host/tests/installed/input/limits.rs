//! The limits of docs/reference/limits.md, each just past its bound, with little memory and time.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use serde_json::json;
use waybill_tests::cap_resources;

use crate::acme::{ANSWERS, Acme, KEEPS};
use crate::lab::{Lab, at};
use crate::service::{Client, Service, new_key};
use crate::site::{ROWS, Site};

/// `x 3 a` prints `aaa`; `fill FILE SIZE` pads a file with a comment.
const HELPERS: &str = r#"PATH=$PATH:/usr/bin; x() { head -c $1 /dev/zero | tr '\0' "${2:-x}"; }; fill() { x $(($2 - $(wc -c <$1))) '#' >>$1; };"#;

/// Each script fails, and says these words.
#[track_caller]
fn refused(site: &Site, cases: &[(&str, &str)]) {
    let ran = cases.iter().map(|(script, words)| (script, words, site.run(&format!("{HELPERS} {script}"))));
    let wrong = ran.filter(|(_, words, ran)| !(matches!(ran.code, Some(1..=4)) && ran.said.contains(**words)));
    let wrong: Vec<_> = wrong.map(|(script, _, ran)| format!("{script}: {:?} {:.900}", ran.code, ran.said)).collect();
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn files_that_people_write() -> anyhow::Result<()> {
    cap_resources()?;
    let site = Site::new()?;
    site.ok(&format!("mkdir out; waybill partner add a --to out {ROWS} --no-check"));
    let changed =
        |change: &str| format!("rm -rf b; cp -r partners/a b; cd b; {change}; cd ..; waybill plugin inspect b");
    site.ok(&format!("{HELPERS} {}", changed("fill partner.toml 1048576")));
    let add = |options: &str| format!("waybill partner add {options} --to out --no-check");
    let schedule = "[[destination.schedule]]\nname = '$(x 41)'\ncron = '0 6 * * *'";
    let webhook = "webhook = [{ name = '$(x 101)', url = 'http://127.0.0.1' }]";
    refused(
        &site,
        &[
            (&changed("fill partner.toml 1048577"), "limit is 1048576"),
            (&changed("fill destinations.toml 1048577"), "limit is 1048576"),
            (&changed("x 1048577 >t.j2; printf '[files]\ntemplate = \"t.j2\"' >>partner.toml"), "limit is 1048576"),
            (
                &changed("sed -i '/^builtin.*csv/d' partner.toml; truncate -s 67108865 builder.wasm"),
                "limit is 67108864",
            ),
            (&changed("echo \"a = $(x 81 [)$(x 81 ])\" >>partner.toml"), "recurs"),
            (&changed("sed -i \"s/^tenant_name = .*/tenant_name = '$(x 65)'/\" destinations.toml"), "64"),
            (&changed("sed -i \"s/^final = .*/final = '$(x 1020){key}'/\" partner.toml"), "1024 bytes"),
            (&changed("sed -i \"s/^temporary = ./&$(printf {final}%.0s {1..9})/\" partner.toml"), "eight placeholders"),
            (
                &changed("seq -f '[[contract.auxiliary]]@name = \"{final}.%g\"' 65 | tr @ '\n' >>partner.toml"),
                "at most 64",
            ),
            (&changed("x 1048576 >t.j2; (echo [files]; seq -f 'f%g = \"t.j2\"' 4) >>partner.toml"), "4 MiB"),
            (&changed("sed -i \"s/^partner = .*/partner = '$(x 65)'/\" partner.toml"), "1 to 64"),
            (&changed(r#"sed -i '/^final = /a key = "\\\\w{256}"' partner.toml"#), "too large"),
            (&changed(&format!("echo \"{schedule}\" >>destinations.toml")), "1 to 40"),
            (&changed("sed -i \"s/^path = .*/bucket = '$(x 64)'/\" destinations.toml"), "the bucket's name"),
            ("waybill plugin new $(x 41) --language rust", "up to 40"),
            (&format!("waybill serve --config <(echo \"{webhook}\")"), "100 bytes"),
            (&add(&format!("$(x 65) {ROWS}")), "64"),
            (&add(&format!("c {ROWS} --file-name \"$(x 256){{key}}\"")), "255"),
            (&add("c --from-env DB --sql-file <(x 524289)"), "512 KiB"),
            ("waybill serve --config <(x 1048577 '#')", "1 MiB"),
            ("waybill serve --config /dev/zero", "1 MiB"),
        ],
    );
    for (key, most) in [("memory_mib", 4096), ("output_mib", 1_048_576), ("read_back_mib", 1_048_576)] {
        let (beyond, words) = (most + 1, format!(" to {most}"));
        let in_manifest = changed(&format!("echo '[limits]\n{key} = {beyond}' >>partner.toml"));
        let in_configuration = format!("waybill serve --config <(echo 'plugins.limits.{key} = {beyond}')");
        refused(&site, &[(&in_manifest, &words), (&in_configuration, &words)]);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn requests() -> anyhow::Result<()> {
    let acme = Acme::new(&[KEEPS]).await?;
    cap_resources()?;
    acme.set_query("SELECT repeat('x', 201) AS id");
    let service = Service::of(acme, "").await?;
    let (api @ Client { url, token }, x) = (&service.admin, |bytes| "x".repeat(bytes));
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
    refused(
        &service,
        &[
            ("waybill token create $(x 201) --role reader", "200"),
            ("waybill destination standing-order acme --times 11 --reason more", "10"),
            ("waybill outbox replay --channel broker --limit 501 --reason more", "500"),
        ],
    );

    let open = |request: &str, headers: &str| {
        let mut line = TcpStream::connect(url.trim_start_matches("http://")).unwrap();
        write!(
            line,
            "{request} HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer {token}\r\n{headers}{}\r\n\r\n",
            new_key()
        )
        .unwrap();
        line
    };
    let status = |mut line: &TcpStream, seconds| {
        let mut start = [0; 12];
        line.set_read_timeout(Some(Duration::from_secs(seconds))).and_then(|()| line.read_exact(&mut start)).ok()?;
        String::from_utf8_lossy(&start[9..]).parse::<u16>().ok()
    };
    for (most, request, headers, admitted, beyond) in [
        (512, "GET /livez", "", 200, None),
        (32, "POST /v1/files?destination=acme", "Content-Length: 9\r\nExpect: 100-continue\r\n", 100, Some(429)),
        (128, "GET /v1/events", "Accept: text/event-stream\r\n", 200, Some(429)),
    ] {
        let _held: Vec<_> = (0..most)
            .map(|_| open(request, headers))
            .inspect(|line| assert_eq!(status(line, 30), Some(admitted), "{request}"))
            .collect();
        assert_eq!(status(&open(request, headers), beyond.map_or(1, |_| 30)), beyond, "{request}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn rows_answers_and_secrets() -> anyhow::Result<()> {
    let acme = Acme::new(&[KEEPS, &ANSWERS.replace("{final}", "*")]).await?;
    cap_resources()?;
    acme.edit("partners/acme/partner.toml", "[options]", "[options]\nupload = 'input'");
    let host = acme.host().await?;
    (0..1001).try_for_each(|number| acme.server.put(&format!("/{number}.ack"), ""))?;
    acme.create("a");
    host.logs("more than 1000 files match").await?;
    refused(
        &acme,
        &[
            ("seq -s, 1665 >f; waybill job create --destination acme --file f --wait", "1664 columns"),
            ("(echo a; x 16850000) >f; waybill job create --destination acme --file f --wait", "16 MiB"),
            ("x 65537 >password; waybill partner check acme", "64 KiB"),
        ],
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn long_lists() -> anyhow::Result<()> {
    let acme = Acme::new(&[KEEPS]).await?;
    cap_resources()?;
    let service = Service::of(acme, "requests_per_second = 10000").await?;
    let api = &service.admin;
    service.ok("waybill partner disable acme --reason many");
    service.ok(&api.creating("acme", 501));
    let cancel = || api.post("/v1/cancellations", &json!({ "search": "", "reason": "many" }));
    cancel().is(200, &["Canceled: 500 jobs", "More match"]);
    cancel().is(200, &["Canceled: 1 job."]);

    let record = |rows: u32| {
        service.ok(&format!(
            "psql $DB -c \"INSERT INTO audit (actor, action, target, origin) \
             SELECT 'rosa', 'job.create', 'many', 'test' FROM generate_series(1, {rows})\""
        ));
        api.get("/audit?q=many&format=csv")
    };
    assert_eq!(record(20_000).is(200, &[]).text.lines().count(), 20_001);
    record(1).is(400, &["20,000 rows"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn templates() -> anyhow::Result<()> {
    let acme = Acme::new(&[KEEPS]).await?;
    cap_resources()?;
    let manifest = "partners/acme/partner.toml";
    acme.edit(manifest, "builtin = \"csv\"", "builtin = 'template'");
    acme.edit(manifest, "[options]", "[files]\ntemplate = 't.j2'\n[options]\nformat = 'text'");
    let write = |template: &str| std::fs::write(acme.path("partners/acme/t.j2"), template);
    // The value counts twice, and so does each pair of parentheses.
    let nested = |pairs| ["{{", &"(".repeat(pairs), "1", &")".repeat(pairs), "}}"].concat();
    write(&nested(75))?;
    refused(&acme, &[("waybill plugin inspect partners/acme", "recursion limits")]);

    let cases = [
        ("{{ ('9' * 39) | decimal }}", "38 digits"),
        ("{{ range(100001) | count }}", "too many elements"),
        ("{{ down(83) }}", "recursion limit"),
        ("{{ 'a' | left(65536) }}", "at most 65535"),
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
        refused(&acme, &[(&format!("waybill job create --destination acme --key {key} --wait"), words)]);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn folders_and_reading_back() -> anyhow::Result<()> {
    let acme = Acme::new(&[KEEPS]).await?;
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
    acme.edit("partners/small/partner.toml", "[options]", "[limits]\nread_back_mib = 1\n[options]");
    let _host = acme.serve(&["deep", "small"]).await?;
    for (bytes, words) in [(1_048_576, "conclusion: checksum"), (1_048_577, "conclusion: listing")] {
        acme.run(&format!("{HELPERS} x {bytes} >f; waybill job create --destination small --file f --wait"))
            .says(0, &[words]);
    }
    refused(&acme, &[("waybill job create --destination deep --wait", "1025 bytes, and the limit is 1024")]);
    assert_eq!(std::fs::read_dir(deep)?.count(), 0);
    Ok(())
}

#[tokio::test]
async fn rounds_and_files_of_a_login() -> anyhow::Result<()> {
    let mut lab = Lab::start(&[]).await?;
    let port = lab.listen("exec PYTHON odd_partner.py PORT host").await?;
    cap_resources()?;
    let account = |user: &str, login: &str| at(&format!("{user}@127.0.0.1:{port}"), login);
    lab.add("four", &account("rounds4", "--password-file password")).says(0, &[]);
    lab.add("no", &account("rounds5", "--password-file password")).says(4, &["questions do not end"]);

    lab.ok(&format!("{HELPERS} x 1048577 '#' >large"));
    lab.add("no", &account("any", "--key-file key --certificate-file large"))
        .says(4, &["its certificate", "more than 1 MiB"]);
    lab.add("no", &format!("--to sftp://any@127.0.0.1:{port} --key-file key --known-hosts-file large"))
        .says(4, &["known_hosts_file", "more than 1 MiB"]);
    Ok(())
}

#[tokio::test]
async fn a_servers_address() -> anyhow::Result<()> {
    let mut lab = Lab::start(&[]).await?;
    let server = format!("@127.0.0.1:{}", lab.listen("exec PYTHON odd_partner.py PORT host").await?);
    cap_resources()?;
    let account = "x".repeat(301 - server.len()) + &server;
    assert!(lab.deliver("long", &at(&account, "--password-file password")).await.is_err());
    refused(
        &lab,
        &[("waybill job create --destination long --key b --file content --wait", "301 bytes, and the limit is 300")],
    );
    Ok(())
}
