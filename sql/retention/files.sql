-- A stored file is removed only when no job or answer needs it.

CREATE FUNCTION kept_file_is_needed(kept kept_files) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    own export_jobs := (SELECT one FROM export_jobs AS one WHERE id = kept.job_id);
BEGIN
    RETURN own.status IN ('Queued', 'Running', 'Delivering', 'OutcomeUnknown')
        -- The partner may yet refuse it.
        OR EXISTS (SELECT FROM looks WHERE job_id = own.id AND ended_at IS NULL)
        OR (
            state_of_file(file_facts(own.tenant_id, owed_key(own))) NOT IN (
                'delivered', 'nothing_to_send', 'canceled', 'dismissed'
            )
            AND (delivery_state(own.tenant_id, owed_key(own))).state <> 'rows_settled'
        );
END $$;
COMMENT ON FUNCTION kept_file_is_needed IS
    'True while the delivery or the set of a kept file is under way, or needs a person.';

CREATE FUNCTION remove_kept_files(named uuid) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    original export_jobs := (
        SELECT one
        FROM export_jobs AS one
        WHERE id = (SELECT coalesce(member_of, replaces_job_id, id) FROM export_jobs WHERE id = named)
    );
    -- A resend shares the files of the first delivery, and only that one knows the uploaded file.
    first export_jobs := (SELECT one FROM export_jobs AS one WHERE id = coalesce(original.resends, original.id));
    jobs uuid[] := ARRAY(
        SELECT id
        FROM export_jobs
        WHERE member_of = original.id
        UNION
        SELECT id
        FROM export_jobs
        WHERE tenant_id = original.tenant_id AND delivery_key IN (original.delivery_key, first.delivery_key)
    );
    stored uuid[];
BEGIN
    -- A statement of its own, so that the next one sees every job that was created before the locks.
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
                          WHERE tenant_id = first.tenant_id AND delivery_key = first.delivery_key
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
    'Gives up the kept files of a delivery before their time, with its uploaded file. The next sweep erases their '
    'content.';
GRANT EXECUTE ON FUNCTION remove_kept_files TO waybill_api;

CREATE FUNCTION upload_is_needed(upload uuid, keep interval) RETURNS boolean
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN answer_is_needed(upload) OR coalesce((
        SELECT CASE
            WHEN bool_or(job.purged_at IS NOT NULL) THEN false
            WHEN bool_or(job.status IN ('Queued', 'Running', 'Delivering', 'OutcomeUnknown')
                         OR EXISTS (SELECT FROM looks WHERE job_id = job.id AND ended_at IS NULL)) THEN true
            -- A person may yet correct it, and replace it.
            WHEN bool_or(job.status = 'Completed')
                THEN max(coalesce(job.publish_intended_at, job.created_at)) + keep > clock_timestamp()
            ELSE bool_or(job.id = key.original_job_id
                         AND (job.failure_reason <> 'FinalNameOccupied' OR EXISTS (SELECT FROM blocking_file(job)))) END
        FROM deliveries AS key JOIN export_jobs AS job USING (tenant_id, delivery_key)
        WHERE key.upload_id = upload), false);
END $$;
COMMENT ON FUNCTION upload_is_needed IS
    'True while the job that came with this file, or a replacement, may still need it.';

CREATE FUNCTION erase_upload(upload uuid) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    UPDATE uploads SET review_at = NULL WHERE id = upload AND removed_at IS NOT NULL;
    IF FOUND THEN
        DELETE FROM upload_chunks WHERE upload_id = upload;
    END IF;
    RETURN FOUND;
END $$;
COMMENT ON FUNCTION erase_upload IS 'Removes the content of a retired upload.';
GRANT EXECUTE ON FUNCTION erase_upload TO waybill_recovery;

CREATE FUNCTION retire_uploads(keep interval, with_bucket boolean) RETURNS SETOF uploads
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off
SET plan_cache_mode = force_generic_plan AS $$
DECLARE
    due uuid[];
BEGIN
    -- A statement of its own, so that the next one sees every job that was created before the locks.
    due := ARRAY(
        SELECT id
        FROM uploads
        WHERE review_at <= statement_timestamp()
          AND (with_bucket OR NOT in_bucket)
          AND NOT (SELECT installation_in_recovery_mode())
        ORDER BY review_at LIMIT 1000
        FOR UPDATE SKIP LOCKED
    );
    UPDATE uploads
    SET review_at = coalesce(CASE WHEN removed_at IS NULL THEN next.at END, clock_timestamp() + least(keep, '1 hour')),
        removed_at = coalesce(removed_at, CASE WHEN next.at IS NULL THEN clock_timestamp() END)
    FROM (
        SELECT upload,
               least(
                   CASE WHEN upload_is_needed(upload, keep) THEN clock_timestamp() + least(keep, '1 hour') END,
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
COMMENT ON FUNCTION retire_uploads IS 'Marks and returns the uploads that nothing can need any more.';
GRANT EXECUTE ON FUNCTION retire_uploads TO waybill_recovery;
