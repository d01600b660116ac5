//! Writes the queries that `partner add` proposes.
//!
//! The ledger keeps a row from being sent twice, so a watermark only saves reading, while a wrong one loses rows. A
//! watermark is therefore added only to a query that reads a whole table, where a row is due from the moment when it is
//! created.

use regex::Regex;
use waybill_source::{ColumnKind, Dialect, Layout, LayoutColumn};

/// The usual names of a row's creation time, without underscores. A business date, such as `ordered_at`, can be long before
/// that, so it counts only if its default is the current time.
const CREATION_TIMES: [&str; 8] =
    ["createdat", "created", "createdon", "createtime", "createdtime", "creationtime", "datecreated", "insertedat"];

/// Parts of a name which suggest that a time is set again later.
const UPDATE_WORDS: [&str; 8] = ["upd", "modif", "change", "edited", "last", "sync", "refresh", "touch"];

/// A query that reads every row of one table.
pub(super) struct WholeTable {
    select: String,
    /// Its `ORDER BY` with the space before it, or nothing.
    order: String,
}

/// Quotes `TABLE` or `SCHEMA.TABLE`, whether or not it was typed with quotes.
pub(super) fn table_name(typed: &str, dialect: Dialect) -> String {
    typed.splitn(2, '.').map(|part| dialect.quote(part.trim_matches(['"', '`']))).collect::<Vec<_>>().join(".")
}

/// Two days cover a transaction of one day, even if the column holds the local time of an unknown zone.
const fn lookback(dialect: Dialect) -> &'static str {
    match dialect {
        Dialect::Postgres => "(:delivered_until::timestamptz - interval '2 days')",
        // The first watermark is 1970. MySQL warns of an earlier TIMESTAMP, and a warning fails the build.
        Dialect::Mysql => "(GREATEST(:delivered_until, '1970-01-04') - INTERVAL 2 DAY)",
    }
}

impl WholeTable {
    /// Names each column, so that the partner does not get one that is added to the table later.
    pub fn of_table(table: &str, layout: &Layout, dialect: Dialect) -> Self {
        let selected = |column: &LayoutColumn| match &column.kind {
            ColumnKind::NeedsCast(converted) => converted.clone(),
            _ => dialect.quote(&column.name),
        };
        let columns: Vec<_> = layout.columns.iter().map(selected).collect();
        let key: Vec<_> = layout.table_key.iter().map(|name| dialect.quote(name)).collect();
        Self {
            select: format!("SELECT {}\nFROM {}", columns.join(", "), table_name(table, dialect)),
            order: if key.is_empty() { String::new() } else { format!("\nORDER BY {}\n", key.join(", ")) },
        }
    }

    /// Recognizes only the plainest form. With a condition or a join, an old row can become due at any time.
    pub fn of_query(sql: &str) -> Option<Self> {
        let name = r#"[\w."`]+"#;
        let (column, sorted) = (format!(r"(?:\*|{name}(?:\s+as\s+{name})?)"), format!(r"{name}(?:\s+asc|\s+desc)?"));
        let form = format!(
            r"(?i)^\s*(select\s+{column}(?:\s*,\s*{column})*\s+from\s+{name})(\s+order\s+by\s+{sorted}(?:\s*,\s*{sorted})*|)[\s;]*$"
        );
        let (_, [select, order]) = Regex::new(&form).ok()?.captures(sql)?.extract();
        Some(Self { select: select.to_owned(), order: order.to_owned() })
    }

    pub fn sql(&self) -> String {
        format!("{}{}", self.select, self.order)
    }

    /// Returns `None` if no column says when a row was created. A row whose time is null or zero is read in every run.
    pub fn with_watermark(&self, layout: &Layout, dialect: Dialect) -> Option<String> {
        let column = creation_column(layout).or_else(|| column_set_to_now(layout))?;
        let time = dialect.quote(column.stored_name.as_ref()?);
        let lacks_zone = column.kind == ColumnKind::TimeWithoutZone && dialect == Dialect::Postgres;
        let zone = if lacks_zone { " AT TIME ZONE 'UTC'" } else { "" };
        let (Self { select, order }, start) = (self, lookback(dialect));
        Some(format!("{select}\nWHERE {time} >= {start}{zone}\n   OR {time} IS NULL OR {time} < '1971-01-01'{order}"))
    }
}

/// The columns that are stored times. Each has its stored name, also in lowercase and without underscores.
fn times(layout: &Layout) -> impl Iterator<Item = (&LayoutColumn, &String, String)> {
    layout.columns.iter().filter_map(|column| {
        let is_time = matches!(column.kind, ColumnKind::TimeWithZone | ColumnKind::TimeWithoutZone);
        let name = column.stored_name.as_ref().filter(|_| is_time)?;
        Some((column, name, name.to_lowercase().replace('_', "")))
    })
}

/// The column that says when a row was created, and that an edit does not move.
pub(super) fn creation_column(layout: &Layout) -> Option<&LayoutColumn> {
    let mut fixed = times(layout).filter(|(_, name, _)| !layout.set_on_update.contains(name));
    fixed.find(|(.., plain)| CREATION_TIMES.contains(&plain.as_str())).map(|(column, ..)| column)
}

/// A column that is set when a row is inserted. It may be set again later, which does no harm to a watermark.
fn column_set_to_now(layout: &Layout) -> Option<&LayoutColumn> {
    let mut found = times(layout).filter(|(_, name, plain)| {
        CREATION_TIMES.contains(&plain.as_str())
            || (layout.set_to_now.contains(name) && !UPDATE_WORDS.iter().any(|word| plain.contains(word)))
    });
    found.next().map(|(column, ..)| column)
}
