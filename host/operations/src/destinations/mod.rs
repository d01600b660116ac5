//! A tenant's destinations: their status, and resuming, enabling and disabling one.

pub mod destination_profile;
pub(crate) mod refused_changes;
pub mod retirement;
pub mod schedules;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;
use waybill_rules::ids::{DestinationId, TenantId};
use waybill_rules::job::delivery_key::KeyPattern;
use waybill_store::obstacles::{self, Obstacles};
use waybill_store::{self as store, DestinationState, Pool, StoreError, Switch, SwitchOutcome};

use crate::actions::action::Action;
use crate::actions::command_line;
use crate::actions::message::Message;
use crate::actions::names::Names;
use crate::destinations::refused_changes::RefusedChanges;
use crate::error::OperationError;
use crate::server_check;
use crate::text::words;

/// The status of a destination that a person switched off.
pub const DISABLED: &str = "disabled";
/// The status of a disabled destination that is no longer used.
pub const RETIRED: &str = "retired";
/// The status of a destination whose jobs wait for a person.
pub const NEEDS_ATTENTION: &str = "needs attention";
/// The status of a destination whose jobs can start, although its query cannot run at present.
const QUERY_FAILS: &str = "query fails";
/// The status of a destination whose changed settings a host refuses.
pub const REFUSED: &str = "refused";
/// The released code for an unreachable destination. [`status_word`] translates it for people.
const UNREACHABLE: &str = "paused";

/// The word that people read for a destination's status.
pub fn status_word(status: &str) -> &str {
    if status == UNREACHABLE { "unreachable" } else { status }
}

/// A destination as a person or a script reads it.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct DestinationSummary {
    #[serde(default)]
    pub tenant: Uuid,
    pub destination: Uuid,
    pub partner: String,
    pub name: String,
    /// `ready`, `refused` (a change of its settings), `query fails`, `jobs wait` (for protection), `disabled`, `retired`, `needs attention`, or `paused`, which means unreachable.
    #[serde(rename = "stands")]
    pub status: String,
    pub why: Option<String>,
    /// The command that resumes it, if a person has to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
}

pub async fn list(
    pool: &Pool,
    tenants: &[Uuid],
    within: Option<&[Uuid]>,
    with_retired: bool,
) -> Result<Vec<DestinationSummary>, OperationError> {
    let hidden = if with_retired { Vec::new() } else { store::retirements::retired(pool).await? };
    let (mut all, refused) = (Vec::new(), RefusedChanges::read(pool).await?);
    let states = states_of_tenants(pool, tenants, within).await?;
    let ids: Vec<_> = states.iter().map(|state| state.id).collect();
    let mut obstacles = obstacles::of_each(pool, &ids).await?;
    for state in states.into_iter().filter(|one| !hidden.contains(&one.id)) {
        let own = obstacles.remove(&state.id).unwrap_or_default();
        all.push(summarize(pool, state, own, &refused).await?);
    }
    Ok(all)
}

/// A tenant's destinations. With `within`, only those to which a token is limited.
pub async fn states(pool: &Pool, tenant: Uuid, within: Option<&[Uuid]>) -> Result<Vec<DestinationState>, StoreError> {
    states_of_tenants(pool, &[tenant], within).await
}

/// Like [`states`], for any number of tenants.
pub async fn states_of_tenants(
    pool: &Pool,
    tenants: &[Uuid],
    within: Option<&[Uuid]>,
) -> Result<Vec<DestinationState>, StoreError> {
    store::destinations_among(pool, Some(tenants), within).await
}

pub(crate) async fn is_retired(pool: &Pool, destination: Uuid) -> Result<bool, StoreError> {
    Ok(store::retirements::retired(pool).await?.contains(&destination))
}

pub(crate) async fn summarize(
    pool: &Pool,
    state: DestinationState,
    obstacles: Obstacles,
    refused: &RefusedChanges,
) -> Result<DestinationSummary, StoreError> {
    let (status, why) = checked_status(&state, obstacles);
    let next = resumed_by(pool, &state).await?;
    let why = if state.enabled { why } else { disabled_by(pool, state.id).await? };
    let status = if !state.enabled && is_retired(pool, state.id).await? { RETIRED } else { status };
    let (status, why) = match (refused.in_words(state.id).filter(|_| state.enabled), why) {
        (None, why) => (status, why),
        (Some(refusal), None) => (REFUSED, Some(refusal.to_owned())),
        (Some(refusal), Some(why)) => (status, Some(format!("{refusal}; also, {why}"))),
    };
    Ok(DestinationSummary {
        tenant: state.tenant,
        destination: state.id,
        partner: state.partner,
        name: state.name,
        status: status.to_owned(),
        why,
        next,
    })
}

