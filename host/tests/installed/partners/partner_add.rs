//! `waybill partner add`, from an address to a delivered file.

use std::os::unix::fs::PermissionsExt as _;

use serde_json::json;
use waybill_bundle::Manifest;
use waybill_rules::job::contract::Contract;
use waybill_tests::installation::{CSV, ROWS, login};
use waybill_tests::object_store::{BUCKET, PREFIX};
use waybill_tests::{CommandOutput, Database, Installation, Moto, Sshd};

#[tokio::test]
async fn plg_01_an_added_partner_gets_a_querys_rows_at_openssh_once_its_host_key_is_confirmed() -> anyhow::Result<()> {
    let (database, server) = (Database::fresh().await?, Sshd::start().await?);
    let installation = Installation::on(&database)?;
    let sql = "SELECT 7 AS id, :city AS city, :tenant AS tenant";
    let add = format!(
        "waybill partner add acme {} --from-env DB --sql '{sql}' --file-name '{{key}}.csv' --json",
        login(&server)
    );
    let fingerprint = installation.run(&add).says(4, &["HostKeyNotConfirmed"]).json()["fingerprint"].clone();
    installation
        .run(&format!("echo '{}' | ssh-keygen -lf -", server.host_key()?))
        .says(0, &[fingerprint.as_str().unwrap()]);
    installation.run(&format!("{add} --host-key SHA256:{}", "A".repeat(43))).says(4, &["unknown host key"]);
    assert_eq!((server.operations()?.len(), std::fs::read_dir(installation.path("partners"))?.count()), (0, 0));

    let added = installation.ok(&format!("{add} --host-key {fingerprint}")).json();
    assert_eq!(added["contract"], json!(Contract::default()), "nobody promised anything");
    assert_eq!(std::fs::read_dir(server.files())?.count(), 0, "the check left something");
    assert!(installation.read("partners/acme/tests/golden/first.csv")?.starts_with("id,city,tenant\r\n"));
    installation.ok("waybill plugin test partners/acme");
    installation.run(&add).says(4, &["Exists"]);

    let _host = installation.serve(&["acme"]).await?;
    installation
        .run("waybill job create --destination acme --scope city=Köln --key one --wait")
        .says(0, &["Delivered "]);
    let expected = format!("id,city,tenant\r\n7,Köln,{}\r\n", added["tenant"].as_str().unwrap());
    assert_eq!((server.fetch("one.csv").await?, server.times_created("one.csv")?), (expected.into_bytes(), 1));
    installation
        .run("waybill job create --destination acme --scope city=a --scope town=b --wait")
        .says(4, &["Failed: "]);
    Ok(())
}

/// Runs a command on a terminal, and types these lines.
fn typed(installation: &Installation, command: &str, lines: &[&str]) -> CommandOutput {
    std::fs::write(installation.path("answers"), lines.join("\n") + "\n").unwrap();
    installation.run(&format!("script -qec '{command}' /dev/null <answers"))
}

