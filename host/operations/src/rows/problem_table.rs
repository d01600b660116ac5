//! Lays out the refused and invalid rows of a delivery as one table, for a page, a spreadsheet or a terminal.

use uuid::Uuid;
use waybill_rows::RowValues;
use waybill_rules::answers::codes::without_code;
use waybill_rules::answers::mentions::MENTIONED;
use waybill_store::answers::read::RowVerdict;
use waybill_store::rows::search::InvalidRow;

use super::key_file;
use super::problems::ProblemRows;
use crate::answers::verdict_in_words;
use crate::csv;

pub struct ProblemTable {
    /// The query's columns, apart from the key, the amount and the currency.
    pub columns: Vec<String>,
    pub lines: Vec<ProblemLine>,
}

#[derive(Default)]
pub struct ProblemLine {
    /// `None` for a whole file, a group of rows, and a row that the ledger does not know.
    pub id: Option<Uuid>,
    /// The values of its row key, if they are known.
    pub key: Vec<String>,
    /// The key, or else what the partner calls it.
    pub name: String,
    /// An exact decimal, and its currency.
    pub amount: Option<(String, String)>,
    /// For example `refused (RJCT), written off`.
    pub status: String,
    pub code: String,
    /// Empty unless the code is a known one.
    pub meaning: String,
    /// The words of the partner or the builder.
    pub reason: String,
    /// One for each of the table's columns.
    pub values: Vec<String>,
    /// `None` if its values are not known.
    pub has_current_values: Option<bool>,
    pub can_retry: bool,
    pub can_give_up: bool,
    pub is_duplicate: bool,
}

impl ProblemLine {
    fn refused(row: &RowVerdict, rows: &ProblemRows) -> Self {
        let (name, status) = verdict_in_words(row);
        let (code, meaning) = row.reason_code.clone().map_or_else(
            || (if row.code == MENTIONED { String::new() } else { row.code.clone() }, String::new()),
            |known| (known.code, known.meaning),
        );
        Self {
            id: row.id,
            key: row.id.and_then(|id| rows.keys.get(&id)).cloned().unwrap_or_default(),
            name,
            amount: row.amount.clone().zip(row.currency.clone()),
            status,
            reason: without_code(row.reason.as_deref().unwrap_or_default(), row.reason_code.as_ref()).to_owned(),
            code,
            meaning,
            can_retry: row.awaits_decision,
            can_give_up: row.awaits_decision,
            is_duplicate: row.is_duplicate,
            ..Self::default()
        }
    }

    fn invalid(row: &InvalidRow) -> Self {
        let key = row.key.clone().unwrap_or_default();
        Self {
            id: Some(row.id),
            name: key.join(", "),
            key,
            status: "invalid, and not sent".to_owned(),
            reason: row.cause.clone().unwrap_or_default(),
            can_give_up: true,
            ..Self::default()
        }
    }

    fn add_values(&mut self, columns: &[String], from: &RowValues, row: &[String]) {
        let value = |name: &String| {
            from.columns.iter().zip(row).find(|(column, _)| *column == name).map(|(_, value)| value.clone())
        };
        self.values = columns.iter().map(|name| value(name).unwrap_or_default()).collect();
        self.has_current_values = Some(from.are_current);
        if self.key.is_empty() {
            self.key = from.row_key.iter().filter_map(value).collect();
            let key = self.key.join(", ");
            self.name = if self.name.is_empty() { key } else { format!("{} (key {key})", self.name) };
        }
        let currency = from.currency.as_ref().map(|name| value(name).unwrap_or_else(|| name.clone()));
        let amount =
            from.amount.as_ref().and_then(value).filter(|amount| amount.parse::<f64>().is_ok_and(f64::is_finite));
        self.amount = self.amount.take().or(amount.map(|amount| (amount, currency.unwrap_or_default())));
    }

    /// Says where its values come from.
    pub fn origin_of_values(&self) -> &'static str {
        self.has_current_values.map_or("", |are_current| if are_current { "today's" } else { "as sent" })
    }
}

impl ProblemTable {
    pub fn of(rows: &ProblemRows) -> Self {
        let mut columns = Vec::new();
        for values in &rows.values {
            // The current amount may differ from the one that was sent. In that case it keeps a column of its own.
            let has_new_amount = |row: &RowVerdict| {
                let now = row.id.and_then(|id| {
                    values
                        .columns
                        .iter()
                        .zip(values.rows.get(&id)?)
                        .find(|(name, _)| Some(*name) == values.amount.as_ref())
                });
                now.zip(row.amount.as_ref()).is_some_and(|((_, now), sent)| now.trim() != sent)
            };
            let amount = values.amount.iter().filter(|_| !rows.items.iter().any(has_new_amount));
            let shown: Vec<_> = values.row_key.iter().chain(amount).chain(&values.currency).collect();
            for column in values.columns.iter().filter(|column| !shown.contains(column)) {
                if !columns.contains(column) {
                    columns.push(column.clone());
                }
            }
        }
        let mut lines: Vec<_> = rows
            .items
            .iter()
            .map(|row| ProblemLine::refused(row, rows))
            .chain(rows.invalid.iter().map(ProblemLine::invalid))
            .collect();
        for line in &mut lines {
            line.values = vec![String::new(); columns.len()];
            let found = line.id.and_then(|id| rows.values.iter().find_map(|from| Some((from, from.rows.get(&id)?))));
            if let Some((from, row)) = found {
                line.add_values(&columns, from, row);
            }
        }
        Self { columns, lines }
    }

    /// Says which values are shown. `why_unread` is the reason why the source could not be read.
    pub fn note_on_values(&self, why_unread: Option<&str>) -> Option<String> {
        let has = |state| self.lines.iter().any(|line| line.id.is_some() && line.has_current_values == state);
        let known = match (has(Some(true)), has(Some(false))) {
            (true, true) => {
                Some("Values marked as today's come from your database, and may differ from what was sent.")
            }
            (true, false) => Some("These are today's values from your database, which may differ from what was sent."),
            (false, true) => Some("These are the values that were sent."),
            (false, false) => None,
        };
        let missing = has(None).then(|| match why_unread {
            Some(why) => format!("Some values could not be read from your database. {why}"),
            None => "A row has no values if the query no longer returns it under the same key.".to_owned(),
        });
        known.map(str::to_owned).into_iter().chain(missing).reduce(|known, missing| format!("{known} {missing}"))
    }

    pub fn csv(&self) -> String {
        const FIRST: [&str; 8] = ["Row", "Amount", "Currency", "Status", "Code", "Meaning", "Reason", "Values"];
        // `--keys` reads the last columns, because the first one can have the partner's label or a line number.
        let key_length = self.lines.iter().map(|line| line.key.len()).max().unwrap_or_default().max(1);
        let columns: Vec<_> =
            self.columns.iter().map(|name| csv::field(name)).chain((0..key_length).map(key_file::heading)).collect();
        let headers: Vec<_> = FIRST.into_iter().chain(columns.iter().map(String::as_str)).collect();
        let fields = |line: &ProblemLine| {
            let (amount, currency) = line.amount.clone().unwrap_or_default();
            let texts = [&currency, &line.status, &line.code, &line.meaning, &line.reason].map(String::as_str);
            let texts =
                texts.into_iter().chain([line.origin_of_values()]).chain(line.values.iter().map(String::as_str));
            let key = (0..key_length).map(|place| line.key.get(place).map_or("", String::as_str));
            [csv::field(&line.name), amount].into_iter().chain(texts.chain(key).map(csv::field)).collect()
        };
        csv::document(&headers, self.lines.iter().map(fields))
    }
}
