//! Reads answers for display to people. Only the API's database role may read their parts and rows.
//!
//! A part holds what an answer says about one delivery. Names that contain "tied" or "untied" refer to whether a part
//! is matched to a job.

use std::collections::HashMap;
use std::ops::Range;
use std::ops::RangeInclusive;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use sqlx::types::Json;
use uuid::Uuid;
use waybill_rules::answers::AnswerResult;
use waybill_rules::answers::codes::ReasonCode;
use waybill_rules::ids::JobId;
use waybill_rules::policy::Upload;

use super::summaries::Silence;
use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::{run, run_by_index};
use crate::database::timestamp::Timestamp;
use crate::rows::lists::WriteOff;

/// A file that was fetched from a partner, or what a person has added in its place.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Answer")]
pub struct FetchedAnswer {
    pub answer: Uuid,
    #[serde(default)]
    pub tenant: Uuid,
    pub destination: Uuid,
    pub destination_name: String,
    pub name: String,
    /// When a host saw it in the partner's folder.
    pub fetched_at: Timestamp,
    /// The size and the checksum are those of the file as it was fetched. They are null if it could not be fetched.
    pub bytes: Option<u64>,
    pub sha256: Option<String>,
    /// Its content can still be downloaded.
    pub is_kept: bool,
    /// The checksum of the text into which its reader has converted it, while that text is kept.
    pub text_sha256: Option<String>,
    pub state: AnswerState,
    /// Why it is unreadable.
    pub problem: Option<String>,
    /// The name of the built-in reader, or of the component's file.
    pub reader: Option<String>,
    /// The SHA-256 of that reader.
    pub reader_digest: Option<String>,
    /// The key whose signature was verified.
    pub signed_by: Option<String>,
    pub was_encrypted: bool,
    pub part_count: u64,
    pub untied_parts: u64,
    /// How many of its records were not understood, or were skipped although they name one of our rows.
    #[serde(default)]
    pub odd_records: u64,
    /// How many things a changed reader has read differently.
    #[serde(default)]
    pub differences: u64,
    /// Its notices in a few words, if it has any.
    pub notices: Option<String>,
    /// It is unreadable, has a part that is matched to no job, or has a notice, and nobody has dismissed it.
    pub needs_person: bool,
    pub dismissed_by: Option<String>,
    pub dismissed_because: Option<String>,
    /// The person who uploaded or recorded it, and that person's reason. Null if a host fetched it.
    pub added_by: Option<String>,
    pub added_because: Option<String>,
    /// The unreadable answer that it replaces.
    pub stands_for: Option<Uuid>,
}

impl FetchedAnswer {
    /// True if this is the placeholder for a failed import, where the API did not say what became of the rows.
    pub fn is_failed_import(&self) -> bool {
        self.problem.as_deref().and_then(waybill_rules::stored_text::parse_failed_import).is_some()
    }

