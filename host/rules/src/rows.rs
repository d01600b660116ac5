//! The rules for sending each row once: which queries have a `row_key`, and what the ledger means for a job.

use std::collections::BTreeMap;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The name of the query parameter for the watermark: the time up to which all rows of a query with a `row_key` have
/// been delivered.
pub const DELIVERED_UNTIL: &str = "delivered_until";
/// Its value before the first delivery.
pub const NOTHING_DELIVERED: &str = "1970-01-01T00:00:00Z";
/// The lookback of a full balance. It stops earlier, where the ledger is no longer complete.
pub const FULL_BALANCE: Duration = Duration::from_hours(36_500 * 24);
/// The lookback of the daily balance if the bundle sets none, and a full one cannot finish.
const SHORT_BALANCE: Duration = Duration::from_hours(90 * 24);
/// A query's `find_by` has at most this many columns, because each adds an entry for every row.
pub const MOST_SEARCH_COLUMNS: usize = 4;

/// Which of a query's rows are sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum SendRule {
    /// A row is sent if its key was not sent before.
    Once,
    /// A row is also sent again if its values differ from those that were sent last.
    Changes,
    /// Every row is sent, and is recorded.
    All,
}

impl SendRule {
    pub const fn sentence(self) -> &'static str {
        match self {
            Self::Once => "Each row is sent once.",
            Self::Changes => "A row is sent again when it changes.",
            Self::All => "All rows are sent every time, and recorded in the ledger.",
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct KeyedQuery {
    /// The columns that identify a row.
    pub row_key: Vec<String>,
    pub send: SendRule,
    /// A file has at most this many rows. The others stay owed, and go into the next file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_rows: Option<u32>,
    /// True under `bad_rows = "hold"`: a file is sent without the invalid rows, on which its builder fails.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub holds_bad_rows: bool,
    /// Its rows are sent in pieces, each of which is a delivery of its own.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub in_pieces: bool,
    /// The column whose values are summed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub amount: Option<String>,
    /// The column that has each row's currency, or one currency for all, such as `EUR`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub currency: Option<String>,
    /// The column with the time at which a row was created. A later time under an old key shows that the key was reused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub created: Option<String>,
    /// Further columns by which people can find a row.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub find_by: Vec<String>,
}

impl KeyedQuery {
    pub fn withholds(&self) -> bool {
        self.send != SendRule::All
    }
}

/// What a destination says about its rows. The database stores it among the rules, if any query has a `row_key`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowRules {
    /// The queries that have a `row_key`, by their names.
    pub queries: BTreeMap<String, KeyedQuery>,
    /// A purge removes the ledger's entries for rows that were sent longer ago than this. Without it, they are kept.
    pub keep_seconds: Option<u64>,
    /// The lookback of the daily balance, which compares the ledger with the source. With 0, there is no daily balance.
    /// Without a value, the SQL function `is_balanced_daily` decides.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub balance_seconds: Option<u64>,
}

impl RowRules {
    /// Reads them from a destination's rules, as the database stores those.
    pub fn from_stored(rules: &serde_json::Value) -> serde_json::Result<Self> {
        rules.get("rows").map(Self::deserialize).transpose().map(Option::unwrap_or_default)
    }

    pub fn withholds(&self) -> bool {
        self.queries.values().any(KeyedQuery::withholds)
    }

    /// The lookback that the bundle sets for its balances.
    pub fn balance_lookback(&self) -> Option<Duration> {
        self.balance_seconds.filter(|seconds| *seconds > 0).map(Duration::from_secs)
    }

    /// The lookback of the daily balances between two full ones.
    pub fn short_balance(&self) -> Duration {
        self.balance_lookback().unwrap_or(SHORT_BALANCE)
    }

    /// A balance with this lookback covers the parameters that jobs have used within the returned time. A full one leaves
    /// out those that are no longer used, because no job would send their rows.
    pub fn scopes_of_balance(&self, lookback: Duration) -> Duration {
        if lookback >= FULL_BALANCE { self.short_balance().max(SHORT_BALANCE) } else { lookback }
    }

    /// True if the periods of schedules do not decide which rows are sent, so that they can overlap without harm.
    pub fn ignores_periods(&self, parameters: &[String]) -> bool {
        self.withholds() || !(self.queries.is_empty() || parameters.iter().any(|name| name == "period_start"))
    }
}

/// What the ledger adds to a job's conditions.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
pub struct RowConditions {
    /// The queries with a `row_key` in the active version.
    pub queries: BTreeMap<String, KeyedQuery>,
    /// The digest of the active version's queries.
    pub query_digest: Option<String>,
    pub waits: Option<RowsWait>,
    /// The digests of the versions that deliver to another receiver than the active version does.
    #[serde(default)]
    pub misdirected_versions: Vec<String>,
    /// The digests of the versions with less protection than the active version has, or than a running host asks for.
    #[serde(default)]
    pub unprotected_versions: Vec<String>,
    /// What those versions lack, if no running host has another.
    #[serde(default)]
    pub missing_protection: Vec<String>,
    /// An earlier build, or a check of the queries, has left notes about the destination's sources.
    #[serde(default)]
    pub has_source_notes: bool,
    /// This is known only for a queued job that sends a kept file.
    pub obstacle: Option<RowsObstacle>,
}

impl RowConditions {
    /// How many queries leave out the rows that were already sent.
    pub fn filtered_queries(&self) -> usize {
        self.queries.values().filter(|query| query.withholds()).count()
    }

