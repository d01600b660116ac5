//! Retries all failed deliveries of a destination that cannot have arrived. Repeating the request retries those that
//! are left.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;
use waybill_rules::ids::{DestinationId, TenantId};
use waybill_store::{self as store, DeliveryOutlook, NewReplacement, Pool, UnsentDelivery};

use crate::actions::action::Action;
use crate::destinations;
use crate::error::OperationError;

#[derive(Debug)]
pub struct BulkRequest {
    /// The destination's name or id.
    pub destination: String,
    pub since: Option<time::OffsetDateTime>,
    pub by: String,
    pub reason: String,
    pub dry_run: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct BulkReplacement {
    #[serde(flatten)]
    pub unsent: UnsentDelivery,
    /// None in a dry run, and where it was refused.
    pub replacement: Option<Uuid>,
    pub refused: Option<String>,
}

pub async fn replace_unsent(
    pool: &Pool,
    tenant: Uuid,
    request: &BulkRequest,
) -> Result<Vec<BulkReplacement>, OperationError> {
    let destination = destinations::existing(pool, tenant, &request.destination).await?;
    let mut all = Vec::new();
    for unsent in store::unsent_deliveries(pool, TenantId(tenant), DestinationId(destination), request.since).await? {
        let (id, original) = (Uuid::now_v7(), unsent.job);
        let refused = needs_its_own_decision(&store::delivery_outlook(pool, original).await?);
        let mut one = BulkReplacement { unsent, replacement: None, refused };
        if !request.dry_run && one.refused.is_none() {
            let new = NewReplacement {
                id,
                tenant,
                original,
                created_by: request.by.clone(),
                reason: request.reason.clone(),
                overwrite_agreement_ref: None,
                cannot_upload: None,
            };
            match store::create_replacement(pool, new, false).await {
                Ok(Ok(())) => one.replacement = Some(id),
                Ok(Err(refused)) => one.refused = Some(refused.to_string()),
                Err(error) => return Err(OperationError::of_write(error, Action::ListJobs { tenant })),
            }
        }
        all.push(one);
    }
    Ok(all)
}

/// Says why a delivery is left out: a decision about many must not overrule a cancellation, or put an older file over a newer one.
fn needs_its_own_decision(outlook: &DeliveryOutlook) -> Option<String> {
    let why = if outlook.was_canceled {
        "a person has canceled it"
    } else {
        outlook.newer.as_ref().map(|_| "a newer delivery has the same file name")?
    };
    Some(format!("skipped, because {why}; `waybill job retry` sends it anyway"))
}
