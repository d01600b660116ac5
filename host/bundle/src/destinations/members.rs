//! What the members of a manifest need from each destination.

use std::collections::BTreeMap;

use waybill_rules::policy::DestinationRules;
use waybill_source::Query;

use crate::destinations::written::Position;
use crate::document::DocumentError;
use crate::manifest::Manifest;

/// Checks a destination against the members, and adds the rules that they imply.
pub(super) fn apply(
    manifest: &Manifest,
    settings: &BTreeMap<String, String>,
    queries: &BTreeMap<String, Query>,
    rules: &mut DestinationRules,
    at: &Position<'_>,
) -> Result<(), DocumentError> {
    if manifest.members().is_empty() {
        return Ok(());
    }
    for member in manifest.members() {
        let name = member.name.as_str();
        if let Some(query) = member.data().map(|data| &data.query).filter(|query| !queries.contains_key(*query)) {
            return Err(at.fault(
                &["queries"],
                format!(
                    "the member {name:?} of partner.toml reads the query {query:?}, which this destination does not have; add [destination.queries.{query}]"
                ),
            ));
        }
        if rules.serial.is_none()
            && member.templates().any(|template| waybill_rules::counting::is_numbered(template.as_str()))
        {
            return Err(at.fault(
                &["rules"],
                format!(
                    "the member {name:?} of partner.toml uses {{serial}}, and this destination has no serial numbers; add `serial = {{ first = 1 }}` to [destination.rules]"
                ),
            ));
        }
    }
    if rules.files == Some(true) {
        return Err(at.fault(
            &["rules", "files"],
            "a set is built from queries, so a destination with members cannot accept uploaded files; remove `files = \
             true`",
        ));
    }
    rules.files = Some(false);
    // Two sets that reuse the same names must not mix their files.
    rules.in_order |= manifest.contract.names_reused;
    if *settings == manifest.options {
        return Ok(());
    }
    manifest.check_set_with(settings).map_err(|what| at.fault(&["settings"], format!("with these settings, {what}")))
}
