-- store::authorize_delivery
-- $1 job, $2 attempt, $3 to $5 the file's name, size and SHA-256, $6 to $8 the final name's endpoint, directory and
-- last part, $9 whether names are reused, $10 the event's detail.
--
-- A replacement must not be sent if its original is Completed. A correction of the original updates that row, so it
-- either waits for this share lock, or this statement waits for the correction and then sees the new status.
WITH original_open AS (
    SELECT original.id
    FROM export_jobs AS replacement
    JOIN export_jobs AS original ON original.id = replacement.replaces_job_id
    WHERE replacement.id = $1 AND original.status <> 'Completed'
    FOR SHARE OF original),
authorized AS (
    UPDATE export_jobs AS job
    SET status = 'Delivering',
        expected_file_name = $3,
        expected_file_bytes = $4,
        row_count = ($10::jsonb ->> 'rows')::bigint,
        expected_file_sha256 = $5,
        delivery_authorized_at = clock_timestamp()
    WHERE job.id = $1
      AND job.attempt_id = $2
      AND job.status = (SELECT 'Running')
      AND job.stop_request_id IS NULL
      AND job.lease_expires_at > clock_timestamp()
      AND (job.replaces_job_id IS NULL OR EXISTS (SELECT FROM original_open))
      -- A replacement must go to the same place as the delivery's earlier jobs. A running original has no earlier jobs.
      AND (job.replaces_job_id IS NULL OR NOT EXISTS (
          SELECT FROM export_jobs AS earlier
          LEFT JOIN final_name_uses AS used ON used.job_id = earlier.id
          WHERE earlier.tenant_id = job.tenant_id AND earlier.delivery_key = job.delivery_key
            AND (earlier.destination_id <> job.destination_id
                 OR earlier.expected_file_name <> $3
                 -- From another server or folder, we could not see whether the earlier file has arrived.
                 OR (earlier.status = 'OutcomeUnknown'
                     AND NOT (name_spaces_overlap(used.endpoint, $6) AND used.directory = $7)))
          -- Otherwise the planner may read all jobs into a hash table.
          OFFSET 0))
    RETURNING job.id, job.tenant_id, job.attempt_id, job.claimed_by, job.delivery_key, job.destination_id,
              job.delivery_authorized_at),
named AS (
    -- If another delivery holds the name, the table's trigger raises WB006, which rolls back the whole statement.
    INSERT INTO final_names AS held (endpoint, directory, folded_name, tenant_id, delivery_key, job_id, reused, held_since)
    SELECT $6, $7, $8, authorized.tenant_id, authorized.delivery_key, authorized.id,
           $9 AND destination.contract @> '{"names_reused": true}', authorized.delivery_authorized_at
    FROM authorized
    JOIN destinations AS destination ON destination.id = authorized.destination_id
    ON CONFLICT (endpoint, directory, folded_name) DO UPDATE
    SET tenant_id = excluded.tenant_id,
        delivery_key = excluded.delivery_key,
        job_id = excluded.job_id,
        reused = excluded.reused,
        held_since = CASE WHEN (held.tenant_id, held.delivery_key) = (excluded.tenant_id, excluded.delivery_key)
                          THEN held.held_since ELSE excluded.held_since END),
event AS (
    INSERT INTO export_attempt_events (job_id, attempt_id, kind, worker_id, detail, recorded_at)
    SELECT id, attempt_id, 'DeliveryAuthorized', claimed_by, jsonb_strip_nulls($10), delivery_authorized_at FROM authorized)
SELECT id AS "id!" FROM authorized
