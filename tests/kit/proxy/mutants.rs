//! Support for `make mutants-sql`, controlled by two environment variables. One replaces a statement or function with a
//! mutated text, and the other records which statements each test runs.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context;
use serde::Deserialize;
use waybill_embedded::postgres::Address;

use super::{Proxy, Rewrite};

/// Names a file with the text of a statement and its mutated replacement.
const MUTANT: &str = "WAYBILL_SQL_MUTANT";
/// Names the folder in which the statements of each test are recorded.
const COVERAGE: &str = "WAYBILL_SQL_COVERAGE";

#[derive(Deserialize)]
struct Mutant {
    /// Without it, the mutated text replaces a function.
    original: Option<String>,
    mutated: String,
}

/// A proxy in front of a test's database, if the variables ask for one.
pub fn line(server: &Address) -> anyhow::Result<Option<Proxy>> {
    if let Some(Mutant { original: Some(original), mutated }) = mutant()? {
        let rewrite: Rewrite = Arc::new(move |sql| (sql == original).then(|| mutated.clone()));
        return Proxy::start(server, Some(rewrite)).map(Some);
    }
    asked(COVERAGE).map(|_| Proxy::start(server, None)).transpose()
}

/// The statement that replaces a function in each test's database, where one was asked for.
pub fn function() -> anyhow::Result<Option<String>> {
    Ok(mutant()?.filter(|mutant| mutant.original.is_none()).map(|mutant| mutant.mutated))
}

fn mutant() -> anyhow::Result<Option<Mutant>> {
    let Some(file) = asked(MUTANT) else { return Ok(None) };
    let text = std::fs::read_to_string(&file).with_context(|| format!("reading {}", file.display()))?;
    Ok(Some(serde_json::from_str(&text)?))
}

/// Records the statements that passed through the proxy, under the name that nextest gives the test.
#[expect(clippy::disallowed_methods, reason = "only nextest knows the name of the test")]
pub fn record(line: &Proxy) -> anyhow::Result<()> {
    let Some(folder) = asked(COVERAGE) else { return Ok(()) };
    let test = std::env::var("NEXTEST_TEST_NAME").context("the coverage of statements is recorded under nextest")?;
    let statements: BTreeSet<String> = line.executed().into_iter().collect();
    let file = Path::new(&folder).join(format!("{}-{:08x}.json", std::process::id(), rand::random::<u32>()));
    Ok(std::fs::write(file, serde_json::to_vec(&serde_json::json!({ "test": test, "statements": statements }))?)?)
}

#[expect(clippy::disallowed_methods, reason = "the runner speaks to test processes that nextest starts")]
fn asked(variable: &str) -> Option<PathBuf> {
    std::env::var_os(variable).filter(|value| !value.is_empty()).map(PathBuf::from)
}
