//! Idempotency keys: a write that is repeated with the same key is done only once.
//!
//! After a refusal, the key can be used again. If the result is unknown, the key stays taken.

use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use waybill_operations::{Message, OperationError};
use waybill_store::idempotency::{self, Key, KeyState};
use waybill_store::{Pool, StoreError};

use crate::operation::{Context, Result};
use crate::route::Route;

const NOT_KNOWN: &str = "NotKnown";
const ALREADY_DONE: &str = "AlreadyDone";

/// Does `work` unless the key was used before.
pub(crate) async fn once(
    pool: &Pool,
    route: &Route,
    context: &Context,
    input: &Value,
    work: impl Future<Output = Result<Value>>,
) -> Result<Value> {
    let Some(key) = context.idempotency_key.as_ref().filter(|_| !route.atomic) else { return work.await };
    let name = &context.caller.name;
    // Without a tenant, each caller has keys of its own.
    let key = Key {
        tenant: context.tenant,
        key: if context.tenant.is_nil() { format!("{name} {key}") } else { key.clone() },
    };
    // A token must not get the answer that a token of the same name, but with more destinations, has got.
    let mut content = match context.destinations() {
        None => json!([route.name, name, input]),
        Some(own) => json!([route.name, name, input, own]),
    };
    content.sort_all_objects();
    let conflict = |code, text| Err(OperationError::conflict(code, Message::new(text)));
    let not_known =
        "It is not known whether the first request with this key took effect. Check, and only then use a new key.";
    match idempotency::take(pool, &key, route.name, &Sha256::digest(content.to_string()), name).await? {
        KeyState::Taken => {}
        KeyState::Abandoned => return conflict(NOT_KNOWN, not_known),
        KeyState::Answered(answer) if answer == NOT_KNOWN => return conflict(NOT_KNOWN, not_known),
        KeyState::Answered(answer) if answer == ALREADY_DONE => {
            return conflict(
                ALREADY_DONE,
                "This request already succeeded. Its response was confidential, so it was not stored.",
            );
        }
        KeyState::Answered(answer) => return Ok(answer),
        KeyState::OtherContent => {
            return conflict("OtherContent", "This idempotency key was used for a different request; use a new one.");
        }
        KeyState::InFlight => {
            return Err(OperationError::try_again(
                "InFlight",
                Message::new("The first request with this key is still in progress."),
            ));
        }
    }
    let result = work.await;
    let recorded = match &result {
        Ok(_) if route.confidential => idempotency::answer(pool, &key, ALREADY_DONE.into()).await,
        Ok(answer) => idempotency::answer(pool, &key, answer.clone()).await,
        Err(error) if may_have_happened(error) => idempotency::answer(pool, &key, NOT_KNOWN.into()).await,
        Err(_) => idempotency::release(pool, &key).await,
    };
    if let Err(error) = recorded {
        tracing::warn!(%error, "a response could not be stored; its idempotency key remains in progress");
    }
    result
}

pub(crate) fn may_have_happened(error: &OperationError) -> bool {
    matches!(error, OperationError::Store(StoreError::MaybeCommitted { .. }) | OperationError::CreationUnknown { .. })
        || matches!(error, OperationError::Refused(refusal) if refusal.code == NOT_KNOWN)
}
