-- store::reconcile
-- $1 job, $2 attempt, $3 new status, $4 failure reason, $5 the kind of grounds, $6 the reconciler's run, $7 the event's
-- detail, $8 seconds until the next check of the partner's server (`looks`), $9 acknowledgment period in seconds, or
-- null to end the checks.
WITH reconciled AS (
    UPDATE export_jobs AS job
    SET status = $3, failure_reason = $4
    WHERE job.id = $1
      AND job.attempt_id = $2
      AND job.status = 'OutcomeUnknown'
      AND CASE $3
          WHEN 'Completed' THEN may_have_arrived(job) AND evidence_is_unambiguous(job, $5)
          WHEN 'Failed' THEN
              CASE $5
                  WHEN 'evidence' THEN true
                  WHEN 'absent_fence' THEN NOT may_have_arrived(job)
                  ELSE false END
          ELSE false END
    RETURNING job.id, job.attempt_id),
event AS (
    INSERT INTO export_attempt_events (job_id, attempt_id, kind, observed_by, detail, recorded_at)
    SELECT id, attempt_id, 'Reconciled', $6, $7, clock_timestamp() FROM reconciled),
look AS (
    UPDATE looks
    SET purpose = 'acknowledgment',
        next_at = clock_timestamp() + make_interval(secs => $8),
        until = clock_timestamp() + make_interval(secs => $9),
        ended_at = CASE WHEN $9::float8 IS NULL THEN clock_timestamp() END,
        owner = NULL, token = NULL, expires_at = NULL
    FROM reconciled
    WHERE (looks.job_id, looks.attempt_id) = (reconciled.id, reconciled.attempt_id))
SELECT id AS "id!" FROM reconciled
