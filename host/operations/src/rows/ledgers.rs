//! Finds the ledger (`Record`) that a person means, and records a person's confirmation that the ledgers are complete.

use uuid::Uuid;
use waybill_rules::ids::{DestinationId, TenantId};
use waybill_rules::rows::{RowsWait, SendRule};
use waybill_store::Pool;
use waybill_store::rows::decisions;
use waybill_store::rows::ledgers::{self, Ledger};

use crate::actions::action::Input;
use crate::actions::message::Message;
use crate::error::OperationError;

/// The destination's active ledgers, or only that of one query. There is at least one.
pub(super) async fn active_ledgers_of(
    pool: &Pool,
    tenant: TenantId,
    DestinationId(destination): DestinationId,
    query: Option<&str>,
) -> Result<Vec<Ledger>, OperationError> {
    let mut all = ledgers::of_tenant(pool, tenant, Some(destination)).await?;
    all.retain(|ledger| !ledger.is_retired);
    if all.is_empty() {
        let text = "No query of this destination has a row_key, so its rows are not recorded. Add one in destinations.toml, and let a host load it.";
        return Err(OperationError::conflict("NoRowKey", Message::new(text)));
    }
    let known = names(&all);
    all.retain(|ledger| query.is_none_or(|query| ledger.query == query));
    if all.is_empty() {
        let text = format!("The destination has no query of that name with a row_key. These have one: {known}.");
        return Err(OperationError::not_found("NoSuchQuery", Message::new(text)));
    }
    Ok(all)
}

/// The ledger of the named query, or else the destination's only one.
pub async fn active_ledger(
    pool: &Pool,
    tenant: TenantId,
    destination: DestinationId,
    query: Option<&str>,
) -> Result<Ledger, OperationError> {
    match active_ledgers_of(pool, tenant, destination, query).await?.as_slice() {
        [only] => Ok(only.clone()),
        several => Err(OperationError::invalid(format!(
            "several queries have a row_key; name one with `--query` (in the API, `query`): {}",
            names(several)
        ))),
    }
}

fn names(ledgers: &[Ledger]) -> String {
    ledgers.iter().map(|ledger| ledger.query.as_str()).collect::<Vec<_>>().join(", ")
}

pub struct ConfirmRequest {
    /// The answer, if jobs wait for a question.
    pub is_yes: Option<bool>,
    /// Confirm although a delivery is known whose rows the ledger lacks.
    pub anyway: bool,
    pub by: String,
    pub reason: String,
}

/// Refuses an answer that contradicts the recorded one. It would change nothing, and a script would take it for done.
pub async fn check_answer(pool: &Pool, destination: Uuid, is_yes: bool) -> Result<(), OperationError> {
    if decisions::last_ledger_decision(pool, destination).await? != Some(!is_yes) {
        return Ok(());
    }
    let recorded = if is_yes {
        "no. If the partner already has rows that are now due, record them with `waybill row skip --keys`."
    } else {
        "yes, here or at a destination with the same query. If the partner lacks rows that count as sent, send them \
         with `waybill row resend --keys`."
    };
    let text = format!(
        "Nothing was recorded. No question is open, and the last one was answered with {recorded} After a new change, \
         answer once a job has asked."
    );
    Err(OperationError::conflict("AlreadyAnswered", Message::new(text)))
}

/// Ends the wait of the destination's jobs, and says what follows from that. `None` if they did not wait.
pub async fn confirm(
    pool: &Pool,
    tenant: TenantId,
    DestinationId(destination): DestinationId,
    request: &ConfirmRequest,
) -> Result<Option<String>, OperationError> {
    let active = active_ledgers_of(pool, tenant, DestinationId(destination), None).await?;
    let wait = ledgers::wait_of(pool, destination).await?;
    let mut said = match (wait, request.is_yes) {
        (Some(question), Some(is_yes)) if question.is_question() => {
            if !decisions::answer(pool, destination, question, is_yes, &request.by, &request.reason).await? {
                return Err(OperationError::try_again(
                    "Busy",
                    Message::new("The question has just changed. Nothing was recorded."),
                ));
            }
            if is_yes {
                "Rows that were already sent will not be sent again."
            } else {
                "Every row that the query returns will be sent, unless the ledger for this receiver and source \
                 already contains it."
            }
            .to_owned()
        }
        (Some(wait), is_yes) if wait.is_question() || is_yes.is_some() => {
            return Err(unanswered(pool, destination, wait).await?);
        }
        (_, Some(is_yes)) => return check_answer(pool, destination, is_yes).await.map(|()| None),
        (_, None) => {
            let unrecorded = decisions::unrecorded_deliveries(pool, destination).await?;
            if !unrecorded.is_empty() && !request.anyway {
                let text = format!(
                    "Nothing was recorded. The rows of these completed deliveries are missing from the ledger: {}. \
                     Add them with `waybill row skip --keys`. If sending them twice is acceptable, repeat this with ",
                    unrecorded.join(", ")
                );
                return Err(OperationError::conflict(
                    "RowsUnrecorded",
                    Message::new(text).input(Input::Anyway).text("."),
                ));
            }
            if !decisions::confirm(pool, destination).await? {
                return Err(held());
            }
            "The next file will contain every row that the query returns and that is not in the ledger.".to_owned()
        }
    };
    if wait == Some(RowsWait::Restored) && active.iter().any(|ledger| ledger.send == SendRule::Changes) {
        said += " With `send = \"changes\"`, every row that the query returns is sent once more, so that the \
             partner has its current values.";
    }
    let next = ledgers::wait_of(pool, destination)
        .await?
        .map_or_else(|| "The ledger is no longer blocking jobs.".to_owned(), RowsWait::sentence);
    Ok(wait.map(|_| format!("{said} {next}")))
}

/// The refusal that says what the destination's jobs wait for.
pub(super) async fn unanswered(
    pool: &Pool,
    destination: Uuid,
    wait: RowsWait,
) -> Result<OperationError, OperationError> {
    let change = crate::rows::ledger_change::describe(pool, destination).await?.unwrap_or_default();
    Ok(OperationError::conflict(
        "RowsWait",
        Message::new(format!("Nothing was recorded. {} {change}", wait.sentence()).trim_end()),
    ))
}

pub(super) fn held() -> OperationError {
    let text = "Nothing was recorded, because Waybill is in recovery mode after a database restore. Run `waybill \
         database recover` first. If a journal is missing, repeat this after `waybill database accept`.";
    OperationError::conflict("HistoryUnknown", Message::new(text))
}

/// Waits until write-offs are safe from a restore. The result is empty, or a warning that begins with a blank.
pub async fn await_journal(pool: &Pool) -> Result<&'static str, OperationError> {
    let is_safe = decisions::await_journal(pool, std::time::Duration::from_secs(15)).await?;
    Ok(if is_safe {
        ""
    } else {
        " No running host has copied this change to its journal yet. Until one does, a database restore would lose \
         it."
    })
}
