//! The builder that writes Parquet with a Rust crate, checked with pyarrow.

use std::process::Command;

use serde_json::{Value, json};
use waybill_tests::bundle_directory::{part, wrong};
use waybill_tests::{BundleDirectory, extra_tool, repository};

fn read_by_pyarrow(bundle: &BundleDirectory) -> anyhow::Result<Value> {
    let read = Command::new(extra_tool("target/examples/python/bin/python"))
        .arg(repository().join("tests/tools/read_parquet.py"))
        .arg(bundle.path().join("tests/golden/orders.parquet"))
        .output()?;
    anyhow::ensure!(read.status.success(), "{}", String::from_utf8_lossy(&read.stderr));
    Ok(serde_json::from_slice(&read.stdout)?)
}

/// Builds the file for these rows, and reads it.
fn of_rows(bundle: &BundleDirectory, rows: &str) -> anyhow::Result<Value> {
    bundle.write("tests/rows/orders.jsonl", &format!("[{{\"name\": \"number\", \"of\": \"integer\"}}]\n{rows}"))?;
    let (code, report) = bundle.report(&["--fault", "plain", "--bless"])?;
    assert_eq!((code, wrong(&report)), (Some(0), Vec::new()));
    read_by_pyarrow(bundle)
}

#[test]
#[ignore = "compiles a large crate: make examples"]
fn pyarrow_reads_what_the_example_writes() -> anyhow::Result<()> {
    let bundle = super::built("parquet")?;
    super::keep_file_as(&bundle, "golden/orders.parquet")?;
    let (code, report) = bundle.report(&[])?;
    assert_eq!((code, wrong(&report)), (Some(0), Vec::new()));
    let expected = json!({
        "types": ["int64", "string", "string", "double", "bool", "timestamp[us, tz=UTC]", "binary"],
        "groups": 1,
        "columns": {
            "number": [9_007_199_254_740_993_u64, 2, 3],
            "customer": ["Jürgen Groß", null, ""],
            "amount": ["12.50", null, "-0.10"],
            "weight": [0.25, null, -1.5],
            "paid": [true, null, false],
            "ordered_at": ["2026-03-01T23:59:59.000001+00:00", null, "1969-12-31T00:00:00+00:00"],
            "signature": ["00ff", null, ""],
        },
    });
    assert_eq!(read_by_pyarrow(&bundle)?, expected);

    for (count, groups) in [(0, 0), (40_001, 3)] {
        let numbers: Vec<u32> = (0..count).collect();
        let read =
            of_rows(&bundle, &numbers.iter().map(|number| format!("[{number}]\n")).collect::<Vec<_>>().concat())?;
        assert_eq!(part(&read, "groups"), groups);
        assert!(*part(&read, "columns") == json!({ "number": numbers }), "{count} rows");
    }
    Ok(())
}
