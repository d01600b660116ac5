//! The exact bytes of files that are made with only the built-in builders' settings.

use waybill_tests::SftpPartner;
use waybill_tests::sftp_partner::KEEPS;

/// The settings, the rows of the columns `a` and `b`, and the expected result: the file at the partner, or a part of the
/// build's error.
pub type Case = (&'static str, &'static str, Result<&'static [u8], &'static str>);

pub async fn check(builder: &str, cases: &[Case]) -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    acme.edit("partners/acme/partner.toml", "builtin = \"csv\"", &format!("builtin = '{builder}'"));
    let path = "partners/acme/destinations.toml";
    let first = acme.read(path)?;
    let mut all = String::new();
    for (index, (settings, rows, _)) in cases.iter().enumerate() {
        let mut file: toml::Table = first.parse()?;
        let destination = &mut file["destination"][0];
        destination["id"] = uuid::Uuid::new_v4().to_string().into();
        destination["name"] = format!("case{index}").into();
        destination["queries"]["rows"]["sql"] = format!("SELECT * FROM (VALUES {rows}) t (a, b)").into();
        destination.as_table_mut().unwrap().insert("settings".to_owned(), format!("{{ {settings} }}").parse()?);
        all += &format!("\n{file}");
    }
    std::fs::write(acme.path(path), all)?;
    let _host = acme.serve(&["acme"]).await?;
    for (index, (settings, _, expected)) in cases.iter().enumerate() {
        let job = acme.create_at(&format!("case{index}"), &format!("k{index}"));
        acme.becomes(&job, if expected.is_ok() { "Completed" } else { "Failed/BuildFailed" }).await?;
        assert_eq!(acme.server.read(&format!("/k{index}.csv")).as_deref(), expected.ok(), "{settings}");
        if let Err(why) = expected {
            acme.explain(&job).says(0, &[why]);
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn csv_is_written_as_the_partner_reads_it_or_not_at_all() -> anyhow::Result<()> {
    let cases: &[Case] = &[
        ("quote = 'always', null = 'N'", "(NULL, 'N')", Ok(b"\"a\",\"b\"\r\nN,\"N\"\r\n")),
        (
            "true = 'a,b'",
            r#"(true, '12345678"'), (false, E'\n1234567890')"#,
            Ok(b"a,b\r\n\"a,b\",\"12345678\"\"\"\r\nfalse,\"\n1234567890\"\r\n"),
        ),
        ("null = 'N'", "(NULL, 'N')", Ok(b"a,b\r\nN,\"N\"\r\n")),
        ("quote = 'never', line_breaks = 'space'", r#"('12"', E'x\r\ny')"#, Ok(b"a,b\r\n12\",x y\r\n")),
        ("quote = 'never'", "(1, 'x,y')", Err("quotes are off")),
        ("line_breaks = 'refuse'", r"(1, E'x\r')", Err("it has a line break")),
        ("decimal_comma = 'a'", "(-12.50, '1.5'), (NULL, '')", Ok(b"a,b\r\n\"-12,50\",1.5\r\n,\r\n")),
        ("decimal_comma = 'b'", "(1, 'St. Gallen')", Err("it is not a number")),
        ("decimal_comma = 'c'", "(1, 2)", Err("decimal_comma")),
        ("encoding = 'latin1'", "(1, 'Zoe\u{308}')", Ok(b"a,b\r\n1,Zo\xeb\r\n")),
        ("", "(1, 'Zoe\u{308}')", Ok(b"a,b\r\n1,Zoe\xcc\x88\r\n")),
        ("replace = 'ü=ue, U+002C=U+0020, !='", "(1, 'ü,u\u{308}!')", Ok(b"a,b\r\n1,ue ue\r\n")),
        ("encoding = 'iso88591'", "(1, '€')", Err("U+20AC")),
    ];
    check("csv", cases).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn fixed_width_has_exact_sums_and_never_cuts_a_number() -> anyhow::Result<()> {
    let cases: &[Case] = &[
        (
            "columns = 'b=3, a=5 right zero implied:2', trailer = '{rows}=2, {sum:a}=6 right zero implied:2', block = '5', end_byte = '1A', encoding = 'latin1'",
            "(999.9, 'Zoe\u{308}'), (0.250, 'x'), (NULL, 'y')",
            Ok(b"Zo\xeb99990\r\nx  00025\r\ny       \r\n3 100015\r\n99999999\r\n\x1a"),
        ),
        ("columns = 'a=4', trailer = '{sum:a}=4', block = '3'", "(0.1, 0), (-0.3, 0)", Ok(b"0.1 \r\n-0.3\r\n-0.2\r\n")),
        ("columns = 'a=2', trailer = '{sum:a}=2'", "(99, 0), (1, 0)", Err("the value has 3 characters")),
        ("columns = 'a=2', trailer = '{sum:a}=2'", "('x', 0)", Err("it is not a number")),
        ("columns = 'a=9 implied:2'", "(0.125, 0)", Err("more decimals")),
        ("columns = 'a=12 right zero'", "('Infinity'::float8, 0)", Err("infinite or NaN")),
        ("columns = 'a=9 unsigned'", "(-5, 0)", Err("it is negative")),
    ];
    check("fixed-width", cases).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn xml_writes_infinity_as_its_schema_types_do() -> anyhow::Result<()> {
    let file = b"<?xml version=\"1.0\" encoding=\"utf-8\"?>\n<rows>\n<row><a>INF</a><b>Infinity</b></row>\n<row><a>-INF</a></row>\n<row><a>NaN</a></row>\n</rows>\n";
    check("xml", &[("", "('Infinity'::float8, 'Infinity'), ('-Infinity', NULL), ('NaN', NULL)", Ok(file))]).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_template_escapes_by_format_and_neither_rounds_nor_overflows() -> anyhow::Result<()> {
    let cases: &[Case] = &[
        (
            r#"format = 'json', template = '[{{ rows | sum("a") }},{% for r in rows %}[{{ r.b }},{{ query("rows", x=r.a) | count }}]{% if not loop.last %},{% endif %}{% endfor %}]'"#,
            r#"(0.1, E'"\n'), (0.20, NULL)"#,
            Ok(br#"[0.30,["\"\u000a",2],[null,2]]"#),
        ),
        (
            r#"format = 'xml', template = '{% macro e(v) %}<b>{{ v }}</b>{% endmacro %}{% for r in rows %}{{ e(r.b) }}{{ [r.a, r.b] | join("&") }}{{ r.b | replace("<", ">") }}{% endfor %}'"#,
            "(1, '<')",
            Ok(b"<b>&lt;</b>1&amp;&lt;&gt;"),
        ),
        (
            r#"format = 'text', template = '{{ rows | sum("a") | units(2) | zeros(4) }}'"#,
            "(99.99, 0), (0.01, 0)",
            Err("5 characters, but the field is 4 wide"),
        ),
        (
            r#"format = 'text', template = '{{ rows | sum("a") | decimal(2) }}'"#,
            "(0.125, 0)",
            Err("more than 2 decimals"),
        ),
        (r#"format = 'text', template = '{{ rows | sum("c") }}'"#, "(1, 0)", Err("no such value")),
        ("format = 'text', template = '{% for r in rows %}{{ r.b }}{% endfor %}'", r"(1, E'x\ny')", Err("U+000A")),
        ("format = 'text', template = '{{ rows | count }}{{ rows | count }}'", "(random(), 0)", Err("gave other rows")),
        (
            "format = 'text', template = '{{ rows | count }}', record_length = '2'",
            "(1, 0)",
            Err("`record_length` is 2"),
        ),
    ];
    check("template", cases).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_payment_examples_pass_a_third_party_schema_and_parser() -> anyhow::Result<()> {
    let (acme, root) = (SftpPartner::new(&[]).await?, waybill_tests::repository().display().to_string());
    let python = waybill_tests::extra_tool("target/tools/python/bin/python");
    for (bundle, ending) in [("sepa", "xml"), ("nacha", "ach")] {
        let script = format!(
            "cd {root}; waybill plugin test plugins/bundles/{bundle} --fault plain
             {python} tests/tools/payments.py {bundle} plugins/bundles/{bundle}/tests/golden/payments.{ending}"
        );
        acme.run(&script).says(0, &["2 1200.30"]);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_unused_or_invalid_setting_is_refused_with_its_line_number() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[]).await?;
    for (file, table) in [("partner.toml", ""), ("destinations.toml", "\n[destination.settings]")] {
        let path = format!("partners/acme/{file}");
        let sound = acme.read(&path)?.trim_end().to_owned() + table;
        for (setting, why) in [
            ("separator = ';'", "did you mean `delimiter`"),
            ("line_endings = 'lf'", "did you mean `line_ending`"),
            ("bom = 'please'", "\"yes\" or \"no\""),
            ("encoding = 'latin5'", "windows-1254"),
            ("replace = 'ab=c'", "character=text"),
            ("recipients = 'their key'", "there is no key"),
        ] {
            std::fs::write(acme.path(&path), format!("{sound}\n{setting}\n"))?;
            acme.run("waybill partner check acme")
                .says(4, &[&format!("{file} line {}", sound.lines().count() + 1), why]);
        }
        std::fs::write(acme.path(&path), sound)?;
    }
    for (value, advice) in [("'259200'", "write `keeps_seconds = 259200`"), ("'3 days'", "without quotes or a unit")] {
        let term = format!("[contract]\nkeeps_seconds = {value}");
        acme.edit("partners/acme/partner.toml", "[contract]", &term);
        acme.run("waybill plugin inspect partners/acme").says(4, &[advice]);
        acme.edit("partners/acme/partner.toml", &term, "[contract]");
    }
    acme.edit("partners/acme/partner.toml", "{key}.csv", "{key}.pgp");
    acme.run("waybill plugin inspect partners/acme").says(4, &["\"recipients\" is missing"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_changed_template_is_a_new_revision_and_changed_line_ends_are_not() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    acme.edit("partners/acme/partner.toml", "\"csv\"", "'template'");
    acme.edit("partners/acme/partner.toml", "[options]", "[files]\ntemplate = 'a.j2'\n[options]\nformat = 'text'");
    acme.ok("echo '{{ rows | count }}' >partners/acme/a.j2");
    acme.host().await?.stop();
    acme.ok(r"sed -i 's/$/\r/' partners/acme/{a.j2,*.toml}");
    let host = acme.host().await?;
    acme.delivered("a").await?;
    assert_eq!(acme.server.read("/a.csv").unwrap(), b"2\n");
    assert_eq!(acme.count("destination_versions"), 1);
    acme.ok("echo more >>partners/acme/a.j2");
    host.logs("partner.toml.revision changed").await
}
