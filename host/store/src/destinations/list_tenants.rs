//! The tenants, which are known by their destinations.

use uuid::Uuid;

use crate::database::error::StoreError;
use crate::database::pools::Pool;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tenant {
    pub id: Uuid,
    /// What its destinations call it: usually one name, or none.
    pub names: Vec<String>,
}

/// All tenants, in the order of their ids.
pub async fn list_tenants(pool: &Pool) -> Result<Vec<Tenant>, StoreError> {
    const ACT: &str = "list_tenants";
    let mut connection = pool.acquire(ACT).await?;
    sqlx::query_as!(
        Tenant,
        r#"-- store::list_tenants
           SELECT tenant_id AS id, array_remove(array_agg(DISTINCT tenant_name), NULL) AS "names!"
           FROM destinations GROUP BY tenant_id ORDER BY tenant_id"#
    )
    .fetch_all(&mut *connection)
    .await
    .map_err(|error| StoreError::sort(ACT, error))
}
