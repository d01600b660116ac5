//! Rows of a query, one by one or in packed batches.

use std::vec::IntoIter;

use crate::bindings::builder::waybill::partner::source;
use crate::{Batch, Column, Failure, Setting, Value};

/// A good number of rows to handle at a time.
pub const BATCH: u32 = 500;

/// One row, with a value for each column.
pub type Row = Vec<Value>;

/// Opens a query by its configured name. The host binds the tenant by itself.
pub fn rows(query: &str, parameters: &[Setting]) -> Result<Rows, Failure> {
    let handle = source::open(query, parameters)?;
    Ok(Rows {
        columns: handle.columns(),
        handle: Some(handle),
        unpacked: Vec::new().into_iter(),
        must_be_equal: Vec::new(),
    })
}

/// Fails if several columns have the name, because a join can add a second one whose values mean something else.
#[cfg(feature = "table")]
pub(crate) fn find_column<'a>(columns: &'a [Column], name: &str) -> Result<Option<(usize, &'a Column)>, Failure> {
    let mut found = columns.iter().enumerate().filter(|(_, column)| column.name == name);
    match (found.next(), found.next()) {
        (only, None) => Ok(only),
        _ => Err(ambiguous(name)),
    }
}

fn ambiguous(name: &str) -> Failure {
    Failure::Invalid(format!("the query returns several columns named {name:?}; rename the others with AS"))
}

/// The rows of one query, in its order. After a failure or the end there is nothing more.
pub struct Rows {
    columns: Vec<Column>,
    handle: Option<source::Rows>,
    unpacked: IntoIter<Value>,
    /// The places of two columns with one name, by which one of them was picked.
    must_be_equal: Vec<(usize, usize)>,
}

impl Rows {
    /// The columns, in the order of each row's values.
    pub fn columns(&self) -> &[Column] {
        &self.columns
    }

    /// The values of these columns in each row, wherever the query has them. It fails if the query lacks one, or
    /// if two of that name have different values.
    pub fn named<const N: usize>(
        mut self,
        names: [&str; N],
    ) -> Result<impl Iterator<Item = Result<[Value; N], Failure>> + use<N>, Failure> {
        let mut places = [0; N];
        for (place, name) in places.iter_mut().zip(names) {
            let found = self.place_of(name);
            *place = found.ok_or_else(|| Failure::Invalid(format!("the query has no column {name}")))?;
        }
        Ok(self.map(move |row| row.map(|row| places.map(|place| row.get(place).cloned().unwrap_or(Value::Null)))))
    }

    /// The place of the first column with this name. Reading fails at a row in which another one differs from it.
    pub(crate) fn place_of(&mut self, name: &str) -> Option<usize> {
        let mut places = self.columns.iter().enumerate().filter(|(_, column)| column.name == name).map(|(at, _)| at);
        let first = places.next()?;
        self.must_be_equal.extend(places.map(|other| (first, other)));
        Some(first)
    }

    fn require_equal_values(&self, batch: &Batch) -> Result<(), Failure> {
        for &(first, other) in &self.must_be_equal {
            let values = |at| (at..batch.cells.len()).step_by(self.columns.len()).map(|cell| batch.cell(cell));
            if values(first).zip(values(other)).any(|(one, two)| one.text != two.text || one.is_null() != two.is_null())
            {
                return Err(ambiguous(self.columns.get(first).map_or("", |column| &column.name)));
            }
        }
        Ok(())
    }

    /// The next rows, without an allocation for each value. Use either this or the iterator.
    pub fn next_batch(&mut self) -> Result<Option<Batch>, Failure> {
        if self.unpacked.len() > 0 {
            return Err("a batch was asked for while single rows were waiting".into());
        }
        let Some(handle) = self.handle.take() else { return Ok(None) };
        let batch = Some(handle.next_batch()?).filter(|batch| !batch.cells.is_empty());
        batch.iter().try_for_each(|batch| self.require_equal_values(batch))?;
        self.handle = batch.is_some().then_some(handle);
        Ok(batch)
    }

    fn next_row(&mut self) -> Result<Option<Row>, Failure> {
        if self.unpacked.len() == 0 {
            let Some(batch) = self.next_batch()? else { return Ok(None) };
            self.unpacked = batch.values().map(Cell::value).collect::<Result<Vec<_>, _>>()?.into_iter();
        }
        Ok(Some(self.unpacked.by_ref().take(self.columns.len()).collect()))
    }
}

impl Iterator for Rows {
    type Item = Result<Row, Failure>;

    fn next(&mut self) -> Option<Self::Item> {
        self.next_row().transpose()
    }
}

/// One value of a batch, as text.
#[derive(Debug, Clone, Copy)]
pub struct Cell<'a> {
    /// UTF-8. Empty for a missing value; `true` or `false`; a number in decimal notation; bytes in hex.
    pub text: &'a [u8],
    case: u32,
}

impl Batch {
    /// All values, row after row.
    pub fn values(&self) -> impl Iterator<Item = Cell<'_>> {
        (0..self.cells.len()).map(|index| self.cell(index))
    }

    /// The value at `row * columns + column`.
    #[inline]
    pub fn cell(&self, index: usize) -> Cell<'_> {
        let [before, own] = [index.wrapping_sub(1), index].map(|at| self.cells.get(at).copied().unwrap_or(0));
        Cell {
            text: self.text.as_bytes().get((before >> 3) as usize..(own >> 3) as usize).unwrap_or_default(),
            case: own & 7,
        }
    }
}

impl<'a> Cell<'a> {
    /// The value if it is a text, without the copy that [`Self::value`] makes.
    #[inline]
    pub fn as_text(self) -> Option<&'a str> {
        if self.case == 4 { std::str::from_utf8(self.text).ok() } else { None }
    }

    #[inline]
    pub const fn is_null(self) -> bool {
        self.case == 0
    }

    #[inline]
    pub const fn is_boolean(self) -> bool {
        self.case == 1
    }

    /// The value with its type.
    pub fn value(self) -> Result<Value, Failure> {
        let typed = |text: &str| {
            let byte = |at| u8::from_str_radix(text.get(at..at + 2)?, 16).ok();
            Some(match self.case {
                0 => Value::Null,
                1 => Value::Boolean(text == "true"),
                2 => Value::Integer(text.parse().ok()?),
                3 => Value::Float(text.parse().ok()?),
                5 => Value::Bytes((0..text.len()).step_by(2).map(byte).collect::<Option<_>>()?),
                _ => Value::Text(text.to_owned()),
            })
        };
        std::str::from_utf8(self.text).ok().and_then(typed).ok_or_else(|| "the host's batch cannot be read".into())
    }
}
