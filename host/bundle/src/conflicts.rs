//! What two bundles must not share: the partner's name and the ids of destinations.

use std::collections::HashMap;

use uuid::Uuid;

use crate::error::BundleFault;

/// Refuses a bundle whose partner or destinations one of the `others` already has.
pub fn check_conflicts<'a>(
    partner: &str,
    destinations: impl IntoIterator<Item = Uuid>,
    others: impl IntoIterator<Item = BundleIdentity<'a>>,
) -> Result<(), BundleFault> {
    let mut holders: HashMap<Uuid, &str> = HashMap::new();
    for other in others {
        if other.partner == partner {
            return Err(BundleFault::PartnerTaken { partner: partner.to_owned(), holder: other.bundle.to_owned() });
        }
        holders.extend(other.destinations.into_iter().map(|destination| (destination, other.bundle)));
    }
    let taken = destinations.into_iter().find_map(|id| holders.get(&id).map(|holder| (id, (*holder).to_owned())));
    match taken {
        Some((destination, holder)) => Err(BundleFault::DestinationTaken { destination, holder }),
        None => Ok(()),
    }
}

/// The names and ids that a bundle claims for itself.
#[derive(Debug, Clone)]
pub struct BundleIdentity<'a> {
    /// The name of its directory.
    pub bundle: &'a str,
    pub partner: &'a str,
    pub destinations: Vec<Uuid>,
}
