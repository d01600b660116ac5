-- store::take_over::resolve
-- $1 job, $2 attempt, $3 new status, $4 kind of evidence, $5 the recovery run, $6 the event's detail, $7 seconds until
-- the first later check of the partner's server (`looks`), $8 acknowledgment period in seconds, or null if there is
-- none.
WITH resolved AS (
    UPDATE export_jobs AS job
    SET status = $3, lease_expires_at = NULL
    WHERE job.id = $1
      AND job.attempt_id = $2
      AND job.status = 'Delivering'
      AND job.lease_expires_at < clock_timestamp()
      AND history_is_known(job.id, job.known_system, job.known_timeline, false)
      AND CASE $3
          WHEN 'OutcomeUnknown' THEN true
          WHEN 'Completed' THEN job.publish_intended_at IS NOT NULL AND evidence_is_unambiguous(job, $4)
          ELSE false END
    RETURNING job.id, job.attempt_id, job.status),
event AS (
    INSERT INTO export_attempt_events (job_id, attempt_id, kind, observed_by, detail, recorded_at)
    SELECT id, attempt_id, 'ResolvedByRecovery', $5, $6, clock_timestamp() FROM resolved),
look AS (
    INSERT INTO looks (job_id, attempt_id, purpose, next_at, until)
    SELECT id, attempt_id, CASE status WHEN 'OutcomeUnknown' THEN 'outcome' ELSE 'acknowledgment' END,
           clock_timestamp() + make_interval(secs => $7), clock_timestamp() + make_interval(secs => $8)
    FROM resolved
    WHERE status = 'OutcomeUnknown' OR $8 IS NOT NULL
    ON CONFLICT (job_id, attempt_id) DO NOTHING)
SELECT id AS "id!" FROM resolved
