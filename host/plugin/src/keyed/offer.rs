//! The interface between the row filter and the ledger. The filter offers chunks of rows, and the ledger takes those to be
//! sent.

use std::collections::HashSet;
use std::sync::Arc;

use futures::future::BoxFuture;
use uuid::Uuid;
use waybill_rules::rows::KeyedQuery;
use waybill_source::{Batch, Column, Origin, RowSecret, key_columns};

/// Decides which rows are sent. An error says why the build cannot continue.
pub trait RowTaker: Send + Sync {
    /// Receives the source database and the column types of the row key, before any rows are offered.
    fn open<'a>(&'a self, _origin: &'a Origin, _key_type: &'a str) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async { Ok(()) })
    }

    /// Returns the positions of the rows to send, in any order.
    fn take<'a>(&'a self, offer: &'a RowOffer) -> BoxFuture<'a, Result<Vec<u32>, String>>;

    /// The usual value of `:delivered_until`, if this build uses an earlier one in order to find owed rows. Each offer then
    /// lists in [`RowOffer::old`] the rows that only the earlier value returns.
    fn watermark(&self) -> Option<&str> {
        None
    }

    /// An earlier value for `:period_start`, if rows of earlier periods are owed. Each offer then lists in
    /// [`RowOffer::old`] the rows that only the wider period returns.
    fn earlier_period_start(&self) -> Option<&str> {
        None
    }

    /// How many owed rows an earlier build has failed on.
    fn known_bad_rows(&self) -> u64 {
        0
    }

    /// Records the invalid rows, on which the builder fails, and whether the file is sent without them.
    fn note_bad_rows<'a>(&'a self, _rows: &'a [BadRow], _are_left_out: bool) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async { Ok(()) })
    }
}

/// What is needed to filter one query.
pub struct FilteredQuery {
    pub rule: KeyedQuery,
    pub secret: RowSecret,
    /// The value of `:delivered_until`.
    pub delivered_until: String,
    pub taker: Arc<dyn RowTaker>,
}

#[derive(Debug, serde::Serialize)]
pub struct BadRow {
    pub key: Uuid,
    /// The values of its key.
    pub words: Vec<String>,
    /// The builder's error for a file that contains only this row.
    pub cause: String,
}

/// Consecutive rows of a result.
#[derive(Debug, Default)]
pub struct RowOffer {
    /// The position of the first row, from 0.
    pub first: u32,
    pub keys: Vec<Uuid>,
    /// The digest of each row's values.
    pub digests: Vec<i64>,
    /// The keys and digests of the rows that the query would not return if it started at the usual watermark or period.
    pub old: (Vec<Uuid>, Vec<i64>),
    /// A number for each row, which the rows of one piece share. It is empty unless a column divides them into pieces.
    pub pieces: Vec<i32>,
    pub(super) batches: Vec<Batch>,
    pub(super) layout: Layout,
}

/// One entry for each row, or none if the query names no amount.
#[derive(Default)]
pub struct Amounts<'a> {
    /// `None` for a value that is no decimal number.
    pub values: Vec<Option<&'a str>>,
    pub currencies: Vec<&'a str>,
}

impl RowOffer {
    /// Each row as its batch and the position of its first value.
    pub(super) fn rows(&self) -> impl Iterator<Item = (&Batch, usize)> {
        self.batches
            .iter()
            .flat_map(|batch| (0..batch.cells.len()).step_by(self.layout.columns).map(move |at| (batch, at)))
    }

    /// The keys of all rows that are in one piece with any of these.
    pub fn in_pieces_of(&self, keys: &HashSet<Uuid>) -> HashSet<Uuid> {
        let rows = || self.keys.iter().zip(&self.pieces);
        let pieces: HashSet<_> = rows().filter(|(key, _)| keys.contains(key)).map(|(_, piece)| piece).collect();
        rows().filter(|(_, piece)| pieces.contains(piece)).map(|(key, _)| *key).collect()
    }

    /// The values of each row's key.
    pub fn words(&self) -> impl Iterator<Item = Vec<&str>> {
        self.rows().map(|(batch, at)| self.layout.key.iter().map(|column| batch.text_at(at + column)).collect())
    }

    /// Each row's creation time, or nothing if the query names none. These texts sort by time, and a null is empty.
    pub fn creation_times(&self) -> Vec<&str> {
        let of_rows = |column: usize| self.rows().map(|(batch, at)| batch.text_at(at + column)).collect();
        self.layout.created.map_or_default(of_rows)
    }

    /// The names of the columns in the query's `find_by`.
    pub fn search_columns(&self) -> Vec<String> {
        self.layout.find_by.iter().map(|(_, name)| name.clone()).collect()
    }

