//! Stores what a reader plugin finds in a fetched answer.
//!
//! A reading is one pass of a reader over an answer, and a finding is one thing that the reader reports, such as "row 7
//! is refused". No finding counts before [`finish`] has committed.

use std::time::Duration;

use uuid::Uuid;
use waybill_rules::answers::AnswerRules;
use waybill_rules::answers::returns::{Amount, SentPayment};
use waybill_rules::job::facts::Sha256;
use waybill_rules::policy::Upload;

use super::fetching::Round;
use super::verdicts::run_and_judge;
use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;
use crate::database::storable;

/// An answer that is to be read.
pub struct UnreadAnswer {
    pub id: Uuid,
    pub name: String,
    /// It is `None` if the file was too large to be fetched.
    pub content: Option<Upload>,
    /// The length of each page, if it comes from an API.
    pub page_bytes: Vec<i64>,
    /// This is the temporary entry for a second reading of a stored answer, after its reader was changed.
    pub is_rereading: bool,
    /// Other destinations have copies of its file.
    pub is_shared: bool,
    /// A person has added it, so other destinations have no copy.
    pub was_added: bool,
    /// It was read already, and does not count until the other copies are read too. This is the time since it was seen.
    pub waiting_for: Option<Duration>,
}

/// Returns the answers that have not been read to their end, oldest first, followed by the second readings. Unreadable
/// answers are included if a person requested this round of polling, or if they were read under other rules than those
/// with this `digest`.
pub async fn unread(pool: &Pool, round: Round, digest: &str) -> Result<Vec<UnreadAnswer>, StoreError> {
    const ACT: &str = "unread_answers";
    let query = sqlx::query!(
        r#"-- store::unread_answers
         SELECT id, name, page_bytes, rereads, EXISTS (SELECT FROM other_copies(id)) AS "is_shared!",
                added_by IS NOT NULL AS "was_added!",
                CASE WHEN pending_end IS NOT NULL THEN extract(epoch FROM clock_timestamp() - listed_at)::bigint END AS waiting_seconds,
                describe_upload(coalesce(upload_id, (SELECT upload_id FROM answers AS kept WHERE id = answers.rereads))) AS content
         FROM answers
         WHERE destination_id = $1 AND (needs_person OR read_at IS NULL)
           AND (read_at IS NULL OR (outcome = 'unreadable' AND CASE
                   -- A lost answer is read once it is fetched again.
                   WHEN rules IS NULL THEN upload_id IS NOT NULL ELSE $2 OR rules ->> 'digest' <> $3 END))
         ORDER BY rereads IS NOT NULL, listed_at"#,
        round.destination,
        round.was_requested,
        digest
    );
    let rows = run!(pool, ACT, query.fetch_all)?.into_iter();
    rows.map(|row| {
        let content = row.content.map(serde_json::from_value).transpose();
        let content = content.map_err(|error| StoreError::unreadable(ACT, error))?;
        Ok(UnreadAnswer {
            id: row.id,
            name: row.name,
            page_bytes: row.page_bytes.unwrap_or_default(),
            content,
            is_rereading: row.rereads.is_some(),
            is_shared: row.is_shared,
            was_added: row.was_added,
            waiting_for: row.waiting_seconds.map(|seconds| Duration::from_secs(seconds.try_into().unwrap_or_default())),
        })
    })
    .collect()
}

/// One reading of an answer. Once a later reading has begun, the token is invalid and this one can write nothing.
#[derive(Debug, Clone, Copy)]
pub struct Reading {
    pub(super) answer: Uuid,
    pub(super) token: Uuid,
}

/// Begins a reading. Returns `None` if another host has read the answer meanwhile, or in recovery mode.
pub async fn begin(pool: &Pool, answer: Uuid, rules: &AnswerRules) -> Result<Option<Reading>, StoreError> {
    const ACT: &str = "begin_reading";
    let token = Uuid::new_v4();
    let rules = serde_json::to_value(rules).map_err(|error| StoreError::unreadable(ACT, error))?;
    let query = sqlx::query_scalar!(
        r#"-- store::begin_reading
           SELECT begin_reading($1, $2, $3) AS "begun!""#,
        answer,
        token,
        rules
    );
    Ok(run!(pool, ACT, query.fetch_one)?.then_some(Reading { answer, token }))
}

