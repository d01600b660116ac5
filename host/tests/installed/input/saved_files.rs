//! Files as people save them work, or are refused with their line and the cause.

use waybill_tests::SftpPartner;
use waybill_tests::sftp_partner::KEEPS;

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_bundle_and_a_configuration_in_utf_16_are_tested_and_served() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    for file in
        ["../../waybill.toml", "partner.toml", "destinations.toml", "tests/first.toml", "tests/rows/first.jsonl"]
    {
        let file = format!("partners/acme/{file}");
        let text = format!("\u{feff}{}", acme.read(&file)?.replace('\n', "\r\n"));
        std::fs::write(acme.path(&file), text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>())?;
    }
    acme.ok("waybill plugin test partners/acme --fault plain");
    let _host = acme.host().await?;
    acme.delivered("a").await?;
    assert_eq!(acme.server.read("/a.csv"), Some("id,name\r\n1,Ann\r\n2,Jürg\r\n".into()));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn characters_that_an_editor_or_a_paste_introduced_are_named_in_the_error() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    for (file, command) in [
        ("waybill.toml", "tenant list"),
        ("partners/acme/partner.toml", "partner show acme"),
        ("partners/acme/destinations.toml", "partner show acme"),
        ("partners/acme/tests/first.toml", "plugin test partners/acme"),
    ] {
        let text = acme.read(file)?;
        for (line, cause) in [
            (&b"# caf\xe9"[..], "as UTF-8"),
            (b"a\0", "NUL"),
            ("a = “b”".as_bytes(), "column 5 has a typographic quote"),
            ("a\u{a0}= 1".as_bytes(), "column 2 has a no-break space"),
            ("\u{feff}a = 1".as_bytes(), "a byte order mark"),
        ] {
            std::fs::write(acme.path(file), [b"\n", line, b"\n", text.as_bytes()].concat())?;
            let ran = acme.run(&format!("waybill {command}"));
            assert!(
                ran.code != Some(0) && ran.said.contains("line 2") && ran.said.contains(cause),
                "{file}: {}",
                ran.said
            );
        }
        std::fs::write(acme.path(file), text)?;
    }
    for (host, cause) in [
        ("sftp://127.0.0.1", "a scheme"),
        ("127.0.0.1:22", "`port`"),
        ("127.0.0.1\u{a0}", "no-break"),
        (r"127.0.0.1\n", "control character"),
    ] {
        acme.edit("partners/acme/destinations.toml", "127.0.0.1", host);
        acme.run("waybill partner show acme").says(4, &["destinations.toml line", cause]);
        acme.edit("partners/acme/destinations.toml", host, "127.0.0.1");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn test_rows_can_be_csv() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    acme.edit("partners/acme/tests/first.toml", "first.jsonl", "first.CSV");
    std::fs::write(acme.path("partners/acme/tests/golden/first.csv"), "id,zip,ok\r\n1,007,true\r\n2,\"a;\nb\",\r\n")?;
    let test = |rows: &str| {
        std::fs::write(acme.path("partners/acme/tests/rows/first.CSV"), rows).unwrap();
        acme.run("waybill plugin test partners/acme --fault plain")
    };
    test("id:integer,zip,ok:boolean\n1,007,t\n2,\"a;\nb\",").says(0, &[]);
    test("\u{feff}id:INTEGER;zip;ok:boolean\r\n1;007;TRUE\r\n \r\n2;\"a;\nb\";\r\n").says(0, &[]);
    test("id:integer\tzip\r\n1\ta\r\n1,5\tb\r\n").says(1, &["line 3", "\"id\"", "integer"]);
    test("id,zip,\n1,2,\n").says(1, &["line 1", "every column"]);
    test("id,zip\n1\n").says(1, &["line 2", "2 columns"]);
    Ok(())
}
