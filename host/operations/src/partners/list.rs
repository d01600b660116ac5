//! The bundles, and the destinations in the database that none of them has.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use waybill_store::Pool;

use crate::bundles::{Bundles, DestinationStatus};
use crate::destinations::{RETIRED, disabled_by};
use crate::error::OperationError;

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct PartnerSummary {
    /// Null: a destination in the database that no bundle here has.
    pub bundle: Option<String>,
    pub partner: Option<String>,
    /// 0 if `partner.toml` has none.
    pub revision: Option<i64>,
    pub destinations: Vec<DestinationStatus>,
    /// What is wrong with it, each one sentence.
    pub problems: Vec<String>,
    /// A sentence for each destination that is refused by itself because of an error.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub refused_destinations: Vec<String>,
}

pub async fn list(pool: &Pool, found: &Bundles, with_retired: bool) -> Result<Vec<PartnerSummary>, OperationError> {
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
            refused_destinations: bundle.refused.iter().map(ToString::to_string).collect(),
        });
    }
    for state in found.without_bundle() {
        bundles.push(PartnerSummary {
            bundle: None,
            partner: Some(state.partner.clone()),
            revision: Some(state.revision.into()),
            destinations: vec![DestinationStatus::without_bundle(state)],
            problems: Vec::new(),
            refused_destinations: Vec::new(),
        });
    }
    let retired = waybill_store::retirements::retired(pool).await?;
    if with_retired {
        let without_bundle =
            bundles.iter_mut().filter(|one| one.bundle.is_none()).flat_map(|one| &mut one.destinations);
        for one in without_bundle.filter(|one| retired.contains(&one.destination)) {
            (one.how, one.why) = (RETIRED.to_owned(), disabled_by(pool, one.destination).await?);
        }
    } else {
        bundles.retain_mut(|bundle| {
            let had_none = bundle.destinations.is_empty();
            bundle.destinations.retain(|one| !retired.contains(&one.destination));
            had_none || !bundle.destinations.is_empty() || !bundle.problems.is_empty()
        });
    }
    Ok(bundles)
}
