//! The bundles, and the destinations in the database that none of them has.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use waybill_store::Pool;

use crate::bundles::{Bundles, DestinationStatus};
use crate::error::OperationError;

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct PartnerSummary {
    /// Null: a destination in the database that no bundle here has.
    pub bundle: Option<String>,
    pub partner: Option<String>,
    pub revision: Option<i64>,
    pub destinations: Vec<DestinationStatus>,
    /// What is wrong with it, each one sentence.
    pub problems: Vec<String>,
}

pub async fn list(pool: &Pool, found: &Bundles) -> Result<Vec<PartnerSummary>, OperationError> {
    let mut bundles = Vec::new();
    for bundle in &found.all {
        let destinations =
            found.statuses_with_reasons(pool, bundle).await?.into_iter().map(|(stands, _)| stands).collect();
        bundles.push(PartnerSummary {
            bundle: Some(bundle.bundle.clone()),
            partner: bundle.manifest.as_ref().map(|manifest| manifest.partner.clone()),
            revision: bundle.manifest.as_ref().map(|manifest| manifest.revision.into()),
            destinations,
            problems: bundle.problems.iter().map(ToString::to_string).collect(),
        });
    }
    for state in found.without_bundle() {
        bundles.push(PartnerSummary {
            bundle: None,
            partner: Some(state.partner.clone()),
            revision: Some(state.revision.into()),
            destinations: vec![DestinationStatus::without_bundle(state)],
            problems: Vec::new(),
        });
    }
    Ok(bundles)
}
