//! One row as a template's value: a map from the names of its columns, which all rows of a query share.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::Arc;

use minijinja::Value;
use minijinja::value::{Enumerator, Object};
use waybill_guest::Column;

thread_local! {
    /// True once the template has asked a row for a column that it does not have.
    pub static HAS_MISSED_A_COLUMN: Cell<bool> = const { Cell::new(false) };
    /// A name that the template has asked for, and that several columns with different values have. It fails the build even if the template has a default.
    pub static AMBIGUOUS_COLUMN: Cell<Option<String>> = const { Cell::new(None) };
}

/// The places of each name in a row. A join can return several columns with one name.
#[derive(Debug, Clone)]
pub struct Places(Arc<[(String, Vec<usize>)]>);

impl Places {
    pub fn of(columns: &[Column]) -> Self {
        let mut sorted = BTreeMap::<_, Vec<_>>::new();
        for (place, column) in columns.iter().enumerate() {
            sorted.entry(column.name.clone()).or_default().push(place);
        }
        Self(sorted.into_iter().collect())
    }

    pub fn row(&self, source: RowSource, values: Vec<Value>) -> Value {
        Value::from_object(Row { places: self.clone(), source, values })
    }
}

/// Where a row comes from. It stays with the row when a template sorts or groups.
#[derive(Debug, Clone)]
pub struct RowSource {
    pub query: Arc<str>,
    /// Counted from 0.
    pub row: u64,
}

impl RowSource {
    pub fn of(value: &Value) -> Option<Self> {
        value.downcast_object_ref::<Row>().map(|row| row.source.clone())
    }
}

#[derive(Debug)]
struct Row {
    places: Places,
    source: RowSource,
    values: Vec<Value>,
}

impl Object for Row {
    fn get_value(self: &Arc<Self>, key: &Value) -> Option<Value> {
        self.get_value_by_str(key.as_str()?)
    }

    fn get_value_by_str(self: &Arc<Self>, key: &str) -> Option<Value> {
        // Length and first letter rule out most names, without the call that a whole comparison takes.
        let is_alike = |name: &str| name.len() == key.len() && name.bytes().next() == key.bytes().next();
        let place = self.places.0.iter().find(|(name, _)| is_alike(name) && name == key).map(|(_, all)| all.as_slice());
        match place {
            Some([first, others @ ..]) if others.iter().all(|at| self.values.get(*at) == self.values.get(*first)) => {
                return self.values.get(*first).cloned();
            }
            Some(_) => AMBIGUOUS_COLUMN.set(Some(key.to_owned())),
            None => HAS_MISSED_A_COLUMN.set(true),
        }
        None
    }

    fn enumerate(self: &Arc<Self>) -> Enumerator {
        Enumerator::Values(self.places.0.iter().map(|(name, _)| name.as_str().into()).collect())
    }

    fn enumerator_len(self: &Arc<Self>) -> Option<usize> {
        Some(self.places.0.len())
    }
}
