//! Codes for the facts in stored evidence on which a verdict depends.
//!
//! The types of evidence have no field for a code, and documents that version 0.3.0 stored have only a fixed text for
//! each such fact. New documents have both. When it is read, the code decides if there is one, and otherwise the text
//! does.

use serde_json::Value;

use super::evidence::Evidence;

/// One such fact. Neither its code nor its text may ever change.
#[derive(Debug, Clone, Copy)]
pub struct EvidenceCode {
    code: &'static str,
    /// The field of an observation or an acknowledgment that has the text.
    field: &'static str,
    pub text: &'static str,
    /// More text may follow the fixed text.
    is_prefix: bool,
}

pub const NO_STATUS_ROUTE: EvidenceCode =
    EvidenceCode { code: "no_status_route", field: "why", text: "the API has no status route", is_prefix: false };
pub const NO_ID_YET: EvidenceCode =
    EvidenceCode { code: "no_id_yet", field: "why", text: "the API has given no id to ask by", is_prefix: false };
pub const NOT_SEEN_AFTER_READ: EvidenceCode =
    EvidenceCode { code: "not_seen_after_read", field: "hashed_by", text: "not_seen_after_read", is_prefix: false };
pub const TRIGGER_REMOVED: EvidenceCode =
    EvidenceCode { code: "trigger_removed", field: "reason", text: "the trigger was removed", is_prefix: false };
pub const READ_BY_PLUGIN: EvidenceCode =
    EvidenceCode { code: "read_by_plugin", field: "reason", text: "[read by the plugin]", is_prefix: true };
/// The import has failed, and the partner has kept nothing. The partner's text follows.
pub const IMPORT_REFUSED: EvidenceCode =
    EvidenceCode { code: "import_refused", field: "why", text: "the API has refused the import", is_prefix: true };
/// The import has failed, and the partner may have kept some rows. The partner's text follows.
pub const IMPORT_FAILED: EvidenceCode =
    EvidenceCode { code: "import_failed", field: "why", text: "the API reports a failed import", is_prefix: true };

const ALL: [EvidenceCode; 7] =
    [NO_STATUS_ROUTE, NO_ID_YET, NOT_SEEN_AFTER_READ, TRIGGER_REMOVED, READ_BY_PLUGIN, IMPORT_REFUSED, IMPORT_FAILED];

pub fn to_stored(evidence: &Evidence) -> serde_json::Result<Value> {
    let mut document = serde_json::to_value(evidence)?;
    for part in coded_parts(&mut document) {
        if let Some(known) = ALL.iter().find(|known| known.has_its_text_in(part)) {
            part.insert("code".to_owned(), known.code.into());
        }
    }
    Ok(document)
}

pub fn from_stored(mut document: Value) -> serde_json::Result<Evidence> {
    for part in coded_parts(&mut document) {
        let known = ALL.iter().find(|known| part.get("code").is_some_and(|code| code == known.code));
        if let Some(known) = known.filter(|known| !known.has_its_text_in(part)) {
            part.insert(known.field.to_owned(), known.text.into());
        }
    }
    serde_json::from_value(document)
}

type Part = serde_json::Map<String, Value>;

impl EvidenceCode {
    fn has_its_text_in(&self, part: &Part) -> bool {
        let rest = part.get(self.field).and_then(|text| text.as_str()?.strip_prefix(self.text));
        rest.is_some_and(|rest| self.is_prefix || rest.is_empty())
    }
}

/// The host's own observation of the final name, and the acknowledgments. What a plugin has reported gets no code.
fn coded_parts(document: &mut Value) -> impl Iterator<Item = &mut Part> {
    let fields = document.as_object_mut().into_iter().flatten();
    fields
        .flat_map(|(name, value)| match (name.as_str(), value) {
            ("acknowledgments", Value::Array(all)) => all.as_mut_slice(),
            ("look", look) => std::slice::from_mut(look),
            _ => &mut [],
        })
        .filter_map(Value::as_object_mut)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::job::evidence::Receipt;
    use crate::job::facts::{Found, Listing};

    #[test]
    fn each_released_text_is_stored_beside_its_code_and_the_code_decides() {
        let look = |found, hashed_by| {
            let look = Some(Listing { at: "a".to_owned(), found, sha256: None, hashed_by });
            json!(Evidence::Receipt(Receipt { look, ..Receipt::default() }))
        };
        let answer = |reason| json!({ "evidence": "receipt", "acknowledgments": [{ "name": "a", "says": "received", "reason": reason }] });
        for (released, place, field, code) in [
            (
                look(Found::NotVisible { why: "the API has no status route".to_owned() }, None),
                "/look",
                "why",
                "no_status_route",
            ),
            (look(Found::Absent, Some("not_seen_after_read".to_owned())), "/look", "hashed_by", "not_seen_after_read"),
            (answer("the trigger was removed"), "/acknowledgments/0", "reason", "trigger_removed"),
            (answer("[read by the plugin]"), "/acknowledgments/0", "reason", "read_by_plugin"),
        ] {
            let evidence = from_stored(released).unwrap();
            let mut stored = to_stored(&evidence).unwrap();
            assert_eq!(serde_json::from_value::<Evidence>(stored.clone()).unwrap(), evidence, "as 0.3.0 reads it");
            let part = stored.pointer_mut(place).unwrap();
            assert_eq!(part["code"], code);
            part[field] = json!("other words");
            assert_eq!(from_stored(stored).unwrap(), evidence);
        }
    }
}