    pub const fn has_records_to_review(&self) -> bool {
        self.notices.is_some() || self.untied_parts + self.differences > 0
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum AnswerState {
    Reading,
    Read,
    /// The reader recognizes it as a message that is not an answer, such as an account statement.
    OtherKind,
    Unreadable,
}

/// Which answers to list.
#[derive(Debug, Clone, Copy)]
pub struct Filter {
    pub destination: Option<Uuid>,
    pub needs_person: bool,
    /// The last answer of the previous page.
    pub before: Option<Uuid>,
}

/// These tenants' answers, newest first.
pub async fn list(pool: &Pool, tenants: &[Uuid], filter: Filter, most: u16) -> Result<Vec<FetchedAnswer>, StoreError> {
    // Each branch has an index of its own, and only one of them runs.
    let query = sqlx::query_scalar!(
        r#"-- store::list_answers
           WITH page AS (SELECT coalesce((SELECT listed_at FROM answers WHERE tenant_id = ANY ($1) AND id = $4), 'infinity') AS until)
           SELECT id AS "id!" FROM unnest($1::uuid[]) AS own, LATERAL (
               (SELECT id, listed_at FROM answers
                WHERE NOT $3 AND rereads IS NULL AND NOT is_hidden
                  AND $2::uuid IS NULL AND tenant_id = own AND (listed_at, id) < ((SELECT until FROM page), coalesce($4, own))
                ORDER BY listed_at DESC, id DESC LIMIT $5)
               UNION ALL
               (SELECT id, listed_at FROM answers
                WHERE NOT $3 AND rereads IS NULL AND NOT is_hidden
                  AND destination_id = $2 AND tenant_id = own AND (listed_at, id) < ((SELECT until FROM page), coalesce($4, own))
                ORDER BY listed_at DESC, id DESC LIMIT $5)
               UNION ALL
               SELECT id, listed_at FROM answers
               WHERE $3 AND needs_person AND tenant_id = own AND coalesce(destination_id = $2, true)
                 AND (listed_at, id) < ((SELECT until FROM page), coalesce($4, own))) AS found
           ORDER BY listed_at DESC, id DESC LIMIT $5"#,
        tenants,
        filter.destination,
        filter.needs_person,
        filter.before,
        i64::from(most)
    );
    described(pool, &run!(pool, "list_answers", query.fetch_all)?).await
}

/// At most two of the tenant's answers whose ids lie in a range. With `destinations`, only theirs count.
pub async fn with_id_in(
    pool: &Pool,
    tenant: Uuid,
    destinations: Option<&[Uuid]>,
    ids: &RangeInclusive<Uuid>,
) -> Result<Vec<FetchedAnswer>, StoreError> {
    let query = sqlx::query_scalar!(
        "-- store::answers_with_id_in
         SELECT id FROM answers
         WHERE tenant_id = $1 AND id BETWEEN $2 AND $3 AND coalesce(destination_id = ANY ($4), true) AND NOT is_hidden LIMIT 2",
        tenant,
        ids.start(),
        ids.end(),
        destinations
    );
    described(pool, &run!(pool, "answers_with_id_in", query.fetch_all)?).await
}

async fn described(pool: &Pool, ids: &[Uuid]) -> Result<Vec<FetchedAnswer>, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::describe_answers
           SELECT jsonb_build_object(
                      'answer', id, 'destination', destination_id, 'destination_name', (SELECT name FROM destinations WHERE id = answer.destination_id),
                      'tenant', tenant_id, 'name', name, 'fetched_at', listed_at, 'bytes', bytes, 'sha256', encode(sha256, 'hex'),
                      'is_kept', EXISTS (SELECT FROM uploads WHERE id = answer.upload_id AND removed_at IS NULL),
                      'text_sha256', (SELECT encode(sha256, 'hex') FROM uploads WHERE id = answer.text_upload_id AND removed_at IS NULL),
                      'state', coalesce(outcome, 'reading'), 'problem', problem, 'reader', reader, 'reader_digest', encode(reader_digest, 'hex'),
                      'added_by', added_by, 'added_because', added_because, 'stands_for', stands_for,
                      'signed_by', signed_by, 'was_encrypted', was_encrypted, 'part_count', parts.count, 'untied_parts', parts.untied,
                      'odd_records', parts.odd, 'differences', (SELECT count(*) FROM answer_differences WHERE answer_id = answer.id),
                      'notices', notices, 'needs_person', needs_person, 'dismissed_by', dismissed_by, 'dismissed_because', dismissed_because) AS "answer!: Json<FetchedAnswer>"
           FROM answers AS answer,
                LATERAL (SELECT count(*), count(*) FILTER (WHERE job_id IS NULL) AS untied,
                                coalesce(sum(named_rows) FILTER (WHERE why_untied IN ('unclear', 'skipped', 'mentioned')), 0) AS odd
                         FROM answer_parts WHERE answer_id = answer.id AND grouped_by NOT LIKE 'written off %') AS parts
           WHERE id = ANY ($1) ORDER BY listed_at DESC, id DESC"#,
        ids
    );
    Ok(run!(pool, "describe_answers", query.fetch_all)?.into_iter().map(|Json(answer)| answer).collect())
}

/// Returns the stored content of an answer, or with `as_text` the text into which its reader converted it. `None` if
/// there is none.
pub async fn content(pool: &Pool, answer: Uuid, as_text: bool) -> Result<Option<Upload>, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::content_of_answer
           SELECT jsonb_build_object('id', stored.id, 'in_bucket', in_bucket, 'chunks', chunks, 'bytes', stored.bytes,
                                     'sha256', encode(stored.sha256, 'hex'), 'removed', removed_at IS NOT NULL,
                                     'removed_at', removed_at) AS "upload!: Json<Upload>"
           FROM answers AS answer JOIN uploads AS stored ON stored.id = CASE WHEN $2 THEN text_upload_id ELSE upload_id END
           WHERE answer.id = $1"#,
        answer,
        as_text
    );
    Ok(run!(pool, "content_of_answer", query.fetch_optional)?.map(|Json(upload)| upload))
}

