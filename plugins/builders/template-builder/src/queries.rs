//! Queries as values that a template loops over. Each pass reads anew, and all passes must find the same rows.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hasher};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use minijinja::value::{Enumerator, Kwargs, Object, ObjectRepr};
use minijinja::{Error, Value};
use waybill_guest::table::{Spelling, Words};
use waybill_guest::{Batch, Cell, Failure, Job, Rows, Setting};

use crate::escape::{Format, text};
use crate::number::Number;
use crate::row::{Places, RowSource};

/// What all queries of a build share.
#[derive(Debug)]
pub struct Queries {
    main: String,
    scope: Vec<Setting>,
    spelling: Spelling,
    words: Words,
    is_xml: bool,
    /// The template asks loops for their end or length, which costs a pass before each.
    needs_lengths: bool,
    log: Mutex<Log>,
}

#[derive(Debug, Default)]
struct Log {
    /// By the query's name and parameters.
    passes: BTreeMap<(String, String), Tally>,
    failure: Option<Failure>,
    /// The number of the main query's row that was read last, unless a pass has ended since.
    last_row: Option<usize>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Tally {
    rows: usize,
    /// The order of the rows does not change this sum.
    checksum: u64,
}

impl Queries {
    pub fn new(job: &Job, spelling: Spelling, format: &Format) -> Arc<Self> {
        let template = job.setting_or("template", "");
        Arc::new(Self {
            main: job.setting_or("query", "rows").to_owned(),
            scope: job.scope.clone(),
            spelling,
            words: Words::read(job),
            is_xml: *format == Format::Xml,
            needs_lengths: ["loop.last", "loop.length", "loop.revindex"].iter().any(|word| template.contains(word)),
            log: Mutex::default(),
        })
    }

    pub fn main(self: &Arc<Self>) -> Value {
        Value::from_object(Query { all: self.clone(), name: self.main.as_str().into(), parameters: self.scope.clone() })
    }

    pub fn with_parameters(self: &Arc<Self>, name: &str, given: &Kwargs) -> Result<Value, Error> {
        let mut parameters: Vec<Setting> = self.scope.iter().filter(|entry| !given.has(&entry.name)).cloned().collect();
        for name in given.args() {
            parameters.push(Setting { name: name.to_owned(), value: text(&given.get(name)?)? });
        }
        Ok(Value::from_object(Query { all: self.clone(), name: name.into(), parameters }))
    }

    /// The rows of the main query, or of all if it was not read; or why a query failed.
    pub fn rows_read(&self) -> Result<u64, Failure> {
        let log = self.log();
        let has_main = log.passes.keys().any(|(name, _)| *name == self.main);
        let counted = log.passes.iter().filter(|((name, _), _)| !has_main || *name == self.main);
        log.failure.clone().map_or(Ok(counted.map(|(_, tally)| tally.rows as u64).sum()), Err)
    }

    /// Names the row that the template has come to, if it is in the middle of the main query.
    pub fn place(&self) -> Option<String> {
        self.log().last_row.map(|row| format!("after reading row {row} of the query {:?}", self.main))
    }

    fn log(&self) -> MutexGuard<'_, Log> {
        self.log.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// `of` is the column's type. The host tells this builder which `text` is a `decimal` and which a `string`, where it knows.
    fn value(&self, cell: Cell<'_>, of: &str) -> Result<Value, Failure> {
        if let Some(text) = cell.as_text() {
            return Ok(self.spelt(text, of));
        }
        Ok(match cell.value()? {
            waybill_guest::Value::Null => Value::from(()),
            waybill_guest::Value::Boolean(yes) => Value::from(yes),
            waybill_guest::Value::Integer(number) => Value::from(number),
            waybill_guest::Value::Float(number) if self.is_xml && number.is_infinite() => {
                let word = if number > 0.0 { "INF" } else { "-INF" };
                Number::of_column(word, word)
            }
            other => self.spelt(&self.words.text(&other), of),
        })
    }

