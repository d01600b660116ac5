//! Records a person's decisions about rows and ledgers, and reads what a dry run of such a decision reports.
//!
//! `keys` are the digests of row keys, and `digests` those of the
//! rows' values. `by` is the person who decides.

use sqlx::types::Json;
use time::OffsetDateTime;
use uuid::Uuid;
use waybill_rules::rows::RowsWait;
use waybill_rules::verbs::RowsDecision;

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;
use crate::restores::finding::Finding;

/// The value that `:delivered_until` would get now. `scope` is that of an [`AskedQuery`](super::AskedQuery).
pub async fn next_start(pool: &Pool, ledger: i32, scope: &str) -> Result<OffsetDateTime, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::next_start_of_rows
           SELECT delivered_until(id, sha256(secret || convert_to($2, 'UTF8'))) AS "start!" FROM ledgers WHERE id = $1"#,
        ledger,
        scope
    );
    run!(pool, "next_start_of_rows", query.fetch_one)
}

/// True if a file with rows of this ledger was not settled when a build or decision last checked.
pub async fn has_unsettled_files(pool: &Pool, ledger: i32) -> Result<bool, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::has_unsettled_row_files
           SELECT EXISTS (SELECT FROM row_batches WHERE ledger_id = $1 AND is_open AND kind = 'file') AS "has!""#,
        ledger
    );
    run!(pool, "has_unsettled_row_files", query.fetch_one)
}

/// Counts of rows by their status in the ledger. Rows that were already sent are not counted.
#[derive(Debug, Clone, Copy, Default)]
pub struct Standing {
    pub new: i64,
    pub changed: i64,
    /// In files that are not settled.
    pub open: i64,
}

pub async fn standing(pool: &Pool, ledger: i32, keys: &[Uuid], digests: &[i64]) -> Result<Standing, StoreError> {
    let query = sqlx::query_as!(
        Standing,
        r#"-- store::status_of_rows
           SELECT count(*) FILTER (WHERE one IN ('new', 'held')) AS "new!", count(*) FILTER (WHERE one = 'changed') AS "changed!",
                  count(*) FILTER (WHERE one = 'open') AS "open!"
           FROM unnest(classify_rows($1, $2, $3)) AS one"#,
        ledger,
        keys,
        digests
    );
    run!(pool, "status_of_rows", query.fetch_one)
}

/// The key digests of a ledger's rows that are in a job's file, without those that are owed again or were marked to be
/// sent again.
pub async fn keys_in_file(pool: &Pool, ledger: i32, job: Uuid) -> Result<Vec<Uuid>, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::row_keys_in_file
           SELECT entry.key AS "key!"
           FROM export_jobs AS job, rows_in_file_of(job) AS carried, row_batches AS batch, row_entries AS entry
           WHERE job.id = $2 AND batch.id = carried.batch_id AND batch.ledger_id = $1 AND entry.batch_id = batch.id
             AND entry.position <@ carried.positions AND entry.position <@ batch.held AND entry.released_by IS NULL
             -- A newer version makes up for a refused one.
             AND (entry.is_current OR (SELECT latest_contradiction($2)) IS NULL)"#,
        ledger,
        job
    );
    run!(pool, "row_keys_in_file", query.fetch_all)
}

/// Marks rows to be sent again. It is safe to repeat the call.
pub async fn release(pool: &Pool, ledger: i32, keys: &[Uuid], by: &str, reason: &str) -> Result<(), StoreError> {
    let query = sqlx::query!(
        "-- store::release_rows
         SELECT FROM mark_rows_to_send_again($1, $2, $3, $4)",
        ledger,
        keys,
        by,
        reason
    );
    run!(pool, "release_rows", query.execute).map(drop)
}

/// Records a person's confirmation that the destination's ledgers have every row that was sent. Returns false in
/// recovery mode.
pub async fn confirm(pool: &Pool, destination: Uuid) -> Result<bool, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::confirm_rows
           SELECT confirm_ledgers($1) AS "confirmed!""#,
        destination
    );
    run!(pool, "confirm_rows", query.fetch_one)
}

