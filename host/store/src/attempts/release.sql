-- store::release
-- $1 job, $2 attempt, $3 most attempts, $4 backoff in seconds, $5 worker, $6 the event's detail. A job that ends keeps
-- its attempt and worker. One that goes back to the queue loses them, and gets a wake-up.
WITH released AS (
    UPDATE export_jobs AS job
    SET status = CASE WHEN job.stop_request_id IS NOT NULL THEN 'Stopped'
                      WHEN spent_attempts(job.id, job.attempt_count) >= $3 THEN 'Failed'
                      ELSE 'Queued' END,
        failure_reason = CASE WHEN job.stop_request_id IS NULL AND spent_attempts(job.id, job.attempt_count) >= $3 THEN 'AttemptsExhausted' END,
        attempt_id = CASE WHEN job.stop_request_id IS NOT NULL OR spent_attempts(job.id, job.attempt_count) >= $3 THEN job.attempt_id END,
        claimed_by = CASE WHEN job.stop_request_id IS NOT NULL OR spent_attempts(job.id, job.attempt_count) >= $3 THEN job.claimed_by END,
        lease_expires_at = NULL,
        woken_at = CASE WHEN job.stop_request_id IS NOT NULL OR spent_attempts(job.id, job.attempt_count) >= $3 THEN job.woken_at
                        ELSE clock_timestamp() + make_interval(secs => $4) END
    WHERE job.id = $1 AND job.attempt_id = $2 AND job.status = 'Running'
    RETURNING job.id, job.status, job.priority, job.woken_at),
event AS (
    INSERT INTO export_attempt_events (job_id, attempt_id, kind, worker_id, detail, recorded_at)
    SELECT id, $2,
           CASE status WHEN 'Stopped' THEN 'Stopped' WHEN 'Failed' THEN 'AttemptsExhausted' ELSE 'ReleasedByWorker' END,
           $5, $6, clock_timestamp()
    FROM released),
woken AS (
    SELECT count(*) FROM (SELECT * FROM released WHERE status = 'Queued' OFFSET 0) AS queued, add_wakeup(id, priority, woken_at))
SELECT status AS "status!" FROM released, woken