    /// The search terms of the rows whose positions are wanted, each with the digest of its row's key.
    pub fn search_terms(&self, secret: &RowSecret, is_wanted: impl Fn(u32) -> bool) -> Vec<(Uuid, Uuid)> {
        let mut terms = Vec::new();
        for (((batch, at), key), _) in
            self.rows().zip(&self.keys).zip(self.first..).filter(|(_, place)| is_wanted(*place))
        {
            let term =
                |(column, name): &(usize, String)| Some((secret.search_term(name, batch.text_at(at + column))?, *key));
            terms.extend(self.layout.find_by.iter().filter_map(term));
        }
        terms
    }

    pub fn amounts(&self) -> Amounts<'_> {
        let Some((amount, currency)) = self.layout.amount else { return Amounts::default() };
        let (values, currencies) = self
            .rows()
            .map(|(batch, at)| {
                let currency =
                    currency.map_or(self.layout.currency.as_str(), |column| batch.text_at(at + column).trim());
                let is_code = currency.len() <= 12 && !currency.contains(char::is_control);
                (
                    Some(batch.text_at(at + amount).trim()).filter(|text| is_decimal(text)),
                    if is_code { currency } else { "?" },
                )
            })
            .unzip();
        Amounts { values, currencies }
    }
}

fn is_decimal(text: &str) -> bool {
    let digits = text.strip_prefix('-').unwrap_or(text);
    digits.splitn(2, '.').all(|part| (1..100).contains(&part.len()) && part.bytes().all(|byte| byte.is_ascii_digit()))
}

/// The positions of the columns that contain a row's key, amount, creation time and search terms.
#[derive(Debug, Clone, Default)]
pub(super) struct Layout {
    pub columns: usize,
    pub key: Vec<usize>,
    amount: Option<(usize, Option<usize>)>,
    currency: String,
    created: Option<usize>,
    find_by: Vec<(usize, String)>,
}

impl Layout {
    pub fn of(rule: &KeyedQuery, columns: &[Column]) -> Result<Self, String> {
        let key = key_columns(&rule.row_key, columns).map_err(|fault| fault.to_string())?;
        Ok(Self {
            columns: columns.len(),
            key: key.into_iter().map(|(at, _)| at).collect(),
            amount: amount_columns(rule, columns)?,
            currency: rule.currency.clone().unwrap_or_default(),
            created: creation_column(rule, columns)?,
            find_by: rule.find_by.iter().map(|name| search_column(name, columns)).collect::<Result<_, _>>()?,
        })
    }
}

/// Says why a query's columns do not fit the names in its `row_key`, `amount`, `currency`, `created` or `find_by`.
pub fn column_error(rule: &KeyedQuery, columns: &[Column]) -> Option<String> {
    Layout::of(rule, columns).err()
}

fn find<'a>(columns: &'a [Column], name: &str) -> Result<Option<(usize, &'a Column)>, String> {
    let mut found = columns.iter().enumerate().filter(|(_, column)| column.name == name);
    match (found.next(), found.next()) {
        (only, None) => Ok(only),
        _ => Err(format!("it returns several columns named {name:?}; rename the others with AS")),
    }
}

fn creation_column(rule: &KeyedQuery, columns: &[Column]) -> Result<Option<usize>, String> {
    let Some(name) = &rule.created else { return Ok(None) };
    match find(columns, name)? {
        Some((at, column)) if column.of == "timestamp" => Ok(Some(at)),
        Some(_) => Err(format!("its `created` column {name:?} is not a timestamp; cast it to one")),
        None => Err(format!(
            "its `created` names the column {name:?}, which it does not return; select it, or remove `created`"
        )),
    }
}

fn search_column(name: &String, columns: &[Column]) -> Result<(usize, String), String> {
    let missing = || {
        format!(
            "its `find_by` names the column {name:?}, which it does not return; select it, or remove it from `find_by`"
        )
    };
    Ok((find(columns, name)?.ok_or_else(missing)?.0, name.clone()))
}

/// The position of the amount, and that of its currency if that is a column.
fn amount_columns(rule: &KeyedQuery, columns: &[Column]) -> Result<Option<(usize, Option<usize>)>, String> {
    let Some(name) = &rule.amount else { return Ok(None) };
    let (amount, column) = find(columns, name)?
        .ok_or_else(|| format!("its `amount` names the column {name:?}, which it does not return"))?;
    if !["integer", "text"].contains(&column.of.as_str()) {
        return Err(format!(
            "its `amount` column {name:?} has the type {}, which has no exact sum; cast it to a decimal type",
            column.of
        ));
    }
    let currency = rule.currency.as_deref().map_or(Ok(None), |name| find(columns, name))?.map(|(at, _)| at);
    match &rule.currency {
        Some(code)
            if currency.is_none() && !(code.len() == 3 && code.bytes().all(|byte| byte.is_ascii_uppercase())) =>
        {
            Err(format!("its `currency` {code:?} is neither one of its columns nor a code such as \"EUR\""))
        }
        _ => Ok(Some((amount, currency))),
    }
}
