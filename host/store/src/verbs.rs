//! Reads the facts that are needed to plan a verb, beyond those that a job's explanation already has.
//!
//! A verb is a person's command about a delivery: retry, resend, settle, give up or resume. `waybill_rules::verbs`
//! makes its plan, which says what the command would do and which rows it affects.

use uuid::Uuid;
use waybill_rules::verbs::{Rows, Sum};

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;

/// The count and the total of the rows of one kind, query and currency.
struct Tally {
    kind: String,
    query: String,
    currency: Option<String>,
    count: i64,
    total: Option<String>,
    digest: i64,
    ids: Option<Vec<Uuid>>,
}

fn of_kind(tallies: &[Tally], kind: &str) -> Rows {
    let rows = |one: &Tally| {
        let count = one.count.unsigned_abs();
        let sum = one.currency.clone().zip(one.total.clone());
        let sum = sum.map(|(currency, amount)| Sum { query: one.query.clone(), currency, rows: count, amount });
        Rows { count, sums: sum.into_iter().collect(), digest: one.digest, ids: one.ids.clone().unwrap_or_default() }
    };
    tallies.iter().filter(|one| one.kind == kind).map(rows).sum()
}

/// Counts and sums the rows that a decision about this job would affect.
///
/// `is_refused_whole` is `None` unless the partner has refused the file or some of its rows. If `selected` is given,
/// only the rows with those key digests count.
pub async fn stakes(
    pool: &Pool,
    job: Uuid,
    is_refused_whole: Option<bool>,
    with_unsent: bool,
    selected: Option<&[Uuid]>,
) -> Result<waybill_rules::verbs::Stakes, StoreError> {
    let query = sqlx::query_as!(
        Tally,
        r#"-- store::rows_at_stake
           SELECT kind AS "kind!", query AS "query!", currency, count AS "count!", total, digest AS "digest!", ids FROM rows_at_stake($1, $2, $3, $4)"#,
        job,
        is_refused_whole,
        with_unsent,
        selected
    );
    let mut all = run!(pool, "rows_at_stake", query.fetch_all)?;
    if !all.is_empty() && crate::piece_content::is_sum_masked(pool, job, selected.is_some()).await? {
        for tally in &mut all {
            tally.total = None;
        }
    }
    let [refused, due, held, stuck, carried, retried, unconfirmed] =
        ["refused", "due", "held", "stuck", "carried", "retried", "unconfirmed"].map(|kind| of_kind(&all, kind));
    Ok(waybill_rules::verbs::Stakes { refused, due, held, stuck, carried, retried, unconfirmed })
}

/// The codes with which the partner has refused some rows of a file.
pub struct RefusalCodes {
    pub reader: Option<String>,
    /// The partner's reasons without their free text, apart from any mention of a duplicate.
    pub codes: Option<String>,
    pub is_return: bool,
    /// `None` for a refusal of the whole file or of a group.
    pub rows: Option<i64>,
}

/// Groups the refused rows of a job that await a decision by their codes.
pub async fn refusal_codes(pool: &Pool, job: Uuid, selected: Option<&[Uuid]>) -> Result<Vec<RefusalCodes>, StoreError> {
    let query = sqlx::query_as!(
        RefusalCodes,
        r#"-- store::refusal_codes
           SELECT reader, codes, is_return AS "is_return!", rows FROM refusal_codes($1, $2)"#,
        job,
        selected
    );
    run!(pool, "refusal_codes", query.fetch_all)
}

/// Counts the rows that a destination's ledgers would drop if their open question were answered with no: first the sent
/// rows, then those that are written off or on hold.
pub async fn ledgers(pool: &Pool, destination: Uuid) -> Result<[Rows; 2], StoreError> {
    let query = sqlx::query_as!(
        Tally,
        r#"-- store::rows_in_ledgers
           SELECT kind AS "kind!", query AS "query!", currency, count AS "count!", total, digest AS "digest!", NULL::uuid[] AS ids FROM rows_in_ledgers($1)"#,
        destination
    );
    let all = run!(pool, "rows_in_ledgers", query.fetch_all)?;
    Ok(["sent", "written_off"].map(|kind| of_kind(&all, kind)))
}

