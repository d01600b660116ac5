//! Finds the table behind a query's columns, and its primary key.

use super::login::Connection;
use super::statement::ColumnDefinition;
use super::value::Decoder;
use super::wire::WireError;
use crate::Dialect;
use crate::layout::{ColumnKind, Layout, LayoutColumn, only_table};

/// The position of `Column_name` in the result of `SHOW KEYS`.
const COLUMN_NAME: usize = 4;
const SET_TO_NOW: &str = "(`Default` LIKE 'CURRENT_TIMESTAMP%' OR `Default` LIKE 'current_timestamp%') \
    AND `Default` NOT LIKE '% %' AND Extra NOT LIKE '%on update%'";

pub(super) async fn read(connection: &mut Connection, sql: &str, key: &[String]) -> Result<Layout, WireError> {
    let statement = connection.prepare(sql).await?;
    let table = only_table(statement.columns.iter().map(|column| (column.name.as_str(), column.table.as_ref())), key);
    let [mut table_key, mut unique, mut set_to_now, mut set_on_update] = Default::default();
    if let Some((database, table)) = table {
        let (database, table) = (Dialect::Mysql.quote(database), Dialect::Mysql.quote(table));
        let keys = format!("SHOW KEYS FROM {database}.{table} WHERE Key_name = 'PRIMARY'");
        table_key = names(connection, &keys, COLUMN_NAME).await?;
        // A column is marked in this way only if it is unique by itself.
        unique = names(connection, &format!("SHOW COLUMNS FROM {database}.{table} WHERE `Key` = 'UNI'"), 0).await?;
        set_to_now = names(connection, &format!("SHOW COLUMNS FROM {database}.{table} WHERE {SET_TO_NOW}"), 0).await?;
        set_on_update =
            names(connection, &format!("SHOW COLUMNS FROM {database}.{table} WHERE Extra LIKE '%on update%'"), 0)
                .await?;
    }
    let column = |column: &ColumnDefinition| LayoutColumn {
        name: column.name.clone(),
        stored_name: (table.is_some() && column.table.as_ref() == table).then(|| column.stored_name.clone()),
        kind: match Decoder::of(column, false) {
            Ok(Decoder::Timestamp) => ColumnKind::TimeWithZone,
            Ok(Decoder::DateTime) => ColumnKind::TimeWithoutZone,
            Ok(_) | Err(_) => ColumnKind::Other,
        },
    };
    Ok(Layout { columns: statement.columns.iter().map(column).collect(), table_key, unique, set_to_now, set_on_update })
}

/// Returns one column of what a statement shows about a table.
async fn names(connection: &mut Connection, show: &str, position: usize) -> Result<Vec<String>, WireError> {
    match connection.query(show).await {
        Ok((rows, _)) => Ok(rows.into_iter().filter_map(|row| row.into_iter().nth(position)).collect()),
        // The table's name may be that of a subquery.
        Err(WireError::Server { .. }) => Ok(Vec::new()),
        Err(error) => Err(error),
    }
}
