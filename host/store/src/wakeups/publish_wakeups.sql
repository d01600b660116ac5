-- store::publish_wakeups
-- $1 and $2 are parallel arrays of message ids and their jobs.
WITH queued AS (
    SELECT asked.message_id, job.id, job.destination_id, job.priority, asked.place
    FROM unnest($1::uuid[], $2::uuid[]) WITH ORDINALITY AS asked (message_id, job_id, place)
    JOIN export_jobs AS job ON job.id = asked.job_id AND job.status = (SELECT 'Queued')),
published AS (
    INSERT INTO wakeups (message_id, job_id, destination_id, priority, ready_at)
    SELECT message_id, id, destination_id, priority, clock_timestamp()
    FROM (SELECT DISTINCT ON (id) * FROM queued ORDER BY id, place DESC) AS latest
    ORDER BY place
    ON CONFLICT (message_id) DO NOTHING
    RETURNING message_id, job_id),
-- This deletes only earlier wake-ups, because a statement does not see the rows that it inserts.
replaced AS (
    DELETE FROM wakeups AS earlier
    USING published
    WHERE earlier.job_id = published.job_id
      AND (earlier.taken_until IS NULL OR earlier.taken_until <= clock_timestamp()))
-- PostgreSQL sends equal notifications of a transaction once.
SELECT message_id AS "message!",
       destination_id AS "destination!",
       id IN (SELECT job_id FROM published) AS "published!",
       pg_notify('waybill_wakeups', destination_id::text) IS NULL AS hinted
FROM queued