/// The findings of an answer that name the same delivery.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct AnswerPart {
    pub answer: Uuid,
    pub answer_name: String,
    pub fetched_at: Timestamp,
    /// Its position in the answer, from 1.
    pub part: u32,
    /// The identifier by which the partner names the delivery. Null if it names only rows.
    pub quoted: Option<String>,
    /// The kind of document that an X12 acknowledgment names, such as `IN` for invoices.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub functional_group: Option<String>,
    /// Its result for the whole file, and the partner's code for that result.
    pub result: Option<AnswerResult>,
    pub code: Option<String>,
    /// How many rows or groups it names, and how many of those it refuses.
    pub named_rows: u64,
    pub refused_rows: u64,
    /// Its refusals are payments that the bank has returned.
    #[serde(default)]
    pub is_return: bool,
    /// How many of the refusals are of groups.
    #[serde(default)]
    pub refused_groups: u64,
    /// How many notices it has: remarks that refuse nothing, but need a review.
    #[serde(default)]
    pub notices: u64,
    /// The job that it is matched to.
    pub job: Option<Uuid>,
    pub delivery_key: Option<String>,
    /// How it was matched: by `key`, `name`, `stem`, `serial`, `reference`, `rows`, `labels`, `request` or `person`.
    pub tied_by: Option<String>,
    /// The person who matched it, and that person's reason.
    pub decided_by: Option<String>,
    pub decided_because: Option<String>,
    pub why_untied: Option<WhyUntied>,
    /// It was left to a person because it may also be about another destination that reads the same folder.
    #[serde(default)]
    pub fits_other_destination: bool,
    /// The first ten jobs that it fits.
    pub fitting_jobs: Vec<Uuid>,
    /// Their delivery keys.
    #[serde(default)]
    pub fitting_keys: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum WhyUntied {
    FitsNone,
    FitsSeveral,
    NamesNothing,
    /// An earlier answer said the same, and was not matched to this job.
    Repeated,
    /// The job's file had none of the rows that it names.
    OtherRows,
    /// The database has lost commits since the job's file was sent, and a job that was lost may fit too.
    AfterLoss,
    /// A return has the identifier of one of our payments, but not its amount.
    OtherAmount,
    /// A bank's entry has the identifier of one of our payments, but is not proven to be its return.
    UnprovenReturn,
    /// The reader has not read or not understood these records.
    Unclear,
    /// The reader's settings skip these records, although they name our rows.
    Skipped,
    /// The answer's text has the keys of these rows, but the reader has reported nothing about them.
    Mentioned,
}

/// Returns the parts of one answer, unmatched ones first. For `jobs`, it returns the parts that are matched to them,
/// and then the unmatched ones that may be about them and need attention.
pub async fn parts(pool: &Pool, answer: Option<Uuid>, jobs: &[Uuid], most: u16) -> Result<Vec<AnswerPart>, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::answer_parts
           WITH part AS MATERIALIZED (
               SELECT part.*, name, listed_at
               FROM answer_parts AS part JOIN answers AS answer ON answer.id = part.answer_id
               WHERE (answer_id = $1 OR job_id = ANY ($2)
                      OR part.id = ANY (ARRAY(SELECT (fitting.part).id FROM unnest($2) AS job, unmatched_parts(job) AS fitting)))
                 AND outcome = 'read' AND grouped_by NOT LIKE 'written off %'
               ORDER BY (job_id IS NULL) = ($1 IS NULL), listed_at, answer.id, number LIMIT $3
           ),
           -- With stale statistics, a count for each part would scan the whole table each time.
           refused_groups AS MATERIALIZED (
               SELECT jsonb_object_agg(part_id, groups) AS by_part
               FROM (SELECT part_id, count(*) AS groups FROM answer_rows
                     WHERE part_id = ANY (ARRAY(SELECT id FROM part)) AND result <> 'accepted' AND result = 'refused' AND is_group
                     GROUP BY part_id) AS counted
           ),
           notices AS MATERIALIZED (
               SELECT jsonb_object_agg(part_id, notices) AS of_part
               FROM (SELECT part_id, count(*) AS notices FROM answer_notices
                     WHERE part_id = ANY (ARRAY(SELECT id FROM part)) GROUP BY part_id) AS counted
           )
           SELECT jsonb_build_object(
                      'answer', answer_id, 'answer_name', name, 'fetched_at', listed_at, 'part', number, 'quoted', quote, 'result', file_result,
                      'functional_group', functional_group, 'fits_other_destination', is_contested,
                      'code', file_code, 'named_rows', named_rows, 'refused_rows', refusals, 'job', job_id,
                      'notices', coalesce(of_part -> part.id::text, '0'),
                      'is_return', part.returned_at IS NOT NULL, 'refused_groups', coalesce(by_part -> part.id::text, '0'),
                      'delivery_key', (SELECT delivery_key FROM export_jobs WHERE id = part.job_id), 'tied_by', tied_by, 'decided_by', decided_by,
                      'fitting_keys', ARRAY(SELECT (SELECT delivery_key FROM export_jobs WHERE id = one) FROM unnest(fitting_jobs) AS one),
                      'decided_because', decided_because, 'why_untied', why_untied, 'fitting_jobs', fitting_jobs) AS "part!: Json<AnswerPart>"
           FROM part, refused_groups, notices
           ORDER BY (job_id IS NULL) = ($1 IS NULL), listed_at, answer_id, number"#,
        answer,
        jobs,
        i64::from(most)
    );
    Ok(run!(pool, "answer_parts", query.fetch_all)?.into_iter().map(|Json(part)| part).collect())
}

