//! Classifies the errors of PostgreSQL by whether the query, another attempt or a person can fix them.

use std::error::Error as _;

use tokio_postgres::Error;
use tokio_postgres::error::{DbError, ErrorPosition, SqlState};
use waybill_rules::stored_text::{IN_LINE, QUERY_FAILED, SERVER_LOG};

use crate::SourceError;

/// Classifies a failure to connect. A refused login or certificate, or a missing database, needs a person.
pub(super) fn unconnected(query: &str, at: String, error: &Error) -> SourceError {
    let (query, why) = (query.to_owned(), message(error));
    let cause = error.source().and_then(|cause| cause.downcast_ref::<std::io::Error>());
    if let Some(unsupported) = cause.and_then(|cause| SourceError::of_tls(&query, &at, cause, "sslrootcert")) {
        return unsupported;
    }
    if why.ends_with("server does not support TLS") {
        let why = format!(
            "its url requires TLS, as it does by default beyond loopback, and the database at {at} does not offer it; \
             turn TLS on there, or add sslmode=disable"
        );
        return SourceError::Address { query, why };
    }
    let refused = match (error.code().map(SqlState::code), cause) {
        // PgBouncer has one code for everything.
        (Some("08P01"), _) => {
            ["authentication failed", "no such", "unsupported startup"].iter().any(|message| why.contains(message))
        }
        (Some(code), _) => code.starts_with("28") || code.starts_with("3D") || code == "42501",
        (None, Some(cause)) => cause.kind() == std::io::ErrorKind::InvalidData,
        // A password or TLS is missing.
        (None, None) => !error.is_closed(),
    };
    if refused { SourceError::Login { query, at, why } } else { SourceError::Unreachable { query, at, why } }
}

/// Classifies a failure to begin the transaction, which is never the query's fault.
pub(super) fn not_begun(query: &str, imports: bool, error: &Error) -> SourceError {
    let (query, why) = (query.to_owned(), message(error));
    match ErrorClass::of(error) {
        ErrorClass::ConnectionLost => SourceError::Lost { query, row: 0, why },
        ErrorClass::Forbidden => SourceError::Forbidden { query, why },
        ErrorClass::Query if !imports => SourceError::Address {
            query,
            why: format!("its database refuses a read-only snapshot, or the destination's `time_zone`: {why}"),
        },
        ErrorClass::Query | ErrorClass::Transient => SourceError::BrokenOff { query, row: 0, why },
    }
}

fn message(error: &Error) -> String {
    match (error.as_db_error(), error.source()) {
        (Some(answer), _) => answer.message().to_owned(),
        (None, Some(cause)) => format!("{error}: {cause}"),
        (None, None) => error.to_string(),
    }
}

enum ErrorClass {
    /// The query or a row's data is at fault.
    Query,
    /// The connection is lost, or the server is closing it (classes 08 and 57P).
    ConnectionLost,
    /// The failure may pass: a conflict (40), a lack of resources (53), a cancellation or timeout (57, 25P04), an
    /// unavailable lock (55P03), an unpopulated view (55000), or the server's disk (58).
    Transient,
    /// The database role lacks a privilege (42501).
    Forbidden,
}

impl ErrorClass {
    fn of(error: &Error) -> Self {
        let Some(code) = error.code().map(SqlState::code) else {
            let is_connection =
                error.is_closed() || error.source().is_some_and(<dyn std::error::Error>::is::<std::io::Error>);
            return if is_connection { Self::ConnectionLost } else { Self::Query };
        };
        if code.starts_with("08") || code.starts_with("57P") {
            Self::ConnectionLost
        } else if ["40", "53", "57", "58"].iter().any(|class| code.starts_with(class))
            || ["55P03", "55000", "25P04"].contains(&code)
        {
            Self::Transient
        } else if code == "42501" {
            Self::Forbidden
        } else {
            Self::Query
        }
    }
}

/// Classifies a failure to prepare the query, before any row was read.
pub(super) fn unprepared(query: &str, sql: &str, error: &Error) -> SourceError {
    let (query, mut why) = (query.to_owned(), message(error));
    match ErrorClass::of(error) {
        ErrorClass::ConnectionLost => SourceError::Lost { query, row: 0, why },
        ErrorClass::Transient => SourceError::BrokenOff { query, row: 0, why },
        ErrorClass::Forbidden => SourceError::Forbidden { query, why },
        ErrorClass::Query => {
            if let Some(ErrorPosition::Original(position)) = error.as_db_error().and_then(DbError::position) {
                why.push_str(&location(sql, *position as usize));
            }
            if why.contains("operator does not exist") {
                why.push_str("; parameters are passed as text, so cast them, for example :tenant::uuid");
            }
            SourceError::Refused { query, why }
        }
    }
}

/// Names the line of the query and quotes the text there. `position` counts characters from 1.
fn location(sql: &str, position: usize) -> String {
    const SHOWN: usize = 24;
    let before = position.saturating_sub(1);
    let line = sql.chars().take(before).filter(|character| *character == '\n').count() + 1;
    let rest: String = sql.chars().skip(before).take_while(|character| *character != '\n').collect();
    let there: String = rest.chars().take(SHOWN).collect();
    let more = if rest.len() > there.len() { "…" } else { "" };
    if there.trim().is_empty() { format!("{IN_LINE}{line}") } else { format!("{IN_LINE}{line} at {there:?}{more}") }
}

/// Classifies a failure while rows are being read.
pub(super) fn broken_off(query: &str, row: u64, error: &Error) -> SourceError {
    let query = query.to_owned();
    let why = error.code().map_or_else(|| message(error), |code| without_values(code.code()));
    match ErrorClass::of(error) {
        ErrorClass::ConnectionLost => SourceError::Lost { query, row, why },
        ErrorClass::Transient => SourceError::BrokenOff { query, row, why },
        ErrorClass::Forbidden => SourceError::Forbidden { query, why },
        ErrorClass::Query => SourceError::Refused { query, why },
    }
}

/// Describes an SQLSTATE in our own words. The database's message is dropped, because it may quote a row.
fn without_values(code: &str) -> String {
    let meaning = match code {
        "21000" => "a subquery returned more than one row",
        "22001" => "a value is too long for its type",
        "22003" => "a number is out of range",
        "22007" | "22008" => "a value is not a valid date or time",
        "22012" => "division by zero",
        "22021" | "22P05" => "a text is not valid in its encoding",
        "22P02" => "invalid input syntax for a type",
        "25006" => "it tried to write in a read-only transaction",
        "25P04" => "the transaction's time limit was reached",
        "40001" | "40P01" => "a conflict with another transaction, or with recovery",
        "42501" => "permission denied for something that it reads",
        "55000" => "something that it reads is not ready, such as a materialized view that was never filled",
        "55P03" => "a lock was not available",
        "57014" => "a statement timeout, or a request to cancel it",
        _ if code.starts_with("57P") => "the server ended the connection",
        _ if code.starts_with("53") => "the server ran out of memory, disk or another resource",
        _ => QUERY_FAILED,
    };
    format!("{meaning} (SQLSTATE {code}); the message may contain data, so it is only in the {SERVER_LOG}")
}
