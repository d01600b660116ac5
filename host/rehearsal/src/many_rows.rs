//! Builds a case once more with each row repeated. That shows a wrong count of rows, and a builder that fails as data grows.
//!
//! A builder may merge rows, or refuse repeated ones, and its partner may never get many. So only what cannot be meant fails.

use std::sync::Arc;

use waybill_plugin::{CallError, LimitKind};

use super::RehearsalError;
use super::build::build;
use super::report::Check;
use super::rows::{self, RowFiles};
use super::runner::{CaseRunner, FIRST_ATTEMPT};

const NAME: &str = "many rows";
const ROWS: usize = 5000;

/// `reported` is the builder's count for the case itself. Built-in builders and cases without rows get no check.
pub(super) async fn check(runner: &CaseRunner, reported: u64) -> Result<Option<Check>, RehearsalError> {
    let (case, builder) = (&runner.case, &runner.bundle.manifest.builder);
    let largest = case.rows.iter().max_by_key(|(_, rows)| rows.count());
    let Some((query, rows)) = largest.filter(|(_, rows)| rows.count() > 0 && builder.builtin().is_none()) else {
        return Ok(None);
    };
    let repeated = rows.repeated(ROWS.div_ceil(rows.count()).max(2));
    let (given, many) = (rows.count() as u64, repeated.count() as u64);
    let is_counted = case.rows.len() == 1 && !builder.merges_rows() && runner.bundle.manifest.reads_all;
    let counts = format!("the builder got {given} rows and reported {reported}");
    let wrong = |why: &str| {
        let next = "If it merges rows or leaves some out on purpose, set merges_rows = true under [builder]";
        Ok(Some(Check::bad("row count", format!("{counts}; {why}. {next}"))))
    };
    if is_counted && reported < given && rows::has_row_key(&runner.directory, query)? {
        return wrong("the query has a `row_key`, so the others would be recorded as sent");
    }
    let mut source = RowFiles { rows: case.rows.clone(), needed: Arc::clone(&runner.needed) };
    source.rows.insert(query.clone(), repeated);
    let destination = runner.destination(0, "", runner.meter()).with_source(Arc::new(source));
    let warning = |says: String| Ok(Some(Check::good("warning", says)));
    match build(runner, &destination, FIRST_ATTEMPT).await? {
        Ok(built)
            if is_counted
                && (built.rows == 0
                    || (reported != given && built.rows.abs_diff(many) == reported.abs_diff(given))) =>
        {
            wrong(
                "report the rows in the file, without a header or trailer, because the partner's answers are compared with that number",
            )
        }
        Ok(_) if is_counted && reported < given => warning(format!("{counts}; check that it loses none")),
        Ok(built) => Ok(Some(Check::good(NAME, format!("{many} rows, {} bytes", built.file.bytes())))),
        Err(error @ CallError::Limit { limit: LimitKind::HostCall, .. }) => {
            Ok(Some(Check::bad(NAME, format!("with {many} rows, {error}"))))
        }
        Err(error) => warning(format!("with each row repeated until there are {many}, {error}")),
    }
}