/// What the partner has said of a row, a group of rows or a whole file that it has not accepted.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts for clients")]
pub struct RowVerdict {
    /// The job whose file it is in.
    pub job: Uuid,
    pub about: VerdictSubject,
    /// The partner's identifier for the row or group. It is removed with the answer's content, and so is the reason.
    pub key: Option<Vec<String>>,
    /// The row's own key, if the partner names it by a number or another label. It is empty until a balance has found it.
    pub row_key: Option<Vec<String>>,
    pub result: AnswerResult,
    /// The partner's code for the result.
    pub code: String,
    pub reason: Option<String>,
    /// The partner has also accepted it, in the same answer or a later one.
    pub is_disputed: bool,
    /// It is marked to be sent again, or was sent again.
    pub is_released: bool,
    /// The job's file had no row with this identifier.
    #[serde(default)]
    pub is_unknown: bool,
    pub answer: Uuid,
    pub answer_name: String,
    /// The name of the built-in reader of that answer, or of the component's file.
    pub reader: Option<String>,
    /// The row's id in the ledger, by which a retry or a give-up can select it.
    pub id: Option<Uuid>,
    /// The exact amount that it had in the file.
    pub amount: Option<String>,
    pub currency: Option<String>,
    /// The reason's code and its meaning, if a built-in reader knows it.
    pub reason_code: Option<ReasonCode>,
    /// The partner says that it already has the row.
    #[serde(default)]
    pub is_duplicate: bool,
    /// Like `is_released`, but false if the row was written off, or if the query sends all rows in every file anyway.
    #[serde(default)]
    pub is_retried: bool,
    #[serde(default)]
    pub is_written_off: bool,
    /// A person can retry it or give it up.
    #[serde(default)]
    pub awaits_decision: bool,
    /// The query whose ledger has the row.
    pub query: Option<String>,
    /// The bank has returned a payment that it had taken.
    #[serde(default)]
    pub is_return: bool,
    /// When a host saw the answer.
    pub seen_at: Option<Timestamp>,
    /// What has become of a refusal. Null for a whole file, and for a row that is not refused.
    pub decision: Option<RefusalDecision>,
    pub write_off: Option<WriteOff>,
}

/// What has become of a refused or returned row.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum RefusalDecision {
    /// Nobody has decided yet.
    Open,
    /// It is owed again, or was sent again.
    Retried,
    WrittenOff,
    /// The partner has it from another file.
    Delivered,
    /// The partner may have it all the same, and a person has closed the matter without writing it off.
    Disputed,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum VerdictSubject {
    File,
    Group,
    Row,
}

