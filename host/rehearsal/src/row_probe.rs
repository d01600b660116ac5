//! Finds out whether a row is in a file of any format, by changing the row and building the file again.
//!
//! A file that repeats a column's values shows all rows in one build, in which each row has a marker of its own. Only the
//! rows whose markers are absent then need builds of their own.

use std::collections::BTreeSet;

use aho_corasick::AhoCorasick;
use waybill_rules::job::facts::Sha256;
use waybill_source::{FileRows, Rows as _, Value};

use super::build::contents;
use super::changed_values::{Change, marker, neighbours};
use super::runner::CaseRunner;
use super::{RehearsalError, failed, golden};

/// So many columns are tried in the search for one whose values the file repeats.
const MARKED_COLUMNS: usize = 3;
/// The search ends once so many rows are known to be missing.
const MOST_MISSING: usize = 3;

pub(super) type Table = Vec<Vec<Value>>;

/// Some rows, and the files that the builder has made of them.
pub(super) struct Trial {
    table: Table,
    files: Vec<(Option<String>, Sha256)>,
    /// The names and contents of the files, in lower case.
    content: String,
    is_text: bool,
}

/// What one change to one value has done to the files.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Effect {
    ShowsRow,
    Nothing,
    /// The files differ but lack the new value, so a total or a random id may be all that has changed.
    Indirect,
}

pub(super) struct RowProbe<'a> {
    runner: &'a CaseRunner,
    query: &'a str,
    rows: &'a FileRows,
    /// The key's columns, and then those with text. Other values are too likely to go into a total.
    columns: Vec<usize>,
    /// A column whose values the file repeats.
    repeated: Option<usize>,
    /// The columns by which some row was found in the file.
    telling: BTreeSet<usize>,
}

impl<'a> RowProbe<'a> {
    pub fn new(runner: &'a CaseRunner, query: &'a str, rows: &'a FileRows, key: &[usize]) -> Self {
        let texts = rows.columns().iter().enumerate().filter(|(at, one)| one.of == "text" && !key.contains(at));
        let columns = key.iter().copied().chain(texts.map(|(at, _)| at)).collect();
        Self { runner, query, rows, columns, repeated: None, telling: BTreeSet::new() }
    }

    /// Returns `None` if the builder fails, which proves nothing about any row.
    pub async fn build(&self, table: Table) -> Result<Option<Trial>, RehearsalError> {
        let mut all = self.runner.case.rows.clone();
        all.insert(self.query.to_owned(), self.rows.with_values(table.clone()));
        let Ok(built) = Box::pin(contents(self.runner, all, self.runner.meter())).await? else { return Ok(None) };
        let mut trial = Trial { table, files: Vec::new(), content: String::new(), is_text: true };
        for one in built {
            let bytes = golden::bytes(&one.file).await?;
            let text = golden::text(&bytes);
            trial.is_text &= text.is_some();
            // Many binary formats store text as it is, and UTF-16 only adds zeros to it.
            let text = text.unwrap_or_else(|| String::from_utf8_lossy(&bytes).replace('\0', ""));
            trial.content.extend([one.name.as_deref().unwrap_or_default(), "\n", &text]);
            trial.files.push((one.name, one.file.sha256()));
        }
        trial.content.make_ascii_lowercase();
        Ok(Some(trial))
    }

    /// Looks for a column whose values the file repeats. Returns how often each sample row is in the file by that column.
    pub async fn find_repeated_column(&mut self, sample: &Trial) -> Result<Vec<usize>, RehearsalError> {
        for column in self.columns.clone().into_iter().take(MARKED_COLUMNS) {
            let built = self.build_marked(sample.table.clone(), Some(column), sample).await?;
            if let Some((_, counts)) = built.filter(|(_, counts)| counts.iter().any(|count| *count > 0)) {
                self.repeated = Some(column);
                self.telling.insert(column);
                return Ok(counts);
            }
        }
        Ok(vec![0; sample.table.len()])
    }

    /// True if [`Self::build_and_count`] puts markers into this column.
    pub fn marks(&self, column: usize) -> bool {
        self.repeated == Some(column)
    }

    /// Builds these rows with markers in the column that the file repeats, and counts how often each marker is in the file.
    pub async fn build_and_count(
        &self,
        table: Table,
        sample: &Trial,
    ) -> Result<Option<(Trial, Vec<usize>)>, RehearsalError> {
        self.build_marked(table, self.repeated, sample).await
    }

    async fn build_marked(
        &self,
        mut table: Table,
        column: Option<usize>,
        sample: &Trial,
    ) -> Result<Option<(Trial, Vec<usize>)>, RehearsalError> {
        let (mut counts, traces) = (vec![0_usize; table.len()], column.map(|column| mark(&mut table, column)));
        let Some(trial) = self.build(table).await? else { return Ok(None) };
        let traces = traces.unwrap_or_default();
        let searcher = AhoCorasick::new(traces.iter().map(|(_, trace)| trace))
            .map_err(|error| failed("the markers of the rows".as_ref(), std::io::Error::other(error)))?;
        let in_sample: BTreeSet<_> = searcher.find_overlapping_iter(&sample.content).map(|one| one.pattern()).collect();
        for found in searcher.find_overlapping_iter(&trial.content).filter(|one| !in_sample.contains(&one.pattern())) {
            if let Some(count) = traces.get(found.pattern().as_usize()).and_then(|(row, _)| counts.get_mut(*row)) {
                *count += 1;
            }
        }
        Ok(Some((trial, counts)))
    }

