//! The list of transports, and the choice among them by the keys of a `[[destination]]`.

use std::path::Path;
use std::sync::Arc;

use toml::Spanned;
use toml::de::DeTable;

use crate::account::written::SettingError;
use crate::transport::connector::Connector;
use crate::transport::settings::{SettingsError, TransportKind};

/// Messages name the transports in this order.
const TRANSPORTS: &[TransportKind] = &[
    TransportKind::of::<crate::sftp::settings::WrittenServer>(),
    TransportKind::of::<crate::ftps::settings::WrittenFtps>(),
    TransportKind::of::<crate::https::settings::WrittenApi>(),
    TransportKind::of::<crate::directory::account::WrittenDirectory>(),
    TransportKind::of::<crate::objects::account::WrittenStore>(),
    TransportKind::of::<crate::azure::account::WrittenContainer>(),
];

/// Every key of every transport, each once.
pub fn transport_keys() -> Vec<&'static str> {
    let mut all = Vec::new();
    for key in TRANSPORTS.iter().flat_map(|kind| (kind.keys)()) {
        if !all.contains(key) {
            all.push(*key);
        }
    }
    all
}

/// Lets the transport that `keys` choose read them.
pub(crate) fn read(keys: Spanned<DeTable<'_>>, bundle: &Path) -> Result<Arc<dyn Connector>, SettingsError> {
    let given: Vec<&str> = keys.get_ref().keys().map(|key| key.get_ref().as_ref()).collect();
    let kind = choose(&given).map_err(SettingsError::Fault)?;
    (kind.read)(keys, bundle)
}

fn choose(given: &[&str]) -> Result<&'static TransportKind, SettingError> {
    let mut chosen = TRANSPORTS.iter().filter(|kind| given.contains(&kind.chosen_by));
    let Some(kind) = chosen.next() else {
        let choices: Vec<_> =
            TRANSPORTS.iter().map(|one| format!("`{}` for {}", one.chosen_by, one.in_words)).collect();
        return Err(SettingError::new("", format!("`host` is missing: set {}", choices.join(", or "))));
    };
    if let Some(second) = chosen.next() {
        let (first, second) = (kind.chosen_by, second.chosen_by);
        let what = format!("there are two places to deliver to: keep either `{first}` or `{second}`");
        return Err(SettingError::new(second, what));
    }
    // Ignoring a key of another transport would hide a mistake.
    for key in given.iter().filter(|key| !(kind.keys)().contains(key)) {
        if let Some(other) = TRANSPORTS.iter().find(|other| (other.keys)().contains(key)) {
            let (other, chosen_by, this) = (other.in_words, kind.chosen_by, kind.in_words);
            let what = format!("`{key}` is for {other}, but `{chosen_by}` makes this {this}; remove it");
            return Err(SettingError::new(key, what));
        }
    }
    Ok(kind)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_key_that_chooses_a_transport_belongs_to_it_alone() {
        for kind in TRANSPORTS {
            let owners = TRANSPORTS.iter().filter(|other| (other.keys)().contains(&kind.chosen_by));
            assert_eq!(owners.map(|owner| owner.in_words).collect::<Vec<_>>(), [kind.in_words]);
        }
    }
}
