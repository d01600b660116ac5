//! Each row once: which queries have a `row_key`, and what the record of rows means for a job.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The parameter that has the time up to which all rows of a query with a `row_key` have been delivered.
pub const DELIVERED_UNTIL: &str = "delivered_until";
/// Its value before the first delivery.
pub const NOTHING_DELIVERED: &str = "1970-01-01T00:00:00Z";

/// Which of a query's rows leave.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum SendRule {
    /// A row leaves if its key has not left before.
    Once,
    /// A row also leaves again if its values differ from those that were sent last.
    Changes,
    /// Every row leaves, and is recorded.
    All,
}

impl SendRule {
    pub const fn sentence(self) -> &'static str {
        match self {
            Self::Once => "Each row leaves once.",
            Self::Changes => "A row leaves again when it has changed.",
            Self::All => "All rows leave, and are recorded.",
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
    /// True under `bad_rows = "hold"`: a file leaves without the rows on which its builder fails.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub holds_bad_rows: bool,
    /// Its rows leave in pieces, each of which is a delivery of its own.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub in_pieces: bool,
    /// The column whose values are summed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub amount: Option<String>,
    /// The column that has each row's currency, or one currency for all, such as `EUR`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub currency: Option<String>,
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
    /// A purge removes the record of rows that left longer ago than this. Without it, the record stays.
    pub keep_seconds: Option<u64>,
    /// A host balances the record against the source each day, and looks this far back.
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

    /// True if the periods of schedules do not decide which rows leave, so that they can overlap without harm.
    pub fn ignores_periods(&self, parameters: &[String]) -> bool {
        self.withholds() || !(self.queries.is_empty() || parameters.iter().any(|name| name == "period_start"))
    }
}

/// What the record of rows adds to a job's conditions.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
pub struct RowConditions {
    /// As in the version that is in force.
    pub queries: BTreeMap<String, KeyedQuery>,
    /// The digest of the queries in force.
    pub query_digest: Option<String>,
    pub waits: Option<RowsWait>,
    /// The digests of the versions that deliver to another receiver than the one in force.
    #[serde(default)]
    pub misdirected_versions: Vec<String>,
    /// The digests of the versions with less protection than is in force, or than a running host asks for.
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
    pub fn are_in_pieces(&self) -> bool {
        self.queries.values().any(|query| query.in_pieces)
    }

    /// True if a host with these keys and queries may build. With other columns, every row would look changed.
    pub fn are_met_by(&self, own: &RowRules, query_digest: &str) -> bool {
        let compares_values = self.queries.values().any(|query| query.send == SendRule::Changes);
        own.queries == self.queries && (!compares_values || self.query_digest.as_deref() == Some(query_digest))
    }
}

/// Why the record may no longer say which rows the partner has.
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
}

impl RowsWait {
    /// True if a person ends the wait with yes or no, and not by adding rows to the record.
    pub const fn is_question(self) -> bool {
        !matches!(self, Self::Restored | Self::EarlierFiles)
    }

    pub const fn sentence(self) -> &'static str {
        match self {
            Self::Restored => {
                "The database was restored, so the ledger may lack rows that were sent. Unless `waybill database recover` and the partner's answers settle that, jobs wait until a person has added them with `waybill row skip --keys`, and has run `waybill partner resume NAME --rows-complete`."
            }
            Self::EarlierFiles => {
                "The ledger may lack rows that were sent or written off, because its row_key is new or a skip had misspelt keys. Those rows would be sent. Jobs wait until a person has recorded them with `waybill row skip --keys`, and has run `waybill partner resume NAME --rows-complete`."
            }
            Self::OtherReceiver => {
                "The destination has a new address. Is this the same receiver? Answer yes to send only new rows there, also for a new bank or provider that takes over. If no, every row that the query returns is sent to it, also those that were already sent, written off or put on hold. Jobs wait for `waybill partner resume NAME --answer yes|no`."
            }
            Self::OtherSource => {
                "A query reads another database, or has a new name and new SQL. Does it have the same rows under the same keys? If yes, no row is sent again. If no, every row that the query returns is sent. Jobs wait for `waybill partner resume NAME --answer yes|no`."
            }
            Self::OtherKeyType => {
                "A column of the row_key has another type. Is every key spelt exactly as before, with the same blanks and zeros? If yes, the record goes on. If no, a new record begins, to which you add the rows that have left. Jobs wait for `waybill partner resume NAME --answer yes|no`."
            }
            Self::Takeover => {
                "Another destination has sent rows under this name or to this folder. Does this one send the same rows to the same receiver, in its place? If yes, it takes over the ledger. If no, every row that the query returns is sent. Jobs wait for `waybill partner resume NAME --answer yes|no`."
            }
            Self::Purged => {
                "A job has new parameters, and a purge has forgotten old rows. Has the partner got the old rows that these parameters select? If yes, the query goes on from the last file. If no, it begins in 1970, and forgotten rows are sent again. Jobs wait for `waybill partner resume NAME --answer yes|no`."
            }
        }
    }
}

/// Why a kept file must not leave any more.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RowsObstacle {
    Unrecorded,
    Returned,
    Outdated,
    Decided,
    Arrived,
}

impl RowsObstacle {
    pub const fn sentence(self) -> &'static str {
        match self {
            Self::Unrecorded => {
                "Its file was built before the destination withheld rows by this row_key, so it may have rows that have left. The next file has those that are due."
            }
            Self::Returned => "The rows of its file have gone to a later file, because this one had failed.",
            Self::Outdated => {
                "A newer version of a row in its file has left since, and an older one must not follow it."
            }
            Self::Decided => {
                "A person has skipped or released rows of its file since it was built. The next file has those that are due."
            }
            Self::Arrived => {
                "Rows of its file have turned out to be in an earlier file that may have arrived. The next file has the other rows."
            }
        }
    }
}
