//! The workbooks of the builder `xlsx`, checked with openpyxl.

use serde_json::{Value, json};
use waybill_tests::SftpPartner;
use waybill_tests::sftp_partner::KEEPS;

use super::archives::seven_zip;

const MANIFEST: &str = "partners/acme/partner.toml";

fn read_workbook(acme: &SftpPartner, file: &str) -> Value {
    let root = waybill_tests::repository().display().to_string();
    let python = waybill_tests::extra_tool("target/tools/python/bin/python");
    acme.ok(&format!("{python} {root}/tests/tools/workbook.py {file}")).json()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn cells_have_their_types_and_what_a_spreadsheet_would_change_is_text() -> anyhow::Result<()> {
    const DAY: &str = r"yyyy\-mm\-dd";
    let text = |sql, value: &str| (sql, "s", json!(value), "@");
    let cells = [
        ("-999999999999999", "n", json!(-999_999_999_999_999_i64), "0"),
        ("12.50", "n", json!(12.5), "0.00"),
        ("0.000", "n", json!(0.0), "0.000"),
        ("0.00123456789012345000", "n", json!(0.001_234_567_890_123_45), "General"),
        ("0.1::float8 + 0.2::float8", "n", json!(0.1 + 0.2), "General"),
        ("true", "b", json!(true), "General"),
        ("false", "b", json!(false), "General"),
        ("NULL::integer", "n", Value::Null, "General"),
        ("date '2024-02-29'", "d", json!("2024-02-29 00:00:00"), DAY),
        ("date '1900-03-01'", "d", json!("1900-03-01 00:00:00"), DAY),
        ("date '9999-12-31'", "d", json!("9999-12-31 00:00:00"), DAY),
        ("timestamp '2026-03-02 08:15:01.25'", "d", json!("2026-03-02 08:15:01.250000"), r"yyyy\-mm\-dd\ hh:mm:ss"),
        ("timestamptz '2026-03-02 00:15+01'", "d", json!("2026-03-01 23:15:00"), r#"yyyy\-mm\-dd\ hh:mm:ss" UTC""#),
        text("1234567890123456", "1234567890123456"),
        text("12345678901234.56", "12345678901234.56"),
        text("'NaN'::float8", "NaN"),
        text("'-Infinity'::float8", "-Infinity"),
        text("date '1899-12-31'", "1899-12-31"),
        text("timestamp '1900-02-28 12:00'", "1900-02-28T12:00:00.000000"),
        text("timestamp '9999-12-31 23:59:59.9999'", "9999-12-31T23:59:59.999900"),
        text("'=1+1'", "=1+1"),
        text("'007'", "007"),
        text("'2026-03-02'", "2026-03-02"),
        text("'  Jürg <&> 😀 '", "  Jürg <&> 😀 "),
        text("concat('a', chr(13), chr(10), chr(9), chr(1), chr(65535))", "a\r\n\t\u{1}\u{ffff}"),
        text("'_x0041_x0042_'", "_x0041_x0042_"),
        text("concat('_x0041', chr(2), '_x1024.png')", "_x0041\u{2}_x1024.png"),
        text("decode('00ff', 'hex')", "00ff"),
        text("repeat('ä', 32767)", &"ä".repeat(32_767)),
        // The setting `texts` names this column.
        text("42", "42"),
    ];
    let acme = SftpPartner::new(&[KEEPS]).await?;
    let columns: Vec<String> = cells.iter().enumerate().map(|(at, (sql, ..))| format!("{sql} AS c{at}")).collect();
    acme.set_query(&format!("SELECT {}", columns.join(", ")));
    acme.edit(MANIFEST, "builtin = \"csv\"", "builtin = 'xlsx'");
    acme.edit(MANIFEST, "{key}.csv", "{key}.xlsx.zip");
    let settings = format!("[options]\nsheet = 'R&D \"März\"'\ntexts = 'c{}'\ncompress = 'zip'", cells.len() - 1);
    acme.edit(MANIFEST, "[options]", &settings);
    let _host = acme.serve(&["acme"]).await?;
    acme.run("waybill partner preview acme").says(0, &["not text"]);
    acme.delivered("a").await?;
    std::fs::write(acme.path("got"), acme.server.read("/a.xlsx.zip").unwrap())?;
    seven_zip(&acme, "x got").says(0, &[]);
    seven_zip(&acme, "t a.xlsx").says(0, &["Everything is Ok"]);
    let workbook = read_workbook(&acme, "a.xlsx");
    assert_eq!(workbook["sheet"], "R&D \"März\"");
    for (at, (sql, kind, value, format)) in cells.into_iter().enumerate() {
        let header = json!({ "type": "s", "value": format!("c{at}"), "format": "@", "bold": true });
        assert_eq!(workbook["rows"][0][at], header);
        let cell = json!({ "type": kind, "value": value, "format": format, "bold": false });
        assert_eq!(workbook["rows"][1][at], cell, "{sql}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_workbook_is_tested_by_its_content_and_refused_past_the_limits_of_a_sheet() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    let sql = "SELECT nullif(repeat('😀', :length::integer), '') AS note FROM generate_series(1, :rows::integer)";
    acme.ok(&format!(
        "mkdir out; waybill partner add books --to out --from $DB --all-rows --format xlsx --file-name '{{key}}.xlsx' --sql \"{sql}\""
    ));
    let _host = acme.serve(&["books"]).await?;
    for (key, scope, why) in [
        ("long", "--scope rows=1 --scope length=16384", "32768 characters"),
        ("many", "--scope rows=1048576 --scope length=0", "row 1048576"),
    ] {
        let job = acme.create_at("books", &format!("{key} {scope}"));
        acme.becomes(&job, "Failed/BuildFailed").await?;
        acme.explain(&job).says(0, &[why]);
        assert!(!acme.path(&format!("out/{key}.xlsx")).exists());
    }

    let test = "waybill plugin test copy --fault plain";
    acme.ok(&format!("cp -r partners/books copy; rm copy/destinations.toml; {test}"));
    let rows =
        "[{\"name\":\"born\",\"of\":\"date\"},{\"name\":\"due\",\"of\":\"decimal\"}]\n[\"2000-01-31\",\"1.50\"]\n";
    std::fs::write(acme.path("copy/tests/rows/first.jsonl"), rows)?;
    acme.run(test).says(4, &["differs from first.xlsx", "<col min"]);
    acme.edit("copy/partner.toml", "[options]", "[options]\nheader = 'no'\ncolumns = 'due, born'");
    acme.ok(&format!("{test} --bless"));
    let row = &read_workbook(&acme, "copy/tests/golden/first.xlsx")["rows"][0];
    assert_eq!([&row[0]["value"], &row[1]["value"]], [&json!(1.5), &json!("2000-01-31 00:00:00")]);
    acme.edit("copy/partner.toml", "due, born'", "due'\nsheet = 'a/b'");
    acme.run(test).says(4, &["cannot have a control"]);
    acme.edit("copy/partner.toml", "due'\nsheet = 'a/b'", &format!("{}'", "due,".repeat(16_385)));
    acme.run(test).says(4, &["16,384"]);
    Ok(())
}
