//! Runs a query on MySQL or MariaDB, and packs its rows into batches.
//!
//! The server tells of warnings and of tables without snapshots only after the last row. The end of the stream is sent
//! after that, so no file is made from such rows.

use super::failure::{broken_off, unprepared, warned};
use super::login::Connection;
use super::session::Session;
use super::statement::{ColumnDefinition, END_OF_ROWS, Ending, Statement, ZeroFill};
use super::value::{Decoder, read_row};
use super::wire::{FULL_PACKET, WireError};
use crate::query::{BoundQuery, is_in_word};
use crate::stream::{BATCH_BYTES, BatchSender, StreamedRows, send_last, take_full};
use crate::{Batch, Column, Origin, SourceError};

/// Describes the result, and starts to read. `give_back` gets the session if the query ends well.
pub(super) async fn open(
    query: &str,
    mut session: Box<Session>,
    bound: BoundQuery,
    give_back: impl FnOnce(Box<Session>) + Send + 'static,
) -> Result<StreamedRows, SourceError> {
    let values = session.values(query, &bound)?;
    let statement = prepare(query, &mut session.connection, &bound).await?;
    let definitions = session.connection.execute(&statement, &values).await;
    let definitions = definitions.map_err(|error| broken_off(query, 0, &error))?;
    let (columns, decoders) = described(query, &definitions, &mut session)?;
    let spelling = |(decoder, definition): (&Decoder, &ColumnDefinition)| match (decoder.word(), decoder.exact_type()) {
        ("text", "decimal") => format!("decimal of width {}", definition.width),
        ("text", "date") => "date".to_owned(),
        (word, _) => word.to_owned(),
    };
    let origin =
        Origin { spellings: decoders.iter().zip(&definitions).map(spelling).collect(), ..session.origin.clone() };
    let exact_types = decoders.iter().copied().map(Decoder::exact_type).collect();
    let run = Run { query: query.to_owned(), sql: bound.sql, statement, columns: columns.clone(), decoders };
    Ok(StreamedRows::start(query, columns, exact_types, origin, |batches| async move {
        match run.read(&mut session.connection, &batches).await {
            Ok(last) => {
                give_back(session);
                send_last(&batches, last).await;
            }
            Err(error) => {
                drop((session, give_back));
                // Sending fails only if the consumer has gone.
                let _ = batches.send(Err(error)).await;
            }
        }
    }))
}

/// Describes the result, and has the server open the query's tables without reading their rows.
pub(super) async fn describe(
    query: &str,
    session: &mut Session,
    bound: &BoundQuery,
) -> Result<Vec<Column>, SourceError> {
    session.values(query, bound)?;
    let statement = prepare(query, &mut session.connection, bound).await?;
    let (columns, _) = described(query, &statement.columns, session)?;
    let connection = &mut session.connection;
    // An error can come from the made-up values, or from columns of the same name. A build would find any other.
    if let Ok(ending) = open_tables(connection, bound).await {
        check_snapshot(query, &bound.sql, connection, &ending).await?;
    }
    Ok(columns)
}

async fn open_tables(connection: &mut Connection, bound: &BoundQuery) -> Result<Ending, WireError> {
    let statement = connection.prepare(&format!("SELECT 1 FROM ({}\n) AS described LIMIT 0", bound.sql)).await?;
    connection.execute(&statement, &vec!["0".to_owned(); bound.values.len()]).await?;
    Ok(Ending::read(connection.wire.receive().await?)?)
}

async fn prepare(query: &str, connection: &mut Connection, bound: &BoundQuery) -> Result<Statement, SourceError> {
    let statement = connection.prepare(&bound.sql).await.map_err(|error| unprepared(query, &error))?;
    let refused = |why: &str| Err(SourceError::Refused { query: query.to_owned(), why: why.to_owned() });
    if statement.placeholders != bound.values.len() {
        return refused(
            "the server and Waybill find different parameters in it; write each as :name and none as ?, and a quote \
             inside a string as two quotes",
        );
    }
    if statement.columns.is_empty() {
        return refused("it returns no rows; write a SELECT");
    }
    if statement.warnings > 0 {
        let (warnings, _) = connection.query("SHOW WARNINGS").await.map_err(|error| unprepared(query, &error))?;
        // No row has been read yet, so the message cannot quote one.
        let message = warnings.first().and_then(|warning| warning.last()).map_or("", String::as_str);
        return refused(&format!("the server warns {message:?}; change the query so that it gives no warning"));
    }
    if takes_tenant_for_number(connection, bound).await.map_err(|error| unprepared(query, &error))? {
        return refused(
            "it compares :tenant with a number, but a tenant's id is a UUID; the server would use only its first digits, and could return the rows of another tenant. Compare :tenant with a column that holds the id as text",
        );
    }
    Ok(statement)
}

