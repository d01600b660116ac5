-- Removes stored files once no job or answer needs them.
--
-- Stored files are those that clients upload, those that are kept after a build, and partners' answers. Removal has two
-- steps. Setting `removed_at` retires the upload, so that no job may rely on it, and `erase_upload` then deletes its
-- content.

CREATE FUNCTION kept_file_is_needed(kept kept_files) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    job export_jobs := (SELECT one FROM export_jobs AS one WHERE id = kept.job_id);
BEGIN
    RETURN job.status IN ('Queued', 'Running', 'Delivering', 'OutcomeUnknown')
        -- The partner's server is still being checked, so the partner may yet refuse the file.
        OR EXISTS (SELECT FROM looks WHERE job_id = job.id AND ended_at IS NULL)
        -- `main_delivery_key` is the delivery key of the job, or of its set. `dismissed` means given up, and
        -- `rows_settled` that the file failed or was refused, but none of its rows is still owed.
        OR (
            state_of_file(file_facts(job.tenant_id, main_delivery_key(job))) NOT IN (
                'delivered', 'nothing_to_send', 'canceled', 'dismissed'
            )
            AND (delivery_state(job.tenant_id, main_delivery_key(job))).state <> 'rows_settled'
        );
END $$;
COMMENT ON FUNCTION kept_file_is_needed IS
    'True while the delivery or set that a kept file belongs to is in progress, or needs attention.';

CREATE FUNCTION remove_kept_files(of_job uuid) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    -- The job that stands for the whole delivery: the set of a member, or the original of a replacement.
    original export_jobs := (
        SELECT one
        FROM export_jobs AS one
        WHERE id = (SELECT coalesce(member_of, replaces_job_id, id) FROM export_jobs WHERE id = of_job)
    );
    -- A resend shares the files of the first delivery, and only the first delivery refers to the uploaded file.
    first_delivery export_jobs := (
        SELECT one FROM export_jobs AS one WHERE id = coalesce(original.resends, original.id)
    );
    jobs uuid[] := ARRAY(
        SELECT id
        FROM export_jobs
        WHERE member_of = original.id
        UNION
        SELECT id
        FROM export_jobs
        WHERE tenant_id = original.tenant_id AND delivery_key IN (original.delivery_key, first_delivery.delivery_key)
    );
    stored uuid[];
BEGIN
    -- The locks are taken in a separate statement, so that the next statement's snapshot includes every job that was
    -- created before they were granted.
    stored := ARRAY(
        SELECT id
        FROM uploads
        WHERE removed_at IS NULL
          AND id IN (
              SELECT unnest(
                  ARRAY[
                      upload_id, clear_upload_id, rows_upload_id,
                      (
                          SELECT upload_id
                          FROM deliveries
                          WHERE tenant_id = first_delivery.tenant_id AND delivery_key = first_delivery.delivery_key
                      )
                  ]
              )
              FROM kept_files
              WHERE job_id = ANY (jobs)
          )
        ORDER BY id
        FOR UPDATE
    );
    IF cardinality(stored) = 0 THEN
        RETURN 'NotKept';
    ELSIF installation_in_recovery_mode() THEN
        RETURN 'Held';
    ELSIF EXISTS (
        SELECT FROM kept_files AS kept
        WHERE (upload_id = ANY (stored) OR job_id = ANY (jobs)) AND kept_file_is_needed(kept)
    ) THEN
        RETURN 'StillNeeded';
    END IF;
    UPDATE uploads SET removed_at = clock_timestamp(), review_at = clock_timestamp() WHERE id = ANY (stored);
    RETURN 'Removed';
END $$;
COMMENT ON FUNCTION remove_kept_files IS
    'Retires the kept files and the uploaded file of a job''s delivery, before their retention time ends. The next '
    'sweep erases their content. Returns Removed, NotKept if there are no such files, Held in recovery mode, or '
    'StillNeeded.';
GRANT EXECUTE ON FUNCTION remove_kept_files TO waybill_api;

