//! Reads which rows are owed and why, the status of single rows, and the summary of a destination's ledgers.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use sqlx::types::Json;
use uuid::Uuid;
use waybill_rules::answers::AnswerResult;
use waybill_rules::attention::AttentionKind;

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;
use crate::database::timestamp::Timestamp;

/// Why an owed row has not arrived.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum WhyOwed {
    /// It is invalid: the builder fails on it.
    Bad,
    /// A person has put it on hold.
    Held,
    /// The query no longer returns it.
    Missing,
    /// It is older than the query's lookback, so a regular run does not find it.
    Late,
    /// It is late, and the ledger cannot tell whether it was sent.
    Unsure,
    /// It goes into the next file.
    Due,
    /// It is in a later file that is not settled.
    OnItsWay,
}

impl WhyOwed {
    pub const fn needs_person(self) -> bool {
        !matches!(self, Self::Due | Self::OnItsWay)
    }
}

/// The status of a row.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum RowStanding {
    Delivered,
    /// It is in a file that has not been sent yet, or is being sent.
    OnItsWay,
    /// The outcome of its file is unknown or disputed.
    InDoubt,
    /// The partner has refused it, and nobody has decided to send it again.
    Refused,
    Owed,
    /// A person has skipped it or written it off.
    WrittenOff,
    /// No build or balance has found it, it left the query before it was sent, or it was purged from the ledger.
    NotOnRecord,
}

/// The summary of a destination's ledgers.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "RecordSummary")]
pub struct LedgerSummary {
    /// How many rows are owed, apart from refused ones and those that are still in their first file.
    pub owed: BTreeMap<WhyOwed, u64>,
    /// How many more are owed because the partner has refused them, and nobody has retried them or written them off.
    #[serde(default)]
    pub refused: u64,
    /// By query: the value that `:delivered_until` gets next, if its other parameters are those of the last job.
    pub delivered_until: BTreeMap<String, Timestamp>,
    /// What has changed, if jobs wait for the answer to a question.
    pub change: Option<String>,
    pub balanced_at: Option<Timestamp>,
    /// What the last balance found.
    pub balance: Option<String>,
    /// What the last balance found, as figures. Empty if that balance failed, or ran before version 0.5.0.
    #[serde(default)]
    pub balance_figures: Vec<BalanceFigures>,
}

/// What a balance found in one query with one set of parameters.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct BalanceFigures {
    /// The query's name and its parameters.
    pub subject: String,
    /// How far back it checked. Null if the query has no watermark.
    pub horizon: Option<Timestamp>,
    /// Empty if the query was not run.
    pub shares: Vec<BalanceShare>,
    /// How many rows have other values than when they were sent, and are not sent again.
    #[serde(default)]
    pub changed_rows: u64,
    /// Sentences about changed rows, and about what was not checked.
    pub notes: Vec<String>,
}

/// The rows of a balance that have the same status.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct BalanceShare {
    pub standing: RowStanding,
    pub rows: u64,
    /// For people, such as `1,030.50 EUR, 7 USD`. Empty if the query names no amount.
    pub amounts: String,
}

/// One owed row, or all owed rows of one file whose keys are not stored.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct OwedRow {
    pub query: String,
    pub why: WhyOwed,
    /// The values of its key. They are stored only for an invalid row, and for one that a balance has found.
    pub key: Option<Vec<String>>,
    pub rows: u64,
    /// For an invalid row: the builder's error for a file with only this row.
    pub cause: Option<String>,
    /// The delivery that found it first.
    pub delivery_key: Option<String>,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct LookedUpRow {
    #[serde(default)]
    pub key: Vec<String>,
    pub standing: RowStanding,
    /// The job that has its latest recorded version.
    pub job: Option<Uuid>,
    pub delivery_key: Option<String>,
    /// What the partner has answered about it.
    pub verdict: Option<AnswerResult>,
    /// An answer that waits for a person, and has an entry that may be about this row, such as a possible return.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unmatched_answer: Option<Uuid>,
}

/// Leaves `change` empty. [`super::change::read`] has the facts for it.
pub async fn summary(pool: &Pool, destination: Uuid) -> Result<LedgerSummary, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::describe_ledger_of
           SELECT describe_ledger_of($1) AS "answer!: Json<LedgerSummary>""#,
        destination
    );
    Ok(run!(pool, "describe_ledger_of", query.fetch_one)?.0)
}

/// The rows that need a person come first.
pub async fn list(pool: &Pool, destination: Uuid, most: u16) -> Result<Vec<OwedRow>, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::list_owed_rows
           SELECT list_owed_rows($1, $2) AS "answer!: Json<Vec<OwedRow>>""#,
        destination,
        i32::from(most)
    );
    Ok(run!(pool, "list_owed_rows", query.fetch_one)?.0)
}

/// Returns the status of each row, in the order of `keys`, which must not be empty.
pub async fn look_up(pool: &Pool, keys: &[Uuid]) -> Result<Vec<LookedUpRow>, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::look_up_rows
           SELECT look_up_rows($1) AS "answer!: Json<Vec<LookedUpRow>>""#,
        keys
    );
    Ok(run!(pool, "look_up_rows", query.fetch_one)?.0)
}

/// A note of the doctor about rows or sources that needs no immediate attention.
pub struct RowNote {
    pub check: AttentionKind,
    pub destination: Uuid,
    pub destination_name: String,
    /// The recorded cause, or else what the note is about, such as a query.
    pub detail: String,
}

pub async fn notes(pool: &Pool) -> Result<Vec<RowNote>, StoreError> {
    let query = sqlx::query_as!(
        RowNote,
        r#"-- store::row_notes
           SELECT kind AS "check!", id AS destination, name AS "destination_name!", coalesce(why, subject) AS "detail!"
           FROM doctor_notes_on_rows() JOIN destinations ON id = destination"#
    );
    run!(pool, "row_notes", query.fetch_all)
}