#[tokio::test]
async fn at_a_terminal_each_invalid_answer_is_asked_again_and_only_a_yes_becomes_a_contract_term() -> anyhow::Result<()>
{
    let (database, server) = (Database::fresh().await?, Sshd::start().await?);
    let installation = Installation::on(&database)?;
    installation.ok("ssh-keygen -q -t ed25519 -N '' -f stranger");
    let (address, key) = (format!("sftp://{}@127.0.0.1:{}", server.user(), server.port()), server.client_key());
    let (missing, key) = (format!("{address}/missing"), key.display().to_string());
    let query = "SELECT :city AS city, 7 AS id WHERE :period_start::timestamptz < :period_end::timestamptz";
    let answers: [&[&str]; 11] = [
        &["ftp://host", &missing, "no", &missing, "yes"],
        &["nowhere", "stranger", "login", &key, "address", &address],
        &["excel", "csv"],
        &["$UNSET", "database", "$DB"],
        &["SELECT nmae", query, "yes", "some", "all"],
        &["", "stranger", "none"],
        &["0 25 * * *", "0 6,18 * * *", "Köln", "Berlin", "Europe/Berlin"],
        &["settings", "delimiter=ab", "", "settings", "delimiter=;", "formulas=escape", ""],
        &["name", "{day}.csv", "feed-{date}.csv", "name", "feed.csv", "yes", "their mail"],
        &["agreement", "perhaps", "Y", "", "no", "", "2 days", "mail \"7\"", "trigger", "{final}.done"],
        &["settings", "header=no", "", ""],
    ];
    typed(&installation, "waybill partner add acme", &answers.concat()).says(
        0,
        &[
            "host key SHA256:",
            "rejects the login",
            "/missing",
            "UNSET",
            "\"nmae\" does not exist",
            "the setting \"delimiter\" is \"ab\"",
            "Its columns are city, id.",
            "answer all, new or changes",
            "all that the query returns",
            "this is a private key",
            "encrypted no",
            "called feed-",
            "answer yes or no",
            "feed.csv: 1 row",
            "city;id",
            "Köln;7",
        ],
    );
    let manifest = Manifest::parse(&installation.read("partners/acme/partner.toml")?)?;
    let expected = "agreement = 'mail \"7\"'\npublishes_whole = true\nkeeps_seconds = 172800\nnames_reused = true\n\
                    overwrites_last = 'their mail'\nauxiliary = [{ name = '{final}.done', trigger = true }]";
    assert_eq!((manifest.contract, manifest.options["header"].as_str()), (toml::from_str(expected)?, "no"));
    installation
        .run("cat partners/acme/destinations.toml")
        .says(0, &["0 6,18 * * *", "Europe/Berlin", "city = \"Köln\""]);
    assert_eq!(manifest.options["formulas"], "escape");

    typed(&installation, "waybill partner add other", &["."]).says(1, &["no bundle was written"]);
    assert_eq!(std::fs::read_dir(installation.path("partners"))?.count(), 1, "a hidden bundle is left");
    assert!(installation.read("partners/acme/destinations.toml")?.contains("# keep_files"));

    // Finished files bring questions about keeping.
    let finished = "waybill partner add edi --to . --format file --file-name {key}.edi --no-check --done-file {final}.ok --agreement mail \
                    --publishes-whole yes --one-name-space yes --may-remove-temporaries yes --collects no --keeps 7d";
    typed(&installation, finished, &["none", "", "5m", "30d", ""]).says(0, &["write a time", "each file for 30d"]);
    installation
        .run("cat partners/edi/destinations.toml")
        .says(0, &["\nkeep_files = \"30d\"", "\nsame_content = \"wait\""]);

    let keyed = finished.replace(
        "edi --to . --format file",
        "keyed --to . --format xml --from $DB --all-rows --sql \"SELECT 1 AS id\"",
    );
    typed(&installation, &keyed.replace(" --no-check", ""), &["changes", "number", "id", "none", "", ""])
        .says(0, &["\"number\", which it does not return", "new and changed rows, by id"]);
    let help = installation.ok("waybill partner add -h").stdout;
    assert!(help.lines().count() <= 36 && help.contains("--new-key"), "{help}");
    Ok(())
}

