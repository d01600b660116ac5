//! Classifies the errors of MySQL and MariaDB by whether the query, another attempt or a person can fix them.

use waybill_rules::stored_text::{IN_LINE, QUERY_FAILED};

use super::wire::WireError;
use crate::SourceError;

/// Classifies a failure to connect. A refused login or certificate, or a missing database, needs a person.
pub(super) fn unconnected(query: &str, at: String, error: &WireError) -> SourceError {
    let (query, why) = (query.to_owned(), error.to_string());
    if let WireError::Io(cause) = error
        && let Some(unsupported) = SourceError::of_tls(&query, &at, cause, "ssl-ca")
    {
        return unsupported;
    }
    let may_pass = match error {
        WireError::Io(cause) => cause.kind() != std::io::ErrorKind::InvalidData,
        // The server has too many connections or threads, is shutting down, or is a cluster's node that is not ready.
        WireError::Server { code, .. } => matches!(code, 1040 | 1041 | 1047 | 1053 | 1135 | 1158..=1161 | 1203 | 1226),
        WireError::Unsupported(_) | WireError::Malformed(_) => false,
    };
    if may_pass { SourceError::Unreachable { query, at, why } } else { SourceError::Login { query, at, why } }
}

/// Classifies a failure to begin the transaction, which is never the query's fault.
pub(super) fn not_begun(query: &str, error: &WireError) -> SourceError {
    match classified(query, 0, error, error.to_string()) {
        SourceError::Refused { query, why } => {
            SourceError::Address { query, why: format!("its database refuses a read-only snapshot: {why}") }
        }
        other => other,
    }
}

/// Classifies a failure to prepare the query, before any row was read.
pub(super) fn unprepared(query: &str, error: &WireError) -> SourceError {
    let why = match error {
        // Most of this message is the advice to read the manual.
        WireError::Server { code: 1064, message, .. } if let Some((_, place)) = message.split_once(" to use near ") => {
            let hint = if place.starts_with("'::") {
                "; this database has no `::`, so write CAST(… AS …) or nothing"
            } else {
                ""
            };
            let (there, line) = place.rsplit_once(" at line ").unwrap_or((place, "1"));
            format!("there is a syntax error{IN_LINE}{line} at {there}{hint}")
        }
        _ => error.to_string(),
    };
    classified(query, 0, error, why)
}

/// Classifies a failure while the query runs. The server's message is dropped, because it may quote a row.
pub(super) fn broken_off(query: &str, row: u64, error: &WireError) -> SourceError {
    let why = match error {
        WireError::Server { code, state, .. } => format!(
            "{} (SQLSTATE {state}, error {code}); the message may contain data, so run the query in the database's own client to see it",
            meaning(*code).unwrap_or(QUERY_FAILED)
        ),
        _ => error.to_string(),
    };
    classified(query, row, error, why)
}

/// The error for a query that ended with warnings. `code` is that of the first.
pub(super) fn warned(query: &str, code: Option<u16>) -> SourceError {
    let which = code.map_or_default(|code| format!(" {code}"));
    let meaning = code.and_then(meaning).map_or_default(|meaning| format!(" ({meaning})"));
    SourceError::Refused {
        query: query.to_owned(),
        why: format!(
            "the server gave the warning{which}{meaning}, so its rows may be wrong; the message may contain data, so run the query and then SHOW WARNINGS in the database's own client to see it"
        ),
    }
}

fn classified(query: &str, row: u64, error: &WireError, why: String) -> SourceError {
    let query = query.to_owned();
    match error {
        WireError::Io(_) | WireError::Malformed(_) => SourceError::Lost { query, row, why },
        WireError::Unsupported(_) => SourceError::Refused { query, why },
        WireError::Server { code, state, .. } => match code {
            // The connection was killed or has timed out.
            _ if state.starts_with("08") || matches!(code, 1927 | 4031) => SourceError::Lost { query, row, why },
            // A right is missing, the password has expired, or a view's definer is gone.
            1044 | 1045 | 1142 | 1143 | 1227 | 1370 | 1449 | 1820 => SourceError::Forbidden { query, why },
            // A lack of resources; a conflict with another session; a cancellation or a timeout.
            3 | 1021 | 1030 | 1037 | 1038 | 1041 | 1114 | 1226 | 1461 | 1020 | 1205 | 1213 | 1412 | 1615 | 1028
            | 1317 | 1969 | 3024 => SourceError::BrokenOff { query, row, why },
            _ => SourceError::Refused { query, why },
        },
    }
}

/// Describes the code of an error or a warning in our own words.
fn meaning(code: u16) -> Option<&'static str> {
    Some(match code {
        1242 => "a subquery returned more than one row",
        1260 | 1301 => "a text was cut off at a limit of the server",
        1264 | 1690 | 1916 => "a number is out of range",
        1265 | 1292 | 1366 | 1411 | 1525 | 1918 => "a value does not fit the type that it is converted to",
        1267 | 1270 | 1271 => "texts with different collations are compared",
        1300 | 1977 | 3854 => "a text is not valid in its encoding",
        1365 => "division by zero",
        1792 => "it tried to write or lock in a read-only transaction",
        1044 | 1142 | 1143 | 1227 | 1370 => "permission denied for something that it reads",
        1020 | 1213 => "a conflict with another transaction",
        1205 => "a lock was not available",
        1412 | 1615 => "a table was altered after the snapshot began",
        1028 | 1317 => "a request to cancel it",
        1969 | 3024 => "a statement timeout",
        1053 | 1927 | 4031 => "the server ended the connection",
        3 | 1021 | 1030 | 1037 | 1038 | 1041 | 1114 | 1226 | 1461 => {
            "the server ran out of memory, disk or another resource"
        }
        _ => return None,
    })
}
