//! Reads the manifest, contract and naming rules of a destination's active version from the database.

use uuid::Uuid;
use waybill_rules::ids::{DestinationId, TenantId};

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;

/// A destination's manifest and contract, as stored in its row.
#[derive(Debug, Clone, PartialEq)]
pub struct ActiveAgreement {
    pub manifest: serde_json::Value,
    pub contract: serde_json::Value,
    /// The digest under which checks of the destination's server are kept. `None` until a host of this version has
    /// registered the destination.
    pub checked: Option<String>,
}

/// Reads a destination's agreement. Returns `None` if the tenant has no such destination.
pub async fn active_agreement(
    pool: &Pool,
    TenantId(tenant): TenantId,
    DestinationId(destination): DestinationId,
) -> Result<Option<ActiveAgreement>, StoreError> {
    const ACT: &str = "active_agreement";
    let mut connection = pool.acquire(ACT).await?;
    sqlx::query_as!(
        ActiveAgreement,
        "-- store::active_agreement
         SELECT manifest, contract, digests ->> 'checked' AS checked FROM destinations WHERE tenant_id = $1 AND id = $2",
        tenant,
        destination
    )
    .fetch_optional(&mut *connection)
    .await
    .map_err(|error| StoreError::sort(ACT, error))
}

/// The requirements that a new job's key, file and parameters must meet.
#[derive(Debug)]
pub struct NamingTerms {
    pub destination: Uuid,
    pub key_pattern: Option<String>,
    /// None if the contract allows any name.
    pub final_name: Option<String>,
    pub takes_files: bool,
    pub needs_file: bool,
    pub output_mib: i64,
    /// The parameters that a job without a file needs, and those of them that cannot be empty.
    pub required_parameters: Vec<String>,
    pub typed_parameters: Vec<String>,
}

/// Reads the naming terms of a tenant's destination, which is given by name or id.
pub async fn naming_terms(pool: &Pool, tenant: Uuid, typed: &str) -> Result<Option<NamingTerms>, StoreError> {
    let query = sqlx::query_as!(
        NamingTerms,
        r#"-- store::naming_terms
        SELECT id AS destination, manifest #>> '{names,key}' AS key_pattern,
               CASE WHEN NOT contract @> '{"any_names": true}' THEN manifest #>> '{names,final}' END AS final_name,
                  NOT (rules @> '{"files": false}' OR rules @> '{"refuses_new_files": true}') AS "takes_files!",
                  manifest @> '{"builder": {"file": "builtin:file"}}' AS "needs_file!",
                  coalesce((manifest #>> '{limits,output_mib}')::bigint, 0) AS "output_mib!",
                  coalesce(required_parameters, '{}') AS "required_parameters!", coalesce(typed_parameters, '{}') AS "typed_parameters!"
        FROM destinations LEFT JOIN destination_versions ON destination_id = id AND active_since IS NOT NULL
        WHERE tenant_id = $1 AND (id = $2 OR ($2 IS NULL AND name = $3))"#,
        tenant,
        typed.parse::<Uuid>().ok(),
        typed
    );
    run!(pool, "naming_terms", query.fetch_optional)
}

/// The settings that a destination's bundle had when it was registered.
pub struct RegisteredTerms {
    pub revision: i32,
    pub endpoint: String,
    pub manifest: serde_json::Value,
    pub contract: serde_json::Value,
    pub rules: serde_json::Value,
    pub checked: Option<String>,
    /// The parameters that the queries of the active version use.
    pub parameters: Vec<String>,
    /// The parameters that a job without a file needs. `None` if the builder may supply them itself.
    pub required_parameters: Option<Vec<String>>,
    /// Who has signed the active version.
    pub signed_by: Vec<String>,
    pub signed_at: Option<crate::Timestamp>,
    /// The manifest's option `name`, if that is known to make the files' names.
    pub name_setting: Option<String>,
}

pub async fn registered_terms(
    pool: &Pool,
    TenantId(tenant): TenantId,
    DestinationId(destination): DestinationId,
) -> Result<Option<RegisteredTerms>, StoreError> {
    let query = sqlx::query_as!(
        RegisteredTerms,
        r#"-- store::registered_terms
         SELECT destination.revision, endpoint, manifest, contract, rules, digests ->> 'checked' AS checked,
                coalesce(parameters, '{}') AS "parameters!", required_parameters, coalesce(signed_by, '{}') AS "signed_by!",
                CASE WHEN signed_by IS NOT NULL THEN signed_at END AS "signed_at: _",
                CASE WHEN manifest @> '{"destination": {"file": "builtin:sftp"}}' AND NOT description ? 'settings.name'
                     THEN manifest #>> '{options,name}' END AS name_setting
         FROM destinations AS destination LEFT JOIN destination_versions ON destination_id = id AND active_since IS NOT NULL
         WHERE tenant_id = $1 AND id = $2"#,
        tenant,
        destination
    );
    run!(pool, "registered_terms", query.fetch_optional)
}
