//! Checks that each row reaches the file. A host records every row that a builder has read as delivered.
//!
//! It tries the sample's rows, then a null in each column, and then many rows, and reports the first of these that loses a row.

use waybill_source::{FileRows, Rows as _, Value};

use super::build::{has_own_code, is_divided};
use super::labels;
use super::report::Check;
use super::row_probe::{RowProbe, Table, Trial};
use super::runner::CaseRunner;
use super::{RehearsalError, rows};

const NAME: &str = "every row";
pub(super) const MANY_ROWS: usize = 5000;
pub(super) const IF_MERGED: &str = "To leave rows out, filter them in the query. If the builder combines several rows into one, set merges_rows = true under [builder]";
/// At most this many of the sample's rows are tested with separate builds.
const MOST_SAMPLE_ROWS: usize = 30;
/// For a large sample, fewer rows are tested that way, so that those builds have about this many rows in total.
const MOST_BUILT_ROWS: usize = 10_000;
/// Among many rows, these are tried first, by their index from 0. They lie around the end of a batch of the test's rows,
/// and of the block sizes that builders usually have.
const AROUND_ENDS: [usize; 10] = [258, 259, 499, 500, 998, 999, 1000, 1023, 1024, MANY_ROWS - 1];

pub(super) async fn check(runner: &CaseRunner) -> Result<Vec<Check>, RehearsalError> {
    let (manifest, case, mut checks) = (&runner.bundle.manifest, &runner.case, Vec::new());
    if !has_own_code(runner) || manifest.merges_rows() || !manifest.reads_all {
        return Ok(checks);
    }
    for (name, rows) in case.rows.iter().filter(|(_, rows)| rows.count() > 0) {
        let key = rows::row_key(&runner.directory, name)?;
        // Another query with a single row probably fills a header.
        let is_alone = case.rows.iter().all(|(other, its)| other == name || (its.count() <= 1 && rows.count() > 1));
        checks.extend(Query::new(runner, name, rows, key, is_alone).check().await?);
    }
    Ok(checks)
}

struct Query<'a> {
    runner: &'a CaseRunner,
    name: &'a str,
    rows: &'a FileRows,
    key: Option<Vec<String>>,
    /// The first column stands in for a key that is not known.
    key_columns: Vec<usize>,
    /// No other query has rows that these could be joined with, or be a lookup table for.
    is_alone: bool,
    probe: RowProbe<'a>,
}

impl<'a> Query<'a> {
    fn new(
        runner: &'a CaseRunner,
        name: &'a str,
        rows: &'a FileRows,
        key: Option<Vec<String>>,
        is_alone: bool,
    ) -> Self {
        let named = key.iter().flatten().filter_map(|key| rows.columns().iter().position(|one| one.name == *key));
        let key_columns = Some(named.collect::<Vec<_>>()).filter(|named| !named.is_empty()).unwrap_or_else(|| vec![0]);
        let probe = RowProbe::new(runner, name, rows, &key_columns);
        Self { runner, name, rows, key, key_columns, is_alone, probe }
    }

    async fn check(mut self) -> Result<Option<Check>, RehearsalError> {
        let Some(sample) = self.probe.build(self.rows.values().to_vec()).await? else { return Ok(None) };
        let is_data = self.is_alone || self.key.is_some();
        let counts = self.probe.find_repeated_column(&sample).await?;
        let tried = uncounted(&counts).take(MOST_SAMPLE_ROWS.min(MOST_BUILT_ROWS.div_ceil(self.rows.count())));
        let missing = self.probe.missing(&sample, tried, is_data).await?;
        if !missing.is_empty() {
            let lookup =
                if is_data { "" } else { " If the query is a lookup table, keep only the sample rows in use." };
            return Ok(Some(self.lacks("the file", &self.in_words(&missing), lookup)));
        }
        // The check of the labels has already reported a sample row without one.
        let checks_labels = labels::first_unlabeled(self.runner, &sample.files, self.name).await?.is_none();
        if is_data && let Some(check) = self.with_nulls(&sample, checks_labels).await? {
            return Ok(Some(check));
        }
        // More rows would only make more parts or pieces.
        if self.is_alone && !is_divided(self.runner) {
            return self.with_many_rows(&sample).await.map(Some);
        }
        Ok(Some(self.has_all("its sample")))
    }

