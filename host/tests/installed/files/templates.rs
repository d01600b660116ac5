//! Templates write the right file or none. The builder's own tests have every operator and filter.

use waybill_tests::sftp_partner::KEEPS;
use waybill_tests::{Installation, SftpPartner, repository};

use super::formats::{Case, check};

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_numeric_column_is_compared_by_value_and_a_text_column_as_text() -> anyhow::Result<()> {
    const AMOUNTS: &str = "(-12.50, '1.10'), (0.00, '1.9'), (9.00, '9.0'), (100, '10.0')";
    let cases: &[Case] = &[
        (
            r#"format = 'text', template = '{% for r in rows %}{{ "CREDIT" if r.a > 0 else "DEBIT" }} {{ r.a * 2 }};{% endfor %}'"#,
            AMOUNTS,
            Ok(b"DEBIT -25.00;DEBIT 0.00;CREDIT 18.00;CREDIT 200;"),
        ),
        (
            r#"format = 'text', template = '{% for c in "ab" %}{{ rows | map(attribute=c) | sort | join(" ") }};{% endfor %}'"#,
            AMOUNTS,
            Ok(b"-12.50 0.00 9.00 100;1.10 1.9 10.0 9.0;"),
        ),
        ("format = 'text', template = '{% for r in rows if r.a %}{% endfor %}'", AMOUNTS, Err("write `!= 0`")),
        (
            "format = 'text', template = '{% for r in rows %}{{ 9 // r.a }}{% endfor %}'",
            AMOUNTS,
            Err("after reading row 2 of the query"),
        ),
        ("format = 'xml', template = '{{ (rows | list)[0].a }}'", "('-Infinity'::float8, 0)", Ok(b"-INF")),
    ];
    check("template", cases).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_value_never_splits_a_segment_of_x12_or_edifact() -> anyhow::Result<()> {
    let cases: &[Case] = &[
        (
            "format = 'x12', template = '{% for r in rows %}N1*{{ r.b }}~{% endfor %}'",
            "(1, 'Star*Line~Co')",
            Err("which is a separator"),
        ),
        (
            r#"format = 'edifact', template = "{% for r in rows %}NAD+{{ r.b }}+{{ r.a }}'{% endfor %}""#,
            "(-1.50, 'O''Neill + Co?')",
            Ok(b"NAD+O?'Neill ?+ Co??+-1.50'"),
        ),
    ];
    check("template", cases).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_uploaded_amount_without_a_type_is_not_sorted_as_text() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    let template = r#"template = '{{ rows | map(attribute="amount") | max }}'"#;
    acme.edit("partners/acme/partner.toml", "\"csv\"", "'template'");
    acme.edit(
        "partners/acme/partner.toml",
        "[options]",
        &format!("[options]\nupload = 'input'\nformat = 'text'\n{template}"),
    );
    acme.ok(r"printf 'amount\n9.00\n100.00\n' >untyped; sed s/amount/amount:decimal/ untyped >typed");
    let _host = acme.serve(&["acme"]).await?;
    acme.run("waybill job create --destination acme --file untyped --wait").says(4, &["the type `decimal`"]);
    acme.delivered("a --file typed").await?;
    assert_eq!(acme.server.read("/a.csv").unwrap(), b"100.00");
    Ok(())
}

#[test]
fn the_payment_examples_refuse_what_every_bank_refuses() -> anyhow::Result<()> {
    const IBAN: &str = "DE02120300000000202051";
    let mut installation = Installation::new()?;
    let cache = repository().join("target/cache/waybill/compiled");
    installation.environment.push(("WAYBILL_PLUGIN_CACHE", cache.display().to_string()));
    for (bundle, old, new, refusal) in [
        ("sepa", IBAN, "de02 1203 0000 0000 2020 51", None),
        ("sepa", IBAN, "DE02120300000000202052", Some("check digits")),
        ("sepa", IBAN, "SA0380000000608010167519", Some("outside SEPA")),
        ("sepa", "R-1001", "INV_2026_7", Some("another id")),
        ("sepa", "R-1001", "MÜ-1", Some("another id")),
        ("sepa", "R-1001", "R//1", Some("no //")),
        ("sepa", "Ltd", "<a@b.example>", Some("the name has the character `<`")),
        ("sepa", "O.Neill Ltd", "Ó’Ñéíłl Łțđ", None),
        // These two are built, and the comparison with the golden file shows their spelling.
        ("sepa", "O.Neill Ltd", "Παπαδόπουλος", Some("Papadopoulos")),
        ("sepa", "O.Neill Ltd", "Ђорђе Јовановић", Some("Djordje Jovanovic")),
        ("sepa", "Dublin,IE", "Dublin,Ireland", Some("country")),
        ("nacha", "021000021", "12100024", Some("9 digits")),
        ("nacha", "021000021", "021000022", Some("check digit")),
        ("nacha", "1200.10", "0.00", Some("above zero")),
    ] {
        let tested = installation.run(&format!(
            "rm -rf {bundle}; cp -r {}/plugins/bundles/{bundle} .; sed -i 's#{old}#{new}#' {bundle}/tests/rows/payments.csv
             waybill plugin test {bundle} --fault plain",
            repository().display()
        ));
        assert_eq!(tested.code == Some(0), refusal.is_none(), "{new}: {}", tested.said);
        assert!(tested.said.contains(refusal.unwrap_or_default()), "{new}: {}", tested.said);
    }
    Ok(())
}

#[test]
fn a_sepa_payment_outside_the_eea_is_invalid_without_the_payers_address() -> anyhow::Result<()> {
    let mut installation = Installation::new()?;
    let cache = repository().join("target/cache/waybill/compiled");
    installation.environment.push(("WAYBILL_PLUGIN_CACHE", cache.display().to_string()));
    installation.ok(&format!("cp -r {}/plugins/bundles/sepa .", repository().display()));
    let test = "waybill plugin test sepa --fault plain --bless";
    installation.ok(&format!("sed -i 's/\"Hamburg\"/\"\"/' sepa/*.j2; {test}"));
    installation.ok("sed -i s/DE02120300000000202051/CH9300762011623852957/ sepa/tests/rows/payments.csv");
    let tested = installation.run(test);
    assert!(tested.code != Some(0) && tested.said.contains("outside the EEA"), "{}", tested.said);
    installation.ok(&format!("sed -i 's/\"town\": \"\"/\"town\": \"Ulm\"/' sepa/*.j2; {test}"));
    Ok(())
}
