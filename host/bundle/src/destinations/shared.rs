//! Merges the `[shared]` table of `destinations.toml` into one `[[destination]]`.
//!
//! The result is what the operator would have written without `[shared]`. Everything else, including every digest, is
//! derived from that result, so it does not matter where a key is written. Each key keeps its position, so that errors can
//! name its line.

use std::ops::Range;

use toml::Spanned;
use toml::de::{DeArray, DeTable, DeValue};

use crate::document::{Document, DocumentError, SHARED_OFFSET};

pub(super) const TABLE: &str = "shared";

pub(super) struct SharedKeys<'t> {
    keys: DeTable<'t>,
    text: &'t str,
}

impl<'t> SharedKeys<'t> {
    pub fn read(main: &Document<'t>, text: &'t str) -> Result<Self, DocumentError> {
        let keys = match main.table().get(TABLE).map(Spanned::get_ref) {
            None => DeTable::new(),
            Some(DeValue::Table(keys)) => shifted_table(keys),
            Some(_) => return Err(main.fault(&[TABLE], "`shared` must be one table: write `[shared]`")),
        };
        if keys.contains_key("id") {
            return Err(main.fault(&[TABLE, "id"], "an `id` cannot be shared; give each [[destination]] its own"));
        }
        Ok(Self { keys, text })
    }

    pub fn tenant(&self) -> Option<uuid::Uuid> {
        tenant_of(&self.keys)
    }

    /// Returns a document whose only destination is this entry of `file`, completed with the shared keys.
    pub fn complete(&self, file: &Document<'t>, entry: &Spanned<DeValue<'t>>) -> Document<'t> {
        let (span, mut entry) = (entry.span(), entry.clone());
        if let DeValue::Table(own) = entry.get_mut() {
            let is_other_tenant = self.tenant().zip(tenant_of(own)).is_some_and(|(shared, own)| shared != own);
            let stays_unnamed = is_other_tenant && !own.contains_key("tenant_name");
            fill(own, &self.keys, true);
            if stays_unnamed {
                own.remove("tenant_name");
            }
        }
        let (mut list, mut tree) = (DeArray::new(), DeTable::new());
        list.push(entry);
        tree.insert(Spanned::new(span.clone(), "destination".into()), Spanned::new(span.clone(), DeValue::Array(list)));
        file.joined(Spanned::new(span, tree), self.text)
    }
}

fn tenant_of(keys: &DeTable<'_>) -> Option<uuid::Uuid> {
    keys.get("tenant")?.get_ref().as_str()?.parse().ok()
}

/// With `has_references`, `NAME`, `NAME_file` and `NAME_env` are three ways to give one thing.
fn fill<'t>(own: &mut DeTable<'t>, shared: &DeTable<'t>, has_references: bool) {
    let stem = |key: &str| key.strip_suffix("_file").or(key.strip_suffix("_env")).unwrap_or(key).to_owned();
    let given: Vec<String> = own.keys().filter(|_| has_references).map(|key| stem(key.get_ref())).collect();
    for (key, value) in shared {
        let name: &str = key.get_ref();
        match (own.get_mut(name).map(Spanned::get_mut), value.get_ref()) {
            (Some(DeValue::Table(own)), DeValue::Table(shared)) => fill(own, shared, name != "settings"),
            (Some(_), _) => {}
            (None, DeValue::String(_)) if given.contains(&stem(name)) => {}
            (None, _) => drop(own.insert(key.clone(), value.clone())),
        }
    }
}

fn shifted_table<'t>(table: &DeTable<'t>) -> DeTable<'t> {
    table.iter().map(|(key, value)| (Spanned::new(shift(key.span()), key.get_ref().clone()), shifted(value))).collect()
}

fn shifted<'t>(value: &Spanned<DeValue<'t>>) -> Spanned<DeValue<'t>> {
    let inner = match value.get_ref() {
        DeValue::Table(table) => DeValue::Table(shifted_table(table)),
        DeValue::Array(list) => DeValue::Array(list.iter().map(shifted).collect()),
        other => other.clone(),
    };
    Spanned::new(shift(value.span()), inner)
}

const fn shift(span: Range<usize>) -> Range<usize> {
    span.start + SHARED_OFFSET..span.end + SHARED_OFFSET
}
