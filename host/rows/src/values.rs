//! Reads the values of single rows, to show them to people who decide about the rows. The ledger stores
//! only digests, so the values come from a kept file's rows or from running the query again.

use std::collections::{BTreeMap, HashSet};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use uuid::Uuid;
use waybill_plugin::Destination;
use waybill_rules::keeping::{RowTable, shown_value};
use waybill_rules::rows::{DELIVERED_UNTIL, KeyedQuery};
use waybill_rules::zone::Zone;
use waybill_source::{RowSecret, SourceError};
use waybill_store::rows::ledgers::Ledger;
use waybill_store::rows::search::RowsOfLedger;

/// Some rows of one query.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct RowValues {
    pub query: String,
    pub columns: Vec<String>,
    /// By the id of each row. A null is an empty text. A long value is cut, and ends with `…`.
    pub rows: BTreeMap<Uuid, Vec<String>>,
    /// True if the source has these values now. Otherwise the file was built from them.
    pub are_current: bool,
    pub row_key: Vec<String>,
    /// The column with the amount.
    pub amount: Option<String>,
    /// The column with the currency, or one currency for all rows.
    pub currency: Option<String>,
    /// Further columns by which people find a row.
    #[serde(default)]
    pub find_by: Vec<String>,
    /// In a list of the rows of several jobs: the job with whose file these values were kept.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub job: Option<Uuid>,
}

impl RowValues {
    fn new(ledger: &Ledger, rule: Option<&KeyedQuery>, columns: Vec<String>, are_current: bool) -> Self {
        Self {
            query: ledger.query.clone(),
            columns,
            rows: BTreeMap::new(),
            are_current,
            row_key: ledger.row_key.clone(),
            amount: rule.and_then(|rule| rule.amount.clone()),
            currency: rule.and_then(|rule| rule.currency.clone()),
            find_by: rule.map_or_default(|rule| rule.find_by.clone()),
            job: None,
        }
    }

    /// The column that says who a row is about: one that is called like a name, or else the first of `find_by`.
    pub fn name_column(&self) -> Option<&String> {
        const NAMES: [&str; 7] = ["name", "payee", "creditor", "supplier", "vendor", "customer", "debtor"];
        let is_name = |column: &&String| {
            let last_word = column.rsplit(['_', ' ']).next().unwrap_or_default();
            NAMES.iter().any(|name| last_word.eq_ignore_ascii_case(name)) && !self.row_key.contains(column)
        };
        let known = self.find_by.iter().filter(|name| self.columns.contains(name));
        known.clone().chain(&self.columns).find(is_name).or(known.into_iter().next())
    }

    pub fn name_of(&self, id: Uuid) -> Option<&String> {
        let column = self.name_column()?;
        self.columns.iter().zip(self.rows.get(&id)?).find(|(name, _)| *name == column).map(|(_, value)| value)
    }

    /// Removes all columns but the key, the amount with its currency, and those of `find_by`.
    pub fn keep_identifying_columns(&mut self) {
        let named: Vec<_> =
            self.row_key.iter().chain(&self.amount).chain(&self.currency).chain(&self.find_by).collect();
        let are_kept: Vec<_> = self.columns.iter().map(|column| named.contains(&column)).collect();
        for values in self.rows.values_mut().chain([&mut self.columns]) {
            let mut are_kept = are_kept.iter();
            values.retain(|_| are_kept.next() == Some(&true));
        }
    }

    /// The positions of the key's columns. It is empty if one is missing, so that no row is recognized.
    fn key_positions(&self) -> Vec<usize> {
        let position = |name: &String| self.columns.iter().position(|column| column == name);
        self.row_key.iter().map(position).collect::<Option<_>>().unwrap_or_default()
    }

    /// The wanted rows among those that were kept with a file.
    pub fn kept(ledger: &Ledger, rule: Option<&KeyedQuery>, table: &RowTable, wanted: &HashSet<Uuid>) -> Self {
        let mut values = Self::new(ledger, rule, table.columns.clone(), false);
        let (key, secret) = (values.key_positions(), RowSecret::new(&ledger.secret.0));
        for row in &table.rows {
            let id = secret.key(key.iter().filter_map(|at| row.get(*at)).map(String::as_str));
            if wanted.contains(&id) {
                values.rows.insert(id, row.clone());
            }
        }
        values
    }

    /// Runs the query with a job's parameters, and reads until it has found all the wanted rows.
    pub async fn current(
        destination: &Destination,
        ledger: &Ledger,
        scope: &Value,
        wanted: &RowsOfLedger,
    ) -> Result<Self, SourceError> {
        let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        let own = scope.as_object().into_iter().flatten().map(|(name, value)| (name.clone(), text(value)));
        let parameters: Vec<_> =
            own.chain([(DELIVERED_UNTIL.to_owned(), Zone::default().rfc_3339(wanted.since))]).collect();
        let mut rows = destination.open_query(&ledger.query, &parameters).await?;
        let columns: Vec<_> = rows.columns().iter().map(|column| column.name.clone()).collect();
        let (width, rule) = (columns.len().max(1), destination.version().rows.queries.get(&ledger.query));
        let mut values = Self::new(ledger, rule, columns, true);
        let (key, secret) = (values.key_positions(), RowSecret::new(&ledger.secret.0));
        let mut missing: HashSet<_> = wanted.keys.iter().collect();
        while !missing.is_empty() && !key.is_empty() {
            let batch = rows.next_batch().await?;
            if batch.cells.is_empty() {
                break;
            }
            for start in (0..batch.cells.len()).step_by(width) {
                let id = secret.key(key.iter().map(|at| batch.text_at(start + at)));
                if missing.remove(&id) {
                    // The result may be relayed through PostgreSQL, whose texts cannot have a NUL.
                    let row = (start..start + width).map(|at| shown_value(batch.text_at(at)).replace('\0', " "));
                    values.rows.insert(id, row.collect());
                }
            }
        }
        Ok(values)
    }
}