/// Applies a person's answer to a question about the destination's ledgers. Returns false in recovery mode, or if that
/// question is not the open one.
pub async fn answer(
    pool: &Pool,
    destination: Uuid,
    question: RowsWait,
    is_yes: bool,
    by: &str,
    reason: &str,
) -> Result<bool, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::answer_question
           SELECT answer_ledger_question($1, $2::jsonb #>> '{}', $3, $4, $5) AS "answer!""#,
        destination,
        Json(question) as _,
        is_yes,
        by,
        reason
    );
    run!(pool, "answer_question", query.fetch_one)
}

/// True if the last question was answered with yes. `None` if there was none, or if jobs wait again.
pub async fn last_ledger_decision(pool: &Pool, destination: Uuid) -> Result<Option<bool>, StoreError> {
    let query = sqlx::query_scalar!(
        "-- store::last_ledger_decision
         SELECT last_ledger_decision($1)",
        destination
    );
    run!(pool, "last_ledger_decision", query.fetch_one)
}

/// Some deliveries that arrived in the time that a restore has lost, and whose rows nobody has skipped.
pub async fn unrecorded_deliveries(pool: &Pool, destination: Uuid) -> Result<Vec<String>, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::unrecorded_deliveries
           SELECT to_jsonb(unrecorded_deliveries($1)) AS "answer!: Json<Vec<Finding>>""#,
        destination
    );
    Ok(run!(pool, "unrecorded_deliveries", query.fetch_one)?.0.into_iter().map(Finding::into_phrase).collect())
}

/// Sets whether the rows of this job's delivery go on hold if they become owed again. That keeps builds from taking
/// them between the end of the delivery and a person's decision about them.
pub async fn hold_rows_of(pool: &Pool, job: Uuid, holds: bool) -> Result<(), StoreError> {
    let query = sqlx::query!(
        "-- store::hold_rows_of
         SELECT FROM hold_rows_of($1, $2)",
        job,
        holds
    );
    run!(pool, "hold_rows_of", query.execute).map(drop)
}

/// Applies a decision to some of the rows that a delivery owes. With `only_stuck`, it writes off only rows that need a
/// person. True if the call must be repeated.
pub async fn decide_rows_of(
    pool: &Pool,
    job: Uuid,
    decision: RowsDecision,
    only_stuck: bool,
    by: &str,
    reason: &str,
) -> Result<bool, StoreError> {
    let decision = match decision {
        RowsDecision::Owed | RowsDecision::AllOwed => "owed",
        RowsDecision::WrittenOff => "written_off",
        RowsDecision::Held => "held",
    };
    let query = sqlx::query_scalar!(
        r#"-- store::decide_rows_of
           SELECT decide_rows_of($1, $2, $3, $4, $5) > 0 AS "answer!""#,
        job,
        decision,
        only_stuck,
        by,
        reason
    );
    run!(pool, "decide_rows_of", query.fetch_one)
}

/// Writes off some of the selected rows that a delivery owes. True if the call must be repeated.
pub async fn write_off_owed(
    pool: &Pool,
    job: Uuid,
    selected: &[Uuid],
    by: &str,
    reason: &str,
) -> Result<bool, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::write_off_owed_rows
           SELECT decide_rows_of($1, 'written_off', false, $2, $3, $4) > 0 AS "answer!""#,
        job,
        by,
        reason,
        selected
    );
    run!(pool, "write_off_owed_rows", query.fetch_one)
}

/// Writes off those of the selected rows that the partner has refused in a job's file, and returns how many they are.
pub async fn write_off_refused(
    pool: &Pool,
    (job, is_refused_whole): (Uuid, bool),
    selected: &[Uuid],
    by: &str,
    reason: &str,
) -> Result<u64, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::write_off_refused_rows
           SELECT write_off_refused_rows($1, $2, $3, $4, $5) AS "rows!""#,
        job,
        is_refused_whole,
        selected,
        by,
        reason
    );
    run!(pool, "write_off_refused_rows", query.fetch_one).map(i64::unsigned_abs)
}

/// Withdraws some rows that a delivery owes and its query no longer returns. True if the call must be repeated.
pub async fn withdraw_missing_rows(pool: &Pool, job: Uuid) -> Result<bool, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::withdraw_missing_rows
           SELECT withdraw_missing_rows($1) AS "answer!""#,
        job
    );
    run!(pool, "withdraw_missing_rows", query.fetch_one)
}