/// Counts the rows that a decision after a balance covers: first those that it sends or writes off, then those that the
/// query does not return now and that are sent if they come back.
pub async fn missed_rows(pool: &Pool, destination: Uuid, sends: bool) -> Result<[Rows; 2], StoreError> {
    let query = sqlx::query_as!(
        Tally,
        r#"-- store::count_missed_rows
           SELECT kind AS "kind!", query AS "query!", currency, count AS "count!", total, digest AS "digest!", NULL::uuid[] AS ids FROM count_missed_rows($1, $2)"#,
        destination,
        sends
    );
    let all = run!(pool, "count_missed_rows", query.fetch_all)?;
    Ok(["present", "absent"].map(|kind| of_kind(&all, kind)))
}

/// Lists the pieces of a run that need a person. With `with_unsent`, they are followed by those that have not been sent
/// yet, or that still owe rows.
pub async fn pieces(pool: &Pool, run: Uuid, with_unsent: bool, most: u16) -> Result<Vec<Uuid>, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::pieces_to_decide
           SELECT piece AS "piece!" FROM export_jobs AS run, LATERAL (
               SELECT job AS piece, delivery_key, 1 AS rank FROM pieces_needing_attention(run, $3)
               UNION ALL
               SELECT id, delivery_key, 2 FROM export_jobs AS piece WHERE $2 AND piece_of = coalesce(run.replaces_job_id, run.id)
                 AND (status IN ('Queued', 'Running') OR (status = 'Completed' AND EXISTS (
                     SELECT FROM problems WHERE tenant_id = piece.tenant_id AND delivery_key = piece.delivery_key AND closed_at IS NULL)))) AS one
           WHERE run.id = $1 GROUP BY piece, one.delivery_key ORDER BY min(rank), length(one.delivery_key), one.delivery_key LIMIT $3::integer"#,
        run,
        with_unsent,
        i32::from(most)
    );
    run!(pool, "pieces_to_decide", query.fetch_all)
}

/// Returns those of these jobs whose file the partner has refused wholly or in part, or whose outcome was contradicted.
pub async fn objected_to(pool: &Pool, jobs: &[Uuid]) -> Result<Vec<Uuid>, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::objected_files
           SELECT job AS "job!" FROM unnest($1::uuid[]) AS job
           WHERE latest_contradiction(job) IS NOT NULL OR (SELECT result FROM job_answers WHERE job_id = job) IN ('refused', 'partly_accepted')"#,
        jobs
    );
    run!(pool, "objected_files", query.fetch_all)
}

/// How many other deliveries are queued at the destination of this job.
pub async fn queued_beside(pool: &Pool, job: Uuid) -> Result<u64, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::queued_beside
           SELECT count(*) AS "count!" FROM export_jobs AS own JOIN export_jobs AS other USING (destination_id)
           WHERE own.id = $1 AND other.status = 'Queued' AND other.member_of IS NULL AND other.delivery_key <> main_delivery_key(own)"#,
        job
    );
    run!(pool, "queued_beside", query.fetch_one).map(i64::unsigned_abs)
}

/// How many resends the file of this job has.
pub async fn copies(pool: &Pool, job: Uuid) -> Result<u64, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::copies_of_file
           SELECT count(*) AS "count!" FROM export_jobs
           WHERE resends = (SELECT coalesce(resends, id) FROM export_jobs WHERE id = $1) AND replaces_job_id IS NULL"#,
        job
    );
    run!(pool, "copies_of_file", query.fetch_one).map(i64::unsigned_abs)
}

/// True if the partner has refused one of these files, and a person has retried or written off one of its rows.
pub async fn has_decided_rows(pool: &Pool, jobs: &[Uuid]) -> Result<bool, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::has_decided_rows
           SELECT EXISTS (SELECT FROM unnest($1::uuid[]) AS job WHERE has_decided_rows(job)) AS "has!""#,
        jobs
    );
    run!(pool, "has_decided_rows", query.fetch_one)
}

/// True if a restore or failover may have lost something that happened to this job.
pub async fn is_before_loss(pool: &Pool, job: Uuid) -> Result<bool, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::is_before_loss
           SELECT EXISTS (SELECT FROM export_jobs WHERE id = $1 AND was_lost_since(created_at)) AS "is!""#,
        job
    );
    run!(pool, "is_before_loss", query.fetch_one)
}

/// True if a newer version of a row in the kept file of one of these jobs has been sent since.
pub async fn has_outdated_rows(pool: &Pool, jobs: &[Uuid]) -> Result<bool, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::has_outdated_rows
           SELECT EXISTS (SELECT FROM unnest($1::uuid[]) AS job WHERE has_outdated_rows(job)) AS "has!""#,
        jobs
    );
    run!(pool, "has_outdated_rows", query.fetch_one)
}
