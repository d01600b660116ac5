//! Builds a case again without rows, and with each row repeated. This detects a wrong row count, and a builder that fails
//! as the data grows.
//!
//! A builder may legitimately merge rows or refuse repeated ones, and its partner may never get many. So the test fails
//! only on behaviour that cannot be intended.

use std::time::Duration;

use waybill_plugin::{CallError, LimitKind, Meter};
use waybill_source::FileRows;

use super::build::{Content, builders, contents, is_divided};
use super::every_row::{IF_MERGED, MANY_ROWS};
use super::report::Check;
use super::runner::CaseRunner;
use super::{RehearsalError, rows};

const NAME: &str = "many rows";
/// A builder that computes for longer without rows is taken to be in an endless loop.
const WITHOUT_ROWS: Duration = Duration::from_secs(30);

/// The query of a case that has the most rows.
struct LargestQuery<'a> {
    runner: &'a CaseRunner,
    name: &'a str,
    rows: &'a FileRows,
    key: Option<Vec<String>>,
}

/// `reported` is the builder's count for the case itself, or `None` for a set. Built-in builders and cases without rows
/// get no check.
pub(super) async fn check(runner: &CaseRunner, reported: Option<u64>) -> Result<Vec<Check>, RehearsalError> {
    let has_own_builder = builders(runner).iter().any(|one| one.builtin().is_none());
    let largest = runner.case.rows.iter().max_by_key(|(_, rows)| rows.count());
    let Some((name, rows)) = largest.filter(|(_, rows)| rows.count() > 0 && has_own_builder) else {
        return Ok(Vec::new());
    };
    let query = LargestQuery { runner, name, rows, key: rows::row_key(&runner.directory, name)? };
    let mut checks = Vec::from_iter(query.without_rows().await?);
    // More rows would only make more parts or pieces.
    if !is_divided(runner) {
        checks.push(query.with_many_rows(reported).await?);
    }
    Ok(checks)
}

impl LargestQuery<'_> {
    /// Warns of a crash. A builder that returns a failure means to refuse an empty result.
    async fn without_rows(&self) -> Result<Option<Check>, RehearsalError> {
        let mut rows = self.runner.case.rows.clone();
        // Another query with a single row probably fills a header, and always has that row.
        for (_, rows) in rows.iter_mut().filter(|(name, rows)| *name == self.name || rows.count() > 1) {
            *rows = rows.repeated(0);
        }
        let meter = Meter::with_compute_limit(self.runner.case.compute_limit.or(Some(WITHOUT_ROWS)));
        let error = contents(self.runner, rows, meter).await?.err();
        let crash = error.filter(|error| !matches!(error, CallError::Failed { .. })).map(|error| error.with_places());
        Ok(crash.map(|why| Check::warning(format!("a job without rows would fail, because {why}"))))
    }

    async fn with_many_rows(&self, reported: Option<u64>) -> Result<Check, RehearsalError> {
        let (manifest, times) = (&self.runner.bundle.manifest, MANY_ROWS.div_ceil(self.rows.count()).max(2));
        let (given, many) = (self.rows.count() as u64, (self.rows.count() * times) as u64);
        let is_only_query = self.runner.case.rows.len() == 1;
        if manifest.merges_rows() && reported == Some(0) && (is_only_query || self.key.is_some()) {
            let says =
                format!("the builder got {given} rows and reported 0; return the number of records that it wrote");
            return Ok(Check::bad("row count", says));
        }
        let counted = reported.filter(|_| is_only_query && !manifest.merges_rows() && manifest.reads_all);
        let counts = format!("the builder got {given} rows and reported {}", counted.unwrap_or_default());
        let wrong = |why: &str| Ok(Check::bad("row count", format!("{counts}; {why}. {IF_MERGED}")));
        let reports_fewer = counted.is_some_and(|reported| reported < given);
        if reports_fewer && self.key.is_some() {
            return wrong("the query has a `row_key`, so the others would be recorded as sent");
        }
        let files = match self.build(self.rows.repeated(times)).await? {
            Ok(files) => files,
            Err(error @ CallError::Limit { limit: LimitKind::HostCall, .. }) if reported.is_some() => {
                return Ok(Check::bad(NAME, format!("with {many} rows, {error}")));
            }
            Err(error) => return Ok(Check::warning(format!("with each row repeated until there are {many}, {error}"))),
        };
        if let Some((reported, built)) = counted.zip(files.first())
            && (built.rows == 0 || (reported != given && built.rows.abs_diff(many) == reported.abs_diff(given)))
        {
            return wrong(
                "report the rows in the file, without a header or trailer, because the partner's answers are compared with that number",
            );
        }
        if reports_fewer {
            return Ok(Check::warning(format!("{counts}; check that it loses none")));
        }
        Ok(Check::good(NAME, format!("{many} rows, {} bytes", bytes(&files))))
    }

    async fn build(&self, rows: FileRows) -> Result<Result<Vec<Content>, CallError>, RehearsalError> {
        let mut all = self.runner.case.rows.clone();
        all.insert(self.name.to_owned(), rows);
        contents(self.runner, all, self.runner.meter()).await
    }
}

fn bytes(files: &[Content]) -> u64 {
    files.iter().map(|one| one.file.bytes()).sum()
}
