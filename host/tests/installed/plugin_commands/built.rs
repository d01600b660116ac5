//! Mistakes in a builder that would otherwise show only in production: stopping at a short batch, output that differs between
//! attempts, and missing parameters.

use serde_json::Value;
use waybill_tests::BundleDirectory;
use waybill_tests::bundle_directory::{fault, list, part, wrong};

const MANIFEST: &str = "[names]\nfinal = 'contacts-{key}.csv'\n";
const CASE: &str =
    "key = 'K-1'\n[settings]\nname = 'contacts-{key}.csv'\nquery = 'two'\n[rows]\ntwo = 'rows/two.jsonl'\n";

/// A bundle with the misbehaving builder and these settings. `more` is put at the top of the test case.
fn misbehaving(contract: &str, more: &str, settings: &str) -> anyhow::Result<BundleDirectory> {
    let case = CASE.replace("[settings]\n", &format!("[settings]\n{settings}\n"));
    let bundle = BundleDirectory::made(&format!("{MANIFEST}{contract}"), &format!("{more}{case}"), "sftp-destination")?;
    bundle.component("builder", "misbehaving-builder")?;
    std::fs::create_dir(bundle.path().join("tests/golden"))?;
    Ok(bundle)
}

fn plain(bundle: &BundleDirectory, arguments: &[&str]) -> anyhow::Result<(Option<i32>, Value, String)> {
    let (code, report) = bundle.report(&[&["--fault", "plain"], arguments].concat())?;
    let said = wrong(&report).join("\n");
    Ok((code, report, said))
}

#[test]
fn plg_06_a_builder_that_takes_a_short_batch_for_the_end_is_found() -> anyhow::Result<()> {
    for hold in ["", "hold = 'yes'"] {
        let settings = format!("behaviour = 'stop-at-a-short-batch'\n{hold}");
        let (code, _, said) = plain(&misbehaving("", "", &settings)?, &[])?;
        assert_eq!(code, Some(4), "{hold}: {said}");
        assert!(said.contains("not all rows of two"), "{said}");

        // If stopping early is intended, the manifest says so, and the file is still compared with the golden one.
        let meant = misbehaving("[builder]\nreads_all = false\n", "golden = 'golden/two.csv'\n", &settings)?;
        meant.write("tests/golden/two.csv", "Value::Integer(1)\nValue::Integer(2)\n")?;
        let (code, _, said) = plain(&meant, &[])?;
        assert_eq!((code, said.contains("differs from two.csv at byte 18 (line 2)")), (Some(4), true), "{said}");
        meant.write("tests/golden/two.csv", "Value::Integer(1)\n")?;
        assert_eq!(plain(&meant, &[])?.2, "");
    }
    Ok(())
}

/// With a query of one row, the builder never asks for the end of the rows, but it has lost none.
#[test]
fn plg_06_a_builder_that_reads_the_only_row_of_a_query_passes() -> anyhow::Result<()> {
    let bundle = misbehaving("", "", "behaviour = 'stop-at-a-short-batch'")?;
    bundle.write("tests/rows/two.jsonl", "[{\"name\":\"n\",\"of\":\"integer\"}]\n[1]\n")?;
    let (code, _, said) = plain(&bundle, &[])?;
    assert_eq!((code, said.as_str()), (Some(0), ""));
    Ok(())
}

#[test]
fn plg_06_a_file_that_differs_between_attempts_is_found() -> anyhow::Result<()> {
    let settings = "behaviour = 'name-the-attempt'";
    let (code, _, said) = plain(&misbehaving("", "", settings)?, &[])?;
    assert_eq!(code, Some(4), "{said}");
    assert!(said.contains("repeatable: ") && said.contains("at byte"), "{said}");

    // If the difference is intended, the golden file is that of the first attempt, whose id is always the same.
    let meant = misbehaving("", "repeatable = false\ngolden = 'golden/two.csv'\n", settings)?;
    assert_eq!(plain(&meant, &["--bless"])?.2, "");
    assert_eq!(plain(&meant, &[])?.2, "");
    Ok(())
}