    /// Each row of the sample gets a null in another column, so that one build tries several.
    async fn with_nulls(&mut self, sample: &Trial, checks_labels: bool) -> Result<Option<Check>, RehearsalError> {
        let is_key = |column: &usize| self.key.is_some() && self.key_columns.contains(column);
        let columns: Vec<_> = (0..self.rows.columns().len()).filter(|column| !is_key(column)).collect();
        let mut groups: Vec<_> = columns.chunks(self.rows.count().min(MOST_SAMPLE_ROWS)).rev().collect();
        while let Some(group) = groups.pop() {
            let mut table: Table = self.rows.values().iter().take(MOST_SAMPLE_ROWS).cloned().collect();
            for value in table.iter_mut().zip(group).filter_map(|(values, column)| values.get_mut(*column)) {
                *value = Value::Null;
            }
            let Some((trial, counts)) = self.probe.build_and_count(table, sample).await? else {
                // The builder may refuse only one of these nulls.
                groups.extend(group.chunks(1).rev().filter(|_| group.len() > 1));
                continue;
            };
            let tried = uncounted(&counts).take_while(|row| *row < group.len());
            let missing = self.probe.missing(&trial, tried, false).await?;
            let in_words = |row: usize| {
                let column = self.rows.columns().get(*group.get(row)?)?;
                Some(format!("a row whose {:?} is null", column.name))
            };
            if let Some(row) = missing.first().and_then(|row| in_words(*row)) {
                return Ok(Some(self.lacks("the file", &row, "")));
            }
            let unlabeled = labels::first_unlabeled(self.runner, &trial.files, self.name).await?;
            if let Some(row) = unlabeled.filter(|_| checks_labels).and_then(in_words) {
                return Ok(Some(labels::unlabeled(self.name, &row)));
            }
        }
        Ok(None)
    }

    async fn with_many_rows(&mut self, sample: &Trial) -> Result<Check, RehearsalError> {
        let table = self.rows.values().iter().cycle().take(MANY_ROWS).cloned().collect();
        let key = self.key_columns.last().copied().unwrap_or_default();
        let Some((trial, counts)) = self.probe.build_with_different_keys(table, key, sample).await? else {
            return Ok(self.has_all(&format!("its sample; the builder refused {MANY_ROWS} rows with made-up keys")));
        };
        let mut tried: Vec<_> = uncounted(&counts).collect();
        tried.sort_by_key(|row| !AROUND_ENDS.contains(row));
        tried.truncate(AROUND_ENDS.len());
        tried.sort_unstable();
        let missing = self.probe.missing(&trial, tried, false).await?;
        let file = format!("a file of {MANY_ROWS} rows");
        if !missing.is_empty() {
            let rows: Vec<_> = missing.iter().map(|row| format!("row {}", row + 1)).collect();
            let advice = " Check where the builder's blocks end, and that it does not collect rows in a map or set.";
            return Ok(self.lacks(&file, &rows.join(", "), advice));
        }
        let mut tenths = counts.chunks(MANY_ROWS / 10).map(|tenth| tenth.iter().sum::<usize>());
        let (first, last) = (tenths.next().unwrap_or_default(), tenths.next_back().unwrap_or_default());
        if last >= MANY_ROWS / 10 && first >= 2 * last {
            return Ok(Check::warning(format!(
                "{file} has the first rows of {:?} more than once. Check that the builder clears its buffer after each write",
                self.name
            )));
        }
        Ok(self.has_all(&format!("its sample or from {MANY_ROWS} rows")))
    }

    fn has_all(&self, tried: &str) -> Check {
        Check::good(NAME, format!("no row of the query {:?} was missing from {tried}", self.name))
    }

    fn in_words(&self, rows: &[usize]) -> String {
        let named = rows.iter().map(|row| rows::row_in_words(Some(*row), Some(self.rows), self.key.as_deref()));
        named.collect::<Vec<_>>().join(", ")
    }

    fn lacks(&self, file: &str, rows: &str, advice: &str) -> Check {
        let says = format!(
            "{file} lacks rows of the query {:?}, which a host would record as delivered: {rows}.{advice} The builder \
             must write each row, or fail. {IF_MERGED}",
            self.name
        );
        Check::bad(NAME, says)
    }
}

/// The rows whose markers were not found.
fn uncounted(counts: &[usize]) -> impl Iterator<Item = usize> {
    counts.iter().enumerate().filter(|(_, count)| **count == 0).map(|(row, _)| row)
}