    fn spelt(&self, text: &str, of: &str) -> Value {
        let written = self.spelling.apply(text.into());
        match of {
            "decimal" | "float" => Number::of_column(text, &written),
            "text" => Number::or_text(text, &written),
            _ => written.as_ref().into(),
        }
    }
}

#[derive(Debug)]
struct Query {
    all: Arc<Queries>,
    name: Arc<str>,
    parameters: Vec<Setting>,
}

impl Query {
    fn key(&self) -> (String, String) {
        (self.name.to_string(), self.parameters.iter().flat_map(|one| [&one.name, "\0", &one.value, "\0"]).collect())
    }

    fn pass(self: &Arc<Self>, length: Option<usize>) -> Pass {
        Pass { query: self.clone(), rows: None, batch: None, cells_read: 0, tally: Tally::default(), length }
    }

    fn length(self: &Arc<Self>) -> usize {
        let known = self.all.log().passes.get(&self.key()).copied();
        known.map_or_else(|| self.pass(None).count(), |tally| tally.rows)
    }
}

impl Object for Query {
    fn repr(self: &Arc<Self>) -> ObjectRepr {
        ObjectRepr::Iterable
    }

    fn enumerate(self: &Arc<Self>) -> Enumerator {
        Enumerator::Iter(Box::new(self.pass(self.all.needs_lengths.then(|| self.length()))))
    }

    fn is_true(self: &Arc<Self>) -> bool {
        self.length() > 0
    }
}

/// One reading of a query, which is opened when its first row is asked for.
struct Pass {
    query: Arc<Query>,
    rows: Option<(Rows, Places)>,
    batch: Option<Batch>,
    /// Of that batch.
    cells_read: usize,
    tally: Tally,
    length: Option<usize>,
}

impl Pass {
    fn read(&mut self) -> Result<Option<Value>, Failure> {
        let Query { all, name, parameters } = &*self.query;
        let (rows, places) = match &mut self.rows {
            Some(opened) => opened,
            unopened => {
                let rows = waybill_guest::rows(name, parameters)?;
                let places = Places::of(rows.columns());
                unopened.insert((rows, places))
            }
        };
        if self.batch.as_ref().is_none_or(|batch| self.cells_read >= batch.cells.len()) {
            (self.batch, self.cells_read) = (rows.next_batch()?, 0);
        }
        let Some(batch) = &self.batch else {
            if *all.log().passes.entry(self.query.key()).or_insert(self.tally) == self.tally {
                return Ok(None);
            }
            return Err(format!("the query {name:?} gave other rows when it was read again, so counts and sums may be wrong: remove what is random in it").into());
        };
        let (mut values, mut hasher) = (Vec::with_capacity(rows.columns().len()), DefaultHasher::new());
        for (column, index) in rows.columns().iter().zip(self.cells_read..) {
            let cell = batch.cell(index);
            // No text has either of these bytes.
            hasher.write_u8(if cell.is_null() { 0xfe } else { 0xff });
            hasher.write(cell.text);
            values.push(all.value(cell, &column.of)?);
        }
        self.cells_read += values.len();
        let source = RowSource { query: Arc::clone(name), row: self.tally.rows as u64 };
        self.tally = Tally { rows: self.tally.rows + 1, checksum: self.tally.checksum.wrapping_add(hasher.finish()) };
        Ok(Some(places.row(source, values)))
    }
}

impl Iterator for Pass {
    type Item = Value;

    fn next(&mut self) -> Option<Value> {
        let read = self.read();
        let mut log = self.query.all.log();
        let row = read.unwrap_or_else(|failure| {
            log.failure.get_or_insert(failure);
            None
        });
        if *self.query.name == self.query.all.main {
            log.last_row = row.is_some().then_some(self.tally.rows);
        }
        row
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        let left = self.length.map(|length| length.saturating_sub(self.tally.rows));
        (left.unwrap_or(0), left)
    }
}
