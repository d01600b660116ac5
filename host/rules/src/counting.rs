//! When a destination's counter of serial numbers starts again. The database does the counting (`next_serial`).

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
