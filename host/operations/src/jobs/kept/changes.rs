//! Compares the rows of a file that awaits approval with those of a file that an approver has refused.

use std::collections::{BTreeMap, HashMap, VecDeque};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;
use waybill_rules::keeping::RowTable;

use crate::text::titles::of_query;
use crate::text::words::{counted, grouped, quoted};

/// How the rows of one query differ from those in a refused file.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct RowChanges {
    pub query: String,
    pub refused_job: Uuid,
    /// The key of that job's delivery, if it is another one. Only changed rows are listed then.
    pub other_delivery: Option<String>,
    pub columns: Vec<String>,
    pub changed: u64,
    pub removed: u64,
    pub added: u64,
    /// The changed rows, then the removed and the added ones. It may be cut short.
    pub rows: Vec<RowChange>,
    /// False if only the first rows of a file are kept, so that further rows may differ.
    pub is_complete: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct RowChange {
    pub kind: RowChangeKind,
    /// The values in the new file, or in the refused one if the row is removed.
    pub values: Vec<String>,
    /// For each column that has changed, its value in the refused file.
    pub earlier: BTreeMap<String, String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum RowChangeKind {
    Changed,
    Removed,
    Added,
}

impl RowChangeKind {
    pub const fn word(self) -> &'static str {
        match self {
            Self::Changed => "Changed",
            Self::Removed => "Removed",
            Self::Added => "Added",
        }
    }
}

impl RowChanges {
    /// Without a `row_key`, a row is known by all its values, so one that has changed counts as removed and added.
    pub(super) fn between(
        refused: &RowTable,
        new: &RowTable,
        row_key: &[String],
        (refused_job, other_delivery): (Uuid, Option<String>),
    ) -> Self {
        // The query may have been edited, so columns are matched by name.
        let sources: Vec<_> =
            new.columns.iter().map(|name| refused.columns.iter().position(|one| one == name)).collect();
        let in_new_columns = |row: &Vec<String>| -> Vec<String> {
            sources.iter().map(|at| at.and_then(|at| row.get(at)).cloned().unwrap_or_default()).collect()
        };
        let key_of = |row: &[String]| -> Vec<String> {
            let in_key = new.columns.iter().zip(row).filter(|(name, _)| row_key.is_empty() || row_key.contains(name));
            in_key.map(|(_, value)| value.clone()).collect()
        };
        let mut unmatched: Vec<_> = refused.rows.iter().map(in_new_columns).map(Some).collect();
        let mut places: HashMap<_, VecDeque<_>> = HashMap::new();
        for (place, row) in unmatched.iter().flatten().enumerate() {
            places.entry(key_of(row)).or_default().push_back(place);
        }
        let mut rows = Vec::new();
        for values in &new.rows {
            let place = places.get_mut(&key_of(values)).and_then(VecDeque::pop_front);
            let before = place.and_then(|place| unmatched.get_mut(place)?.take());
            if before.as_ref() != Some(values) {
                let kind = if before.is_some() { RowChangeKind::Changed } else { RowChangeKind::Added };
                let columns = new.columns.iter().zip(before.into_iter().flatten()).zip(values);
                let earlier = columns.filter(|((_, old), now)| old != *now).map(|((name, old), _)| (name.clone(), old));
                rows.push(RowChange { kind, values: values.clone(), earlier: earlier.collect() });
            }
        }
        let removed = |values| RowChange { kind: RowChangeKind::Removed, values, earlier: BTreeMap::new() };
        rows.extend(unmatched.into_iter().flatten().map(removed));
        // A row that is missing from the first rows of a file may be among the others.
        let is_whole = |table: &RowTable| table.rows.len() as u64 == table.total;
        rows.retain(|row| match row.kind {
            RowChangeKind::Changed => true,
            RowChangeKind::Removed => other_delivery.is_none() && is_whole(new),
            RowChangeKind::Added => other_delivery.is_none() && is_whole(refused),
        });
        rows.sort_by_key(|row| row.kind);
        let count = |kind| rows.iter().filter(|row| row.kind == kind).count() as u64;
        Self {
            query: new.query.clone(),
            refused_job,
            other_delivery,
            columns: new.columns.clone(),
            changed: count(RowChangeKind::Changed),
            removed: count(RowChangeKind::Removed),
            added: count(RowChangeKind::Added),
            rows,
            is_complete: is_whole(refused) && is_whole(new),
        }
    }

    /// Such as `Since the refused file: 1 row changed, 2 removed`.
    pub fn caption(&self) -> String {
        let counts = [(self.changed, "changed"), (self.removed, "removed"), (self.added, "added")];
        let in_words = |(place, (rows, how)): (usize, (u64, &str))| match place {
            0 => format!("{}{} {how}", counted(rows, "row"), of_query(&self.query)),
            _ => format!("{} {how}", grouped(rows)),
        };
        let counts: Vec<_> = counts.into_iter().filter(|(rows, _)| *rows > 0).enumerate().map(in_words).collect();
        let file = self.other_delivery.as_ref().map_or_default(|key| format!(" of “{}”", quoted(key, 200)));
        format!("Since the refused file{file}: {}", counts.join(", "))
    }

    /// Says what the list leaves out, if it shows only this many rows.
    pub fn limits(&self, shown: usize) -> Option<String> {
        let hidden = (self.changed + self.removed + self.added).saturating_sub(shown as u64);
        let notes = [
            (hidden > 0).then(|| format!("This list leaves out {} of them.", grouped(hidden))),
            (!self.is_complete)
                .then(|| "Only the first rows of the files were compared, so others may differ too.".to_owned()),
        ];
        notes.into_iter().flatten().reduce(|one, other| format!("{one} {other}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table(rows: &[&str], unlisted: u64) -> RowTable {
        let split = |row: &&str| row.split(',').map(str::to_owned).collect::<Vec<_>>();
        let (columns, total) = (split(&rows[0]), rows.len() as u64 - 1 + unlisted);
        RowTable { query: "rows".to_owned(), columns, rows: rows[1..].iter().map(split).collect(), total }
    }

    fn changes(refused: &RowTable, new: &RowTable, key: &[String], other: Option<&str>) -> Vec<String> {
        let found = RowChanges::between(refused, new, key, (Uuid::nil(), other.map(str::to_owned)));
        let in_words = |row: &RowChange| format!("{} {} {:?}", row.kind.word(), row.values.join(","), row.earlier);
        found.rows.iter().map(in_words).collect()
    }

    #[test]
    fn rows_are_matched_by_key_and_only_certain_differences_are_listed() {
        let (old, new) = (["amount,id", "10,1", "20,2", "30,3"], ["id,amount", "4,40", "2,25", "1,10"]);
        let ([changed, removed, added], key) =
            ([r#"Changed 2,25 {"amount": "20"}"#, "Removed 3,30 {}", "Added 4,40 {}"], ["id".to_owned()]);
        assert_eq!(changes(&table(&old, 0), &table(&new, 0), &key, None), [changed, removed, added]);
        assert_eq!(changes(&table(&old, 0), &table(&new, 1), &key, None), [changed, added]);
        assert_eq!(changes(&table(&old, 1), &table(&new, 0), &key, None), [changed, removed]);
        assert_eq!(changes(&table(&old, 0), &table(&new, 0), &key, Some("monday")), [changed]);
    }

    #[test]
    fn without_a_key_a_second_copy_of_a_row_counts_as_added() {
        let (old, new) = (table(&["name", "Ann", "Bob"], 0), table(&["name", "Ann", "Ann"], 0));
        assert_eq!(changes(&old, &new, &[], None), ["Removed Bob {}", "Added Ann {}"]);
    }
}
