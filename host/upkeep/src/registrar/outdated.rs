//! Refuses a signed bundle that is older than one which a host has already accepted.
//!
//! Signatures never expire, so whoever can edit a bundle could otherwise bring back a copy from before a correction.

use std::sync::Arc;

use waybill_bundle::BundleFault;
use waybill_bundle::signatures::LIST_FILE;
use waybill_plugin::Bundle;
use waybill_store::{Pool, StoreError, Timestamp, versions};

/// Returns the position and the fault of the first such bundle.
pub(super) async fn first_of(pool: &Pool, bundles: &[Arc<Bundle>]) -> Result<Option<(usize, BundleFault)>, StoreError> {
    let signed_at = |bundle: &Bundle| Some(bundle.destinations.first()?.version().signed.as_ref()?.at);
    let partners: Vec<_> =
        bundles.iter().filter(|one| signed_at(one).is_some()).map(|one| one.partner.clone()).collect();
    if partners.is_empty() {
        return Ok(None);
    }
    let newest = versions::last_signed_at(pool, &partners).await?;
    Ok(bundles.iter().enumerate().find_map(|(index, bundle)| {
        let (own, newest) = (Timestamp(signed_at(bundle)?), newest.get(&bundle.partner)?);
        (own.0 < newest.0).then(|| {
            let what = format!(
                "it was signed at {own}, and a copy that was signed at {newest} has replaced it; restore that copy, or, to \
                 go back on purpose, delete {LIST_FILE} and have the bundle signed again"
            );
            (index, BundleFault::OnRecord { what })
        })
    }))
}
