//! Keeps the rows of one piece in one chunk, so that the ledger decides about them together.

use waybill_source::{Batch, Column};

/// Where the value that divides a result into pieces is.
#[derive(Clone, Copy)]
pub(super) struct PieceColumn {
    at: usize,
    width: usize,
}

impl PieceColumn {
    /// A query that lacks the column is refused when its pieces are built.
    pub fn find(name: &str, columns: &[Column]) -> Option<Self> {
        Some(Self { at: columns.iter().position(|column| column.name == name)?, width: columns.len() })
    }

    fn values(self, batch: &Batch) -> impl DoubleEndedIterator<Item = &str> {
        (self.at..batch.cells.len()).step_by(self.width).map(|cell| batch.text_at(cell))
    }

    /// Divides `next` into the rows that continue the last piece of `earlier`, and the rest. `None` if all of them do.
    pub fn split(self, earlier: &Batch, next: &Batch) -> Option<(Batch, Batch)> {
        let last = self.values(earlier).next_back();
        let end = self.values(next).position(|value| Some(value) != last)? * self.width;
        Some((next.slice(0..end), next.slice(end..next.cells.len())))
    }

    /// A number for each row, which consecutive rows with the same value share.
    pub fn numbers(self, batches: &[Batch]) -> Vec<i32> {
        let (mut last, mut number) = (None, 0);
        let numbered = batches.iter().flat_map(|batch| self.values(batch)).map(|value| {
            number += i32::from(last.replace(value) != Some(value));
            number
        });
        numbered.collect()
    }
}

#[cfg(test)]
mod tests {
    use waybill_source::Value;

    use super::*;

    const COLUMN: PieceColumn = PieceColumn { at: 1, width: 2 };

    fn orders(numbers: &[i64]) -> Batch {
        Batch::of(&numbers.iter().map(|order| vec![Value::Null, Value::Integer(*order)]).collect::<Vec<_>>())
    }

    #[test]
    fn a_chunk_ends_where_its_last_piece_does() {
        let split = |next: &[i64]| {
            let (own, rest) = COLUMN.split(&orders(&[6, 7]), &orders(next))?;
            Some([own, rest].map(|batch| COLUMN.values(&batch).collect::<String>()))
        };
        assert_eq!(split(&[7, 7, 8, 9]).unwrap(), ["77", "89"]);
        assert_eq!(split(&[8]).unwrap(), ["", "8"]);
        assert_eq!(split(&[7, 7]), None);
    }

    #[test]
    fn a_piece_keeps_its_number_across_batches() {
        assert_eq!(COLUMN.numbers(&[orders(&[6, 7]), orders(&[7, 8])]), [1, 2, 2, 3]);
    }
}
