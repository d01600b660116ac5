//! A new bundle's first test case: made-up rows in the query's columns, and the file that the builder makes of them.
//! No real row is read, because bundles are shared and kept in version control.

use std::path::Path;

use serde_json::json;
use toml::{Table, Value};
use waybill_rehearsal::{Options, rehearse};
use waybill_source::Column;

use super::bundle::{Draft, SHARED, write_file};
use crate::cli::arguments::UsageError;
use crate::cli::plugin::compiled_directory;

/// Writes the case, and has it delivered once to a simulated server, which also makes its golden file.
pub(super) async fn write(bundle: &Path, draft: &Draft, columns: Option<Vec<Column>>) -> anyhow::Result<()> {
    let columns = columns.unwrap_or_else(|| sample_columns(draft.file.option("columns").unwrap_or("number, name")));
    let (name, content) = if draft.query.is_some() {
        ("tests/rows/first.jsonl", rows(&columns))
    } else {
        ("tests/first.txt", "a finished file\n".to_owned())
    };
    write_file(&bundle.join(name), &content, SHARED)?;
    write_file(&bundle.join("tests/first.toml"), &case(draft), SHARED)?;
    let options =
        Options { bless: true, fault: Some("plain".to_owned()), compiled: compiled_directory(), ..Options::default() };
    let report = match rehearse(bundle, &options).await {
        Err(waybill_rehearsal::RehearsalError::Bundle(refusal)) => {
            anyhow::bail!(UsageError(format!("no bundle was written; check --option: {}", refusal.fault)))
        }
        report => report?,
    };
    if report.passed {
        return Ok(());
    }
    let wrong: Vec<String> = report.wrong().iter().map(ToString::to_string).collect();
    Err(UsageError(format!(
        "no bundle was written, because its first test fails; check --format and --option:\n  {}",
        wrong.join("\n  ")
    ))
    .into())
}

fn case(draft: &Draft) -> String {
    let final_name = Value::from(draft.file_name().replace("{date}", "20260302").replace("{key}", "K-1"));
    let expected = format!("golden = \"golden/first.{}\"", draft.file.ending());
    if draft.query.is_none() {
        return format!(
            "# For `waybill plugin test`: a finished file, and its name.\nkey = \"K-1\"\nfinal_name = {final_name}\nfile = \"first.txt\"\n"
        );
    }
    let scope: Table = draft.parameters().map(|name| (name.to_owned(), "sample".into())).collect();
    format!(
        "# For `waybill plugin test`: the file that this job must make of these made-up rows, and its name.\n\
         key = \"K-1\"\ncreated_at = 2026-03-02T08:15:00Z\nfinal_name = {final_name}\n{expected}\n\n\
         [scope]\n{scope}\n[rows]\nrows = \"rows/first.jsonl\"\n"
    )
}

/// The columns that a builder's setting names, for a query whose own are not known.
fn sample_columns(setting: &str) -> Vec<Column> {
    let names = setting
        .split([',', '\n'])
        .filter_map(|entry| entry.split('=').next())
        .map(|name| name.trim().trim_matches('"'));
    let names: std::collections::BTreeSet<&str> = names.filter(|name| !name.is_empty()).collect();
    names.into_iter().map(|name| Column { name: name.to_owned(), of: "text".to_owned() }).collect()
}

fn rows(columns: &[Column]) -> String {
    let head: serde_json::Value =
        columns.iter().map(|column| json!({ "name": column.name, "of": column.of })).collect();
    let row = |number: u8| -> serde_json::Value {
        columns
            .iter()
            .map(|column| match column.of.as_str() {
                "boolean" => json!(number == 1),
                "integer" => json!(number),
                "float" => json!(f64::from(number) + 0.5),
                "bytes" => json!("AP8="),
                "timestamp" => json!("2026-03-01T12:00:00Z"),
                "json" => json!({}),
                // Exact numbers arrive as text too, and one digit fits every field.
                _ => json!(number.to_string()),
            })
            .collect()
    };
    format!("{head}\n{}\n{}\n", row(1), row(2))
}
