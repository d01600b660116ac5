//! The rules for serial numbers, such as when a destination's counter starts again. The database does the counting
//! (`next_serial`).

use serde::{Deserialize, Serialize};

/// What `serial` in `[destination.rules]` says besides the first number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Counting {
    /// The highest number. Without `reset`, the first number follows it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reset: Option<Reset>,
}

/// The counts that a file with a serial number gets about the files before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
pub struct Counts {
    /// Its number among the destination's data files of its day, from 1.
    pub day_serial: u64,
    /// The rows in all earlier files of the destination.
    pub rows_before: u64,
}

impl Default for Counts {
    fn default() -> Self {
        Self { day_serial: 1, rows_before: 0 }
    }
}

impl Counts {
    /// The counts for the next file, if this one has `rows` rows.
    #[must_use]
    pub const fn after(self, rows: u64) -> Self {
        Self { day_serial: self.day_serial + 1, rows_before: self.rows_before.saturating_add(rows) }
    }
}

/// True if a name has a number that differs from one delivery to the next.
pub fn is_numbered(name: &str) -> bool {
    name.contains("{serial") || name.contains("{day_serial")
}

/// How often a counter starts again, by the date that the file's name shows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Reset {
    Daily,
    Monthly,
    Yearly,
}

impl Reset {
    /// The period within which no number repeats.
    pub const fn period(self) -> &'static str {
        match self {
            Self::Daily => "day",
            Self::Monthly => "month",
            Self::Yearly => "year",
        }
    }
}