/// MariaDB converts a text to a number without a warning when it uses an index. It refuses to convert an `INET6`, so the
/// query is prepared once more with that type in the tenant's place.
async fn takes_tenant_for_number(connection: &mut Connection, bound: &BoundQuery) -> Result<bool, WireError> {
    const TYPES_DO_NOT_FIT: u16 = 4078;
    const NUMBERS: [&str; 8] = ["tinyint", "smallint", "mediumint", "int", "bigint", "decimal", "float", "double"];
    if !connection.is_mariadb {
        return Ok(false);
    }
    // The server reports only the first misfit, which may be a harmless one with a `UUID`. So each place is tried alone.
    for &place in &bound.tenant_places {
        let mut sql = bound.sql.clone();
        sql.replace_range(place..=place, "CAST(? AS INET6)");
        match connection.prepare(&sql).await {
            Ok(statement) => connection.close(&statement).await?,
            Err(WireError::Server { code: TYPES_DO_NOT_FIT, message, .. })
                if message.split(' ').any(|word| NUMBERS.contains(&word)) =>
            {
                return Ok(true);
            }
            Err(WireError::Server { .. }) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(false)
}

fn described(
    query: &str,
    definitions: &[ColumnDefinition],
    session: &mut Session,
) -> Result<(Vec<Column>, Vec<Decoder>), SourceError> {
    let column = |definition: &ColumnDefinition| {
        let name = definition.name.clone();
        let is_key = session.row_keys.get(query).is_some_and(|key| key.contains(&name));
        if is_key && definition.zero_fill == ZeroFill::Padded {
            session.origin.doubts.push(format!(
                "The column {name} has ZEROFILL, but is sent without its leading zeros, because it is in the row_key. \
                 Select `{name} + 0 AS {name}` for the key, and the column itself under another name if the partner \
                 needs the zeros."
            ));
        }
        if definition.zero_fill == ZeroFill::Dropped {
            session.origin.doubts.push(format!(
                "The column {name} has ZEROFILL, but is sent as a number without its leading zeros, because it is not \
                 an integer. Select `CONCAT({name}) AS {name}` if the partner needs the zeros, and otherwise `{name} \
                 + 0 AS {name}`."
            ));
        }
        match Decoder::of(definition, is_key) {
            Ok(decoder) => Ok((Column { name, of: decoder.word().to_owned() }, decoder)),
            Err(of) => Err(SourceError::UnsupportedType { query: query.to_owned(), column: name, of: of.to_owned() }),
        }
    };
    definitions.iter().map(column).collect()
}

/// A statement that is being executed.
struct Run {
    query: String,
    sql: String,
    statement: Statement,
    columns: Vec<Column>,
    decoders: Vec<Decoder>,
}

impl Run {
    /// Sends the full batches. Returns the last one only if the server reports no problem with the result.
    async fn read(&self, connection: &mut Connection, batches: &BatchSender) -> Result<Batch, SourceError> {
        let (query, mut batch, mut done) = (self.query.as_str(), Batch::default(), 0);
        let ending = loop {
            let payload = connection.wire.receive().await.map_err(|error| broken_off(query, done, &error))?;
            if payload.starts_with(&[END_OF_ROWS]) {
                break Ending::read(payload).map_err(|error| broken_off(query, done, &error.into()))?;
            }
            done += 1;
            self.add_row(done, payload, &mut batch)?;
            if batch.bytes() >= BATCH_BYTES && batches.send(Ok(take_full(&mut batch))).await.is_err() {
                let why = "its rows are no longer read".to_owned();
                return Err(SourceError::BrokenOff { query: query.to_owned(), row: done, why });
            }
        };
        if ending.warnings > 0 {
            let (warnings, _) =
                connection.query("SHOW WARNINGS").await.map_err(|error| broken_off(query, done, &error))?;
            return Err(warned(query, warnings.first().and_then(|warning| warning.get(1)?.parse().ok())));
        }
        check_snapshot(query, &self.sql, connection, &ending).await?;
        connection.close(&self.statement).await.map_err(|error| broken_off(query, done, &error))?;
        Ok(batch)
    }

    fn add_row(&self, row: u64, payload: &[u8], batch: &mut Batch) -> Result<(), SourceError> {
        const TOO_LARGE: &str = "the row reaches the limit of 16 MiB in this column; select less, or split it into several rows in the query";
        let (at, why) = match (read_row(payload, &self.decoders, batch), payload.len() < FULL_PACKET) {
            (Ok(()), true) => return Ok(()),
            (Err(fault), true) => fault,
            (Ok(()), false) => (self.decoders.len().saturating_sub(1), TOO_LARGE.to_owned()),
            (Err((at, _)), false) => (at, TOO_LARGE.to_owned()),
        };
        let column = self.columns.get(at).map_or_default(|column| column.name.clone());
        Err(SourceError::Unreadable { query: self.query.clone(), row, column, why })
    }
}

/// Refuses a query that has read outside of the snapshot. The server does not say where, so likely tables are looked up.
async fn check_snapshot(
    query: &str,
    sql: &str,
    connection: &mut Connection,
    ending: &Ending,
) -> Result<(), SourceError> {
    if !ending.transaction.as_ref().is_some_and(|state| state.contains(&b'r')) {
        return Ok(());
    }
    let others = "SELECT table_name, engine FROM information_schema.tables \
        WHERE table_schema = DATABASE() AND engine <> 'InnoDB' LIMIT 10000";
    let (tables, _) = connection.query(others).await.map_err(|error| unprepared(query, &error))?;
    let named = tables.iter().find_map(|table| match table.as_slice() {
        [name, engine] if sql.split(|c| !is_in_word(c)).any(|word| word == name) => {
            Some(format!("{name} with {engine}"))
        }
        _ => None,
    });
    let which = named.unwrap_or_else(|| "perhaps through a view or a function".to_owned());
    Err(SourceError::Refused {
        query: query.to_owned(),
        why: format!(
            "it reads a table that does not support snapshots ({which}), so a file could mix rows from different \
             points in time; convert that table with ALTER TABLE … ENGINE = InnoDB"
        ),
    })
}
