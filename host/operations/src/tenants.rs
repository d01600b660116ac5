//! Which tenant a person means: by its id, by its name, or because there is only one.

use uuid::Uuid;
use waybill_store::{Pool, StoreError};
pub use waybill_store::{Tenant, list_tenants as list};

/// Why it is not clear which tenant is meant.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum TenantError {
    #[error("there is no tenant yet, because no host has served a destination")]
    NoneYet,
    #[error("there is no tenant named {name:?}; the tenants are {known}")]
    Unknown { name: String, known: String },
    #[error("there are several tenants: {candidates}")]
    Ambiguous { candidates: String },
}

/// Tenants that an error names at most.
const MOST_NAMED: usize = 10;

/// The one tenant of this name or, without a name, the only one. It never guesses.
pub fn choose(tenants: &[Tenant], name: Option<&str>) -> Result<Uuid, TenantError> {
    let meant = |tenant: &&Tenant| {
        name.is_none_or(|name| {
            tenant.names.iter().any(|its| its.to_lowercase() == name.to_lowercase())
                || crate::text::ids::begins(tenant.id, name)
        })
    };
    match (tenants.iter().filter(meant).collect::<Vec<_>>().as_slice(), name) {
        ([one], _) => Ok(one.id),
        ([], Some(name)) if !tenants.is_empty() => {
            Err(TenantError::Unknown { name: name.to_owned(), known: listed(&Vec::from_iter(tenants)) })
        }
        ([], _) => Err(TenantError::NoneYet),
        (several, _) => Err(TenantError::Ambiguous { candidates: listed(several) }),
    }
}

/// The tenant's name if that is unambiguous, or else its id. `None` if there is no other tenant.
pub(crate) async fn name_in_commands(pool: &Pool, tenant: Uuid) -> Result<Option<String>, StoreError> {
    let mut rivals = waybill_store::tenant_with_namesakes(pool, tenant).await?;
    let Some(names) = rivals.iter().find(|one| one.id == tenant).map(|own| own.names.clone()) else { return Ok(None) };
    // The database may not know the case of other letters, and a name of hexadecimal digits can also begin an id.
    if names.iter().any(|name| !name.is_ascii() || crate::text::ids::range(name).is_ok()) {
        rivals = list(pool).await?;
    }
    Ok(Some(unique_name(&rivals, tenant)))
}

/// A name of the tenant that means no other, or else its id.
pub fn unique_name(tenants: &[Tenant], tenant: Uuid) -> String {
    let mut names = tenants.iter().filter(|one| one.id == tenant).flat_map(|own| &own.names);
    names.find(|name| choose(tenants, Some(name)) == Ok(tenant)).cloned().unwrap_or_else(|| tenant.to_string())
}

fn listed(tenants: &[&Tenant]) -> String {
    let shown = |tenant: &&Tenant| match tenant.names.first() {
        Some(name) => format!("{name} ({})", tenant.id),
        None => tenant.id.to_string(),
    };
    let more = (tenants.len() > MOST_NAMED).then(|| format!("and {} more", tenants.len() - MOST_NAMED));
    tenants.iter().take(MOST_NAMED).map(shown).chain(more).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_that_two_tenants_have_means_neither() {
        let tenant = |id, name: &str| Tenant { id: Uuid::from_u128(id), names: vec![name.to_owned()] };
        let tenants = [tenant(1, "alder"), tenant(2, "Alder"), tenant(3, "birch")];
        assert_eq!(choose(&tenants, Some("BIRCH")), Ok(Uuid::from_u128(3)));
        assert!(matches!(choose(&tenants, Some("alder")), Err(TenantError::Ambiguous { .. })));
        assert!(matches!(choose(&tenants[..1], Some("birch")), Err(TenantError::Unknown { .. })));
    }
}