CREATE FUNCTION upload_is_needed(upload uuid, keep_for interval) RETURNS boolean
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN answer_is_needed(upload) OR coalesce((
        SELECT CASE
            WHEN bool_or(job.purged_at IS NOT NULL) THEN false
            WHEN bool_or(job.status IN ('Queued', 'Running', 'Delivering', 'OutcomeUnknown')
                         OR EXISTS (SELECT FROM looks WHERE job_id = job.id AND ended_at IS NULL)) THEN true
            -- A person may yet correct the outcome to not delivered, and the replacement would need the file.
            WHEN bool_or(job.status = 'Completed')
                THEN max(coalesce(job.publish_intended_at, job.created_at)) + keep_for > clock_timestamp()
            -- If the original job has failed, a retry needs the file. That does not apply to an occupied final name,
            -- unless it is a reused name that an earlier file blocked. A job that was canceled, stopped or rejected has
            -- no `failure_reason`, and needs nothing.
            ELSE bool_or(job.id = delivery.original_job_id
                         AND (job.failure_reason <> 'FinalNameOccupied' OR EXISTS (SELECT FROM blocking_file(job)))) END
        FROM deliveries AS delivery JOIN export_jobs AS job USING (tenant_id, delivery_key)
        WHERE delivery.upload_id = upload), false);
END $$;
COMMENT ON FUNCTION upload_is_needed IS
    'True while an answer needs this upload, or the job that was created with it or a replacement may still need it. '
    'keep_for is how long an uploaded file is kept after its delivery.';

CREATE FUNCTION erase_upload(upload uuid) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    UPDATE uploads SET review_at = NULL WHERE id = upload AND removed_at IS NOT NULL;
    IF FOUND THEN
        DELETE FROM upload_chunks WHERE upload_id = upload;
    END IF;
    RETURN FOUND;
END $$;
COMMENT ON FUNCTION erase_upload IS
    'Deletes the content that a retired upload has in the database, and ends its reviews. Returns false if the upload '
    'is not retired.';
GRANT EXECUTE ON FUNCTION erase_upload TO waybill_recovery;

CREATE FUNCTION retire_uploads(keep_for interval, with_bucket boolean) RETURNS SETOF uploads
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off
SET plan_cache_mode = force_generic_plan AS $$
DECLARE
    due uuid[];
BEGIN
    -- The locks are taken in a separate statement, so that the next statement's snapshot includes every job that was
    -- created before they were granted.
    due := ARRAY(
        SELECT id
        FROM uploads
        WHERE review_at <= statement_timestamp()
          AND (with_bucket OR NOT in_bucket)
          AND NOT (SELECT installation_in_recovery_mode())
        ORDER BY review_at LIMIT 1000
        FOR UPDATE SKIP LOCKED
    );
    -- Each of the three reasons to keep an upload gives a time for its next review, or null if it does not apply.
    -- Without any, the upload is retired. It still gets a review, so that it is returned again if erasing it fails.
    UPDATE uploads
    SET review_at = coalesce(
            CASE WHEN removed_at IS NULL THEN next.at END, clock_timestamp() + least(keep_for, '1 hour')
        ),
        removed_at = coalesce(removed_at, CASE WHEN next.at IS NULL THEN clock_timestamp() END)
    FROM (
        SELECT upload,
               least(
                   CASE WHEN upload_is_needed(upload, keep_for) THEN clock_timestamp() + least(keep_for, '1 hour') END,
                   -- The destination's `keep_files` setting.
                   (SELECT until FROM kept_until(upload) AS until WHERE until > clock_timestamp()),
                   -- Most deliveries settle soon, so a young file is reviewed often.
                   (
                       SELECT clock_timestamp() + least(clock_timestamp() - max(built_at), '1 hour')
                       FROM kept_files AS kept
                       WHERE upload IN (upload_id, clear_upload_id, rows_upload_id) AND kept_file_is_needed(kept)
                       HAVING count(*) > 0
                   )
               ) AS at
        FROM unnest(due) AS upload
    ) AS next
    WHERE id = next.upload;
    RETURN QUERY SELECT * FROM uploads WHERE id = ANY (due) AND removed_at IS NOT NULL;
END $$;
COMMENT ON FUNCTION retire_uploads IS
    'Examines up to 1,000 uploads that are due for review, and retires those that nothing can need any more. Returns '
    'the retired ones, whose content the caller erases. keep_for is how long an uploaded file is kept after its '
    'delivery, and with_bucket includes uploads in a bucket. Does nothing in recovery mode.';
GRANT EXECUTE ON FUNCTION retire_uploads TO waybill_recovery;