/// A finding in the form that `store_findings` takes.
#[derive(Debug, Clone, sqlx::Type)]
#[sqlx(type_name = "finding")]
pub struct RecordedFinding {
    /// Its position in the answer.
    pub number: i32,
    /// The identifier by which the partner names the delivery.
    pub quote: Option<String>,
    /// The kind of `quote`, if it comes from the answer's file name. For example, `stem` is the delivered file's name
    /// without its extension.
    pub quoted_as: Option<String>,
    /// `file`, `row`, `line`, `group`, `count` or `total`. A `line` is a row whose identifier, such as a line number,
    /// cannot be used to find its file.
    pub subject: String,
    /// The digest of the partner's identifier for the row or group.
    pub digest: Option<Uuid>,
    /// The partner's identifier for the row or group, as text. It is left out for a row that is simply accepted, unless
    /// the file is shared with other destinations.
    pub words: Option<Vec<String>>,
    /// The number of rows, if the subject is `count` or `total`.
    pub counted: Option<i64>,
    pub result: String,
    pub code: String,
    pub reason: Option<String>,
    pub is_notice: bool,
    pub is_warning: bool,
    /// The jobs that the finding may be about, if the host has matched it instead of the database. Either `tied_by` or
    /// `why_untied` is then set.
    pub fitting_jobs: Option<Vec<Uuid>>,
    /// How it was matched to its job.
    pub tied_by: Option<String>,
    /// Why it could not be matched.
    pub why_untied: Option<String>,
    /// The kind of document that an X12 acknowledgment names beside `quote`.
    pub functional_group: Option<String>,
    /// A destination that shares the folder, and will not read the file, has sent a row with the same identifier.
    pub fits_absent_rival: bool,
}

/// The identifiers in a record that may be about one of our rows.
pub struct RecordIdentifiers {
    /// The digest of the key or label by which the record names the row.
    pub digest: Option<Uuid>,
    /// The digest of the row's key, if the record gives the key in addition to a label.
    pub key: Option<Uuid>,
    /// The identifier by which the record names the file.
    pub quote: Option<String>,
}

/// For each record, the payments that had been sent under its identifiers when the answer was seen. `is_exact` means
/// that a payment matches the whole identifier, and `is_quoted` that the record also names the payment's file.
pub async fn payments_named(
    pool: &Pool,
    reading: Reading,
    records: &[RecordIdentifiers],
) -> Result<Vec<Vec<SentPayment>>, StoreError> {
    let mut found = vec![Vec::new(); records.len()];
    let (digests, keys, quotes): (Vec<_>, Vec<_>, Vec<_>) =
        records.iter().map(|one| (one.digest, one.key, one.quote.as_deref())).collect();
    let query = sqlx::query!(
        r#"-- store::payments_named
           SELECT number AS "number!", job AS "job!", is_exact AS "is_exact!", is_quoted AS "is_quoted!", was_refused AS "was_refused!", amount, currency
           FROM payments_named($1, $2, $3, $4)"#,
        reading.answer,
        digests as _,
        keys as _,
        quotes as _
    );
    for row in run!(pool, "payments_named", query.fetch_all)? {
        if let Some(payments) = usize::try_from(row.number).ok().and_then(|number| found.get_mut(number)) {
            let amount = row.amount.map(|value| Amount { value, currency: row.currency });
            payments.push(SentPayment {
                job: row.job,
                is_exact: row.is_exact,
                is_quoted: row.is_quoted,
                was_refused: row.was_refused,
                amount,
            });
        }
    }
    Ok(found)
}

/// Abandons a second reading, so that the first one remains valid.
pub async fn discard_rereading(pool: &Pool, rereading: Uuid) -> Result<(), StoreError> {
    let query = sqlx::query!(
        "-- store::discard_rereading
         SELECT FROM discard_rereading($1)",
        rereading
    );
    run!(pool, "discard_rereading", query.execute).map(drop)
}

/// Stores findings with consecutive numbers, and matches them to jobs. Returns false if another reading has begun.
pub async fn add_findings(pool: &Pool, reading: Reading, findings: &[RecordedFinding]) -> Result<bool, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::add_findings
           SELECT store_findings($1, $2, $3) AS "added!""#,
        reading.answer,
        reading.token,
        findings as _
    );
    run!(pool, "add_findings", query.fetch_one)
}

/// Marks the end of one report in an archive, so that the findings of the next report are kept separate.
pub async fn end_report(pool: &Pool, reading: Reading) -> Result<(), StoreError> {
    let query = sqlx::query!(
        "-- store::end_report
         SELECT FROM end_report($1, $2)",
        reading.answer,
        reading.token
    );
    run!(pool, "end_report", query.execute).map(drop)
}

