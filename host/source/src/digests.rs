//! The keyed digests by which the ledger identifies a row's key and its values: HMAC-SHA-256, truncated to 128 and 64 bits.
//!
//! They are stored, so their form must never change. Each value is hashed as the text that plugins get, without its type.
//! So a person can type a key, and a column can change from `integer` to `bigint` or `text`.

use ring::hmac;
use uuid::Uuid;

use crate::batch::Case;
use crate::{Batch, Column};

/// UTF-8 never contains these bytes, so they mark the end of a value and a null unambiguously.
const END: u8 = 0xff;
const NULL: u8 = 0xfe;

/// The HMAC key of one ledger.
#[derive(Clone)]
pub struct RowSecret(hmac::Key);

impl RowSecret {
    pub fn new(secret: &[u8; 32]) -> Self {
        Self(hmac::Key::new(hmac::HMAC_SHA256, secret))
    }

    /// The digest of the key with these values, in the order of `row_key`.
    pub fn key<'a>(&self, values: impl IntoIterator<Item = &'a str>) -> Uuid {
        let mut mac = hmac::Context::with_key(&self.0);
        for value in values {
            mac.update(value.as_bytes());
            mac.update(&[END]);
        }
        Uuid::from_bytes(first(mac.sign().as_ref()))
    }

    /// The digest under which a row is indexed for this value of a `find_by` column. Case is ignored, and a blank value has
    /// no digest. It cannot collide with a key's digest, because its input has a null character and no key does.
    pub fn search_term(&self, column: &str, value: &str) -> Option<Uuid> {
        let value = value.trim().to_lowercase();
        (!value.is_empty()).then(|| self.key(["\0find", column, &value]))
    }

    fn values(&self, row: &[u8]) -> i64 {
        i64::from_be_bytes(first(hmac::sign(&self.0, row).as_ref()))
    }
}

fn first<const N: usize>(digest: &[u8]) -> [u8; N] {
    digest.first_chunk().copied().unwrap_or([0; N])
}

/// Why a row has no key. The messages never contain a row's values.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyFault {
    #[error("its row_key names the column {column:?}, which it does not return; its columns are {columns}")]
    NoColumn { column: String, columns: String },
    #[error("it returns several columns named {column:?}, so its row_key is ambiguous; rename the others with AS")]
    SeveralColumns { column: String },
    #[error("row {row} has no key, because its column {column:?} is null or empty; every row needs one")]
    Missing { row: usize, column: String },
}

/// The position and name of each column of the key.
pub fn key_columns(row_key: &[String], columns: &[Column]) -> Result<Vec<(usize, String)>, KeyFault> {
    let position = |name: &String| {
        let mut found = columns.iter().enumerate().filter(|(_, column)| column.name == *name);
        match (found.next(), found.next()) {
            (Some((at, _)), None) => Ok((at, name.clone())),
            (Some(_), Some(_)) => Err(KeyFault::SeveralColumns { column: name.clone() }),
            (None, _) => Err(KeyFault::NoColumn {
                column: name.clone(),
                columns: columns.iter().map(|column| column.name.as_str()).collect::<Vec<_>>().join(", "),
            }),
        }
    };
    row_key.iter().map(position).collect()
}

/// Computes the digests of the rows of one result.
pub struct RowDigester {
    secret: RowSecret,
    key: Vec<(usize, String)>,
    /// The positions of all columns in the order of their names, so that their order in the query does not count.
    sorted: Vec<usize>,
    rows: usize,
}

impl RowDigester {
    pub fn new(secret: RowSecret, row_key: &[String], columns: &[Column]) -> Result<Self, KeyFault> {
        let mut sorted: Vec<_> = (0..columns.len()).collect();
        sorted.sort_by_key(|at| columns.get(*at).map(|column| &column.name));
        Ok(Self { secret, key: key_columns(row_key, columns)?, sorted, rows: 0 })
    }

    /// Appends the digests of the next rows.
    pub fn add(&mut self, batch: &Batch, keys: &mut Vec<Uuid>, digests: &mut Vec<i64>) -> Result<(), KeyFault> {
        let (mut values, mut row, mut bytes) = (batch.values(), Vec::new(), Vec::new());
        for _ in 0..batch.cells.len() / self.sorted.len().max(1) {
            self.rows += 1;
            row.clear();
            row.extend(
                values.by_ref().take(self.sorted.len()).map(|(case, text)| (case != Case::Null as u8).then_some(text)),
            );
            let value = |at: usize| row.get(at).copied().flatten();
            // One part of a key may be empty, as a missing suffix is.
            let is_blank = self.key.iter().all(|(at, _)| value(*at).is_none_or(str::is_empty));
            if let Some((_, column)) = self.key.iter().find(|(at, _)| is_blank || value(*at).is_none()) {
                return Err(KeyFault::Missing { row: self.rows, column: column.clone() });
            }
            keys.push(self.secret.key(self.key.iter().filter_map(|(at, _)| value(*at))));
            bytes.clear();
            for text in self.sorted.iter().map(|at| value(*at)) {
                bytes.extend_from_slice(text.unwrap_or_default().as_bytes());
                bytes.push(if text.is_some() { END } else { NULL });
            }
            digests.push(self.secret.values(&bytes));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Value;

    fn digests(row_key: &[&str], row: &[(&str, Value)]) -> Result<(Uuid, i64), KeyFault> {
        let columns: Vec<_> = row.iter().map(|(name, _)| Column { name: (*name).into(), of: "text".into() }).collect();
        let row_key: Vec<_> = row_key.iter().map(|name| (*name).to_owned()).collect();
        let (mut keys, mut digests) = (Vec::new(), Vec::new());
        let batch = Batch::of(&[row.iter().map(|(_, value)| value.clone()).collect()]);
        RowDigester::new(RowSecret::new(&[7; 32]), &row_key, &columns)?.add(&batch, &mut keys, &mut digests)?;
        Ok((keys[0], digests[0]))
    }

    fn text(text: &str) -> Value {
        Value::Text(text.to_owned())
    }

    #[test]
    fn the_stored_form_is_that_of_any_hmac() {
        // The expected values come from Python's `hmac`.
        let (key, digest) = digests(&["id"], &[("note", Value::Null), ("id", Value::Integer(4711))]).unwrap();
        assert_eq!(
            (key.simple().to_string().as_str(), digest),
            ("7fa97384b647f4a59811035ea849df4c", 2_948_928_213_083_252_159)
        );
        assert_eq!(digests(&["id"], &[("id", text("4711")), ("note", Value::Null)]), Ok((key, digest)));
        assert_eq!(RowSecret::new(&[7; 32]).key(["4711"]), key);
        assert_ne!(digests(&["id"], &[("id", text("4711")), ("note", text(""))]).unwrap().1, digest);
    }

    #[test]
    fn parts_of_a_key_do_not_run_together_and_none_is_null() {
        let key = |a, b| digests(&["a", "b"], &[("a", a), ("b", b)]).map(|(key, _)| key);
        assert_ne!(key(text("1"), text("23")).unwrap(), key(text("12"), text("3")).unwrap());
        assert!(key(text("1"), text("")).is_ok());
        assert_eq!(key(text("1"), Value::Null), Err(KeyFault::Missing { row: 1, column: "b".to_owned() }));
        assert_eq!(key(text(""), text("")), Err(KeyFault::Missing { row: 1, column: "a".to_owned() }));
    }
}