/// A partner quotes the checksum of the file that it received, which here differs from the file of the first build.
#[test]
fn plg_06_a_simulated_acknowledgment_quotes_the_checksum_of_the_attempts_own_file() -> anyhow::Result<()> {
    let contract = "[contract.acknowledgment]\nname = 'ack/{key}.txt'\naccept = 'accepted (?P<sha256>\\S+)'\nperiod_seconds = 60\n[limits]\nread_back_mib = 0\n";
    for (when, at_once) in [("published", "Completed(acknowledged_attempt)"), ("later", "Unknown(not_promised_whole)")]
    {
        let bundle = misbehaving(contract, "repeatable = false\n", "behaviour = 'name-the-attempt'")?;
        let answer =
            format!("[[acknowledgment]]\nwhen = '{when}'\nname = 'ack/{{key}}.txt'\ntext = 'accepted {{sha256}}'\n");
        let case = String::from_utf8(bundle.read("tests/one.toml")?)?;
        bundle.write("tests/one.toml", &format!("{case}{answer}"))?;
        let (code, report, said) = plain(&bundle, &[])?;
        assert_eq!((code, said.as_str()), (Some(0), ""), "{when}");
        let delivery = fault(&report, "plain");
        assert_eq!(part(delivery, "concluded"), at_once, "{delivery}");
        assert_eq!(part(part(delivery, "later"), "concluded"), "Completed(acknowledged_attempt)", "{delivery}");
    }
    Ok(())
}

/// The query in the example for operators needs a parameter that the case's scope does not have.
#[test]
fn plg_06_a_parameter_that_the_builder_does_not_give_is_found() -> anyhow::Result<()> {
    let bundle = BundleDirectory::made(MANIFEST, CASE, "sftp-destination")?;
    let example = |sql: &str| format!("[[destination]]\nname = 'made'\n[destination.queries.two]\nsql = \"{sql}\"\n");
    bundle.write(
        "destinations.example.toml",
        &example("SELECT n FROM t WHERE tenant = :tenant AND country = :country"),
    )?;
    let (code, _, said) = plain(&bundle, &[])?;
    assert_eq!(code, Some(4), "{said}");
    assert!(said.contains("parameter :country"), "{said}");

    bundle.write("tests/one.toml", &format!("{CASE}[scope]\ncountry = 'DE'\nregion = 'north'\n"))?;
    assert_eq!(plain(&bundle, &[])?.2, "", "what no query has is ignored");

    bundle.write("destinations.example.toml", &example("SELECT 1").replace("queries.two", "queries.others"))?;
    let (code, _, said) = plain(&bundle, &[])?;
    let told = "there is no query \\\"two\\\"; destinations.example.toml, which the operator copies, has others";
    assert_eq!((code, said.contains(told)), (Some(4), true), "{said}");
    bundle.write("tests/one.toml", &CASE.replace("two = 'rows", "tow = 'rows"))?;
    let (code, _, said) = plain(&bundle, &[])?;
    let told = "there is no query \\\"two\\\"; the case has tow under [rows]";
    assert_eq!((code, said.contains(told)), (Some(4), true), "{said}");

    bundle.write("destinations.example.toml", "[[destination]\n")?;
    let output = bundle.test(&[])?;
    let said = String::from_utf8(output.stderr)?;
    assert_eq!(
        (output.status.code(), said.contains("destinations.example.toml cannot be read")),
        (Some(1), true),
        "{said}"
    );
    Ok(())
}

/// The manifest's limits would let each of these run for a quarter of an hour or more.
#[test]
fn an_endless_loop_is_reported_after_the_cases_time_limit_and_only_once() -> anyhow::Result<()> {
    let builder = misbehaving("", "compute_seconds = 1\n", "behaviour = 'loop'")?;
    let case = format!("compute_seconds = 1\n{}", CASE.replace("[settings]\n", "[settings]\nbehaviour = 'loop'\n"));
    let destination = BundleDirectory::made(MANIFEST, &case, "misbehaving-destination")?;
    for bundle in [builder, destination] {
        let (code, report) = bundle.report(&[])?;
        let said = wrong(&report);
        assert!(matches!(&said[..], [one] if one.contains("still computing after 1 s")), "{said:?}");
        assert_eq!(code, Some(4));
    }
    Ok(())
}

#[test]
fn a_wrong_count_and_a_write_that_grows_too_large_are_found() -> anyhow::Result<()> {
    for (manifest, setting, told) in [
        ("", "bytes = '800'", "the file lacks rows"),
        ("[builder]\nmerges_rows = true\n", "bytes = '800'", ""),
        (
            "[builder]\nmerges_rows = true\n",
            "bytes = '900'",
            "with 5000 rows, the plugin exceeded its limit of bytes in one host call",
        ),
        ("", "miscount = '2'", "got 2 rows and reported 4"),
        ("", "miscount = '-9999'", "got 2 rows and reported 0"),
        ("[builder]\nmerges_rows = true\n", "miscount = '-1'", ""),
        ("[builder]\nmerges_rows = true\n", "miscount = '-9999'", "got 2 rows and reported 0"),
    ] {
        let (_, _, said) = plain(&misbehaving(manifest, "", &format!("behaviour = 'write-once'\n{setting}"))?, &[])?;
        assert!(said.contains(told) && said.is_empty() == told.is_empty(), "{setting}: {said}");
    }
    Ok(())
}