#[tokio::test]
async fn a_watermark_is_proposed_only_where_it_loses_no_row() -> anyhow::Result<()> {
    const READS_ALL: &str = "Each run reads all rows";
    let database = Database::fresh().await?;
    let installation = Installation::on(&database)?;
    installation.ok(r#"psql $DB -c 'CREATE TABLE orders (id int PRIMARY KEY, paid_at timestamptz, created_at timestamptz);
        CREATE TABLE sales (id int PRIMARY KEY, updated_at timestamptz DEFAULT now(), due timestamptz DEFAULT now() - make_interval(1),
                            placed_at timestamptz DEFAULT now(), utc timestamp DEFAULT (CURRENT_TIMESTAMP(3) AT TIME ZONE $$UTC$$));
        CREATE TABLE "Odd: one" ("a""b" int, "order" int, tags text[], "createdAt" timestamp, PRIMARY KEY ("order", "a""b"))'"#);
    let add = "waybill partner add acme --to . --from-env DB --all-rows --format csv --schedule 02:00 --time-zone UTC";
    let period =
        "SELECT id FROM orders WHERE paid_at >= :period_start::timestamptz AND paid_at < :period_end::timestamptz";
    let cases: [(&str, &[&str]); 7] = [
        ("--table sales", &["WHERE \"placed_at\" >="]),
        ("--send once --sql 'SELECT id, utc FROM sales'", &["WHERE \"utc\" >="]),
        ("--table 'public.Odd: one'", &["by order, a\"b", "to_json(\"tags\")", "AT TIME ZONE 'UTC'"]),
        ("--table orders --send changes", &[READS_ALL]),
        (
            "--send once --sql 'SELECT id AS n, created_at AS t FROM orders;'",
            &["once, by n", "WHERE \"created_at\" >="],
        ),
        ("--send once --sql 'SELECT id, paid_at AS created_at FROM orders'", &[READS_ALL]),
        (&format!("--row-key id --sql '{period}'"), &[period]),
    ];
    let added = |options: &str| {
        installation.run(&format!("{add} {options}; cat partners/acme/destinations.toml; rm -r partners"))
    };
    for (options, says) in cases {
        added(options).says(0, says);
    }
    added("--row-key id --sql 'SELECT id FROM orders WHERE paid_at < :period_end::timestamptz'")
        .says(0, &["Added"])
        .omits(&["Warning"]);
    for query in [period, "SELECT id FROM orders WHERE paid_at >= :delivered_until::timestamptz"] {
        added(&format!("--row-key id --sql '{query}'")).says(0, &["Added"]).omits(&["balance ="]);
    }
    added("--table sales").says(0, &["reused key would go unnoticed"]).omits(&["created ="]);
    typed(&installation, add, &["SELECT * FROM orders WHERE paid_at IS NOT NULL", "new", "", "none", ""])
        .says(0, &["[id]", READS_ALL, "`created` names the column created_at"])
        .omits(&["cannot be built"]);
    Ok(())
}

#[tokio::test]
async fn an_added_bucket_gets_its_file() -> anyhow::Result<()> {
    let (database, store) = (Database::fresh().await?, Moto::start().await?);
    let installation = Installation::on(&database)?;
    installation.ok(&format!(
        "waybill partner add acme --to s3://{BUCKET}/{PREFIX} --store {} --ca-file {} --access-key-file {} \
         --secret-key-file {} --file-name '{{key}}.csv' {ROWS}",
        store.url(),
        store.ca_file().display(),
        store.key_files().access().display(),
        store.key_files().secret().display()
    ));
    let _host = installation.serve(&["acme"]).await?;
    installation.ok("waybill job create --destination acme --key one --wait");
    assert_eq!(store.read("one.csv")?, CSV.as_bytes());
    Ok(())
}

#[tokio::test]
async fn a_wrong_answer_is_named_and_leaves_no_bundle() -> anyhow::Result<()> {
    let database = Database::fresh().await?;
    let installation = Installation::on(&database)?;
    installation.ok(r"mkdir out; printf 'SELECT \xe4' >latin.sql");
    for (options, code, says) in [
        ("--to out", 2, "--from"),
        ("--to out --from-env DB --sql 'SELECT 1'", 2, "--all-rows"),
        ("--to out --from-env DB --sql-file latin.sql", 2, "not UTF-8"),
        ("--to out --from-env DB --all-rows --sql 'SELECT 1; SELECT 2'", 2, "more than one statement"),
        ("--to out --from-env DB --all-rows --sql 'SELECT * FROM nowhere'", 4, "nowhere"),
        ("--to missing ROWS", 4, "missing"),
        ("--to out --key-env KEY ROWS", 2, "`key_env` is for"),
        ("--to out --option recipients=x ROWS", 2, "there is no key"),
        ("--to out --option line_ending=windows ROWS", 2, "line_ending"),
        ("--to out --encrypt-to latin.sql ROWS", 2, "gpg --armor"),
        ("--to out --from-env DB --table nowhere", 4, "nowhere"),
        ("--to out --from-env DB --table pg_tables", 2, "--row-key"),
        ("--to out --from-env DB --table export_jobs", 2, "--all-rows"),
        ("ROWS", 2, "--to"),
        ("--to out --file-name feed.csv ROWS", 2, "--names-reused"),
        ("--to out --file-name '{date}.csv' --schedule @hourly ROWS", 2, "{time}, {serial} or {key}"),
        ("--to out --schedule 06:00 --from-env DB --sql 'SELECT :tenant, :city'", 2, "--schedule-scope city="),
        ("--to out --collects yes --keeps 1d ROWS", 2, "--keeps"),
    ] {
        installation.run(&format!("waybill partner add acme {}", options.replace("ROWS", ROWS))).says(code, &[says]);
        assert_eq!(std::fs::read_dir(installation.path("partners"))?.count(), 0, "{options}");
    }
    Ok(())
}

#[tokio::test]
async fn each_format_gets_a_golden_file_and_a_password_stays_in_a_private_file() -> anyhow::Result<()> {
    let database = Database::fresh().await?;
    let installation = Installation::on(&database)?;
    let utf16: Vec<u8> = "\u{feff}SELECT 1 AS größe\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
    std::fs::write(installation.path("query.sql"), utf16)?;
    let url = database.url().replace('@', ":canary@");
    for (format, more, ending, golden) in [
        ("json-lines", "--option compress=gzip", "jsonl", "{\"größe\":1}\n"),
        ("xml", "", "xml", "<größe>1</größe>"),
        ("fixed-width", "--option 'columns=größe=3 right zero'", "txt", "001\r\n"),
    ] {
        let said = installation.ok(&format!("waybill partner add {format} --to . --from {url} --all-rows --sql-file query.sql --format {format} {more}")).said;
        assert!(
            installation.read(&format!("partners/{format}/tests/golden/first.{ending}"))?.contains(golden),
            "{format}"
        );
        assert!(!(said + &installation.read(&format!("partners/{format}/destinations.toml"))?).contains("canary"));
    }
    let address = installation.ok("echo data/secrets/xml-*").stdout;
    assert_eq!(installation.path(address.trim()).metadata()?.permissions().mode() & 0o777, 0o600);
    assert!(installation.read("partners/xml/destinations.toml")?.contains(address.trim()));
    installation
        .run(&format!("waybill partner add broken --to . --from {url} --all-rows --sql 'SELECT x'"))
        .says(4, &[]);
    installation.ok("echo data/secrets/* partners/*/*").omits(&["broken", "/database-url"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_partner_who_takes_scratch_files_is_advised_a_staging_folder_and_not_a_contract_term() -> anyhow::Result<()> {
    let acme = waybill_tests::SftpPartner::new(&[]).await?;
    acme.collects(".part");
    let said = acme.run("waybill partner check acme").says(4, &["files vanish", "`temporary`"]).said;
    assert!(!said.contains("sole_writer"), "{said}");
    Ok(())
}

#[tokio::test]
async fn each_example_names_what_it_needs_and_delivers_with_the_senders_own_details() -> anyhow::Result<()> {
    let database = Database::fresh().await?;
    let installation = Installation::on(&database)?;
    installation.ok("mkdir -p us edi/out");
    let add = |name: &str, example: &str, more: &str| {
        installation
            .run(&format!("waybill partner add {name} --example {example} --to {name} --from $DB --all-rows {more}"))
    };
    add("us", "nacha", "").says(2, &["routing ", "account "]);
    let columns = "7 AS id, 'Ann' AS name, '021000021' AS routing, 12.50 AS amount";
    add("us", "nacha", &format!("--sql \"SELECT {columns}\"")).says(2, &["--option sender_id="]);
    let sender = r#"--option 'sender=B "&" {{ B }}' --option sender_id=9876543210 --option bank=FIRST --option routing=011401533"#;
    add("us", "nacha", &format!("{sender} --sql \"SELECT {columns}\"")).says(4, &["lacks account"]);
    add("us", "nacha", &format!("{sender} --option 'returns=*.ret' --sql \"SELECT {columns}, '42' AS account\""))
        .says(0, &["require PAYROLL", "each row once, by id"]);
    assert!(installation.read("partners/us/destinations.toml")?.contains("time_zone = \"America/New_York\""));
    let manifest = installation.read("partners/us/partner.toml")?;
    assert!(manifest.contains("name = \"*.ret\"\nbuiltin = \"nacha\""), "{manifest}");
    assert!(manifest.contains("company_id = \"9876543210\""), "{manifest}");
    let details = "--option sender=B --option iban=DE89370400440532013000 --option bic=COBADEFF --option town=Ulm \
         --option country=DE --option answers=none";
    let payments = "--sql \"SELECT 1 AS id, 1 AS name, 1 AS iban, 1 AS amount, 1 AS purpose\" --row-key id";
    let sepa = format!("waybill partner add eu --example sepa --to us --from $DB --all-rows {payments} {details}");
    typed(&installation, &sepa, &["none"]).says(1, &["reports of returns, such as returns/*.xml"]);
    // Each id is the sample of the other.
    let ids = "--option sender_id=HARBOR --option receiver_id=ALDER";
    let stock = "--example x12 --to edi --from $DB --all-rows --sql \"SELECT 1 AS sku, 3 AS quantity\" --row-key sku";
    typed(&installation, &format!("waybill partner add typo {stock}"), &["none", "harbor", "HARBOR"])
        .says(1, &["2 to 15 capital letters", "the partner's interchange id"]);
    add("edi", "x12", &format!("{ids} --sql \"SELECT 'A-1' AS sku, 3 AS quantity\"")).says(0, &["out/*.997"]);

    let _host = installation.serve(&["us", "edi"]).await?;
    installation.ok("waybill partner run us --wait; waybill partner run edi --wait");
    installation
        .run("cat us/*.ach")
        .says(0, &[r#"B "&" {{ B }}"#, "9876543210", "0000001250"])
        .omits(&["ALDER", "091000019"]);
    installation.run("cat edi/*.edi").says(0, &["GS*IB*HARBOR*ALDER*", "LIN*1*SK*A-1~", "SE*6*0001~"]);
    installation.run("waybill partner run us --wait").says(0, &["The export is empty"]);
    Ok(())
}