#[derive(Debug)]
pub struct Resumption {
    pub destination: Uuid,
    /// The state that the destination had before.
    pub before: store::Resumed,
    /// How many jobs were woken. `None` if something else still blocks the destination.
    pub woken: Option<i64>,
    pub is_disabled: bool,
}

/// Marks a destination, given by name or id, as no longer unreachable or in need of attention.
pub async fn resume(pool: &Pool, tenant: Uuid, typed: &str, by: &str) -> Result<Resumption, OperationError> {
    let destination = resolve(pool, tenant, typed).await?.ok_or_else(|| not_found(tenant, typed))?;
    let before = store::resume_destination(pool, TenantId(tenant), DestinationId(destination), by)
        .await?
        .ok_or_else(|| not_found(tenant, typed))?;
    let woken = store::wake_waiting(pool, TenantId(tenant), DestinationId(destination)).await?;
    let is_disabled =
        woken.is_none() && store::destination_state(pool, destination).await?.is_some_and(|state| !state.enabled);
    Ok(Resumption { destination, before, woken, is_disabled })
}

#[derive(Debug)]
pub struct SwitchRequest {
    /// A name or an id.
    pub destination: String,
    pub by: String,
    pub reason: String,
}

/// The result of enabling or disabling a destination.
#[derive(Debug)]
pub struct SwitchAnswer {
    pub destination: Uuid,
    pub was_enabled: bool,
    /// Enabling it has ended its retirement.
    pub was_retired: bool,
    /// How many jobs were woken. `None` if something still blocks the destination.
    pub woken: Option<i64>,
}

/// Enables a destination, if its server's last check agrees with its contract. One that was never checked is treated
/// like a new destination, whose first attempt makes the check.
pub async fn enable(pool: &Pool, tenant: Uuid, request: &SwitchRequest) -> Result<SwitchAnswer, OperationError> {
    let switch = switch(pool, tenant, request).await?;
    let (destination, absent) = (switch.destination, || not_found(tenant, &request.destination));
    let about = |error: OperationError| error.with("destination", destination.to_string());
    let agreement =
        store::active_agreement(pool, TenantId(tenant), DestinationId(destination)).await?.ok_or_else(absent)?;
    let check = server_check::agreeing_check(pool, TenantId(tenant), DestinationId(destination), &agreement)
        .await
        .map_err(about)?;
    let was_retired = is_retired(pool, destination).await?;
    match store::enable_destination(pool, &switch, &agreement.contract, check.unwrap_or(Uuid::nil())).await? {
        SwitchOutcome::Switched { before } => Ok(SwitchAnswer {
            destination,
            was_enabled: before,
            was_retired,
            woken: store::wake_waiting(pool, TenantId(tenant), DestinationId(destination)).await?,
        }),
        SwitchOutcome::Changed if check.is_none() => {
            let message = Message::new("the server in destinations.toml has not been checked yet; run: ");
            Err(about(OperationError::conflict("Refused", message.action(Action::CheckServer { tenant, destination }))))
        }
        SwitchOutcome::Changed => {
            let text = "its contract or the last check changed in the meantime; nothing was changed, try again";
            Err(about(OperationError::try_again("Changed", Message::new(text))))
        }
        SwitchOutcome::Absent => Err(absent()),
    }
}

/// Disables a destination, so that no further job starts.
pub async fn disable(pool: &Pool, tenant: Uuid, request: &SwitchRequest) -> Result<SwitchAnswer, OperationError> {
    let switch = switch(pool, tenant, request).await?;
    match store::disable_destination(pool, &switch).await? {
        SwitchOutcome::Switched { before } => {
            Ok(SwitchAnswer { destination: switch.destination, was_enabled: before, was_retired: false, woken: None })
        }
        SwitchOutcome::Changed | SwitchOutcome::Absent => Err(not_found(tenant, &request.destination)),
    }
}

async fn switch(pool: &Pool, tenant: Uuid, request: &SwitchRequest) -> Result<Switch, OperationError> {
    let typed = &request.destination;
    let destination = resolve(pool, tenant, typed).await?.ok_or_else(|| not_found(tenant, typed))?;
    Ok(Switch { tenant, destination, switched_by: request.by.clone(), reason: request.reason.clone() })
}

pub(crate) fn not_found(tenant: Uuid, typed: &str) -> OperationError {
    OperationError::not_found("NotFound", missing(tenant, typed)).with("destination", typed)
}

/// Says that the tenant has no such destination.
pub(crate) fn missing(tenant: Uuid, typed: &str) -> Message {
    Message::new(format!("the tenant has no destination {typed}; `"))
        .action(Action::ListDestinations { tenant })
        .text("` shows its destinations")
}

