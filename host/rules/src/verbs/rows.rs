//! A number of rows with their exact sums.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "PlannedRows")]
pub struct Rows {
    pub count: u64,
    /// The amounts in the ledger, by query and currency. A file that is built anew has the amounts that the source has then.
    pub sums: Vec<Sum>,
    /// Tells two groups of rows apart that have the same count and sums.
    #[serde(skip)]
    pub digest: i64,
    /// Which rows they are. They are listed only if a person has selected rows.
    #[serde(skip)]
    pub ids: Vec<Uuid>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "PlannedSum")]
pub struct Sum {
    pub query: String,
    pub currency: String,
    /// How many rows the sum covers.
    pub rows: u64,
    /// An exact decimal.
    pub amount: String,
}

impl Rows {
    pub fn counted(count: u64) -> Self {
        Self { count, ..Self::default() }
    }

    pub const fn is_empty(&self) -> bool {
        self.count == 0
    }
}

impl std::iter::Sum for Rows {
    fn sum<I: Iterator<Item = Self>>(all: I) -> Self {
        let mut total = Self::default();
        for rows in all {
            total.count += rows.count;
            total.digest ^= rows.digest;
            total.ids.extend(rows.ids);
            for sum in rows.sums {
                let mut alike =
                    total.sums.iter_mut().filter(|one| one.query == sum.query && one.currency == sum.currency);
                // Amounts that are too long to add stay apart, so that nothing is rounded.
                match alike.find_map(|one| Some((add(&one.amount, &sum.amount)?, one))) {
                    Some((amount, one)) => (one.amount, one.rows) = (amount, one.rows + sum.rows),
                    None => total.sums.push(sum),
                }
            }
        }
        total
    }
}

fn add(one: &str, other: &str) -> Option<String> {
    let [one, other] = [one, other].map(|text| text.split_once('.').unwrap_or((text, "")));
    let scale = one.1.len().max(other.1.len());
    let [one, other] = [one, other].map(|(whole, fraction)| format!("{whole}{fraction:0<scale$}").parse::<i128>().ok());
    let sum = one?.checked_add(other?)?;
    let mut digits = format!("{:01$}", sum.unsigned_abs(), scale + 1);
    if scale > 0 {
        digits.insert(digits.len() - scale, '.');
    }
    Some(if sum < 0 { format!("-{digits}") } else { digits })
}
