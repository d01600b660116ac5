//! Refuses a signed bundle that is older than one which a host has already accepted.
//!
//! Signatures never expire, so whoever can edit a bundle could otherwise bring back a copy from before a correction.

use std::sync::Arc;

use waybill_bundle::BundleFault;
use waybill_bundle::signatures::{LIST_FILE, Signed};
use waybill_plugin::Bundle;
use waybill_store::{Pool, StoreError, Timestamp, versions};

fn signed(bundle: &Bundle) -> Option<&Signed> {
    bundle.destinations.first()?.version().signed.as_ref()
}

/// Returns the index and the error of the first outdated bundle.
pub(super) async fn first_of(pool: &Pool, bundles: &[Arc<Bundle>]) -> Result<Option<(usize, BundleFault)>, StoreError> {
    let partners: Vec<_> = bundles.iter().filter(|one| signed(one).is_some()).map(|one| one.partner.clone()).collect();
    if partners.is_empty() {
        return Ok(None);
    }
    let all = versions::last_signed(pool, &partners).await?;
    Ok(bundles.iter().enumerate().find_map(|(index, bundle)| {
        let (own, last) = (signed(bundle)?, all.iter().find(|last| last.partner == bundle.partner)?);
        // A different signed list with the same timestamp does not count as newer. If it were accepted, the two could
        // replace each other for ever.
        (own.at <= last.at.0 && own.list != last.list).then(|| {
            let what = format!(
                "it is dated {}, so it is not newer than the signed copy of {} that has been active; restore that copy, \
                 or, to use these files, delete {LIST_FILE} and have the bundle signed again",
                Timestamp(own.at),
                last.at
            );
            (index, BundleFault::OnRecord { what })
        })
    }))
}
