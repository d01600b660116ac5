//! What a person decides about an answer, and about the rows that it refuses.

use serde::Deserialize;
use sqlx::types::Json;
use uuid::Uuid;

use super::verdicts::run_and_judge;
use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;

/// A person's word that a part of an answer is about a job.
#[derive(Debug)]
pub struct Tie<'a> {
    pub tenant: Uuid,
    pub answer: Uuid,
    /// Without it, the answer must have only one part that is not tied.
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
    /// The part is a return or an odd record, and names no row of the job's file.
    NotInFile,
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
    /// It is an API's result, and a person must say what became of the import.
    ResultUnknown,
    /// It mentions rows without a result, and a person must say what became of them.
    RowsUndecided,
}

pub async fn dismiss(
    pool: &Pool,
    tenant: Uuid,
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
    tenant: Uuid,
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

/// Makes a round at the destination's folder due. False if the destination has no reader.
pub async fn request_round(pool: &Pool, tenant: Uuid, destination: Uuid) -> Result<bool, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::request_answers
           SELECT request_answers($1, $2) AS "requested!""#,
        tenant,
        destination
    );
    run!(pool, "request_answers", query.fetch_one)
}

/// What became of the refused rows of one file.
#[derive(Debug, Deserialize)]
pub struct RefusedRows {
    pub outcome: ReleaseOutcome,
    pub released: u64,
    pub released_before: u64,
    /// The partner has also accepted these.
    pub disputed: u64,
    /// The file has no rows with these keys on record.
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
    /// The database has lost commits since the file left.
    BeforeLoss,
    /// The query withholds no rows.
    SendsAll,
    /// A changed reader has read an answer differently, and nobody has reviewed that.
    ReadDifferently,
    /// The file was built under another `row_numbers`, so the partner's numbers may point to the wrong rows.
    NumberedDifferently,
    /// Only some rows of the file have labels, so the builder may have given the labels to the wrong rows.
    PartlyLabeled,
}

/// Lets the refused rows of a job leave again. Without a person and a reason, it only counts them.
pub async fn release_refused_rows(
    pool: &Pool,
    tenant: Uuid,
    job: Uuid,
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
