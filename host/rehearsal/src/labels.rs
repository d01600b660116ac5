//! Shows each label beside its row's key. A label on the wrong row makes the host send an accepted row again.

use std::collections::{BTreeMap, BTreeSet};

use waybill_source::{FileRows, RowLabel, Rows as _};

use super::build::{Content, contents, has_own_code};
use super::report::Check;
use super::rows::{row_in_words, text_of};
use super::runner::CaseRunner;
use super::{RehearsalError, failed, golden, rows};

/// So many labeled rows of a query are looked for in the file.
const SEARCHED_ROWS: usize = 50;
/// A shorter value may be in the file by chance.
const SHORTEST_VALUE: usize = 3;

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Label {
    Word(String),
    Line(u64),
    Position(u64),
}

impl std::fmt::Display for Label {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Word(word) => write!(f, "{word:?}"),
            Self::Line(number) => write!(f, "line {number}"),
            Self::Position(number) => write!(f, "position {number}"),
        }
    }
}

/// Labels, each after the index of its row. The index is `None` if the builder did not get that row.
type Labels = Vec<(Option<usize>, Label)>;

/// Checks the labels that an author gives, in a template or in a builder.
pub(super) async fn check(runner: &CaseRunner, bless: bool) -> Result<Vec<Check>, RehearsalError> {
    let (case, mut checks, mut lines) = (&runner.case, Vec::new(), Vec::new());
    if !has_own_code(runner) {
        return Ok(checks);
    }
    let Ok(files) = contents(runner, case.rows.clone(), runner.meter()).await? else { return Ok(checks) };
    for file in &files {
        for (query, labels) in read(runner, file).await? {
            let (rows, key) = (case.rows.get(&query), rows::row_key(&runner.directory, &query)?);
            let name = |row: Option<usize>| row_in_words(row, rows, key.as_deref());
            lines.push(format!("# {query}{}\n", file.name.as_ref().map_or_default(|name| format!(" in {name}"))));
            lines.extend(labels.iter().map(|(row, label)| format!("{}: {label}\n", name(*row))));
            if let Some((None, label)) = labels.first() {
                checks.push(Check::warning(format!(
                    "the label {label} is given to a row that the builder did not get, which fails a job if the query has a `row_key`. Count the rows from 0"
                )));
            } else if let Some((rows, text)) = rows.zip(golden::text(&golden::bytes(&file.file).await?))
                && let Some([first, second]) = crossed(&labels, rows, &text.to_lowercase())
            {
                checks.push(Check::warning(format!(
                    "labels seem to be on the wrong rows: the file has {} before {}, but their labels {} and {} are in the opposite order. A refusal would then make the host send the wrong row again. Give each label to its row as the query returned it, whatever its place in the file",
                    name(Some(first.0)), name(Some(second.0)), first.1, second.1
                )));
            }
        }
    }
    checks.truncate(1);
    for (query, rows) in &case.rows {
        if let Some(row) = first_unlabeled(runner, &files, query).await? {
            let row = row_in_words(Some(row), Some(rows), rows::row_key(&runner.directory, query)?.as_deref());
            checks.push(unlabeled(query, &row));
        }
    }
    let path = case.requests.with_extension("labels");
    if path.exists() || (bless && !lines.is_empty()) {
        checks.push(golden::compare("labels", "the list of labels", &path, lines.concat().as_bytes(), bless)?);
    } else if !lines.is_empty() {
        checks.push(Check::warning(format!(
            "the labels of the rows are not checked; --bless writes them to tests/golden/{}.labels for you to review",
            case.name
        )));
    }
    Ok(checks)
}

