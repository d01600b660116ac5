//! A new bundle's first test case: made-up rows in the query's columns, and the file that the builder makes of them.
//! No real row is read, because bundles are shared and kept in version control.

use std::path::Path;

use serde_json::json;
use toml::{Table, Value};
use waybill_rehearsal::{Options, rehearse};
use waybill_rules::name_values::{self, filled_name};
use waybill_rules::stored_text::PLUGIN_FAILED;
use waybill_rules::zone::Zone;
use waybill_source::Column;
use waybill_store::Timestamp;

use super::bundle::{Draft, Extent, SHARED, write_file};
use super::file::filled;
use super::prompt::Prompt;
use crate::cli::arguments::UsageError;
use crate::cli::plugin::compiled_directory;

const CREATED_AT: &str = "2026-03-02T08:15:00Z";

/// Writes the case, and has it delivered once to a simulated server, which also makes its golden file.
pub(super) async fn write(
    bundle: &Path,
    draft: &Draft,
    extent: Extent,
    columns: Option<Vec<Column>>,
    prompt: Prompt,
) -> anyhow::Result<()> {
    let columns = columns.unwrap_or_else(|| sample_columns(draft.file.option("columns").unwrap_or("number, name")));
    let (name, content) = if let Some(example) = draft.file.example() {
        ("tests/rows/first.csv", example.test_rows.to_owned())
    } else if draft.query.is_some() {
        ("tests/rows/first.jsonl", rows(&columns))
    } else {
        ("tests/first.txt", "a finished file\n".to_owned())
    };
    write_file(&bundle.join(name), &content, SHARED)?;
    write_file(&bundle.join("tests/first.toml"), &case(draft, extent)?, SHARED)?;
    let options =
        Options { bless: true, fault: Some("plain".to_owned()), compiled: compiled_directory(), ..Options::default() };
    let report = match rehearse(bundle, &options).await {
        Err(waybill_rehearsal::RehearsalError::Bundle(refusal)) => {
            anyhow::bail!(UsageError(format!(
                "{}{}",
                prompt.giving_up("no bundle was written; check --option: "),
                refusal.fault
            )))
        }
        report => report?,
    };
    if report.passed {
        return Ok(());
    }
    let wrong: Vec<String> = report.wrong().iter().map(ToString::to_string).collect();
    Err(UsageError(match wrong.first().filter(|_| prompt.is_interactive()) {
        Some(first) => plugins_own_words(first).unwrap_or_else(|| first.clone()),
        None => format!(
            "no bundle was written, because its first test fails; check --format and --option:\n  {}",
            wrong.join("\n  ")
        ),
    })
    .into())
}

/// Takes the plugin's message out of the report of a failed test, where it is in quotes.
fn plugins_own_words(report: &str) -> Option<String> {
    serde_json::from_str(report.split_once(PLUGIN_FAILED)?.1.split_once("): ")?.1).ok()
}

fn case(draft: &Draft, extent: Extent) -> anyhow::Result<String> {
    let created_at = Timestamp::try_from(CREATED_AT.to_owned()).map_err(anyhow::Error::msg)?;
    let name = draft.file_name_within(extent);
    let of_name = name_values::sample_scope([name.as_str()]);
    let dated = filled_name(&name, &name_values::of_job(created_at.0, &Zone::default(), &of_name, None));
    let sample =
        |parameter: &str| of_name.get(parameter).and_then(serde_json::Value::as_str).unwrap_or("sample").into();
    let scope: Table = draft.parameters().iter().map(|parameter| (parameter.clone(), sample(parameter))).collect();
    let final_name = Value::from(filled(&dated, |placeholder| match placeholder.split_once(':') {
        Some((_, "A")) => "A".to_owned(),
        Some((_, digits)) => format!("{:0width$}", 1, width = digits.parse().unwrap_or(1)),
        None => if placeholder == "key" { "K-1" } else { "1" }.to_owned(),
    }));
    let expected = format!("golden = \"golden/first.{}\"", draft.file.ending());
    if draft.query.is_none() {
        let scope = if scope.is_empty() { String::new() } else { format!("\n[scope]\n{scope}") };
        return Ok(format!(
            "# For `waybill plugin test`: a finished file, and its name.\nkey = \"K-1\"\ncreated_at = {CREATED_AT}\nfinal_name = {final_name}\nfile = \"first.txt\"\n{scope}"
        ));
    }
    let example = draft.file.example();
    let rows = if example.is_some() { "csv" } else { "jsonl" };
    let calendar =
        example.and_then(|example| example.calendar).map(|(name, _)| format!("calendar.file = \"{name}\"\n"));
    let expected = example.map_or_default(|_| "serial = 1\n".to_owned()) + &calendar.unwrap_or_default() + &expected;
    Ok(format!(
        "# For `waybill plugin test`: sample rows, and the expected file name and content.\n\
         key = \"K-1\"\ncreated_at = {CREATED_AT}\n\
         final_name = {final_name}\n{expected}\n\n\
         [scope]\n{scope}\n[rows]\nrows = \"rows/first.{rows}\"\n"
    ))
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