    /// The first of these rows that are not in the file. With `must_be_used`, a file that has no row at all lacks them too.
    pub async fn missing(
        &mut self,
        trial: &Trial,
        rows: impl IntoIterator<Item = usize>,
        must_be_used: bool,
    ) -> Result<Vec<usize>, RehearsalError> {
        let mut absent = Vec::new();
        for row in rows {
            absent.extend(self.effects_unless_shown(trial, row).await?.map(|effects| (row, effects)));
            if absent.iter().filter(|(_, effects)| self.proves_absence(effects)).count() >= MOST_MISSING {
                break;
            }
        }
        let is_unused = |effects: &[(usize, Effect)]| {
            !effects.is_empty() && effects.iter().all(|(_, effect)| *effect == Effect::Nothing)
        };
        let has_no_row = must_be_used && self.telling.is_empty();
        absent.retain(|(_, effects)| self.proves_absence(effects) || (has_no_row && is_unused(effects)));
        Ok(absent.into_iter().map(|(row, _)| row).take(MOST_MISSING).collect())
    }

    /// A column that shows no other row either may simply be left out of the file.
    fn proves_absence(&self, effects: &[(usize, Effect)]) -> bool {
        effects.iter().any(|(column, effect)| match effect {
            Effect::Nothing => self.telling.contains(column),
            Effect::Indirect => self.repeated == Some(*column),
            Effect::ShowsRow => false,
        })
    }

    /// Changes one column of a row at a time. Returns `None` as soon as a change shows that the row is in the file.
    async fn effects_unless_shown(
        &mut self,
        trial: &Trial,
        row: usize,
    ) -> Result<Option<Vec<(usize, Effect)>>, RehearsalError> {
        let mut effects: Vec<(usize, Effect)> = Vec::new();
        for column in self.columns.clone() {
            for change in changes(trial, row, column) {
                let Some((changed, effect)) = self.try_change(trial, row, column, change).await? else { continue };
                if effect != Effect::ShowsRow {
                    effects.push((column, effect));
                } else if !self.was_brought_back(&changed, row, effects.first().filter(|one| one.0 != column)).await? {
                    self.telling.insert(column);
                    return Ok(None);
                }
            }
        }
        Ok(Some(effects))
    }

    /// A builder may skip a row because of a value, such as a status. Changing that value brings the row into the file, and
    /// a column that did not show the row before then does.
    async fn was_brought_back(
        &self,
        changed: &Trial,
        row: usize,
        earlier: Option<&(usize, Effect)>,
    ) -> Result<bool, RehearsalError> {
        let Some(&(column, effect)) = earlier else { return Ok(false) };
        let is_reliable = effect == Effect::Nothing || self.repeated == Some(column);
        let Some(change) = changes(changed, row, column).into_iter().next().filter(|_| is_reliable) else {
            return Ok(false);
        };
        Ok(self.try_change(changed, row, column, change).await?.is_some_and(|(_, effect)| effect == Effect::ShowsRow))
    }

    async fn try_change(
        &self,
        trial: &Trial,
        row: usize,
        column: usize,
        change: Change,
    ) -> Result<Option<(Trial, Effect)>, RehearsalError> {
        let needs_trace = !self.runner.case.repeatable || (trial.is_text && change.may_be_summed());
        let mut table = trial.table.clone();
        if let Some(value) = table.get_mut(row).and_then(|values| values.get_mut(column)) {
            *value = change.value;
        }
        let Some(changed) = self.build(table).await? else { return Ok(None) };
        let traces = |one: &Trial| one.content.matches(&change.trace).count();
        let effect = if changed.files == trial.files {
            Effect::Nothing
        } else if needs_trace && traces(&changed) <= traces(trial) {
            Effect::Indirect
        } else {
            Effect::ShowsRow
        };
        Ok(Some((changed, effect)))
    }
}

/// Gives each row a marker in this column. Returns the rows that got one, each with its trace.
pub(super) fn mark(table: &mut Table, column: usize) -> Vec<(usize, String)> {
    let rows = table.len();
    let marked = table.iter_mut().enumerate().filter_map(|(row, values)| {
        let value = values.get_mut(column)?;
        let change = marker(value, row, rows)?;
        *value = change.value;
        Some((row, change.trace))
    });
    marked.collect()
}

fn changes(trial: &Trial, row: usize, column: usize) -> Vec<Change> {
    let is_taken = |new: &Value| trial.table.iter().any(|values| values.get(column) == Some(new));
    let value = trial.table.get(row).and_then(|values| values.get(column));
    value.map(|value| neighbours(value, is_taken)).unwrap_or_default()
}
