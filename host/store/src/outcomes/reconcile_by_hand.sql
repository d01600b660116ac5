-- store::reconcile_by_hand
-- $1 tenant, $2 job, $3 attempt, $4 new status, $5 failure reason, $6 person, $7 the event's detail, $8 seconds until
-- the next check of the partner's server (`looks`), $9 acknowledgment period in seconds, or null if there is none.
WITH reconciled AS (
    UPDATE export_jobs AS job
    SET status = $4, failure_reason = $5
    WHERE job.tenant_id = $1
      AND job.id = $2
      AND job.attempt_id = $3
      AND job.status = 'OutcomeUnknown'
      -- Not even a person can mark a job as Completed if it provably never published.
      AND ($4 <> 'Completed' OR may_have_arrived(job))
    RETURNING job.id, job.attempt_id),
event AS (
    INSERT INTO export_attempt_events (job_id, attempt_id, kind, observed_by, detail, recorded_at)
    SELECT id, attempt_id, 'Reconciled', $6, $7, clock_timestamp() FROM reconciled),
-- A reconciler may be in the middle of a check, so its lease is left alone. If no acknowledgment is expected, `until`
-- is set to the present time, and the reconciler ends the checks itself.
look AS (
    UPDATE looks
    SET purpose = 'acknowledgment',
        next_at = clock_timestamp() + CASE WHEN $9::float8 IS NULL THEN interval '0' ELSE make_interval(secs => $8) END,
        until = clock_timestamp() + make_interval(secs => coalesce($9, 0)),
        ended_at = CASE WHEN $9 IS NULL AND looks.token IS NULL THEN clock_timestamp() ELSE looks.ended_at END
    FROM reconciled
    WHERE (looks.job_id, looks.attempt_id) = (reconciled.id, reconciled.attempt_id))
SELECT id AS "id!" FROM reconciled
