//! What an error of a tenant's database means: for the query, for this attempt, or for a person.

use std::error::Error as _;

use tokio_postgres::Error;
use tokio_postgres::error::{DbError, ErrorPosition, SqlState};

use super::SourceError;

/// No connection. A refused login or certificate, and a database that is not there, wait for a person.
pub(super) fn unconnected(query: &str, at: String, error: &Error) -> SourceError {
    let (query, why) = (query.to_owned(), words(error));
    let refused = match (
        error.code().map(SqlState::code),
        error.source().and_then(|cause| cause.downcast_ref::<std::io::Error>()),
    ) {
        // PgBouncer has one code for everything.
        (Some("08P01"), _) => {
            ["authentication failed", "no such", "unsupported startup"].iter().any(|words| why.contains(words))
        }
        (Some(code), _) => code.starts_with("28") || code.starts_with("3D") || code == "42501",
        (None, Some(cause)) => cause.kind() == std::io::ErrorKind::InvalidData,
        // A password or TLS is missing.
        (None, None) => !error.is_closed(),
    };
    if refused { SourceError::Login { query, at, why } } else { SourceError::Unreachable { query, at, why } }
}

/// The transaction could not be begun. That is never the query's fault.
pub(super) fn not_begun(query: &str, imports: bool, error: &Error) -> SourceError {
    let (query, why) = (query.to_owned(), words(error));
    match Answer::of(error) {
        Answer::Gone => SourceError::Lost { query, row: 0, why },
        Answer::Forbidden => SourceError::Forbidden { query, why },
        Answer::No if !imports => SourceError::Address {
            query,
            why: format!("its database refuses a read-only snapshot, or the destination's `time_zone`: {why}"),
        },
        Answer::No | Answer::NotNow => SourceError::BrokenOff { query, row: 0, why },
    }
}

fn words(error: &Error) -> String {
    match (error.as_db_error(), error.source()) {
        (Some(answer), _) => answer.message().to_owned(),
        (None, Some(cause)) => format!("{error}: {cause}"),
        (None, None) => error.to_string(),
    }
}

/// How an error of the database is to be taken.
enum Answer {
    /// It is the query, or a row's data.
    No,
    /// The connection is gone, or the server ends it, whatever the statement was: classes 08 and 57P.
    Gone,
    /// The server could not go on with it now: a conflict (40), no resources (53), an operator or a time limit (57), a lock that was
    /// not to be had, a view that is not filled yet (55000), a transaction's time limit (25P04), the server's disk (58).
    NotNow,
    /// The login lacks a right (42501).
    Forbidden,
}

impl Answer {
    fn of(error: &Error) -> Self {
        let Some(code) = error.code().map(SqlState::code) else {
            let is_line =
                error.is_closed() || error.source().is_some_and(<dyn std::error::Error>::is::<std::io::Error>);
            return if is_line { Self::Gone } else { Self::No };
        };
        if code.starts_with("08") || code.starts_with("57P") {
            Self::Gone
        } else if ["40", "53", "57", "58"].iter().any(|class| code.starts_with(class))
            || ["55P03", "55000", "25P04"].contains(&code)
        {
            Self::NotNow
        } else if code == "42501" {
            Self::Forbidden
        } else {
            Self::No
        }
    }
}

/// An end before any row was touched.
pub(super) fn unprepared(query: &str, sql: &str, error: &Error) -> SourceError {
    let (query, mut why) = (query.to_owned(), words(error));
    match Answer::of(error) {
        Answer::Gone => SourceError::Lost { query, row: 0, why },
        Answer::NotNow => SourceError::BrokenOff { query, row: 0, why },
        Answer::Forbidden => SourceError::Forbidden { query, why },
        Answer::No => {
            if let Some(ErrorPosition::Original(position)) = error.as_db_error().and_then(DbError::position) {
                why.push_str(&whereabouts(sql, *position as usize));
            }
            if why.contains("operator does not exist") {
                why.push_str("; parameters are passed as text, so cast them, for example :tenant::uuid");
            }
            SourceError::Refused { query, why }
        }
    }
}

/// Which line of the query it is, and what stands there. The position counts characters from 1; parameters hold no line break.
fn whereabouts(sql: &str, position: usize) -> String {
    const SHOWN: usize = 24;
    let before = position.saturating_sub(1);
    let line = sql.chars().take(before).filter(|character| *character == '\n').count() + 1;
    let rest: String = sql.chars().skip(before).take_while(|character| *character != '\n').collect();
    let there: String = rest.chars().take(SHOWN).collect();
    let more = if rest.len() > there.len() { "…" } else { "" };
    if there.trim().is_empty() { format!(", in line {line}") } else { format!(", in line {line} at {there:?}{more}") }
}

/// An end in the middle: the statement failed on some row's data, was broken off, or the connection is gone.
pub(super) fn broken_off(query: &str, row: u64, error: &Error) -> SourceError {
    let query = query.to_owned();
    let why = error.code().map_or_else(|| words(error), |code| without_values(code.code()));
    match Answer::of(error) {
        Answer::Gone => SourceError::Lost { query, row, why },
        Answer::NotNow => SourceError::BrokenOff { query, row, why },
        Answer::Forbidden => SourceError::Forbidden { query, why },
        Answer::No => SourceError::Refused { query, why },
    }
}

/// While rows are read, any message of the database may quote them, in the quotation marks of any language or in none.
/// So only its code is kept, with words of our own.
fn without_values(code: &str) -> String {
    let meaning = match code {
        "21000" => "a subquery returned more than one row",
        "22001" => "a value is too long for its type",
        "22003" => "a number is out of range",
        "22007" | "22008" => "a value is no valid date or time",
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
        _ => "it failed",
    };
    format!("{meaning} (SQLSTATE {code}); the message may contain data, so it is only in the database server's log")
}
