//! Finds the rows that some words mean: a row's key, its label, or a value of a column in `find_by`.

use std::collections::{HashMap, HashSet};

use uuid::Uuid;
use waybill_source::{RowLabel, RowSecret};
use waybill_store::Pool;
use waybill_store::rows::ledgers::Ledger;
use waybill_store::rows::search::{self, SearchColumn};

use super::keys::{self, Key};
use crate::error::OperationError;

/// A search or a list has at most this many rows.
pub const MOST_LISTED: u32 = 100_000;

/// A row that a search may mean.
pub(super) struct Candidate<'a> {
    pub ledger: &'a Ledger,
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
    ledgers: &'a [Ledger],
    words: &[String],
) -> Result<Matches<'a>, OperationError> {
    let columns = search::columns(pool, &ledgers.iter().map(|ledger| ledger.id).collect::<Vec<_>>()).await?;
    let mut rows = by_key(pool, ledgers, words).await?;
    let typed_key = rows.iter().find_map(|one| one.key.clone());
    let known = keys::known(pool, &rows.iter().map(|one| one.id).collect::<Vec<_>>()).await?;
    rows.retain(|one| known.contains(&one.id));
    let others = by_other_names(pool, ledgers, &columns, &words.join(" ")).await?;
    let mut matches = Matches { rows, typed_key, columns };
    matches.add(others);
    Ok(matches)
}

/// Like [`of_words`], for the text of a search field. The values of a key with several columns are separated by blanks
/// or commas.
pub(super) async fn of_text<'a>(pool: &Pool, ledgers: &'a [Ledger], text: &str) -> Result<Matches<'a>, OperationError> {
    let mut matches = of_words(pool, ledgers, &[text.to_owned()]).await?;
    let parts: Vec<_> = text.split([' ', ',']).filter(|part| !part.is_empty()).map(str::to_owned).collect();
    if parts.len() > 1 {
        matches.add(of_words(pool, ledgers, &parts).await?.rows);
    }
    // People also type what the row is before its number, as in "order 4711".
    if let ([], [_, number]) = (matches.rows.as_slice(), parts.as_slice()) {
        matches.add(of_words(pool, ledgers, std::slice::from_ref(number)).await?.rows);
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
    ledgers: &'a [Ledger],
    words: &[String],
) -> Result<Vec<Candidate<'a>>, OperationError> {
    let mut candidates = Vec::new();
    for ledger in ledgers {
        for (key, id) in keys::resolve(pool, ledger, Vec::from_iter(keys::typed(&ledger.row_key, words))).await? {
            let values: Vec<_> =
                ledger.row_key.iter().zip(&key).map(|(column, value)| format!("{column}={value}")).collect();
            candidates.push(Candidate { ledger, id, name: values.join(", "), key: Some(key) });
        }
    }
    Ok(candidates)
}

/// The rows that have this text as a label, or in a column of `find_by`.
async fn by_other_names<'a>(
    pool: &Pool,
    ledgers: &'a [Ledger],
    columns: &[SearchColumn],
    text: &str,
) -> Result<Vec<Candidate<'a>>, OperationError> {
    let (mut terms, mut labels) = (HashMap::new(), HashMap::new());
    let secrets: HashMap<_, _> = ledgers.iter().map(|one| (one.id, (one, RowSecret::new(&one.secret.0)))).collect();
    for SearchColumn { ledger, column, .. } in columns {
        let Some((ledger, secret)) = secrets.get(ledger) else { continue };
        let Some(column) = column else {
            labels.insert(RowLabel::Word(text).digest(secret), (*ledger, format!("label {text}")));
            continue;
        };
        let value = text.strip_prefix(column.as_str()).and_then(|rest| rest.strip_prefix('=')).unwrap_or(text);
        terms.extend(secret.search_term(column, value).map(|term| (term, (*ledger, format!("{column}={value}")))));
    }
    let [of_terms, of_labels] = [&terms, &labels].map(|digests| digests.keys().copied().collect::<Vec<_>>());
    let found = search::rows_with(pool, &of_terms, &of_labels, MOST_LISTED + 1).await?.into_iter().filter_map(
        |(digest, id)| {
            let (ledger, name) = terms.get(&digest).or(labels.get(&digest))?;
            Some(Candidate { ledger, id, name: name.clone(), key: None })
        },
    );
    let mut found: Vec<_> = found.collect();
    found.sort_by_key(|one| (one.ledger.id, one.id));
    Ok(found)
}
