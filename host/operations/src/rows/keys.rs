//! Finds the rows that a person names by their keys. Every command reads keys through this file.
//!
//! A key counts as it is spelled. Two other spellings count if the ledger has only the row that they mean: a UUID
//! without its hyphens, as banks quote it, and a value behind the apostrophe of Waybill's own tables. Any other
//! spelling gives at most a suggestion.

use std::collections::HashSet;

use uuid::Uuid;
use waybill_rows::NamedKeys;
use waybill_rules::answers::identifiers::{likely_spellings, with_hyphens};
use waybill_source::RowSecret;
use waybill_store::rows::ledgers::Ledger;
use waybill_store::rows::search;
use waybill_store::{Pool, StoreError};

use super::key_file::{self, MOST_KEYS};
use crate::error::OperationError;
use crate::text::csv::without_apostrophe;
use crate::text::words::{counted, grouped};

/// A message names at most this many keys.
const MOST_NAMED: usize = 10;
const CHUNK_KEYS: usize = 10_000;

pub(crate) const SPELLING: &str = "Enter keys exactly as the query returns them, with the same case and leading zeros.";

/// The values of a key, in the order of `row_key`.
pub(super) type Key = Vec<String>;

/// A key as a person has spelled it, and the id of the row that it means in one ledger.
pub(crate) type NamedRow = (Key, Uuid);

pub(super) fn id_of(secret: &RowSecret, key: &[String]) -> Uuid {
    secret.key(key.iter().map(String::as_str))
}

/// Those of these ids that a ledger has.
pub(super) async fn known(pool: &Pool, ids: &[Uuid]) -> Result<HashSet<Uuid>, StoreError> {
    let mut known = HashSet::new();
    for chunk in ids.chunks(CHUNK_KEYS) {
        known.extend(search::by_ledger(pool, chunk).await?.into_iter().flat_map(|rows| rows.keys));
    }
    Ok(known)
}

/// Finds the row of each key in one ledger. A key that the ledger lacks gets the id of its exact spelling.
pub(super) async fn resolve(pool: &Pool, ledger: &Ledger, keys: Vec<Key>) -> Result<Vec<NamedRow>, StoreError> {
    let secret = RowSecret::new(&ledger.secret.0);
    let plain = |value: &String| {
        let value = without_apostrophe(value).unwrap_or(value);
        with_hyphens(value).unwrap_or_else(|| value.to_owned())
    };
    let spelled = keys.into_iter().map(|key| {
        let other: Key = key.iter().map(plain).collect();
        (id_of(&secret, &key), (other != key).then(|| id_of(&secret, &other)), key)
    });
    let spelled: Vec<_> = spelled.collect();
    let both: Vec<_> = spelled.iter().filter_map(|(exact, other, _)| Some([*exact, (*other)?])).flatten().collect();
    let known = known(pool, &both).await?;
    let meant = |exact, other: Option<Uuid>| other.filter(|id| known.contains(id) && !known.contains(&exact));
    Ok(spelled.into_iter().map(|(exact, other, key)| (key, meant(exact, other).unwrap_or(exact))).collect())
}

/// The keys that were typed, and then those of the file.
pub(super) fn read(row_key: &[String], words: &[String], file: Option<&str>) -> Result<Vec<Key>, OperationError> {
    let mut keys = all_typed(row_key, words)?;
    keys.extend(file.map(|text| key_file::read(row_key, text)).transpose()?.into_iter().flatten());
    require_few_enough(keys.len())?;
    Ok(keys)
}

/// The rows whose keys were typed or given in a file, each once.
pub(crate) async fn named_rows(
    pool: &Pool,
    ledger: &Ledger,
    words: &[String],
    file: Option<&str>,
) -> Result<Vec<NamedRow>, OperationError> {
    let (mut rows, mut seen) = (resolve(pool, ledger, read(&ledger.row_key, words, file)?).await?, HashSet::new());
    rows.retain(|(_, id)| seen.insert(*id));
    Ok(rows)
}

/// The digests of the keys in a file.
pub async fn digests_in_file(pool: &Pool, ledger: &Ledger, text: &str) -> Result<NamedKeys, OperationError> {
    Ok(named_rows(pool, ledger, &[], Some(text)).await?.into_iter().map(|(_, id)| id).collect())
}

/// A question such as ` Did you mean “000417”?`, if a ledger has keys that resemble these unknown ones. Otherwise it is
/// empty.
pub(super) async fn suggestion(pool: &Pool, ledgers: &[Ledger], unknown: &[Key]) -> Result<String, StoreError> {
    let mut likely = Vec::new();
    for key in unknown.iter().take(MOST_NAMED) {
        for (place, value) in key.iter().enumerate() {
            // Someone may also have written several keys into one value.
            let listed = value.split([',', ';']).take(MOST_NAMED).map(|part| part.trim().to_owned());
            for spelling in likely_spellings(value).into_iter().chain(listed) {
                let mut other = key.clone();
                other.splice(place..=place, [spelling]);
                likely.extend(ledgers.iter().map(|one| (id_of(&RowSecret::new(&one.secret.0), &other), other.clone())));
            }
        }
    }
    let known = known(pool, &likely.iter().map(|(id, _)| *id).collect::<Vec<_>>()).await?;
    let mut meant: Vec<_> = likely.into_iter().filter(|(id, _)| known.contains(id)).map(|(_, key)| key).collect();
    meant.sort();
    meant.dedup();
    Ok(if meant.is_empty() { String::new() } else { format!(" Did you mean {}?", quoted(&meant)) })
}

/// The first few of these keys, in quotation marks.
pub(super) fn quoted(keys: &[Key]) -> String {
    some_of(keys.iter().map(|key| format!("“{}”", crate::text::words::quoted(&key.join(", "), 100))))
}

pub(super) fn some_of(all: impl ExactSizeIterator<Item = String>) -> String {
    let more = all.len().saturating_sub(MOST_NAMED);
    let named = all.take(MOST_NAMED).collect::<Vec<_>>().join(", ");
    if more == 0 { named } else { format!("{named} and {}", counted(more as u64, "other")) }
}

/// Reads one word for each column: the values in their order, or each as `column=value` in any order.
pub(super) fn typed(row_key: &[String], words: &[String]) -> Option<Key> {
    let named = |column: &String| {
        words.iter().find_map(|word| Some(word.strip_prefix(column.as_str())?.strip_prefix('=')?.to_owned()))
    };
    (words.len() == row_key.len())
        .then(|| row_key.iter().map(named).collect::<Option<_>>().unwrap_or_else(|| words.to_vec()))
}

/// Reads the words as one key after another.
fn all_typed(row_key: &[String], words: &[String]) -> Result<Vec<Key>, OperationError> {
    require_few_enough(words.len() / row_key.len().max(1))?;
    let keys: Option<_> = words.chunks(row_key.len().max(1)).map(|words| typed(row_key, words)).collect();
    keys.ok_or_else(|| {
        OperationError::invalid(format!("give one value for each column of a key: {}", row_key.join(", ")))
    })
}

fn require_few_enough(keys: usize) -> Result<(), OperationError> {
    if keys <= MOST_KEYS {
        return Ok(());
    }
    Err(OperationError::invalid(format!(
        "the request names more than {} keys, so split it; nothing was done",
        grouped(MOST_KEYS as u64)
    )))
}
