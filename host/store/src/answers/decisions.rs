//! What a person decides about an answer, and about the rows that it refuses.

use serde::Deserialize;
use sqlx::types::Json;
use uuid::Uuid;
use waybill_rules::ids::{DestinationId, JobId, TenantId};

use super::verdicts::run_and_judge;
use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;

/// A person's decision to match a part of an answer to a job (`waybill answer tie`). A part holds what the answer says
/// about one delivery.
#[derive(Debug)]
pub struct Tie<'a> {
    pub tenant: Uuid,
    pub answer: Uuid,
    /// The part's number. Without it, the answer must have exactly one unmatched part.
    pub part: Option<i32>,
    pub job: Uuid,
    pub person: &'a str,
    pub reason: &'a str,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
pub enum TieOutcome {
    Tied,
    NoSuchAnswer,
    NoSuchJob,
    NotRead,
    NothingToTie,
    SeveralParts,
    OtherDestination,
    /// The job's file cannot have been at the partner when the answer was seen.
    NotSentBefore,
    /// The part returns rows that the job's file did not have, or it holds unclear, skipped or merely mentioned
    /// records.
    NotInFile,
    /// The part returns rows that the partner refused in this file, and accepted in a later one.
    PaidByLaterFile,
}

pub async fn tie(pool: &Pool, tie: &Tie<'_>) -> Result<TieOutcome, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::match_answer_by_hand
           SELECT to_jsonb(match_answer_by_hand($1, $2, $3, $4, $5, $6)) AS "outcome!: Json<TieOutcome>""#,
        tie.tenant,
        tie.answer,
        tie.part,
        tie.job,
        tie.person,
        tie.reason
    );
    Ok(run_and_judge!(pool, "match_answer_by_hand", query)?.0)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
pub enum DismissOutcome {
    Dismissed,
    NothingToDismiss,
    NoSuchAnswer,
    /// The answer is a missing or unreadable result from an API. A person must first record what became of the import.
    ResultUnknown,
    /// The answer mentions rows without a result. A person must first record what became of them.
    RowsUndecided,
}

pub async fn dismiss(
    pool: &Pool,
    TenantId(tenant): TenantId,
    answer: Uuid,
    person: &str,
    reason: &str,
) -> Result<DismissOutcome, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::dismiss_answer
           SELECT to_jsonb(dismiss_answer($1, $2, $3, $4)) AS "outcome!: Json<DismissOutcome>""#,
        tenant,
        answer,
        person,
        reason
    );
    Ok(run!(pool, "dismiss_answer", query.fetch_one)?.0)
}

/// Dismisses the destination's answers from before this one, and counts them.
pub async fn dismiss_earlier(
    pool: &Pool,
    TenantId(tenant): TenantId,
    answer: Uuid,
    person: &str,
    reason: &str,
) -> Result<u64, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::dismiss_earlier_answers
           SELECT dismiss_earlier_answers($1, $2, $3, $4) AS "dismissed!""#,
        tenant,
        answer,
        person,
        reason
    );
    run!(pool, "dismiss_earlier_answers", query.fetch_one).map(i64::unsigned_abs)
}

/// Requests that a host poll the destination for answers. Returns false if the destination has no reader.
pub async fn request_round(
    pool: &Pool,
    TenantId(tenant): TenantId,
    DestinationId(destination): DestinationId,
) -> Result<bool, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::request_answers
           SELECT request_answers($1, $2) AS "requested!""#,
        tenant,
        destination
    );
    run!(pool, "request_answers", query.fetch_one)
}

/// The result of asking to send the refused rows of one file again. A "released" row is marked to be sent again.
#[derive(Debug, Deserialize)]
pub struct RefusedRows {
    pub outcome: ReleaseOutcome,
    pub released: u64,
    pub released_before: u64,
    /// The partner has also accepted these.
    pub disputed: u64,
    /// The ledger does not show these keys in the file.
    pub not_on_record: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
pub enum ReleaseOutcome {
    Released,
    NothingToRelease,
    WhollyRefused,
    /// The partner has refused the whole file, and has also accepted some of it.
    Disputed,
    NotCompleted,
    /// The database has lost commits since the file was sent.
    BeforeLoss,
    /// The query sends all its rows in every file, so there is nothing to mark.
    SendsAll,
    /// A changed reader has read an answer differently, and nobody has reviewed that.
    ReadDifferently,
    /// The file was built under another `row_numbers`, so the partner's numbers may point to the wrong rows.
    NumberedDifferently,
    /// Only some rows of the file have labels, so the builder may have given the labels to the wrong rows.
    PartlyLabeled,
}

/// Marks the refused rows of a job, or the `selected` ones, to be sent again. `decision` is the person and the reason.
/// Without it, the rows are only counted.
pub async fn release_refused_rows(
    pool: &Pool,
    TenantId(tenant): TenantId,
    JobId(job): JobId,
    selected: Option<&[Uuid]>,
    decision: Option<(&str, &str)>,
) -> Result<RefusedRows, StoreError> {
    let (person, reason) = decision.unzip();
    let query = sqlx::query_scalar!(
        r#"-- store::release_refused_rows
           SELECT to_jsonb(done) AS "done!: Json<RefusedRows>" FROM send_refused_rows_again($1, $2, $3, $4, $5) AS done"#,
        tenant,
        job,
        person,
        reason,
        selected
    );
    Ok(run!(pool, "release_refused_rows", query.fetch_one)?.0)
}