/// Attaches the text into which the reader has converted the answer, unless another reading has begun.
pub async fn keep_text(pool: &Pool, reading: Reading, upload: Uuid) -> Result<(), StoreError> {
    let query = sqlx::query!(
        "-- store::keep_answer_text
         UPDATE answers SET text_upload_id = $3 WHERE id = $1 AND reading = $2 AND read_at IS NULL",
        reading.answer,
        reading.token,
        upload
    );
    run!(pool, "keep_answer_text", query.execute).map(drop)
}

/// How a reading has ended.
#[derive(Debug, Clone)]
pub enum ReadingEnd {
    Read {
        is_answer: bool,
        reader_digest: Sha256,
        signed_by: Option<String>,
        was_encrypted: bool,
    },
    Unreadable {
        why: String,
    },
    /// It is unreadable, and nothing in it points to this destination. It needs nobody if it is wholly another's.
    Unrecognized {
        why: String,
    },
}

/// Lets an answer that waits for other destinations count. Returns false if it must still wait.
pub async fn conclude(pool: &Pool, answer: Uuid) -> Result<bool, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::conclude_readings
           SELECT conclude_readings($1, true) AS "concluded!""#,
        answer
    );
    run_and_judge!(pool, "conclude_readings", query)
}

/// Ends a reading. Its findings then count, or are discarded if the file is unreadable or is not an answer. Returns
/// false if another reading has begun. `absent` has the destinations that share the folder and will not read the file.
pub async fn finish(pool: &Pool, reading: Reading, end: &ReadingEnd, absent: &[Uuid]) -> Result<bool, StoreError> {
    let (outcome, why, digest, signer, was_encrypted) = match end {
        ReadingEnd::Read { is_answer, reader_digest, signed_by, was_encrypted } => {
            let outcome = if *is_answer { "read" } else { "other_kind" };
            (outcome, None, Some(reader_digest.0.as_slice()), signed_by.as_deref(), *was_encrypted)
        }
        ReadingEnd::Unreadable { why } => ("unreadable", Some(storable::text(why)), None, None, false),
        ReadingEnd::Unrecognized { why } => ("unrecognized", Some(storable::text(why)), None, None, false),
    };
    let query = sqlx::query_scalar!(
        r#"-- store::finish_reading
           SELECT finish_reading($1, $2, $3, $4, $5, $6, $7, $8) AS "finished!""#,
        reading.answer,
        reading.token,
        outcome,
        why,
        digest,
        signer,
        was_encrypted,
        absent
    );
    // This also recomputes the verdicts of the affected jobs, in the same transaction.
    run_and_judge!(pool, "finish_reading", query)
}

/// Returns the key of a delivery that has one of the identifiers in `words`, or whose file had one of these rows.
pub async fn delivery_with_identifier(
    pool: &Pool,
    round: Round,
    words: &[String],
    rows: &[Uuid],
) -> Result<Option<String>, StoreError> {
    let query = sqlx::query_scalar!(
        "-- store::delivery_with_identifier
         SELECT delivery_with_identifier($1, $2, $3)",
        round.destination,
        words,
        rows
    );
    run!(pool, "delivery_with_identifier", query.fetch_one)
}

/// An unreadable answer that may be a truncated copy of a later one.
pub struct ShorterAnswer {
    pub id: Uuid,
    pub bytes: i64,
    pub sha256: Vec<u8>,
}

/// Returns the unreadable answers that need attention, have the same name as this one, and are shorter.
pub async fn shorter_answers(pool: &Pool, answer: Uuid) -> Result<Vec<ShorterAnswer>, StoreError> {
    let query = sqlx::query_as!(
        ShorterAnswer,
        r#"-- store::shorter_answers
           SELECT earlier.id, earlier.bytes AS "bytes!", earlier.sha256 AS "sha256!"
           FROM answers AS later JOIN answers AS earlier USING (destination_id, name)
           WHERE later.id = $1 AND earlier.needs_person AND earlier.outcome = 'unreadable' AND earlier.bytes < later.bytes"#,
        answer
    );
    run!(pool, "shorter_answers", query.fetch_all)
}

/// Dismisses the answer `incomplete`, whose content the caller has found to be a prefix of `whole`.
pub async fn retire_incomplete(pool: &Pool, incomplete: Uuid, whole: Uuid) -> Result<(), StoreError> {
    let query = sqlx::query!(
        "-- store::dismiss_incomplete_answer
         SELECT FROM dismiss_incomplete_answer($1, $2, $3)",
        incomplete,
        whole,
        "The partner was still writing it, and the whole file has been read since."
    );
    run!(pool, "dismiss_incomplete_answer", query.execute).map(drop)
}
