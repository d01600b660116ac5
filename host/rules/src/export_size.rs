//! Applies the contract's rules for an export that is empty, or much smaller than the last one.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::job::contract::{Contract, SmallExportRule};

/// An export that is empty or too small, and so is not sent automatically.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SmallExport {
    pub size: u64,
    /// If true, the job ends without a file. Otherwise it waits for a person.
    pub skip: bool,
    pub why: String,
    pub approved_by: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Size {
    /// `None` for a finished file, and for files that earlier releases delivered.
    pub rows: Option<u64>,
    /// The size of the content, before the host compresses or encrypts it.
    pub bytes: u64,
}

impl Size {
    pub fn amount(self) -> u64 {
        self.rows.unwrap_or(self.bytes)
    }
}

/// Returns `None` if the export may be sent. `last` is the size of the destination's latest delivery, and `overwrites`
/// says that this one may replace a file.
pub fn judge(contract: &Contract, size: Size, last: Option<Size>, overwrites: bool) -> Option<SmallExport> {
    let (amount, unit) = (size.amount(), if size.rows.is_some() { "row" } else { "byte" });
    let has = counted(amount, unit);
    let before =
        last.and_then(|last| if size.rows.is_some() { last.rows } else { last.rows.is_none().then_some(last.bytes) });
    let small = contract.small.unwrap_or(SmallExportRule::Wait);
    let (rule, why) = match (contract.empty, contract.min_rows, contract.min_percent.zip(before)) {
        (Some(rule), ..) if amount == 0 => (rule, "The export is empty.".to_owned()),
        (_, Some(least), _) if size.rows.is_some_and(|rows| rows < least) => {
            (small, format!("The export has {has}, and the contract expects at least {least}."))
        }
        (.., Some((percent, before))) if u128::from(amount) * 100 < u128::from(before) * u128::from(percent) => {
            (small, format!("The export has {has}, less than {percent} % of the {before} in the previous delivery."))
        }
        _ if amount == 0 && (size.bytes == 0 || (overwrites && before != Some(0))) => {
            let effect = if overwrites { "may replace a full file" } else { "would be a file of 0 bytes" };
            (SmallExportRule::Wait, format!("The export is empty and {effect}, and the contract does not set `empty`."))
        }
        _ => return None,
    };
    (rule != SmallExportRule::Deliver).then_some(SmallExport {
        size: amount,
        skip: rule == SmallExportRule::Skip,
        why,
        approved_by: None,
    })
}

fn counted(count: u64, unit: &str) -> String {
    format!("{count} {unit}{}", if count == 1 { "" } else { "s" })
}

/// The rows of each member of a set, by the name that `partner.toml` gives it.
pub type MemberSizes = BTreeMap<String, u64>;

/// Says which members of a set have shrunk too much since the `last` delivery. The set then waits for a person, and is never
/// skipped, because its other members may have news.
pub fn judge_members(
    contract: &Contract,
    sizes: &MemberSizes,
    last: &MemberSizes,
    overwrites: bool,
) -> Option<SmallExport> {
    let percent = contract.min_percent.filter(|_| contract.small != Some(SmallExportRule::Deliver));
    // A member that the last delivery did not have may have been renamed. It is compared with the smallest of the
    // members that have disappeared.
    let gone =
        last.iter().filter(|(name, rows)| **rows > 0 && !sizes.contains_key(*name)).min_by_key(|(_, rows)| **rows);
    let sentences = sizes.iter().filter_map(|(name, &rows)| {
        let (earlier, &before) = last.get_key_value(name).or(gone).filter(|(_, before)| **before > 0)?;
        let then = if earlier == name { "delivered last".to_owned() } else { format!("delivered last, as {earlier}") };
        let is_small = |percent: &_| u128::from(rows) * 100 < u128::from(before) * u128::from(*percent);
        match (rows, contract.empty) {
            (0, Some(SmallExportRule::Deliver)) => None,
            (0, rule) if overwrites || rule == Some(SmallExportRule::Wait) => {
                Some(format!("The member {name} is empty, and had {} when it was {then}.", counted(before, "row")))
            }
            _ => percent.filter(is_small).map(|percent| {
                let rows = counted(rows, "row");
                format!("The member {name} has {rows}, less than {percent} % of the {before} that were {then}.")
            }),
        }
    });
    let why = sentences.reduce(|all, next| format!("{all} {next}"))?;
    Some(SmallExport { size: sizes.values().sum(), skip: false, why, approved_by: None })
}

/// Returns a term of the contract that contradicts the others, and the reason.
pub fn contradiction(contract: &Contract) -> Option<(&'static str, &'static str)> {
    if contract.min_percent > Some(100) {
        return Some(("min_percent", "min_percent must be from 0 to 100"));
    }
    let is_alone = contract.small.is_some() && contract.min_rows.is_none() && contract.min_percent.is_none();
    is_alone.then_some(("small", "`small` needs `min_rows` or `min_percent`, which define when an export is too small"))
}