    pub fn are_in_pieces(&self) -> bool {
        self.queries.values().any(|query| query.in_pieces)
    }

    /// True if a host with these keys and queries may build. With other columns, every row would look changed.
    pub fn are_met_by(&self, own: &RowRules, query_digest: &str) -> bool {
        let compares_values = self.queries.values().any(|query| query.send == SendRule::Changes);
        own.queries == self.queries && (!compares_values || self.query_digest.as_deref() == Some(query_digest))
    }
}

/// Why the ledger may no longer say which rows the partner has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum RowsWait {
    Restored,
    EarlierFiles,
    OtherReceiver,
    OtherSource,
    OtherKeyType,
    Takeover,
    Purged,
    FirstFile,
}

impl RowsWait {
    /// True if a person ends the wait with yes or no, and not by adding rows to the ledger.
    pub const fn is_question(self) -> bool {
        !matches!(self, Self::Restored | Self::EarlierFiles | Self::FirstFile)
    }

    /// The cause, and the commands that end the wait, with a placeholder for the destination.
    pub fn sentence(self) -> String {
        format!("{} {}", self.cause(), self.hint("NAME"))
    }

    pub const fn cause(self) -> &'static str {
        match self {
            Self::Restored => {
                "The database was restored, so the ledger may be missing rows that were sent. Jobs are paused."
            }
            Self::EarlierFiles => {
                "The ledger may be missing rows that were sent or written off, because it is new or was purged, or a \
                 skip had unknown keys. Jobs are paused, because those rows would be sent."
            }
            Self::FirstFile => {
                "The ledger is new, so the first scheduled file would have every row that the query returns, however \
                 old. Jobs are paused."
            }
            Self::OtherReceiver => {
                "The destination has a new address. Is this the same receiver? Answer yes to send only new rows \
                 there, even if a new bank or provider is taking over. If no, every row that the query returns is \
                 sent there, including rows that were already sent, written off or put on hold."
            }
            Self::OtherSource => {
                "A query now reads a different database, or has a new name and new SQL. Does it have the same rows \
                 under the same keys? If yes, no row is sent again. If no, every row that the query returns is sent."
            }
            Self::OtherKeyType => {
                "A column of the row_key has changed its type. Is every key written exactly as before, with the same \
                 spaces and zeros? If yes, the existing ledger is kept. If no, a new ledger starts, and you must add \
                 the rows that were already sent."
            }
            Self::Takeover => {
                "Another destination has sent rows under this name or to this folder. Does this destination replace \
                 it, sending the same rows to the same receiver? If yes, it takes over the ledger. If no, every row \
                 that the query returns is sent."
            }
            Self::Purged => {
                "Old rows have been purged from the ledger, and a job has new parameters or its query has lost its \
                 watermark. Does the partner already have old rows that it selects? If no, every row that the ledger \
                 lacks is sent, and so purged rows are sent again. If yes, a query with a watermark continues from the \
                 last file, and for one without you must then skip the old rows."
            }
        }
    }

    /// `name` is how a command names the destination.
    pub fn hint(self, name: &str) -> String {
        let resume = format!("waybill partner resume {name}");
        match self {
            Self::Restored => format!(
                "If `waybill database recover` and the partner's answers do not fill the gap, add those rows with \
                 `waybill row skip --keys`, then run `{resume} --rows-complete`."
            ),
            Self::EarlierFiles => {
                format!("Add them with `waybill row skip --keys`, then run `{resume} --rows-complete`.")
            }
            Self::FirstFile => format!(
                "To send those rows, run `{resume} --rows-complete --reason WHY`. If the partner already has them, \
                 record them as sent with `waybill row skip {name} --all --reason WHY`. If they have only some, list \
                 those keys instead."
            ),
            Self::OtherReceiver | Self::OtherSource | Self::OtherKeyType | Self::Takeover => {
                format!("Jobs wait for `{resume} --answer yes|no`.")
            }
            Self::Purged => format!("Jobs wait for `{resume} --answer yes|no`, or until the change is undone."),
        }
    }
}

/// Why a kept file must no longer be sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RowsObstacle {
    Unrecorded,
    Returned,
    Outdated,
    Decided,
    Arrived,
    Overtaken,
    Accepted,
}

impl RowsObstacle {
    pub const fn sentence(self) -> &'static str {
        match self {
            Self::Unrecorded => {
                "The file was built before the destination used this row_key, so it may contain rows that were \
                 already sent. Rows that are still due go into the next file."
            }
            Self::Accepted => "The partner has accepted the first copy since this resend was requested.",
            Self::Returned => "This file failed, so its rows were moved to a later file.",
            Self::Outdated => "The file contains an outdated version of a row. A newer version has already been sent.",
            Self::Decided => {
                "After the file was built, someone gave it up, skipped some of its rows or marked them to be sent \
                 again. Rows that are still due go into the next file."
            }
            Self::Overtaken => {
                "Rows in the delivered files of this set have since gone into a later file, so completing the set \
                 could repeat them or replace them with older versions."
            }
            Self::Arrived => {
                "Some rows in this file are also in an earlier file that may have arrived. The other rows go into the \
                 next file."
            }
        }
    }
}
