//! Restricts a token that is limited to destinations to those destinations.
//!
//! The catalog says how each operation is limited. An operation for which it says nothing is refused to such a token.
//! The gateway looks up the fields `job`, `destination` and `answer` among the token's destinations, and replaces each
//! with a whole id. So an operation, on whichever host it runs, cannot take a name to mean something else. Whatever
//! belongs to other destinations appears not to exist.
//!
//! There is one exception. Delivery keys and idempotency keys are unique in the tenant, so such a token can learn that
//! one is taken.

use serde_json::{Map, Value};
use uuid::Uuid;
use waybill_operations::text::ids;
use waybill_operations::{Action, Message, OperationError, destinations};
use waybill_store::{self as store, Pool};

use crate::authorize::forbidden;
use crate::operation::{Caller, Endpoint, Result};
use crate::route::Limiting;

/// Refuses the operation if the caller is limited to destinations, and the operation cannot be.
pub(crate) fn require_support(endpoint: &Endpoint, caller: &Caller) -> Result<()> {
    // An empty list is refused too, because a search would take it to mean all destinations.
    if caller.grants.destinations().is_some_and(|own| own.is_empty() || endpoint.limiting == Limiting::Refused) {
        let (action, name) = (endpoint.route.name, &caller.name);
        let text = format!(
            "{action} needs a token for all destinations, but {name} is limited to specific ones; ask an admin"
        );
        return Err(forbidden("Forbidden", text));
    }
    Ok(())
}

/// Replaces the destination and the answer that a request names with their ids, if they are among the token's `own`.
pub(crate) async fn resolve_subjects(
    pool: &Pool,
    limiting: Limiting,
    tenant: Uuid,
    own: &[Uuid],
    input: &mut Map<String, Value>,
) -> Result<()> {
    let is_named = |field: &str| input.get(field).is_some_and(Value::is_string);
    if limiting == Limiting::BySubject && !["job", "destination", "answer"].into_iter().any(is_named) {
        return Err(OperationError::invalid(
            "this token is limited to destinations, so the request must name one of them as its destination",
        ));
    }
    if let Some(Value::String(typed)) = input.get_mut("destination") {
        *typed = destination(pool, tenant, own, typed).await?.to_string();
    }
    // The field `answer` also carries the yes or no to a question about the ledger, which is not an id.
    if let Some(Value::String(typed)) = input.get_mut("answer").filter(|word| *word != "yes" && *word != "no") {
        *typed = answer(pool, tenant, own, typed).await?.to_string();
    }
    Ok(())
}

async fn destination(pool: &Pool, tenant: Uuid, own: &[Uuid], typed: &str) -> Result<Uuid> {
    destinations::choose(&destinations::states(pool, tenant, Some(own)).await?, typed)?.ok_or_else(|| {
        let message = Message::new(format!("{typed} is not one of the destinations that this token can access; `"))
            .action(Action::ListDestinations { tenant })
            .text("` shows them");
        OperationError::not_found("NoSuchDestination", message)
    })
}

async fn answer(pool: &Pool, tenant: Uuid, own: &[Uuid], typed: &str) -> Result<Uuid> {
    let found = store::answers::read::with_id_in(pool, tenant, Some(own), &ids::range(typed)?).await?;
    ids::choose(typed, found.iter().map(|one| one.answer))?.ok_or_else(|| {
        let text = format!("the destinations of this token have no answer with the id {typed}");
        OperationError::not_found("NoSuchAnswer", Message::new(text))
    })
}

/// Removes from the refusal of a key what it may reveal about another destination: who has used the key, and for which
/// job.
pub(crate) async fn redact(pool: &Pool, own: &[Uuid], error: OperationError) -> OperationError {
    let OperationError::Refused(refusal) = &error else { return error };
    if refusal.code == "OtherContent" {
        let text = "This idempotency key was used for a different request; use a new one.";
        return OperationError::conflict("OtherContent", Message::new(text));
    }
    if refusal.code != "KeyTaken" {
        return error;
    }
    let Some(job) = refusal.details.get("job").and_then(Value::as_str).and_then(ids::whole) else { return error };
    match store::find_job(pool, job).await {
        Ok(Some(job)) if own.contains(&job.destination) => error,
        Ok(_) => {
            let text = "the delivery key is already used at another destination; nothing was created. Use another key";
            OperationError::conflict("KeyTaken", Message::new(text))
        }
        Err(failure) => failure.into(),
    }
}
