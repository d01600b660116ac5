//! Decides which tenant a request is about, and whether its caller may make it. No response shows whether another tenant exists.

use serde_json::{Map, Value};
use uuid::Uuid;
use waybill_operations::tenants::{self, TenantError};
use waybill_operations::text::ids;
use waybill_operations::{Input, Message, OperationError, RefusalKind, destinations};
use waybill_rules::access::{AccessRole, Grants};
use waybill_store::Pool;

use crate::operation::{Caller, Result};
use crate::route::{Route, Scope};

/// The tenant that is named, or the only one that the caller can see.
pub(crate) async fn tenant(pool: &Pool, grants: &Grants, typed: Option<&str>) -> Result<Uuid> {
    let typed = typed.map(str::trim);
    match (typed.map(str::parse), grants.tenants(AccessRole::Reader).as_deref()) {
        (Some(Ok(id)), _) | (None, Some(&[id])) => return Ok(id),
        (Some(Err(_)) | None, _) => {}
    }
    let mut visible = tenants::list(pool).await?;
    visible.retain(|tenant| grants.allow(AccessRole::Reader, Some(tenant.id)));
    tenants::choose(&visible, typed).map_err(|error| {
        let message = Message::new(format!("{error}. "));
        let message = match error {
            TenantError::NoneYet => {
                message.text("Wait until `waybill serve` reports a bundle as served, which can take minutes for a new plugin. `waybill partner list` says if one is refused. If you have no bundle, add one with `waybill partner add`")
            }
            TenantError::Unknown { .. } | TenantError::Ambiguous { .. } => {
                message.text("Name one with ").input(Input::Tenant)
            }
        };
        OperationError::refused(RefusalKind::Invalid, "TenantUnclear", message)
    })
}

/// The tenants that a list covers if it names none: all that the caller may see, or the one that has the named destination.
/// Empty if the caller has only one tenant, or if the request needs a single one and that is unclear.
pub(crate) async fn tenants_of_list(pool: &Pool, grants: &Grants, input: &Map<String, Value>) -> Result<Vec<Uuid>> {
    let field = |name| input.get(name).and_then(Value::as_str);
    let has_one = grants.tenants(AccessRole::Reader).is_some_and(|tenants| tenants.len() < 2);
    if has_one || grants.destinations().is_some() || field("job").is_some() {
        return Ok(Vec::new());
    }
    let mut visible: Vec<_> = tenants::list(pool).await?.iter().map(|tenant| tenant.id).collect();
    visible.retain(|tenant| grants.allow(AccessRole::Reader, Some(*tenant)));
    let Some(typed) = field("destination") else { return Ok(visible) };
    let mut meant = destinations::states_of_tenants(pool, &visible, None).await?;
    meant.retain(|one| one.name == typed || typed.parse() == Ok(one.id));
    Ok(if let [only] = meant.as_slice() { vec![only.tenant] } else { Vec::new() })
}

/// The tenant of the job that a request names by its whole id, if the caller may see several tenants and this one among them.
/// Of a list of jobs, the first counts.
pub(crate) async fn tenant_of_job(pool: &Pool, grants: &Grants, input: &Map<String, Value>) -> Result<Option<Uuid>> {
    if grants.tenants(AccessRole::Reader).is_some_and(|tenants| tenants.len() < 2) {
        return Ok(None);
    }
    let first_of = |list| input.get(list)?.get(0);
    let typed = input.get("job").or_else(|| first_of("previewed")).or_else(|| first_of("jobs"));
    let Some(id) = typed.and_then(Value::as_str).and_then(ids::whole) else { return Ok(None) };
    let tenant = waybill_store::find_job(pool, id).await?.map(|job| job.tenant);
    Ok(tenant.filter(|_| grants.allow(AccessRole::Reader, tenant)))
}

pub(crate) fn require_role(route: &Route, caller: &Caller, tenant: Option<Uuid>) -> Result<()> {
    let has = |role| match route.scope {
        Scope::Tenant => caller.grants.allow(role, tenant),
        Scope::Granted => caller.grants.tenants(role).is_none_or(|tenants| !tenants.is_empty()),
        Scope::Installation => caller.grants.allow(role, None),
    };
    if has(route.role) || route.other_role.is_some_and(has) {
        return Ok(());
    }
    let over = match route.scope {
        Scope::Tenant => "this tenant",
        Scope::Granted => "a tenant",
        Scope::Installation => "all tenants",
    };
    let (action, role, name) = (route.name, route.roles(), &caller.name);
    Err(forbidden(
        "Forbidden",
        format!("{action} needs the role {role} for {over}, which {name} does not have; ask an admin"),
    ))
}

pub(crate) fn forbidden(code: &'static str, text: impl Into<String>) -> OperationError {
    OperationError::refused(RefusalKind::Forbidden, code, Message::new(text))
}
