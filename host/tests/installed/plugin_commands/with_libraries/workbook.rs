//! The builder that writes a formatted workbook with a Python package, checked with openpyxl.

use std::process::Command;

use serde_json::{Value, json};
use waybill_tests::bundle_directory::{list, part, wrong};
use waybill_tests::{BundleDirectory, extra_tool, repository};

fn read_by_openpyxl(bundle: &BundleDirectory) -> anyhow::Result<Value> {
    let read = Command::new(extra_tool("target/tools/python/bin/python"))
        .arg(repository().join("tests/tools/workbook.py"))
        .arg(bundle.path().join("tests/golden/orders.xlsx"))
        .output()?;
    anyhow::ensure!(read.status.success(), "{}", String::from_utf8_lossy(&read.stderr));
    Ok(serde_json::from_slice(&read.stdout)?)
}

/// One property of every cell, row by row.
fn cells(sheet: &Value, property: &str) -> Value {
    let of_row = |row: &Value| -> Value {
        row.as_array().into_iter().flatten().map(|cell| part(cell, property).clone()).collect()
    };
    list(sheet, "rows").iter().map(of_row).collect()
}

#[test]
#[ignore = "builds and compiles a component in Python: make examples"]
fn openpyxl_reads_what_the_example_writes() -> anyhow::Result<()> {
    let bundle = super::built("workbook")?;
    super::keep_file_as(&bundle, "golden/orders.xlsx")?;
    let (code, report) = bundle.report(&[])?;
    assert_eq!((code, wrong(&report)), (Some(0), Vec::new()));
    let sheet = read_by_openpyxl(&bundle)?;
    let values = json!([
        ["Statement K-1001", null, null, null],
        ["Order", "Customer", "Ordered", "Amount"],
        ["1001", "Jürgen Groß", "2026-03-02 00:30:00", 1250.5],
        ["1002", "=1+1", "2026-03-31 12:00:00", -19.99],
        ["Total", null, null, "=SUBTOTAL(9,D2:D4)"],
    ]);
    assert_eq!(cells(&sheet, "value"), values);
    assert_eq!(cells(&sheet, "type")[3], json!(["s", "s", "d", "n"]));
    assert_eq!(
        cells(&sheet, "format")[3],
        json!(["General", "General", "yyyy-mm-dd hh:mm", "#,##0.00;[Red]-#,##0.00"])
    );
    assert_eq!(cells(&sheet, "bold")[1], json!([true, true, true, true]));
    assert_eq!((&sheet["frozen_at"], &sheet["filter"]), (&json!("A3"), &json!("A2:D4")));

    let rows = String::from_utf8(bundle.read("tests/rows/orders.jsonl")?)?;
    let (columns, two) = rows.split_once('\n').unwrap_or_default();
    for count in [0, 10_000] {
        bundle.write("tests/rows/orders.jsonl", &format!("{columns}\n{}", two.repeat(count / 2)))?;
        let (code, report) = bundle.report(&["--fault", "plain", "--bless"])?;
        assert_eq!((code, wrong(&report)), (Some(0), Vec::new()));
        let values = cells(&read_by_openpyxl(&bundle)?, "value");
        assert_eq!(values[count + 2][3], format!("=SUBTOTAL(9,D2:D{})", count + 2));
    }
    Ok(())
}
