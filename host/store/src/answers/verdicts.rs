//! Computes and stores verdicts. A job's verdict is the combined result of all answers to its file. The database
//! gathers the facts, and [`judge`] decides.
//!
//! This happens in the transaction that changes the answers, so nobody sees an answer without its verdict.

use serde_json::json;
use sqlx::types::Json;
use waybill_rules::answers::verdict::{AnswerFacts, AnswerVerdict, judge};

use crate::database::connection::Connection;
use crate::database::error::StoreError;
use crate::database::pools::Pool;

/// Computes the verdicts that are still pending. A database can have some from a host of version 0.4.0, which changed
/// answers without computing them.
pub async fn judge_pending(pool: &Pool) -> Result<(), StoreError> {
    const ACT: &str = "judge_answers";
    let mut connection = pool.acquire(ACT).await?;
    let judged = async {
        connection.begin().await?;
        judge_and_commit(&mut connection).await
    };
    judged.await.map_err(|error| StoreError::sort(ACT, error))
}

/// Runs a statement that changes answers and returns one row, and commits it together with the new verdicts.
macro_rules! run_and_judge {
    ($pool:expr, $act:expr, $query:ident) => {{
        let mut connection = $pool.acquire($act).await?;
        let ran = async {
            connection.begin().await?;
            let found = $query.fetch_one(&mut *connection).await?;
            $crate::answers::verdicts::judge_and_commit(&mut connection).await.map(|()| found)
        };
        ran.await.map_err(|error| $crate::database::error::StoreError::sort($act, error))
    }};
}
pub(super) use run_and_judge;

pub(super) async fn judge_and_commit(connection: &mut Connection) -> Result<(), sqlx::Error> {
    let pending = sqlx::query!(
        r#"-- store::facts_for_verdicts
           SELECT job AS "job!", earlier AS "earlier: Json<AnswerVerdict>", facts AS "facts!: Json<AnswerFacts>" FROM facts_for_verdicts()"#
    );
    let pending = pending.fetch_all(&mut *connection).await?;
    if !pending.is_empty() {
        let verdicts: serde_json::Value = pending
            .iter()
            .map(|one| {
                let verdict = judge(&one.facts);
                json!({ "job": one.job, "change": verdict.change_from(one.earlier.as_deref()), "verdict": verdict })
            })
            .collect();
        let record = sqlx::query!(
            "-- store::record_verdicts
             SELECT FROM jsonb_to_recordset($1) AS one (job uuid, verdict jsonb, change text), record_verdict(job, verdict, change)",
            verdicts
        );
        record.execute(&mut *connection).await?;
    }
    connection.commit().await
}
