-- store::wake_waiting
WITH destination AS (
    SELECT id
    FROM destinations
    WHERE tenant_id = $1 AND id = $2 AND enabled AND attention_since IS NULL AND pause_failures = 0),
waiting AS (
    SELECT job.id, job.priority
    FROM destination
    JOIN export_jobs AS job ON job.destination_id = destination.id
    WHERE job.status = 'Queued' AND coalesce(job.not_before <= clock_timestamp(), true)
    ORDER BY job.priority DESC, job.woken_at
    LIMIT $3)
SELECT (SELECT count(*) FROM waiting, add_wakeup(waiting.id, priority, clock_timestamp())) AS "woken!" FROM destination
