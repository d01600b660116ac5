//! The tenants, which are known by their destinations.

use uuid::Uuid;

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tenant {
    pub id: Uuid,
    /// What its destinations call it: usually one name, or none.
    pub names: Vec<String>,
}

/// All tenants, in the order of their ids.
pub async fn list_tenants(pool: &Pool) -> Result<Vec<Tenant>, StoreError> {
    tenants_among(pool, None).await
}

/// Those of these tenants that exist, in the order of their ids. `None` stands for all.
pub async fn tenants_among(pool: &Pool, tenants: Option<&[Uuid]>) -> Result<Vec<Tenant>, StoreError> {
    let query = sqlx::query_file_as!(Tenant, "src/destinations/list_tenants.sql", tenants);
    run!(pool, "list_tenants", query.fetch_all)
}

/// Returns a tenant and the tenants that have the same name, ignoring case (reliably only for ASCII letters). The list
/// is empty if the installation has no other tenant.
pub async fn tenant_with_namesakes(pool: &Pool, tenant: Uuid) -> Result<Vec<Tenant>, StoreError> {
    let query = sqlx::query_file_as!(Tenant, "src/destinations/tenant_with_namesakes.sql", tenant);
    run!(pool, "tenant_with_namesakes", query.fetch_all)
}
