//! Turns what the source databases say about a destination's queries into findings.
//!
//! A wrong query fails its jobs. If its database could not be reached, nothing is known about the query, and its jobs
//! go back to the queue.

use waybill_bundle::DestinationVersion;
use waybill_remote::{Finding, FindingStatus};
use waybill_rules::rows::{KeyedQuery, RowRules};
use waybill_source::{Described, Origin, SourceError, repeated_name};

/// One finding per query, and one for each thing about it that may lose rows.
pub fn findings(examined: Vec<(Described, Option<Origin>)>, version: &DestinationVersion) -> Vec<Finding> {
    let (rows, mut all) = (&version.rows, Vec::new());
    for (described, origin) in examined {
        let about = format!("query {}", described.query);
        let withholds = rows.queries.get(&described.query).is_some_and(KeyedQuery::withholds);
        let finds_late_rows = waybill_plugin::finds_late_rows(version, &described.query);
        let repeated = described.columns.as_deref().ok().and_then(repeated_name).map(|name| {
            format!("It returns several columns named {name:?}, so a builder that picks one by name fails if their values differ. Rename the others with AS.")
        });
        all.push(wrong_key(&described, rows).unwrap_or_else(|| finding(described)));
        let Some(origin) = origin else { continue };
        let late_rows = if finds_late_rows { Vec::new() } else { origin.late_rows.clone() };
        let limit = origin.limit.filter(|_| withholds).map(|limit| {
            format!(
                "Rows already sent count toward the query's LIMIT {limit}, so new rows may never be sent. Use \
                 `max_rows` instead."
            )
        });
        let warnings = [waybill_rows::lag_in_words(&origin), limit, repeated];
        for warning in warnings.into_iter().flatten().chain(late_rows).chain(origin.doubts) {
            all.push(Finding {
                about: about.clone(),
                stands: FindingStatus::Noted,
                sentence: format!("warning: {warning}"),
                next: None,
            });
        }
    }
    all
}

/// Why a query's columns do not fit its `row_key` or its `amount`.
pub(crate) fn row_key_error(described: &Described, rows: &RowRules) -> Option<String> {
    let (rule, columns) = (rows.queries.get(&described.query)?, described.columns.as_ref().ok()?);
    waybill_plugin::column_error(rule, columns)
}

fn wrong_key(described: &Described, rows: &RowRules) -> Option<Finding> {
    let fault = row_key_error(described, rows)?;
    Some(Finding {
        about: format!("query {}", described.query),
        stands: FindingStatus::Contradicts,
        sentence: fault,
        next: Some("correct the query's `row_key` or `sql` in destinations.toml".to_owned()),
    })
}

fn finding(described: Described) -> Finding {
    let about = format!("query {}", described.query);
    match described.columns {
        Ok(columns) => {
            let columns: Vec<String> = columns.iter().map(|column| format!("{} {}", column.name, column.of)).collect();
            let runs = described.conventions.map_or_default(|words| format!("; it runs with {words}"));
            let sentence = format!("valid; it returns {}{runs}", columns.join(", "));
            Finding { about, stands: FindingStatus::Agrees, sentence, next: None }
        }
        Err(error) => Finding {
            about,
            stands: if error.remedy().is_some() && !matches!(error, SourceError::Forbidden { .. }) {
                FindingStatus::NotShown
            } else {
                FindingStatus::Contradicts
            },
            next: Some(next(&error).to_owned()),
            sentence: error.to_string(),
        },
    }
}

/// The advice for a query's error.
fn next(error: &SourceError) -> &'static str {
    match error {
        SourceError::Address { .. } => {
            "set it where this command and the host run, or correct `url_env`, `url_file` or `url` of the query in destinations.toml"
        }
        SourceError::BrokenOff { .. } | SourceError::NotDescribed { .. } => "try the check again",
        SourceError::Unreachable { .. } | SourceError::Lost { .. } | SourceError::Login { .. } => {
            "check that the database is running there and accepts the login, or correct the query's address in destinations.toml"
        }
        SourceError::UnsupportedType { .. } => "convert the column in the query's `sql` in destinations.toml",
        SourceError::Refused { .. } | SourceError::Forbidden { .. } => {
            "correct the query's `sql` in destinations.toml, or grant its database role access to what it reads"
        }
        SourceError::UnknownQuery { .. }
        | SourceError::NoTenant
        | SourceError::ManyStatements
        | SourceError::MissingParameter { .. }
        | SourceError::TenantIsBound { .. }
        | SourceError::Upload { .. }
        | SourceError::Unreadable { .. } => "correct the query's `sql` in destinations.toml",
    }
}
