-- store::take_over::requeue
-- $1 job, $2 the expired attempt, $3 most attempts, $4 the recovery run.
WITH requeued AS (
    UPDATE export_jobs AS job
    SET status = 'Queued', attempt_id = NULL, claimed_by = NULL, lease_expires_at = NULL, woken_at = clock_timestamp()
    WHERE job.id = $1
      AND job.attempt_id = $2
      AND job.status = 'Running'
      AND job.stop_request_id IS NULL
      AND spent_attempts(job.id, job.attempt_count) < $3
      AND job.lease_expires_at < clock_timestamp()
    RETURNING job.id, job.priority, job.woken_at),
event AS (
    INSERT INTO export_attempt_events (job_id, attempt_id, kind, observed_by, recorded_at)
    SELECT id, $2, 'RequeuedByRecovery', $4, clock_timestamp() FROM requeued)
SELECT id AS "id!" FROM requeued, add_wakeup(id, priority, woken_at)