/// Gives the case rows with a key, which are not in the order of their names.
fn with_payees(bundle: &BundleDirectory) -> anyhow::Result<()> {
    let columns = r#"[{"name":"id","of":"text"},{"name":"name","of":"text"}]"#;
    bundle.write("tests/rows/two.jsonl", &format!("{columns}\n[\"P-1\",\"Zeta\"]\n[\"P-2\",\"Alpha\"]\n"))?;
    bundle.write("destinations.example.toml", "[[destination]]\nqueries.two.row_key = ['id']\n")
}

/// The warnings about a bundle that passes.
fn warnings(bundle: &BundleDirectory, arguments: &[&str]) -> anyhow::Result<String> {
    let (code, report, said) = plain(bundle, arguments)?;
    assert_eq!(code, Some(0), "{said}\n{report}");
    let checks = list(&report, "cases").iter().flat_map(|case| list(case, "checks"));
    Ok(checks
        .filter(|check| part(check, "name") == "warning")
        .filter_map(|check| part(check, "says").as_str())
        .collect())
}

#[test]
fn lost_or_unlabeled_rows_fail_and_repeated_or_mislabeled_ones_get_a_warning() -> anyhow::Result<()> {
    let set = "[[member]]\nname = 'contacts-{key}.csv'\nquery = 'two'\n";
    for (manifest, behaviour, told) in [
        ("", "'collect-in-a-map'\nby = '1'", "a file of 5000 rows lacks rows"),
        (set, "'label-sorted'\nfirst = '1'", "has no label, although other rows"),
    ] {
        let bundle = misbehaving(manifest, "", &format!("behaviour = {behaviour}"))?;
        with_payees(&bundle)?;
        let (code, _, said) = plain(&bundle, &["--bless"])?;
        assert!(code == Some(4) && said.contains(told), "{behaviour}: {said}");
    }
    for (manifest, behaviour, told) in [
        ("", "'collect-in-a-map'\nby = '0'", ""),
        ("[builder]\nmerges_rows = true\n", "'collect-in-a-map'\nby = '1'", ""),
        ("", "'keep-the-buffer'", "more than once"),
        (set, "'keep-the-buffer'", "more than once"),
        ("", "'need-a-row'", "without rows"),
        ("", "'label-sorted'", r#"has row 2 (id "P-2") before row 1 (id "P-1"), but their labels "T0001" and "T0000""#),
    ] {
        let bundle = misbehaving(manifest, "", &format!("behaviour = {behaviour}"))?;
        with_payees(&bundle)?;
        let said = warnings(&bundle, &["--bless"])?;
        assert!(said.contains(told) && said.is_empty() == told.is_empty(), "{behaviour}: {said}");
    }
    Ok(())
}

/// Gives the case four rows with a numeric key. The third has this name and status.
fn with_orders(bundle: &BundleDirectory, third: &str) -> anyhow::Result<()> {
    let rows = format!("id:integer,name,status\n1,Ada,open\n2,Bo,open\n3,{third}\n4,Di,open\n");
    bundle.write("tests/rows/two.csv", &rows)?;
    let case = String::from_utf8(bundle.read("tests/one.toml")?)?;
    bundle.write("tests/one.toml", &case.replace("two.jsonl", "two.csv"))?;
    bundle.write("destinations.example.toml", "[[destination]]\nqueries.two.row_key = ['id']\n")
}

#[test]
fn a_row_that_is_counted_but_not_written_fails_in_any_format() -> anyhow::Result<()> {
    for format in ["", "scrambled = 'yes'"] {
        for (skipped, third, told) in [
            ("none", ",held", ""),
            ("nulls", ",open", r#"delivered: row 3 (id "3")."#),
            ("held", "Cy,held", r#"delivered: row 3 (id "3")."#),
            ("nulls", "Cy,open", r#"a row whose "name" is null"#),
            ("block-starts", "Cy,open", "delivered: row 1000"),
        ] {
            let settings = format!("behaviour = 'skip-rows'\nskipped = '{skipped}'\n{format}");
            let bundle = misbehaving("", "", &settings)?;
            with_orders(&bundle, third)?;
            let (code, _, said) = plain(&bundle, &[])?;
            assert!(said.contains(told), "{settings}: {said}");
            assert_eq!(code, Some(if told.is_empty() { 0 } else { 4 }), "{settings}: {said}");
        }
    }
    Ok(())
}

#[test]
fn a_dropped_row_and_a_missing_label_fail_whatever_the_case_says() -> anyhow::Result<()> {
    for (behaviour, told) in [
        ("'skip-rows'\nskipped = 'nulls'", r#"delivered: row 3 (id "3")."#),
        ("'label-per-batch'", r#"row 3 (id "3") has no label"#),
    ] {
        let bundle = misbehaving("", "require_every_row = false\n", &format!("behaviour = {behaviour}"))?;
        with_orders(&bundle, ",open")?;
        let (code, _, said) = plain(&bundle, &[])?;
        assert!(code == Some(4) && said.contains(told), "{behaviour}: {said}");
    }
    Ok(())
}

#[test]
fn a_template_must_write_and_label_each_row() -> anyhow::Result<()> {
    for (body, told) in [
        ("{% if row.status != 'held' %}{{ row.id }};{{ row.name }}{% endif %}", "filter them in the query"),
        ("{{ row.id }};{% if row.name %}{{ row.name | label(row) }}{% endif %}", r#""name" is null has no label"#),
        ("{{ (row.name or '')[:1] }};{{ row.id }}", ""),
    ] {
        let template = format!("{{% for row in rows %}}{body}\n{{% endfor %}}");
        let settings = format!("[settings]\nformat = 'text'\ntemplate = {template:?}\n");
        let case = CASE.replace("[settings]\n", &settings);
        let manifest = format!("builder.builtin = 'template'\n{MANIFEST}");
        let bundle = BundleDirectory::made(&manifest, &case, "sftp-destination")?;
        std::fs::remove_file(bundle.path().join("builder.wasm"))?;
        with_orders(&bundle, "Cy,held")?;
        let (_, _, said) = plain(&bundle, &[])?;
        assert!(said.contains(told) && said.is_empty() == told.is_empty(), "{body}: {said}");
    }
    Ok(())
}

#[test]
fn the_lines_of_an_invoice_are_each_looked_for_and_an_amount_alone_can_show_one() -> anyhow::Result<()> {
    for (template, told) in [
        ("{% for row in rows | unique(attribute='invoice') %}{{ row.invoice }};{{ row.item }}\n{% endfor %}", "row 2"),
        ("{% for row in rows %}{{ row.invoice }};{{ row.item }}\n{% endfor %}", ""),
        ("{% for row in rows %}{{ row.cents }}\n{% endfor %}", ""),
    ] {
        let settings = format!("[settings]\nformat = 'text'\ntemplate = {template:?}\n");
        let case = CASE.replace("[settings]\n", &settings).replace("two.jsonl", "two.csv");
        let manifest = format!("builder.builtin = 'template'\n{MANIFEST}");
        let bundle = BundleDirectory::made(&manifest, &case, "sftp-destination")?;
        std::fs::remove_file(bundle.path().join("builder.wasm"))?;
        let rows = "invoice,line:integer,item,cents:integer\nINV-1,1,nut,5\nINV-1,2,bolt,7\nINV-2,1,nut,5\n";
        bundle.write("tests/rows/two.csv", rows)?;
        bundle.write("destinations.example.toml", "[[destination]]\nqueries.two.row_key = ['invoice', 'line']\n")?;
        let (_, _, said) = plain(&bundle, &[])?;
        assert!(said.contains(told) && said.is_empty() == told.is_empty(), "{template}: {said}");
    }
    Ok(())
}

#[test]
fn the_labels_of_a_template_have_a_golden_file_whose_absence_only_warns() -> anyhow::Result<()> {
    let bundle = BundleDirectory::made(&format!("builder.builtin = 'template'\n{MANIFEST}"), CASE, "sftp-destination")?;
    std::fs::remove_file(bundle.path().join("builder.wasm"))?;
    with_payees(&bundle)?;
    let label_with = |line: &str| {
        let template =
            "{% for row in rows | sort(attribute='name') %}{{ row.name }}{{ label(row, line=LINE) }};{% endfor %}";
        let settings = format!("[settings]\nformat = 'text'\ntemplate = {:?}\n", template.replace("LINE", line));
        bundle.write("tests/one.toml", &CASE.replace("[settings]\n", &settings))
    };
    label_with("loop.index")?;
    let output = bundle.test(&["--fault", "plain", "--junit", "junit.xml"])?;
    let said = String::from_utf8(output.stdout)?;
    assert!(output.status.success() && said.ends_with("with 1 warning\n"), "{said}");
    let junit = std::fs::read_to_string(bundle.path().with_file_name("junit.xml"))?;
    assert!(junit.contains("<system-err>the labels"), "{junit}");

    assert_eq!(warnings(&bundle, &["--bless"])?, "");
    let golden = String::from_utf8(bundle.read("tests/golden/one.labels")?)?;
    assert_eq!(golden, "# two\nrow 1 (id \"P-1\"): line 2\nrow 2 (id \"P-2\"): line 1\n");
    label_with("3 - loop.index")?;
    let (code, report, said) = plain(&bundle, &[])?;
    assert!(code == Some(4) && said.contains("differs from one.labels"), "{said}");
    assert!(report.to_string().contains("wrong rows"), "{report}");
    Ok(())
}
