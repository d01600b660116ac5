-- store::sweep
WITH due AS (
    SELECT job.id, (SELECT message_id FROM wakeups WHERE $3 AND job_id = job.id LIMIT 1) IS NULL AS lost
    FROM export_jobs AS job
    WHERE job.status = 'Queued'
      AND job.woken_at < (SELECT clock_timestamp() - make_interval(secs => $1))
      AND coalesce(job.not_before <= clock_timestamp(), true)
    ORDER BY job.woken_at
    LIMIT $2
    FOR UPDATE SKIP LOCKED),
seen AS (
    UPDATE export_jobs AS job
    SET woken_at = clock_timestamp(), sweep_count = job.sweep_count + due.lost::integer
    FROM due
    WHERE job.id = due.id AND job.id = ANY (ARRAY(SELECT id FROM due))
    RETURNING job.id, job.priority, job.woken_at, job.sweep_count, due.lost),
message AS (
    SELECT gen_random_uuid() AS message_id, id, priority, woken_at FROM seen WHERE lost),
wake AS (
    INSERT INTO outbox (message_id, kind, job_id, created_at)
    SELECT message_id, 'ExportReady', id, clock_timestamp() FROM message),
ready AS (
    INSERT INTO outbox_claims (message_id, priority, ready_at)
    SELECT message_id, priority, woken_at FROM message)
SELECT id AS "job!", sweep_count AS "sweep_count!", lost AS "lost!" FROM seen
