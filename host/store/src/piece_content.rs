//! Masks the values and amounts of pieces for callers who may not see the content of files.
//!
//! A piece is often a single row. Its value (what its rows share, such as an order number) and its amount therefore
//! reveal content.
//!
//! The value is part of the file's name, which any message may quote. So it is masked in the finished API response,
//! event or log entry, for each piece whose id occurs there. An amount cannot be recognised in a message, so it is
//! masked when it is read from the database.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use serde_json::Value;
use uuid::Uuid;
use uuid::fmt::Hyphenated;
use waybill_rules::shown::literal;

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;

pub const MASK: &str = "***";
/// A shorter value is masked only as part of a file name. In a sentence, it could not be told from a count or an
/// ordinary word.
const SHORTEST_IN_SENTENCES: usize = 4;
/// These fields may consist of nothing but a piece's value. Other fields without a space are codes, dates and keys,
/// which masking would make invalid.
const NAMING_FIELDS: [&str; 6] = ["file", "file_name", "name", "quote", "reference", "references"];

/// Whether a receiver of events gets the values of pieces.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PieceContent {
    Shown,
    Masked,
}

tokio::task_local! {
    static UNMASKED_TENANTS: Vec<Uuid>;
}

/// Runs a request whose caller may see the content of these tenants only.
pub async fn masked_except_at<T>(tenants: Vec<Uuid>, request: impl Future<Output = T>) -> T {
    UNMASKED_TENANTS.scope(tenants, request).await
}

/// The tenants whose content the current request's caller may see. `None` if nothing is masked.
pub(crate) fn unmasked_tenants() -> Option<Vec<Uuid>> {
    UNMASKED_TENANTS.try_with(Vec::clone).ok()
}

pub(crate) fn is_masked_at(tenant: Uuid) -> bool {
    UNMASKED_TENANTS.try_with(|tenants| !tenants.contains(&tenant)).unwrap_or(false)
}

/// True if the job sends a piece, and the current request's caller may not see its amount.
pub(crate) async fn is_amount_masked(pool: &Pool, job: Uuid) -> Result<bool, StoreError> {
    is_sum_masked(pool, job, false).await
}

/// Like [`is_amount_masked`], but the sum of selected rows is content for any job. A caller could otherwise learn each
/// amount by selecting one row at a time.
pub(crate) async fn is_sum_masked(pool: &Pool, job: Uuid, is_selection: bool) -> Result<bool, StoreError> {
    if UNMASKED_TENANTS.try_with(|_| ()).is_err() {
        return Ok(false);
    }
    let query = sqlx::query_scalar!(
        "-- store::tenant_of_piece
         SELECT tenant_id FROM export_jobs AS job WHERE id = $1 AND ($2 OR run_of(job) IS NOT NULL)",
        job,
        is_selection
    );
    Ok(run!(pool, "tenant_of_piece", query.fetch_optional)?.is_some_and(is_masked_at))
}

/// Masks the values of the pieces that the document mentions, and of the job that it is `about`.
pub async fn mask_document(pool: &Pool, document: &mut Value, about: Option<Uuid>) -> Result<(), StoreError> {
    let text = document.to_string();
    let ids = text.as_bytes().windows(Hyphenated::LENGTH).filter_map(|id| Uuid::try_parse_ascii(id).ok());
    let ids: BTreeSet<_> = ids.chain(about).collect();
    let masks = Masks::read(pool, &Vec::from_iter(ids)).await?;
    if !masks.is_empty() {
        masks.apply_within(document, "");
    }
    Ok(())
}

/// The values of some pieces, and the names that contain them.
pub struct Masks(Vec<Mask>);

struct Mask {
    clear: String,
    masked: String,
}

impl Masks {
    /// Reads the masks for these ids. Ids that belong neither to a piece nor to an answer about one are ignored.
    pub async fn read(pool: &Pool, ids: &[Uuid]) -> Result<Self, StoreError> {
        if ids.is_empty() {
            return Ok(Self(Vec::new()));
        }
        let unmasked = unmasked_tenants().unwrap_or_default();
        let query = sqlx::query_as!(
            Mask,
            r#"-- store::piece_masks
               SELECT clear AS "clear!", masked AS "masked!" FROM piece_masks($1, $2)"#,
            ids,
            &unmasked
        );
        let mut masks = run!(pool, "piece_masks", query.fetch_all)?;
        // A message marks the backticks in a name that it quotes, so that spelling needs a mask too.
        let quoted = masks.iter().filter(|mask| mask.clear.contains('`'));
        let quoted: Vec<_> =
            quoted.map(|mask| Mask { clear: literal(&mask.clear), masked: literal(&mask.masked) }).collect();
        masks.extend(quoted);
        masks.sort_by_key(|mask| Reverse(mask.clear.len()));
        Ok(Self(masks))
    }

    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn apply(&self, text: &str) -> String {
        self.0.iter().fold(text.to_owned(), |text, mask| mask.apply(text))
    }

    fn apply_within(&self, document: &mut Value, field: &str) {
        match document {
            Value::String(text) => {
                let whole = self.0.iter().find(|mask| mask.clear == *text).filter(|_| NAMING_FIELDS.contains(&field));
                *text = whole.map_or_else(|| self.apply(text), |mask| mask.masked.clone());
            }
            Value::Array(items) => items.iter_mut().for_each(|item| self.apply_within(item, field)),
            Value::Object(fields) => fields.iter_mut().for_each(|(name, value)| self.apply_within(value, name)),
            Value::Null | Value::Bool(_) | Value::Number(_) => {}
        }
    }
}

impl Mask {
    fn apply(&self, text: String) -> String {
        let is_bare = self.masked == MASK;
        if !text.contains(&self.clear) || (is_bare && (self.clear.len() < SHORTEST_IN_SENTENCES || !text.contains(' ')))
        {
            return text;
        }
        // A value that is not part of a file name may also occur within a date, an id or a key, or as a number in a
        // log's JSON. Masking it there would corrupt them.
        let joins = |letter: char| letter.is_alphanumeric() || (is_bare && letter == '-');
        let (mut result, mut rest) = (String::new(), text.as_str());
        while let Some((before, after)) = rest.split_once(&self.clear) {
            result.push_str(before);
            let stays = result.ends_with(joins) || after.starts_with(joins) || result.ends_with("\":");
            result.push_str(if stays { &self.clear } else { &self.masked });
            rest = after;
        }
        result + rest
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_value_is_masked_in_names_and_sentences_but_not_in_dates_counts_or_codes() {
        let pairs = [("pay-2027", "pay-***"), ("pay-2", "pay-***"), ("2027", MASK), ("2", MASK), ("failed", MASK)];
        let masks = Masks(pairs.map(|(clear, masked)| Mask { clear: clear.into(), masked: masked.into() }).into());
        for (field, text, expected) in [
            ("at", "in/.pay-2027.csv.part", "in/.pay-***.csv.part"),
            ("why", "2 of pay-2.ack and pay-25.csv", "2 of pay-***.ack and pay-25.csv"),
            ("why", "No employee 2027 on 2027-01-01.", "No employee *** on 2027-01-01."),
            ("reference", "2", MASK),
            ("state", "failed", "failed"),
        ] {
            let mut document = json!([{ field: text }]);
            masks.apply_within(&mut document, "");
            assert_eq!(document, json!([{ field: expected }]));
        }
    }
}
