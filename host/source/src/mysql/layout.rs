//! Finds the table behind a query's columns, and its primary key.

use super::login::Connection;
use super::statement::ColumnDefinition;
use super::value::Decoder;
use super::wire::WireError;
use crate::Dialect;
use crate::layout::{ColumnKind, Layout, LayoutColumn, only_table};

/// The position of `Column_name` in the result of `SHOW KEYS`.
const COLUMN_NAME: usize = 4;

pub(super) async fn read(connection: &mut Connection, sql: &str) -> Result<Layout, WireError> {
    let statement = connection.prepare(sql).await?;
    let table = only_table(statement.columns.iter().filter_map(|column| column.table.as_ref()));
    let mut table_key = Vec::new();
    if let Some((database, table)) = table {
        let (database, table) = (Dialect::Mysql.quote(database), Dialect::Mysql.quote(table));
        match connection.query(&format!("SHOW KEYS FROM {database}.{table} WHERE Key_name = 'PRIMARY'")).await {
            Ok((rows, _)) => table_key.extend(rows.into_iter().filter_map(|row| row.into_iter().nth(COLUMN_NAME))),
            // The name may be that of a subquery.
            Err(WireError::Server { .. }) => {}
            Err(error) => return Err(error),
        }
    }
    let column = |column: &ColumnDefinition| LayoutColumn {
        name: column.name.clone(),
        stored_name: column.table.as_ref().map(|_| column.stored_name.clone()),
        kind: match Decoder::of(column, false) {
            Ok(Decoder::Timestamp) => ColumnKind::TimeWithZone,
            Ok(Decoder::DateTime) => ColumnKind::TimeWithoutZone,
            Ok(_) | Err(_) => ColumnKind::Other,
        },
    };
    Ok(Layout { columns: statement.columns.iter().map(column).collect(), table_key })
}