/// For a set that was given up, marks some of its unconfirmed rows to be sent again. True if the call must be repeated.
pub async fn send_unconfirmed_again(pool: &Pool, job: Uuid, by: &str, reason: &str) -> Result<bool, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::send_unconfirmed_rows_again
           SELECT send_unconfirmed_rows_again($1, $2, $3) > 0 AS "answer!""#,
        job,
        by,
        reason
    );
    run!(pool, "send_unconfirmed_rows_again", query.fetch_one)
}

/// Sends or writes off some of the rows that only a balance has found, and returns how many.
pub async fn decide_about_missed_rows(
    pool: &Pool,
    ledger: i32,
    sends: bool,
    by: &str,
    reason: &str,
) -> Result<i32, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::decide_about_missed_rows
           SELECT decide_about_missed_rows($1, $2, $3, $4) AS "answer!""#,
        ledger,
        sends,
        by,
        reason
    );
    run!(pool, "decide_about_missed_rows", query.fetch_one)
}

/// Those of these rows that are owed, but wait for a person to send them because they are late, unsure or on hold.
pub async fn rows_awaiting_decision(pool: &Pool, keys: &[Uuid]) -> Result<Vec<Uuid>, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::rows_awaiting_decision
           SELECT owed_rows_among($1, false) AS "answer!""#,
        keys
    );
    run!(pool, "rows_awaiting_decision", query.fetch_one)
}

/// Those of these keys that no query has returned, as far as the ledgers know.
pub async fn unknown(pool: &Pool, keys: &[Uuid]) -> Result<Vec<Uuid>, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::unknown_rows
           SELECT unknown_rows($1) AS "answer!""#,
        keys
    );
    run!(pool, "unknown_rows", query.fetch_one)
}

/// Makes jobs wait until a person has confirmed the ledger.
pub async fn doubt(pool: &Pool, ledger: i32) -> Result<(), StoreError> {
    let query = sqlx::query!(
        "-- store::require_ledger_confirmation
         SELECT FROM require_ledger_confirmation($1)",
        ledger
    );
    run!(pool, "require_ledger_confirmation", query.execute).map(drop)
}

/// The key digests of a ledger's rows in a file that the partner has refused as a whole, without those that the partner
/// has accepted in another file.
pub async fn keys_in_refused_file(pool: &Pool, ledger: i32, job: Uuid) -> Result<Vec<Uuid>, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::keys_in_refused_file
           SELECT key AS "key!" FROM refused_entries($2, true) WHERE (SELECT ledger_id FROM row_batches WHERE id = batch_id) = $1"#,
        ledger,
        job
    );
    run!(pool, "keys_in_refused_file", query.fetch_all)
}

/// Adds the write-off of a job's refused rows to the audit, so that it reaches the journals and survives a restore.
pub async fn note_refusals_written_off(
    pool: &Pool,
    job: Uuid,
    is_whole: bool,
    by: &str,
    reason: &str,
) -> Result<(), StoreError> {
    let query = sqlx::query!(
        "-- store::note_refusals_written_off
         SELECT FROM note_refusals_written_off($1, $2, $3, $4)",
        job,
        is_whole,
        by,
        reason
    );
    run!(pool, "note_refusals_written_off", query.execute).map(drop)
}

/// Waits until a journal has all write-offs. False if no host has copied them in this time.
pub async fn await_journal(pool: &Pool, within: std::time::Duration) -> Result<bool, StoreError> {
    let began = tokio::time::Instant::now();
    loop {
        let query = sqlx::query!(
            r#"-- store::write_offs_await_journal
               SELECT is_awaited AS "is_awaited!", has_worker AS "has_worker!" FROM write_offs_await_journal()"#
        );
        let now = run!(pool, "write_offs_await_journal", query.fetch_one)?;
        if !(now.is_awaited && now.has_worker && began.elapsed() < within) {
            return Ok(!now.is_awaited);
        }
        tokio::time::sleep(std::time::Duration::from_millis(200)).await;
    }
}
