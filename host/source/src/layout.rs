//! What a database's catalog says about a query's columns. `partner add` proposes a key and a watermark from it.

#[derive(Debug, Clone, Default)]
pub struct Layout {
    pub columns: Vec<LayoutColumn>,
    /// The primary key of the table that the columns come from. It is empty if they come from a view or from several tables.
    /// If the query's key is given, only the key's columns decide which table that is.
    pub table_key: Vec<String>,
    /// The columns of that table that are unique by themselves.
    pub unique: Vec<String>,
    /// The columns of that table whose default is the current time.
    pub set_to_now: Vec<String>,
    /// The columns of that table that the database sets again with every update. A trigger that does so is not seen.
    pub set_on_update: Vec<String>,
}

#[derive(Debug, Clone)]
pub struct LayoutColumn {
    pub name: String,
    /// Its name in that table, unless it is computed or comes from another.
    pub stored_name: Option<String>,
    pub kind: ColumnKind,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ColumnKind {
    TimeWithZone,
    TimeWithoutZone,
    /// A type of PostgreSQL that can be read only through this expression, such as an array.
    NeedsCast(String),
    Other,
}

impl Layout {
    /// The unique columns that the query returns, under the names that it gives them.
    pub fn unique_columns(&self) -> impl Iterator<Item = &str> {
        let is_unique =
            |column: &&LayoutColumn| column.stored_name.as_ref().is_some_and(|name| self.unique.contains(name));
        self.columns.iter().filter(is_unique).map(|column| column.name.as_str())
    }

    /// The primary key under the names that the query gives it, if the query returns all of it.
    pub fn key(&self) -> Option<Vec<String>> {
        let returned = |stored: &String| {
            let column = self.columns.iter().find(|column| column.stored_name.as_ref() == Some(stored))?;
            Some(column.name.clone())
        };
        self.table_key.iter().map(returned).collect::<Option<Vec<_>>>().filter(|key| !key.is_empty())
    }
}

/// Takes the name and the table of each column. Returns the one table that the columns of `key` come from, or without a
/// key that of all stored columns.
pub(crate) fn only_table<'a, T: PartialEq>(
    columns: impl Iterator<Item = (&'a str, Option<T>)>,
    key: &[String],
) -> Option<T> {
    let deciding = columns.filter(|(name, _)| key.is_empty() || key.iter().any(|column| column == name));
    let mut tables = deciding.filter_map(|(_, table)| table);
    let first = tables.next()?;
    tables.all(|table| table == first).then_some(first)
}