/// Lists the rows, groups and files of these jobs that the answers refuse or leave undecided, in the answers' order.
/// `with_whole_files` adds each row of a file that was refused as a whole.
pub async fn not_accepted(
    pool: &Pool,
    jobs: &[Uuid],
    page: Range<u32>,
    with_whole_files: bool,
) -> Result<Vec<RowVerdict>, StoreError> {
    let (skip, most) = (i64::from(page.start), i64::from(page.end.saturating_sub(page.start)));
    let query = sqlx::query_file_scalar!("src/answers/not_accepted.sql", jobs, skip, most, with_whole_files);
    Ok(run_by_index!(pool, "rows_not_accepted", query.fetch_all)?.into_iter().map(|Json(row)| row).collect())
}

/// What the partner has said of one row in one file.
#[derive(Debug, Default, Deserialize)]
pub struct VerdictOfRow {
    /// The code and the reason are those of a notice.
    #[serde(default)]
    pub has_notice: bool,
    /// The caller adds it from [`UnmatchedRecords`].
    #[serde(skip)]
    pub unmatched: Option<UnmatchedRecord>,
    /// The refusal is a return. The caller adds that from the findings about the row.
    #[serde(skip)]
    pub is_return: bool,
    pub silence: Option<Silence>,
    /// `None` if the partner has not answered.
    pub result: Option<AnswerResult>,
    pub code: Option<String>,
    pub reason: Option<String>,
    pub is_disputed: bool,
    /// When a host saw the first answer that accepted the row, even if it was refused or returned later.
    pub accepted_at: Option<Timestamp>,
}

/// A record that may be about a row. It counts only once a person has matched it.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct UnmatchedRecord {
    pub answer: Uuid,
    pub answer_name: String,
    pub is_possible_return: bool,
    /// When a host saw that answer.
    pub seen_at: Option<Timestamp>,
    /// The partner's code for the result.
    pub code: Option<String>,
    /// The identifier that the partner has quoted. Only the role downloader gets it and the reason.
    pub quoted: Option<Vec<String>>,
    pub reason: Option<String>,
}

/// Unmatched records by the job and the row that they may be about. A record without a row is about the whole file.
#[derive(Debug)]
pub struct UnmatchedRecords(HashMap<(Uuid, Option<Uuid>), UnmatchedRecord>);

impl UnmatchedRecords {
    /// Reads the latest record about each of these rows in each of these jobs.
    pub async fn read(pool: &Pool, jobs: &[Uuid], digests: &[Uuid]) -> Result<Self, StoreError> {
        let query = sqlx::query!(
            r#"-- store::unmatched_findings
               SELECT job AS "job!", digest, described AS "described!: Json<UnmatchedRecord>"
               FROM (SELECT DISTINCT unnest($1::uuid[]) AS job) AS asked, unmatched_findings(job)
               WHERE digest IS NULL OR digest IN (SELECT unnest($2::uuid[])) ORDER BY seen_at"#,
            jobs,
            digests
        );
        let rows = run!(pool, "unmatched_findings", query.fetch_all)?;
        Ok(Self(rows.into_iter().map(|row| ((row.job, row.digest), row.described.0)).collect()))
    }

    pub fn about(&self, JobId(job): JobId, digest: Uuid) -> Option<&UnmatchedRecord> {
        self.0.get(&(job, Some(digest))).or_else(|| self.0.get(&(job, None)))
    }
}

pub async fn verdict_of_row(pool: &Pool, JobId(job): JobId, digest: Uuid) -> Result<VerdictOfRow, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::verdict_of_row
           SELECT to_jsonb(verdict) || jsonb_build_object('silence', silence_about($1), 'accepted_at', row_accepted_at($1, $2))
                  || CASE WHEN verdict.result <> 'refused' THEN notice_about_row($1, $2) ELSE '{}' END
                  AS "verdict!: Json<VerdictOfRow>" FROM verdict_of_row($1, $2) AS verdict"#,
        job,
        digest
    );
    Ok(run!(pool, "verdict_of_row", query.fetch_one)?.0)
}

/// How the last round at a destination's folder went.
#[derive(Debug, Default)]
pub struct LastRound {
    pub listed_at: Option<Timestamp>,
    pub problem: Option<String>,
}

pub async fn last_round(pool: &Pool, destination: Uuid) -> Result<Option<LastRound>, StoreError> {
    let query = sqlx::query_as!(
        LastRound,
        r#"-- store::last_answer_round
           SELECT listed_at AS "listed_at: _", problem FROM answer_folders WHERE destination_id = $1"#,
        destination
    );
    run!(pool, "last_answer_round", query.fetch_optional)
}
