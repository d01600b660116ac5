//! Finds invalid rows, meaning those on which a builder fails. It bisects: it builds each half of a failing range until
//! single rows are left. The code calls them bad rows, after the setting `bad_rows`.
//!
//! This works with every builder, even one that stops at its first error. The rows come from the spool, so the query runs
//! only once.

use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;

use tokio::time::Instant;
use waybill_rules::stored_text::is_about_a_setting;

use super::offer::BadRow;
use super::stream::Filtering;
use crate::destination::spooled_query::SpooledQuery;
use crate::sandbox::call_error::{CallError, FailureKind};

/// A build may have this many new invalid rows, or a tenth of its rows if that is more.
const ALWAYS_ALLOWED: u64 = 10;
/// The limit on new invalid rows for a build that has no valid row.
const ALLOWED_WITHOUT_GOOD_ROWS: u64 = 2;
const MOST_BAD_ROWS: u64 = 1000;
/// The time limit for identifying the invalid rows of a build that is going to fail anyway.
const NAMING_WITHIN: Duration = Duration::from_secs(20);

pub(super) struct Search<'a, B> {
    pub filtering: &'a Filtering,
    pub rows: &'a SpooledQuery,
    /// Builds from these ranges of the rows.
    pub build: B,
}

#[derive(Default)]
struct Findings {
    /// In the order of the rows.
    bad: Vec<(u64, CallError)>,
    has_good_rows: bool,
    is_complete: bool,
}

impl<T, F: Future<Output = Result<T, CallError>>, B: Fn(VecDeque<Range<u64>>) -> F> Search<'_, B> {
    /// `within` limits the search, and not the builds before and after it.
    pub async fn build_within(&self, within: Duration) -> Result<T, CallError> {
        let error = match (self.build)(all_but(&[])).await {
            Err(error) if may_be_a_row(&error) && self.rows.fault().is_none() => error,
            other => return other,
        };
        let Ok(count @ 1..) = self.rows.rows_at_least(u64::MAX).await else { return Err(error) };
        let query = &self.filtering.query;
        let (skips, known) = (query.rule.holds_bad_rows, query.taker.known_bad_rows());
        let most = (known + (count / 10).max(ALWAYS_ALLOWED)).min(MOST_BAD_ROWS);
        let found =
            self.bisect(count, most, Instant::now() + if skips { within } else { within.min(NAMING_WITHIN) }).await?;
        let rest = if skips && found.is_complete && !found.bad.is_empty() {
            Some((self.build)(all_but(&found.bad)).await)
        } else {
            None
        };
        // If several rows fail and none succeeds, the cause is more likely in the builder or its settings than in the rows.
        let are_at_fault = found.has_good_rows || count <= known + ALLOWED_WITHOUT_GOOD_ROWS;
        let are_left_out = matches!(rest, Some(Ok(_))) && are_at_fault;
        // Rows that are recorded as invalid count as known in the next build, which raises that build's limit. So a build
        // that skips invalid rows records them only if the search finished within its limits. A few rows are recorded even
        // if none was valid, because otherwise nobody would know which rows to fix.
        if (are_at_fault || count <= known + ALWAYS_ALLOWED) && (found.is_complete || !skips) {
            let named = self.named(&found.bad).await?;
            query.taker.note_bad_rows(&named, are_left_out).await.map_err(CallError::host)?;
        }
        match rest {
            Some(Ok(built)) if are_left_out => {
                found.bad.iter().rev().for_each(|(row, _)| self.filtering.progress().leave_out(*row));
                Ok(built)
            }
            Some(Err(other)) if !may_be_a_row(&other) => Err(other),
            _ if skips && !found.is_complete => Err(error.about(&format!(
                "invalid rows were not skipped, because more than {most} of {count} are invalid, or finding them took \
                 too long; the first error"
            ))),
            _ => Err(error),
        }
    }

    async fn bisect(&self, count: u64, most: u64, until: Instant) -> Result<Findings, CallError> {
        let (mut found, mut suspects) = (Findings::default(), vec![count / 2..count, 0..count / 2]);
        while let Some(range) = suspects.pop() {
            let Range { start, end } = range;
            if start == end {
                continue;
            }
            if Instant::now() > until {
                return Ok(found);
            }
            match (self.build)(VecDeque::from([range])).await {
                Ok(_) => found.has_good_rows = true,
                Err(error) if !may_be_a_row(&error) => return Err(error),
                Err(_) if end - start > 1 => suspects.extend([start.midpoint(end)..end, start..start.midpoint(end)]),
                Err(_) if found.bad.len() as u64 == most => return Ok(found),
                Err(error) => found.bad.push((start, error)),
            }
        }
        Ok(Findings { is_complete: true, ..found })
    }

    async fn named(&self, bad: &[(u64, CallError)]) -> Result<Vec<BadRow>, CallError> {
        let (layout, mut named) = (self.filtering.layout.get().cloned().unwrap_or_default(), Vec::new());
        for (row, error) in bad {
            let batch = self
                .rows
                .batch(*row..row + 1, layout.columns)
                .await
                .map_err(|error| CallError::host(error.to_string()))?;
            let words = layout.key.iter().map(|at| batch.text_at(*at));
            let cause = if let CallError::Failed { text, .. } = error { text.clone() } else { error.to_string() };
            named.push(BadRow {
                key: self.filtering.query.secret.key(words.clone()),
                words: words.map(|word| word.replace('\0', "")).collect(),
                cause: cause.replace('\0', ""),
            });
        }
        Ok(named)
    }
}

/// True if a row may have caused this error. It is false if the builder reports an invalid setting, as it does for a
/// template with an unknown name.
fn may_be_a_row(error: &CallError) -> bool {
    match error {
        _ if error.is_beyond_calendar() => false,
        CallError::Failed { kind: FailureKind::Invalid, text } => !is_about_a_setting(text),
        other => matches!(other, CallError::Failed { .. } | CallError::Trapped { .. }),
    }
}

fn all_but(bad: &[(u64, CallError)]) -> VecDeque<Range<u64>> {
    let rows = || bad.iter().map(|(row, _)| *row);
    std::iter::once(0)
        .chain(rows().map(|row| row + 1))
        .zip(rows().chain([u64::MAX]))
        .map(|(start, end)| start..end)
        .collect()
}