/// Where only some rows have labels, the builder has probably left the others out, or has given their labels to other rows.
pub(super) async fn first_unlabeled(
    runner: &CaseRunner,
    files: &[Content],
    query: &str,
) -> Result<Option<usize>, RehearsalError> {
    let mut labeled = BTreeSet::new();
    for file in files {
        labeled.extend(read(runner, file).await?.remove(query).into_iter().flatten().filter_map(|(row, _)| row));
    }
    let rows = runner.case.rows.get(query).filter(|_| !labeled.is_empty()).map_or(0, FileRows::count);
    Ok((0..rows).find(|row| !labeled.contains(row)))
}

pub(super) fn unlabeled(query: &str, row: &str) -> Check {
    let says = format!(
        "{row} has no label, although other rows of the query {query:?} have one, so a host would not retry the rows that the partner refuses. Give each row a label. A plugin must number the rows from 0, and not start again in each batch"
    );
    Check::bad("labels", says)
}

/// The labels of a file by query, in the order of the rows.
async fn read(runner: &CaseRunner, file: &Content) -> Result<BTreeMap<String, Labels>, RehearsalError> {
    let mut all = BTreeMap::<String, Labels>::new();
    let lost = |why: String| failed("the labels".as_ref(), std::io::Error::other(why));
    for mut spooled in file.labels.clone() {
        while let Some(report) = spooled.next_report().await.map_err(lost)? {
            let count = runner.case.rows.get(&report.query).map_or(usize::MAX, FileRows::count);
            for (row, label) in report.labels() {
                let label = match label {
                    RowLabel::Word(word) => Label::Word(word.trim().to_owned()),
                    RowLabel::Line(line) => Label::Line(line),
                    RowLabel::Position { row, .. } => Label::Position(row),
                };
                let row = row.and_then(|row| usize::try_from(row).ok()).filter(|row| *row < count);
                all.entry(report.query.clone()).or_default().push((row, label));
            }
        }
    }
    for labels in all.values_mut() {
        labels.sort();
    }
    Ok(all)
}

/// Two rows whose values are in the file in one order, and whose labels are in the other. `text` is in lower case.
fn crossed<'a>(labels: &'a Labels, rows: &FileRows, text: &str) -> Option<[(usize, &'a Label); 2]> {
    let only_place = |word: &str| {
        let word = word.trim().to_lowercase();
        let mut places = text.match_indices(&word).map(|(at, _)| at as u64);
        places.next().filter(|_| word.len() >= SHORTEST_VALUE && places.next().is_none())
    };
    let placed = labels.chunk_by(|one, other| one.0 == other.0).take(SEARCHED_ROWS).filter_map(|of_row| {
        // The label of a whole group says nothing about the place of one row.
        let mut own =
            of_row.iter().filter(|(row, label)| labels.iter().all(|other| other.0 == *row || other.1 != *label));
        own.find_map(|(row, label)| {
            let place = match label {
                Label::Word(word) => only_place(word)?,
                Label::Line(number) | Label::Position(number) => *number,
            };
            Some((place, (*row)?, label))
        })
    });
    let mut placed: Vec<_> = placed.collect();
    let kind = std::mem::discriminant(placed.first()?.2);
    placed.retain(|one| std::mem::discriminant(one.2) == kind);
    placed.sort();
    // For each column, the places of its values, in the order of the labels.
    let columns = (0..rows.columns().len()).map(|column| {
        let place_of = |row: usize| only_place(&text_of(rows.values().get(row)?.get(column)?));
        placed.iter().filter_map(|&(_, row, label)| Some((place_of(row)?, (row, label)))).collect::<Vec<_>>()
    });
    let columns: Vec<_> = columns.collect();
    let most = columns.iter().map(Vec::len).max().filter(|most| most * 2 > placed.len())?;
    // All the columns that are found best must agree.
    let pairs = columns.iter().filter(|found| found.len() == most).map(|found| {
        found.iter().zip(found.iter().skip(1)).find(|(one, next)| next.0 < one.0).map(|(one, next)| [next.1, one.1])
    });
    pairs.collect::<Option<Vec<_>>>()?.pop()
}