/// Resolves a destination's name or id. A complete id is returned without checking that it exists.
pub(crate) async fn resolve(pool: &store::Pool, tenant: Uuid, typed: &str) -> Result<Option<Uuid>, OperationError> {
    if let Ok(id) = typed.parse() {
        return Ok(Some(id));
    }
    choose(&store::destinations_of(pool, tenant).await?, typed)
}

/// The one among these that has this id, this name, or an id that begins so.
pub fn choose(all: &[DestinationState], typed: &str) -> Result<Option<Uuid>, OperationError> {
    if let Ok(id) = typed.parse::<Uuid>() {
        return Ok(all.iter().any(|one| one.id == id).then_some(id));
    }
    match all.iter().find(|one| one.name == typed) {
        None if all.iter().any(|one| crate::text::ids::begins(one.id, typed)) => {
            crate::text::ids::choose(typed, all.iter().map(|one| one.id))
        }
        named => Ok(named.map(|one| one.id)),
    }
}

/// The delivery keys that a destination's partner accepts. `None` if it accepts any, or if the destination does not exist.
pub(crate) async fn accepted_keys(
    pool: &store::Pool,
    tenant: TenantId,
    destination: DestinationId,
) -> Result<Option<KeyPattern>, OperationError> {
    let Some(agreement) = store::active_agreement(pool, tenant, destination).await? else { return Ok(None) };
    let key = agreement.manifest.pointer("/names/key").cloned().unwrap_or_default();
    Ok(serde_json::from_value(key)?)
}

/// A destination's status, and the reason for it.
pub(crate) fn status(state: &DestinationState) -> (&'static str, Option<String>) {
    match (state.enabled, &state.attention, &state.pause) {
        (false, ..) => (DISABLED, None),
        (true, Some(attention), _) => {
            (NEEDS_ATTENTION, Some(format!("since {}: {}", words::at(attention.since), attention.why)))
        }
        (true, None, Some(pause)) => (UNREACHABLE, Some(words::why_unreachable(pause))),
        (true, None, None) => ("ready", None),
    }
}

/// Like [`status`], except that a destination is not called ready while its ledger waits or its query cannot run.
pub(crate) fn checked_status(state: &DestinationState, obstacles: Obstacles) -> (&'static str, Option<String>) {
    let own = status(state);
    if own.0 != "ready" {
        return own;
    }
    if obstacles.ledger_waits {
        let why = "its jobs wait until it is known which rows the partner already has";
        return (NEEDS_ATTENTION, Some(why.to_owned()));
    }
    let missing = obstacles.missing_protection.join(" and ");
    if !missing.is_empty() {
        let why = format!("its files need {missing}, which no running host provides (see `waybill doctor`)");
        return ("jobs wait", Some(why));
    }
    obstacles.query_fault.map_or(own, |why| (QUERY_FAILS, Some(why)))
}

/// Who disabled a destination last, when and why.
pub(crate) async fn disabled_by(pool: &store::Pool, destination: Uuid) -> Result<Option<String>, StoreError> {
    let disabled = store::disabled(pool, destination).await?;
    Ok(disabled.map(|disabled| format!("by {} at {}: {}", disabled.by, words::at(disabled.at), disabled.reason)))
}

/// The command that resumes the destination, if it needs attention.
pub(crate) async fn resumed_by(pool: &Pool, state: &DestinationState) -> Result<Option<String>, StoreError> {
    if !state.enabled || state.attention.is_none() {
        return Ok(None);
    }
    let action = Action::ResumeDestination { tenant: state.tenant, destination: state.id };
    Ok(Some(command_line::command_with(&action, &Names::read(pool, state.tenant, Some(state.id)).await?)))
}

/// Resolves a destination's name or id, and refuses one that the tenant does not have.
pub async fn existing(pool: &Pool, tenant: Uuid, typed: &str) -> Result<Uuid, OperationError> {
    let id = resolve(pool, tenant, typed).await?;
    let found = store::destinations_among(pool, Some(&[tenant]), Some(id.as_slice())).await?;
    found.first().map(|one| one.id).ok_or_else(|| not_found(tenant, typed))
}

/// Records the `new` setting for automatic retries (a "standing order"), if there is one. Returns the active setting
/// and its number.
pub async fn automatic_retry(
    pool: &Pool,
    tenant: Uuid,
    typed: &str,
    new: Option<&store::AutomaticRetry>,
) -> Result<Option<(i64, store::AutomaticRetry)>, OperationError> {
    let destination = existing(pool, tenant, typed).await?;
    if let Some(order) = new {
        store::set_automatic_retry(pool, TenantId(tenant), DestinationId(destination), order).await?;
    }
    Ok(store::automatic_retry(pool, destination).await?)
}
