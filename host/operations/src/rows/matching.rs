//! Finds the rows that some words mean: a row's key, its label, or a value of a column in `find_by`.

use std::collections::{HashMap, HashSet};

use uuid::Uuid;
use waybill_source::{RowLabel, RowSecret};
use waybill_store::Pool;
use waybill_store::rows::records::Record;
use waybill_store::rows::search::{self, SearchColumn};

use super::keys::{self, Key};
use crate::error::OperationError;

/// A search or a list has at most this many rows.
pub const MOST_LISTED: u32 = 100_000;

/// A row that a search may mean.
pub(super) struct Candidate<'a> {
    pub record: &'a Record,
    pub id: Uuid,
    /// How it was found, such as `order_number=4711`.
    pub name: String,
    pub key: Option<Key>,
}

pub(super) struct Matches<'a> {
    pub rows: Vec<Candidate<'a>>,
    /// The words as a key, if they fit the key of a ledger, whether or not it has that row.
    pub typed_key: Option<Key>,
    pub columns: Vec<SearchColumn>,
}

pub(super) async fn of_words<'a>(
    pool: &Pool,
    records: &'a [Record],
    words: &[String],
) -> Result<Matches<'a>, OperationError> {
    let columns = search::columns(pool, &records.iter().map(|record| record.id).collect::<Vec<_>>()).await?;
    let mut rows = by_key(pool, records, words).await?;
    let typed_key = rows.iter().find_map(|one| one.key.clone());
    let known = keys::known(pool, &rows.iter().map(|one| one.id).collect::<Vec<_>>()).await?;
    rows.retain(|one| known.contains(&one.id));
    let others = by_other_names(pool, records, &columns, &words.join(" ")).await?;
    let mut matches = Matches { rows, typed_key, columns };
    matches.add(others);
    Ok(matches)
}

/// Like [`of_words`], for the text of a search field. The values of a key with several columns are separated by blanks
/// or commas.
pub(super) async fn of_text<'a>(pool: &Pool, records: &'a [Record], text: &str) -> Result<Matches<'a>, OperationError> {
    let mut matches = of_words(pool, records, &[text.to_owned()]).await?;
    let parts: Vec<_> = text.split([' ', ',']).filter(|part| !part.is_empty()).map(str::to_owned).collect();
    if parts.len() > 1 {
        matches.add(of_words(pool, records, &parts).await?.rows);
    }
    // People also type what the row is before its number, as in "order 4711".
    if let ([], [_, number]) = (matches.rows.as_slice(), parts.as_slice()) {
        matches.add(of_words(pool, records, std::slice::from_ref(number)).await?.rows);
    }
    Ok(matches)
}

impl<'a> Matches<'a> {
    fn add(&mut self, more: Vec<Candidate<'a>>) {
        let mut seen: HashSet<_> = self.rows.iter().map(|one| one.id).collect();
        self.rows.extend(more.into_iter().filter(|one| seen.insert(one.id)));
    }
}

async fn by_key<'a>(
    pool: &Pool,
    records: &'a [Record],
    words: &[String],
) -> Result<Vec<Candidate<'a>>, OperationError> {
    let mut candidates = Vec::new();
    for record in records {
        for (key, id) in keys::resolve(pool, record, Vec::from_iter(keys::typed(&record.row_key, words))).await? {
            let values: Vec<_> =
                record.row_key.iter().zip(&key).map(|(column, value)| format!("{column}={value}")).collect();
            candidates.push(Candidate { record, id, name: values.join(", "), key: Some(key) });
        }
    }
    Ok(candidates)
}

/// The rows that have this text as a label, or in a column of `find_by`.
async fn by_other_names<'a>(
    pool: &Pool,
    records: &'a [Record],
    columns: &[SearchColumn],
    text: &str,
) -> Result<Vec<Candidate<'a>>, OperationError> {
    let (mut terms, mut labels) = (HashMap::new(), HashMap::new());
    let secrets: HashMap<_, _> = records.iter().map(|one| (one.id, (one, RowSecret::new(&one.secret.0)))).collect();
    for SearchColumn { record, column, .. } in columns {
        let Some((record, secret)) = secrets.get(record) else { continue };
        let Some(column) = column else {
            labels.insert(RowLabel::Word(text).digest(secret), (*record, format!("label {text}")));
            continue;
        };
        let value = text.strip_prefix(column.as_str()).and_then(|rest| rest.strip_prefix('=')).unwrap_or(text);
        terms.extend(secret.search_term(column, value).map(|term| (term, (*record, format!("{column}={value}")))));
    }
    let [of_terms, of_labels] = [&terms, &labels].map(|digests| digests.keys().copied().collect::<Vec<_>>());
    let found = search::rows_with(pool, &of_terms, &of_labels, MOST_LISTED + 1).await?.into_iter().filter_map(
        |(digest, id)| {
            let (record, name) = terms.get(&digest).or(labels.get(&digest))?;
            Some(Candidate { record, id, name: name.clone(), key: None })
        },
    );
    let mut found: Vec<_> = found.collect();
    found.sort_by_key(|one| (one.record.id, one.id));
    Ok(found)
}
