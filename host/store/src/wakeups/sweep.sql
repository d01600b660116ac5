-- store::sweep
-- $1 the age in seconds at which a job is woken again, $2 most jobs, $3 whether this database is the broker. If it is,
-- a job that still has a row in `wakeups` has not lost its wake-up, and only gets a new `woken_at`.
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
woken AS (
    SELECT count(*) FROM (SELECT * FROM seen WHERE lost OFFSET 0) AS forgotten, add_wakeup(id, priority, woken_at))
SELECT id AS "job!", sweep_count AS "sweep_count!", lost AS "lost!" FROM seen, woken
