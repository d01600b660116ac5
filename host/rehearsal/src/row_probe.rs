//! Finds out whether a row is in a file of any format, by changing the row and building the file again.
//!
//! If the file contains a column's values verbatim ("repeats" them), one build covers all rows: each row gets a unique
//! marker value in that column. Only the rows whose markers are absent then need separate builds.

use std::collections::BTreeSet;

use aho_corasick::AhoCorasick;
use waybill_source::{FileRows, Rows as _, Value};

use super::build::{Content, contents};
use super::changed_values::{Change, large_amount, marker, neighbours};
use super::rows::text_of;
use super::runner::CaseRunner;
use super::{RehearsalError, failed, golden};

/// At most this many columns are tried in the search for one whose values the file repeats.
const MARKED_COLUMNS: usize = 3;
/// The search ends once this many rows are known to be missing.
const MOST_MISSING: usize = 3;

pub(super) type Table = Vec<Vec<Value>>;

/// Some rows, and the files that the builder has made of them.
pub(super) struct Trial {
    table: Table,
    pub files: Vec<Content>,
    /// The names and contents of the files, in lower case.
    content: String,
    is_text: bool,
}

impl Trial {
    fn has_same_files(&self, other: &Self) -> bool {
        let identity = |one: &Content| (one.name.clone(), one.file.sha256());
        self.files.iter().map(identity).eq(other.files.iter().map(identity))
    }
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
    /// The key's columns and those with text. Those whose values differ from row to row come first, because a change to
    /// another one can move a row out of a group in which it was lost.
    columns: Vec<usize>,
    /// The other columns with numbers. They are likely to go into a total, so they are tried last.
    amounts: Vec<usize>,
    /// A column whose values the file repeats.
    repeated: Option<usize>,
    /// The columns by which some row was found in the file.
    telling: BTreeSet<usize>,
}

