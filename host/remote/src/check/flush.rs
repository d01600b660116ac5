//! Tests whether a server flushes the folder into which files are published.

use waybill_rules::job::names::NamePattern;

use crate::check::findings::{Finding, FindingStatus};
use crate::error::RemoteError;
use crate::session::Session;

/// Returns a note if the flush fails. If the folder's name varies between deliveries, the fixed one above it is tried.
pub async fn check_flush(session: &Session, final_name: &NamePattern) -> Option<Finding> {
    let pattern = final_name.to_string();
    let fixed = pattern.split(['{', '*']).next().unwrap_or_default();
    let error = session.transport.flush_folder_of(fixed).await.err()?;
    if !session.is_usable() {
        let sentence = format!("the test was interrupted ({error}); check again");
        return Some(Finding { about: "flushing".to_owned(), stands: FindingStatus::NotShown, sentence, next: None });
    }
    let why = match error {
        RemoteError::NotSent { why } => why,
        error => error.to_string(),
    };
    Some(Finding {
        about: "flushing".to_owned(),
        stands: FindingStatus::Noted,
        sentence: format!(
            "a power failure of the server can undo a recent delivery, because its folder cannot be flushed ({why})"
        ),
        next: Some("after an outage of the partner's server, ask them whether they have the last files".to_owned()),
    })
}
