//! Finds the table behind a query's columns, and its primary key.

use tokio_postgres::types::Type;
use tokio_postgres::{Client, Column, Error};

use super::value::{Decoder, conversion, type_name};
use crate::Dialect;
use crate::layout::{ColumnKind, Layout, LayoutColumn, only_table};
use crate::query::BoundQuery;

/// The key's columns come first. A primary key covers a table's partitions, but not the tables that inherit from it.
const COLUMNS: &str = "SELECT attnum, attname::text, coalesce(attnum = ANY (conkey), false) \
    FROM pg_attribute JOIN pg_class ON pg_class.oid = attrelid \
    LEFT JOIN pg_constraint ON conrelid = attrelid AND contype = 'p' AND (relkind = 'p' OR NOT relhassubclass) \
    WHERE attrelid = $1 ORDER BY array_position(conkey, attnum)";

/// Matches a default that is the current time in any zone, but no calculation such as `now() - interval '1 year'`.
const SET_TO_NOW: &str =
    "SELECT attname::text FROM pg_attrdef JOIN pg_attribute ON (attrelid, attnum) = (adrelid, adnum)
    WHERE adrelid = $1 AND pg_get_expr(adbin, adrelid) ~* ('^(timezone[(][^,]+, |[(])?'
        '(now|(current_|local|clock_|statement_|transaction_)timestamp)([(][0-9]?[)])?( AT TIME ZONE [^ ]+)?[)]?$')";

const UNIQUE: &str =
    "SELECT attname::text FROM pg_index JOIN pg_attribute ON (attrelid, attnum) = (indrelid, indkey[0])
    WHERE indrelid = $1 AND indisunique AND indnkeyatts = 1";

pub(super) async fn read(client: &Client, bound: &BoundQuery, key: &[String]) -> Result<Layout, Error> {
    let statement = client.prepare_typed(&bound.sql, &vec![Type::TEXT; bound.values.len()]).await?;
    let table = only_table(statement.columns().iter().map(|column| (column.name(), column.table_oid())), key);
    let mut stored: Vec<(i16, String, bool)> = Vec::new();
    for row in client.query_typed(COLUMNS, &[(&table, Type::OID)]).await? {
        stored.push((row.try_get(0)?, row.try_get(1)?, row.try_get(2)?));
    }
    let column = |column: &Column| LayoutColumn {
        name: column.name().to_owned(),
        stored_name: stored
            .iter()
            .find(|(id, ..)| (table, Some(*id)) == (column.table_oid(), column.column_id()))
            .map(|(_, name, _)| name.clone()),
        kind: match Decoder::of(column.type_()) {
            Some(Decoder::TimestampTz) => ColumnKind::TimeWithZone,
            Some(Decoder::Timestamp) => ColumnKind::TimeWithoutZone,
            Some(_) => ColumnKind::Other,
            None => {
                let quoted = Dialect::Postgres.quote(column.name());
                ColumnKind::NeedsCast(conversion(&quoted, &type_name(column.type_())).unwrap_or(quoted + "::text"))
            }
        },
    };
    let columns = statement.columns().iter().map(column).collect();
    let set_to_now = client.query_typed(SET_TO_NOW, &[(&table, Type::OID)]).await?;
    let unique = client.query_typed(UNIQUE, &[(&table, Type::OID)]).await?;
    Ok(Layout {
        columns,
        unique: unique.iter().map(|row| row.try_get(0)).collect::<Result<_, _>>()?,
        set_to_now: set_to_now.iter().map(|row| row.try_get(0)).collect::<Result<_, _>>()?,
        set_on_update: Vec::new(),
        table_key: stored.into_iter().filter_map(|(_, name, is_key)| is_key.then_some(name)).collect(),
    })
}
