-- store::claim
-- $1 job, $2 attempt, $3 expected version, $4 worker, $5 lease in seconds, $6 the event's detail, $7 wake-up, $8
-- builder.
--
-- Here and in other statements on one job, the status is written as a subquery, which hides it from the planner.
-- Otherwise the planner may scan an index of all jobs in that status, if that index was empty at the last ANALYZE.
WITH claimed AS (
    UPDATE export_jobs AS job
    SET status = 'Running',
        attempt_id = $2,
        attempt_count = job.attempt_count + 1,
        claimed_by = $4,
        built_by = CASE WHEN EXISTS (SELECT FROM kept_files WHERE job_id = $1 AND is_fixed) THEN job.built_by ELSE $8 END,
        lease_expires_at = clock_timestamp() + make_interval(secs => $5),
        known_system = here.system,
        known_timeline = here.timeline
    FROM database_history() AS here
    WHERE job.id = $1
      AND job.status = (SELECT 'Queued')
      AND job.version = $3
      AND coalesce(job.not_before <= clock_timestamp(), true)
      AND history_is_known(job.id, job.known_system, job.known_timeline, false)
      AND EXISTS (SELECT FROM destinations AS destination WHERE destination.id = job.destination_id AND destination.enabled
                    AND (NOT destination.rules ? 'in_order' OR admit_in_order(job))
                    AND (job.piece_of IS NOT NULL OR NOT destination.rules @? '$.rows.queries.*.in_pieces' OR admit_build(job)))
      AND (SELECT admit_claim(destination_id, $2, $5) FROM export_jobs WHERE id = $1 AND status = (SELECT 'Queued'))
    RETURNING job.id, job.tenant_id, job.attempt_id, job.attempt_count, job.version, job.destination_id, job.delivery_key,
              job.scope, job.created_at, job.occurrence, job.claimed_by, job.replaces_job_id, job.overwrite_agreement_ref, job.built_by),
settled AS (
    DELETE FROM wakeups USING claimed WHERE wakeups.message_id = $7),
event AS (
    INSERT INTO export_attempt_events (job_id, attempt_id, kind, version, worker_id, detail, recorded_at)
    SELECT id, attempt_id, 'Claimed', version, claimed_by,
           $6::jsonb || jsonb_strip_nulls(jsonb_build_object('destination_id', destination_id, 'built_by', built_by)), clock_timestamp()
    FROM claimed)
SELECT claimed.tenant_id AS "tenant_id!",
       claimed.attempt_count AS "attempt_count!",
       claimed.version AS "version!",
       claimed.destination_id AS "destination_id!",
       -- The attempt works with the key that the partner knows.
       coalesce((SELECT partner_key FROM deliveries WHERE tenant_id = claimed.tenant_id AND delivery_key = claimed.delivery_key), claimed.delivery_key) AS "delivery_key!",
       claimed.scope AS "scope!",
       coalesce(original.occurrence, original.created_at, claimed.occurrence, claimed.created_at) AS "created_at!",
       claimed.replaces_job_id AS "replaces_job_id?",
       claimed.overwrite_agreement_ref IS NOT NULL AS "overwrite_agreed!",
       original.expected_file_name AS "original_name?",
       original.expected_file_bytes AS "original_bytes?",
       original.expected_file_sha256 AS "original_sha256?"
FROM claimed
LEFT JOIN export_jobs AS original ON original.id = claimed.replaces_job_id
