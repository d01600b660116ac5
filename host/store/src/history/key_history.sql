-- store::key_history
-- Returns the jobs whose files could be confused with that of the job $1 and attempt $2: the jobs of the same delivery,
-- and other jobs that used the same final name. $3 to $5 are that name's endpoint, directory and last part. They are
-- null if cutoff 2 has already recorded the name.
WITH place AS (
    SELECT job.tenant_id,
           job.delivery_key,
           job.destination_id,
           coalesce($3, own.endpoint) AS endpoint,
           coalesce($4, own.directory) AS directory,
           coalesce($5, own.folded_name) AS folded_name
    FROM export_jobs AS job
    LEFT JOIN final_name_uses AS own ON own.job_id = job.id
    WHERE job.id = $1),
of_key AS (
    SELECT job.id, job.expected_file_sha256
    FROM place
    JOIN export_jobs AS job ON job.tenant_id = place.tenant_id AND job.delivery_key = place.delivery_key),
-- A file sent through an overlapping endpoint may be mistaken for ours, so it is included. But we may not overwrite it,
-- so it does not get `same_name`.
of_name AS NOT MATERIALIZED (
    SELECT used.job_id, used.sha256, used.used_at,
           (SELECT used.endpoint = place.endpoint OR job.destination_id = place.destination_id
            FROM place, export_jobs AS job WHERE job.id = used.job_id) AS same_name,
           (SELECT may_have_arrived(job) FROM export_jobs AS job WHERE job.id = used.job_id) AS arrived
    FROM final_name_uses AS used
    WHERE used.folded_name = (SELECT folded_name FROM place) AND used.directory = (SELECT directory FROM place)
      AND name_spaces_overlap(used.endpoint, (SELECT endpoint FROM place))),
-- A name may have been used every minute for years, so not all uses are read. A verdict needs the latest ones, and for
-- each file of this delivery one use with the same content. The price is that a very late answer to one of the omitted
-- uses counts as a contradiction.
concerned AS (
    SELECT id, true AS same_key, false AS same_name FROM of_key
    UNION ALL
    (SELECT job_id, false, same_name FROM of_name WHERE arrived ORDER BY used_at DESC LIMIT 100)
    UNION ALL
    SELECT twin.job_id, false, false
    FROM of_key
    CROSS JOIN LATERAL (
        SELECT job_id FROM of_name
        WHERE sha256 = of_key.expected_file_sha256 AND job_id <> of_key.id AND arrived
        ORDER BY used_at DESC LIMIT 1) AS twin),
seen AS (
    SELECT job.*, may_have_arrived(job) AS arrived, concerned.same_key, concerned.same_name
    FROM (SELECT id, bool_or(same_key) AS same_key, bool_or(same_name) AS same_name FROM concerned GROUP BY id) AS concerned
    JOIN export_jobs AS job ON job.id = concerned.id)
SELECT seen.expected_file_name,
       seen.expected_file_bytes,
       seen.expected_file_sha256,
       seen.same_key AS "same_key!",
       -- An authorized job keeps the id of the attempt that was authorized.
       NOT (seen.id = $1 AND (seen.attempt_id = $2 OR seen.delivery_authorized_at IS NULL)) AS "other!",
       (seen.same_name AND seen.id <> $1) AS "other_name_user!",
       seen.arrived AS "may_have_arrived!",
       -- If the server confirmed another delivery's publish, its file was there, whatever a person recorded afterwards.
       (seen.status = 'Completed'
        OR (NOT seen.same_key
            AND EXISTS (SELECT FROM export_attempt_events AS event
                        WHERE event.job_id = seen.id
                          AND event.detail @> '{"evidence": "publish", "answer": "acknowledged"}'))) AS "published!",
       CASE WHEN seen.same_key
            THEN NOT history_is_known(seen.id, seen.known_system, seen.known_timeline, true)
                 OR EXISTS (SELECT FROM accepted_losses AS accepted
                            WHERE NOT accepted.fences_intact
                              AND (accepted.job_id IS NULL OR accepted.job_id = seen.id)
                              AND accepted.recorded_at >= seen.created_at)
            ELSE false END AS "may_be_lost!",
       seen.delivery_authorized_at AS there_since,
       seen.id AS job
FROM seen
UNION ALL
-- An adopted file is one that a person has allowed Waybill to replace. It counts as delivered at the time when it was
-- seen. If it could not be read, it gets a digest of zeros, which matches no file.
(SELECT name, bytes, coalesce(sha256, decode(repeat('00', 32), 'hex')), false, false, true, false, true, false, seen_at, NULL
 FROM adopted_files
 WHERE destination_id = (SELECT destination_id FROM place) AND folded_name = (SELECT folded_name FROM place)
 ORDER BY seen_at DESC LIMIT 1)
ORDER BY there_since DESC NULLS LAST, job