impl<'a> RowProbe<'a> {
    pub fn new(runner: &'a CaseRunner, query: &'a str, rows: &'a FileRows, key: &[usize]) -> Self {
        let of_kind = |kinds: &[&str]| -> Vec<usize> {
            let all = rows.columns().iter().enumerate();
            all.filter(|(at, one)| kinds.contains(&one.of.as_str()) && !key.contains(at)).map(|(at, _)| at).collect()
        };
        let mut columns: Vec<_> = key.iter().rev().copied().chain(of_kind(&["text"])).collect();
        columns.sort_by_key(|column| !is_distinct(rows.values(), *column));
        let amounts = of_kind(&["integer", "decimal"]);
        Self { runner, query, rows, columns, amounts, repeated: None, telling: BTreeSet::new() }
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
            trial.files.push(one);
        }
        trial.content.make_ascii_lowercase();
        Ok(Some(trial))
    }

    /// Looks for a column whose values the file repeats. Returns how often each sample row is in the file by that column.
    pub async fn find_repeated_column(&mut self, sample: &Trial) -> Result<Vec<usize>, RehearsalError> {
        for column in self.columns.clone().into_iter().take(MARKED_COLUMNS).filter(|at| is_distinct(&sample.table, *at))
        {
            let built = self.build_marked(sample.table.clone(), Some(column), sample).await?;
            if let Some((_, counts)) = built.filter(|(_, counts)| counts.iter().any(|count| *count > 0)) {
                self.repeated = Some(column);
                self.telling.insert(column);
                return Ok(counts);
            }
        }
        Ok(vec![0; sample.table.len()])
    }

    /// Builds these rows with markers in the column that the file repeats, and counts how often each marker is in the file.
    pub async fn build_and_count(
        &self,
        table: Table,
        sample: &Trial,
    ) -> Result<Option<(Trial, Vec<usize>)>, RehearsalError> {
        self.build_marked(table, self.repeated, sample).await
    }

    /// Like [`Self::build_and_count`], for rows whose keys are repeated. A builder may rely on the keys being different.
    pub async fn build_with_different_keys(
        &self,
        mut table: Table,
        key: usize,
        sample: &Trial,
    ) -> Result<Option<(Trial, Vec<usize>)>, RehearsalError> {
        let counted = self.repeated.unwrap_or(key);
        if counted != key {
            mark(&mut table, key);
        }
        self.build_marked(table, Some(counted), sample).await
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

    /// The first few of these rows that are not in the file. With `must_be_used`, rows also count as missing if no row at
    /// all affects the file.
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

    /// True if these effects prove that the row is absent. A change without effect proves that only for a column that has
    /// revealed another row, because the file may simply omit the column.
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
        let (mut effects, mut showing) = (Vec::new(), Vec::new());
        for column in [self.columns.as_slice(), &self.amounts].concat() {
            for change in self.changes(trial, row, column) {
                match self.try_change(trial, row, column, change).await? {
                    Some((changed, Effect::ShowsRow)) => {
                        showing.push((column, changed));
                        break;
                    }
                    other => effects.extend(other.map(|(_, effect)| (column, effect))),
                }
            }
            // A value that rows share may be the reason why this one is left out, so a second column must agree.
            if showing.len() > 1 || showing.iter().any(|(column, _)| is_distinct(self.rows.values(), *column)) {
                break;
            }
        }
        let is_shown = match showing.as_slice() {
            [] => false,
            [(column, changed)] => !self.was_brought_back(changed, row, *column, &effects).await?,
            _ => true,
        };
        self.telling.extend(showing.iter().filter(|_| is_shown).map(|(column, _)| column));
        Ok((!is_shown).then_some(effects))
    }

    /// A builder may skip a row because of a value, such as a status. Changing that value brings the row into the file, and
    /// a column that did not show the row before then does.
    async fn was_brought_back(
        &self,
        changed: &Trial,
        row: usize,
        changed_column: usize,
        earlier: &[(usize, Effect)],
    ) -> Result<bool, RehearsalError> {
        let reliable =
            earlier.iter().filter(|(column, effect)| *effect == Effect::Nothing || self.repeated == Some(*column));
        let columns: BTreeSet<_> = reliable.map(|(column, _)| *column).filter(|at| *at != changed_column).collect();
        for column in columns.into_iter().take(MARKED_COLUMNS) {
            if let Some(change) = self.changes(changed, row, column).into_iter().next()
                && let Some((_, Effect::ShowsRow)) = self.try_change(changed, row, column, change).await?
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn changes(&self, trial: &Trial, row: usize, column: usize) -> Vec<Change> {
        let Some(value) = trial.table.get(row).and_then(|values| values.get(column)) else { return Vec::new() };
        if self.amounts.contains(&column) {
            return Vec::from_iter(large_amount(value));
        }
        neighbours(value, |new| trial.table.iter().any(|values| values.get(column) == Some(new)))
    }

    async fn try_change(
        &self,
        trial: &Trial,
        row: usize,
        column: usize,
        change: Change,
    ) -> Result<Option<(Trial, Effect)>, RehearsalError> {
        let needs_trace =
            !self.runner.case.repeatable || self.amounts.contains(&column) || (trial.is_text && change.may_be_summed());
        let mut table = trial.table.clone();
        if let Some(value) = table.get_mut(row).and_then(|values| values.get_mut(column)) {
            *value = change.value;
        }
        let Some(changed) = self.build(table).await? else { return Ok(None) };
        let traces = |one: &Trial| one.content.matches(&change.trace).count();
        let effect = if changed.has_same_files(trial) {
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
fn mark(table: &mut Table, column: usize) -> Vec<(usize, String)> {
    let rows = table.len();
    let marked = table.iter_mut().enumerate().filter_map(|(row, values)| {
        let value = values.get_mut(column)?;
        let change = marker(value, row, rows)?;
        *value = change.value;
        Some((row, change.trace))
    });
    marked.collect()
}

fn is_distinct(table: &[Vec<Value>], column: usize) -> bool {
    let values: BTreeSet<_> = table.iter().filter_map(|values| values.get(column)).map(text_of).collect();
    values.len() == table.len()
}
