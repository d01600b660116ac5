//! Joins listed rows with their values, for a page, a spreadsheet or a terminal.

use std::collections::HashMap;

use waybill_rows::RowValues;
use waybill_rules::zone::Zone;

use super::key_file;
use super::list::RowList;
use super::listed_row::ListedRow;
use super::values::CurrentValues;
use crate::text::csv;

pub const RESTRICTED_VALUES: &str = "Because the files are encrypted, only the key, the amount and the find_by columns \
    are shown, and only for rows that were refused, returned, invalid or searched for.";

pub struct RowsTable {
    /// The query's columns, apart from the key, the amount and the currency. Those that name a row come first.
    pub columns: Vec<String>,
    pub lines: Vec<TableLine>,
    /// Says which values are shown, and why others are not.
    pub note: Option<String>,
}

pub struct TableLine {
    /// It has the key and the amount from its values, if they were not known otherwise.
    pub row: ListedRow,
    /// One for each of the table's columns.
    pub values: Vec<String>,
    /// `None` if its values are not known.
    pub has_current_values: Option<bool>,
}

/// The values of one row, and the query that they are from.
type Found<'a> = (&'a RowValues, &'a [String]);

fn value<'a>((from, row): Found<'a>, column: &str) -> Option<&'a String> {
    from.columns.iter().zip(row).find(|(name, _)| *name == column).map(|(_, value)| value)
}

/// False if the row was sent, and may have had another amount then.
fn has_rows_amount(row: &ListedRow, from: &RowValues) -> bool {
    !from.are_current || (row.decision.is_none() && !row.outcome.was_sent())
}

impl TableLine {
    fn new(mut row: ListedRow, columns: &[String], found: Option<Found<'_>>) -> Self {
        let own = |name: &String| value(found?, name).cloned();
        if let Some((from, _)) = found {
            if row.key.is_empty() {
                row.key = from.row_key.iter().filter_map(own).collect();
                let key = row.key.join(", ");
                row.name = if row.name.is_empty() { key } else { format!("{} (key {key})", row.name) };
            }
            if row.amount.is_none() && has_rows_amount(&row, from) {
                let is_number = |amount: &String| amount.parse::<f64>().is_ok_and(f64::is_finite);
                row.amount = from.amount.as_ref().and_then(own).filter(is_number);
                row.currency = from.currency.as_ref().map_or_default(|name| own(name).unwrap_or(name.clone()));
            }
        }
        let values = columns.iter().map(|name| own(name).unwrap_or_default()).collect();
        Self { row, values, has_current_values: found.map(|(from, _)| from.are_current) }
    }

    /// Says where its values come from.
    pub fn origin_of_values(&self) -> &'static str {
        match self.has_current_values {
            None => "",
            Some(true) => "today's",
            Some(false) if self.row.decision.is_some() || self.row.outcome.was_sent() => "as sent",
            Some(false) => "as built",
        }
    }
}

impl RowsTable {
    /// A row gets the values that were kept with its file, or else its current ones.
    pub fn of(rows: Vec<ListedRow>, kept: &[RowValues], current: &CurrentValues) -> Self {
        let mut by_row = HashMap::new();
        for from in kept.iter().chain(&current.values) {
            by_row.extend(from.rows.iter().map(|(id, values)| ((*id, from.job), (from, values.as_slice()))));
        }
        let find = |row: &ListedRow| by_row.get(&(row.id?, row.job)).or(by_row.get(&(row.id?, None))).copied();
        // The current amount may differ from the one that was sent. In that case it keeps a column of its own.
        let has_new_amounts = rows.iter().any(|row| {
            let now = find(row).and_then(|found| Some((found.0, value(found, found.0.amount.as_ref()?)?)));
            now.is_some_and(|(from, now)| {
                row.amount.as_ref().map_or(!has_rows_amount(row, from), |sent| now.trim() != sent)
            })
        });
        let mut columns = Vec::new();
        for from in kept.iter().chain(&current.values).filter(|from| !from.rows.is_empty()) {
            let amount = from.amount.iter().filter(|_| !has_new_amounts);
            let shown: Vec<_> = from.row_key.iter().chain(amount).chain(&from.currency).collect();
            let found_by = from.find_by.iter().filter(|name| from.columns.contains(name));
            for column in from.name_column().into_iter().chain(found_by).chain(&from.columns) {
                if !shown.contains(&column) && !columns.contains(column) {
                    columns.push(column.clone());
                }
            }
        }
        let line = |row| {
            let found = find(&row);
            TableLine::new(row, &columns, found)
        };
        let lines: Vec<_> = rows.into_iter().map(line).collect();
        Self { note: note_on_values(&lines, current), columns, lines }
    }

    /// `list` names the jobs and destinations of the rows.
    pub fn csv(&self, list: &RowList, zone: &Zone) -> String {
        const FIRST: [&str; 8] = ["Row", "Amount", "Currency", "Status", "Code", "Meaning", "Reason", "Values"];
        const LAST: [&str; 6] =
            ["Date", "Destination", "File", "Written off on", "Written off by", "Written off because"];
        // `--keys` reads these columns, because the first one can have the partner's label or a line number.
        let key_length = self.lines.iter().map(|line| line.row.key.len()).max().unwrap_or_default().max(1);
        let columns: Vec<_> =
            self.columns.iter().map(|name| csv::field(name)).chain((0..key_length).map(key_file::heading)).collect();
        let headers: Vec<_> = FIRST.into_iter().chain(columns.iter().map(String::as_str)).chain(LAST).collect();
        let fields = |line: &TableLine| {
            let (row, write_off) = (&line.row, line.row.write_off.as_ref());
            let texts = [&row.currency, &row.status, &row.code, &row.meaning, &row.reason].map(String::as_str);
            let texts =
                texts.into_iter().chain([line.origin_of_values()]).chain(line.values.iter().map(String::as_str));
            let key = (0..key_length).map(|place| row.key.get(place).map_or("", String::as_str));
            let last = [
                row.at.map(|at| zone.rfc_3339(at.0)),
                list.destinations.get(&row.destination).cloned(),
                row.job.and_then(|job| list.jobs.get(&job)?.file.clone()),
                write_off.map(|decision| zone.rfc_3339(decision.at.0)),
                write_off.map(|decision| decision.by.clone()),
                write_off.map(|decision| decision.reason.clone()),
            ];
            let texts = texts.chain(key).chain(last.iter().map(|text| text.as_deref().unwrap_or_default()));
            [csv::field(&row.name), row.amount.clone().unwrap_or_default()]
                .into_iter()
                .chain(texts.map(csv::field))
                .collect()
        };
        csv::document(&headers, self.lines.iter().map(fields))
    }
}

fn note_on_values(lines: &[TableLine], current: &CurrentValues) -> Option<String> {
    let has = |state| lines.iter().any(|line| line.row.id.is_some() && line.has_current_values == state);
    let known = match (has(Some(true)), has(Some(false))) {
        (true, true) => Some("Values marked as today's come from your database, and may differ from what was sent."),
        (true, false) => Some("These are today's values from your database, which may differ from what was sent."),
        (false, true) => Some("These are the values from which the file was built."),
        (false, false) => None,
    };
    let missing = match &current.why_incomplete {
        Some(why) => Some(format!("Some values could not be read from your database. {why}")),
        None if current.is_restricted => Some(RESTRICTED_VALUES.to_owned()),
        None => {
            has(None).then(|| "A row has no values if the query no longer returns it under the same key.".to_owned())
        }
    };
    known.map(str::to_owned).into_iter().chain(missing).reduce(|known, missing| format!("{known} {missing}"))
}
