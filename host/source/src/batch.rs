//! Packs rows into one text, as the plugin interface passes them, to avoid an allocation for each value.

use crate::Value;

/// The cases of [`Value`], numbered as in the interface.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Case {
    Null,
    Boolean,
    Integer,
    Float,
    Text,
    Bytes,
}

#[derive(Debug, Clone, Default)]
pub struct Batch {
    pub text: String,
    /// For each value, row after row: where its text ends, times eight, plus its case.
    pub cells: Vec<u32>,
}

impl Batch {
    pub fn of(rows: &[Vec<Value>]) -> Self {
        let mut batch = Self::default();
        rows.iter().flatten().for_each(|value| batch.push(value));
        batch
    }

    /// The memory that the batch takes.
    pub fn bytes(&self) -> usize {
        self.text.len() + size_of_val(self.cells.as_slice())
    }

    /// Each value's case and text, row after row.
    pub fn values(&self) -> impl Iterator<Item = (u8, &str)> {
        self.cells.iter().scan(0, |start, cell| {
            let end = (cell >> 3) as usize;
            Some(((cell & 7) as u8, self.text.get(std::mem::replace(start, end)..end).unwrap_or_default()))
        })
    }

    /// The text of the value at this position. It is empty for a null.
    pub fn text_at(&self, value: usize) -> &str {
        self.text.get(self.end_of(value) as usize..self.end_of(value + 1) as usize).unwrap_or_default()
    }

    /// A copy of the values at these positions.
    #[must_use]
    pub fn slice(&self, values: std::ops::Range<usize>) -> Self {
        let mut slice = Self::default();
        slice.append(self, values);
        slice
    }

    /// Appends the values at these positions of another batch.
    #[expect(clippy::cast_possible_truncation, reason = "rows and batches are bounded far below 512 MiB")]
    pub fn append(&mut self, other: &Self, values: std::ops::Range<usize>) {
        let (start, end, own) = (other.end_of(values.start), other.end_of(values.end), self.text.len() as u32);
        self.text.push_str(other.text.get(start as usize..end as usize).unwrap_or_default());
        let cells = other.cells.get(values).unwrap_or_default();
        self.cells.extend(cells.iter().map(|cell| cell - (start << 3) + (own << 3)));
    }

    /// Where the text of the first `count` values ends.
    fn end_of(&self, count: usize) -> u32 {
        count.checked_sub(1).and_then(|last| self.cells.get(last)).map_or(0, |cell| cell >> 3)
    }

    pub fn rows(&self, columns: usize) -> Vec<Vec<Value>> {
        let mut start = 0;
        let mut value = |cell: &u32| {
            let end = (cell >> 3) as usize;
            let text = self.text.get(std::mem::replace(&mut start, end)..end).unwrap_or_default();
            let typed = match cell & 7 {
                0 => Some(Value::Null),
                1 => text.parse().ok().map(Value::Boolean),
                2 => text.parse().ok().map(Value::Integer),
                3 => text.parse().ok().map(Value::Float),
                5 => data_encoding::HEXLOWER.decode(text.as_bytes()).ok().map(Value::Bytes),
                _ => None,
            };
            typed.unwrap_or_else(|| Value::Text(text.to_owned()))
        };
        self.cells.chunks(columns.max(1)).map(|row| row.iter().map(&mut value).collect()).collect()
    }

    pub(crate) fn push(&mut self, value: &Value) {
        match value {
            Value::Null => self.end(Case::Null),
            Value::Boolean(yes) => self.add(Case::Boolean, if *yes { "true" } else { "false" }),
            Value::Integer(number) => self.add(Case::Integer, itoa::Buffer::new().format(*number)),
            Value::Float(f64::INFINITY) => self.add(Case::Float, "Infinity"),
            Value::Float(f64::NEG_INFINITY) => self.add(Case::Float, "-Infinity"),
            Value::Float(number) => self.add(Case::Float, &number.to_string()),
            Value::Text(text) => self.add(Case::Text, text),
            Value::Bytes(bytes) => self.add(Case::Bytes, &data_encoding::HEXLOWER.encode(bytes)),
        }
    }

    pub(crate) fn add(&mut self, case: Case, text: &str) {
        self.text.push_str(text);
        self.end(case);
    }

    /// Ends the value whose text was appended.
    #[expect(clippy::cast_possible_truncation, reason = "rows and batches are bounded far below 512 MiB")]
    pub(crate) fn end(&mut self, case: Case) {
        self.cells.push((self.text.len() as u32) << 3 | case as u32);
    }
}
