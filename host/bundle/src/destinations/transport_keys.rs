//! Separates the keys of each `[[destination]]` that a transport reads from those that all destinations have.

use std::collections::BTreeMap;
use std::path::Path;

use toml::Spanned;
use toml::de::{DeTable, DeValue};
use waybill_remote::{Account, SettingsError, keys_of, transport_keys};

use crate::destinations::written::{Position, WrittenDestination};
use crate::document::{Document, DocumentError, unknown_key};
use crate::manifest::Manifest;
use crate::manifest::member_names::asks_for_zip;

/// The keys of one destination that a transport reads, with their positions in the document.
pub(crate) struct TransportKeys<'t>(Spanned<DeTable<'t>>);

/// Returns the document without the transports' keys, and those keys for each destination.
pub(crate) fn separate<'t>(
    document: &Document<'t>,
) -> Result<(Spanned<DeTable<'t>>, Vec<TransportKeys<'t>>), DocumentError> {
    let (of_transports, mut rest, mut separated) = (transport_keys(), document.tree(), Vec::new());
    let known = [keys_of::<WrittenDestination>(), &of_transports].concat();
    // If the document has another shape, reading the rest reports that.
    if let Some(DeValue::Array(entries)) = rest.get_mut().get_mut("destination").map(Spanned::get_mut) {
        for (index, entry) in entries.iter_mut().enumerate() {
            let span = entry.span();
            let DeValue::Table(table) = entry.get_mut() else { continue };
            let mut keys = DeTable::new();
            for (key, value) in std::mem::take(table) {
                let name: &str = key.get_ref();
                if !known.contains(&name) {
                    return Err(document.fault(&["destination", &index.to_string(), name], unknown_key(name, &known)));
                }
                let owner = if of_transports.contains(&name) { &mut keys } else { &mut *table };
                owner.insert(key, value);
            }
            separated.push(TransportKeys(Spanned::new(span, keys)));
        }
    }
    Ok((rest, separated))
}

impl TransportKeys<'_> {
    /// Relative paths of secrets start at the bundle's directory.
    pub(crate) fn read(self, at: &Position<'_>, bundle: &Path, manifest: &Manifest) -> Result<Account, DocumentError> {
        let account = Account::read(self.0, bundle).map_err(|error| match error {
            SettingsError::Unreadable(error) => at.document.explain(&error),
            SettingsError::Fault(fault) => at.locate(fault),
        })?;
        check_request_keys(&account, manifest, at)?;
        match manifest.api() {
            Some(routes) => account.with_routes(routes).ok_or_else(|| {
                at.fault(&[], "partner.toml describes an API under [api], so this destination needs its `url`")
            }),
            None if account.facts().routes.is_some() => {
                Err(at
                    .fault(&["url"], "`url` makes this an API, but partner.toml has no routes; add [api.commit] there"))
            }
            None => Ok(account),
        }
    }
}

/// An account at an API must have exactly the keys that the manifest lists.
fn check_request_keys(account: &Account, manifest: &Manifest, at: &Position<'_>) -> Result<(), DocumentError> {
    let facts = account.facts();
    let needed = manifest.api().and_then(|api| api.signing.as_ref()).map_or(&[][..], |signing| &signing.keys);
    if let Some(name) = needed.iter().find(|name| facts.routes.is_some() && !facts.request_keys.contains(name)) {
        let what = format!(
            "partner.toml signs requests with the key {name:?}; add it under `request_keys`, with its `algorithm` and key_file"
        );
        return Err(at.fault(&["url"], what));
    }
    match facts.request_keys.iter().find(|name| !needed.contains(name)) {
        Some(name) => Err(at.fault(
            &["request_keys", name],
            "nothing is signed with this key; remove it, or add it to `keys` under [api.signing] in partner.toml",
        )),
        None => Ok(()),
    }
}

/// The files of a set share their delivery key, so an API would treat all but the first as duplicates.
pub(crate) fn check_set(
    manifest: &Manifest,
    settings: &BTreeMap<String, String>,
    at: &Position<'_>,
) -> Result<(), DocumentError> {
    if manifest.api().is_some()
        && !manifest.members().is_empty()
        && manifest.pieces().is_none()
        && !asks_for_zip(settings.iter())
    {
        return Err(
            at.fault(&["url"], "an API gets one file for each delivery key; pack the set with `compress = \"zip\"`, or send one query in `pieces`")
        );
    }
    Ok(())
}
