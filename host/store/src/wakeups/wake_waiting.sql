-- store::wake_waiting
WITH destination AS (
    SELECT id
    FROM destinations
    WHERE tenant_id = $1 AND id = $2 AND enabled AND attention_since IS NULL AND pause_failures = 0),
waiting AS (
    SELECT gen_random_uuid() AS message_id, job.id, job.priority
    FROM destination
    JOIN export_jobs AS job ON job.destination_id = destination.id
    WHERE job.status = 'Queued' AND coalesce(job.not_before <= clock_timestamp(), true)
    ORDER BY job.priority DESC, job.woken_at
    LIMIT $3),
wake AS (
    INSERT INTO outbox (message_id, kind, job_id, created_at)
    SELECT message_id, 'ExportReady', id, clock_timestamp() FROM waiting),
ready AS (
    INSERT INTO outbox_claims (message_id, priority, ready_at)
    SELECT message_id, priority, clock_timestamp() FROM waiting)
SELECT (SELECT count(*) FROM waiting) AS "woken!" FROM destination
