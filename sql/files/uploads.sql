-- A stored file stays while a job may need it, and no job gets one that was removed.

CREATE FUNCTION guard_upload() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    PERFORM FROM uploads WHERE id = NEW.upload_id AND removed_at IS NULL AND bytes IS NOT NULL FOR SHARE;
    IF NOT FOUND THEN
        RAISE EXCEPTION 'the uploaded file is not complete, or no longer kept' USING ERRCODE = 'WB008';
    END IF;
    RETURN NEW;
END $$;
COMMENT ON FUNCTION guard_upload IS 'No job is accepted without its content.';

CREATE TRIGGER guard_upload BEFORE INSERT ON deliveries FOR EACH ROW WHEN (NEW.upload_id IS NOT NULL) EXECUTE FUNCTION guard_upload();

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
COMMENT ON FUNCTION upload_is_needed IS 'True while the job that came with this file, or a replacement, may still need it.';
REVOKE ALL ON FUNCTION upload_is_needed FROM PUBLIC;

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
REVOKE ALL ON FUNCTION erase_upload FROM PUBLIC;
GRANT EXECUTE ON FUNCTION erase_upload TO waybill_recovery;

CREATE FUNCTION retire_uploads(keep interval, with_bucket boolean) RETURNS SETOF uploads
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    due uuid[];
BEGIN
    -- A statement of its own, so that the next one sees every job that was created before the locks.
    due := ARRAY(SELECT id FROM uploads
                 WHERE review_at <= statement_timestamp() AND (with_bucket OR NOT in_bucket) AND NOT (SELECT installation_is_held())
                 ORDER BY review_at LIMIT 1000 FOR UPDATE SKIP LOCKED);
    UPDATE uploads
    SET review_at = coalesce(CASE WHEN removed_at IS NULL THEN next.at END, clock_timestamp() + least(keep, '1 hour')),
        removed_at = coalesce(removed_at, CASE WHEN next.at IS NULL THEN clock_timestamp() END)
    FROM (SELECT upload, least(
              CASE WHEN upload_is_needed(upload, keep) THEN clock_timestamp() + least(keep, '1 hour') END,
              (SELECT until FROM kept_until(upload) AS until WHERE until > clock_timestamp()),
              -- Most deliveries settle soon, so a young file is reviewed often.
              (SELECT clock_timestamp() + least(clock_timestamp() - max(built_at), '1 hour') FROM kept_files AS kept
               WHERE upload IN (upload_id, clear_upload_id, rows_upload_id) AND kept_file_is_needed(kept) HAVING count(*) > 0)) AS at
          FROM unnest(due) AS upload) AS next
    WHERE id = next.upload;
    RETURN QUERY SELECT * FROM uploads WHERE id = ANY (due) AND removed_at IS NOT NULL;
END $$;
COMMENT ON FUNCTION retire_uploads IS 'Marks and returns the uploads that nothing can need any more.';
REVOKE ALL ON FUNCTION retire_uploads FROM PUBLIC;
GRANT EXECUTE ON FUNCTION retire_uploads TO waybill_recovery;

CREATE FUNCTION describe_upload(upload uuid) RETURNS jsonb LANGUAGE plpgsql STABLE STRICT AS $$
BEGIN
    RETURN (SELECT to_jsonb(one) || jsonb_build_object('sha256', encode(sha256, 'hex'), 'removed', removed_at IS NOT NULL)
            FROM public.uploads AS one WHERE id = upload);
END $$;
COMMENT ON FUNCTION describe_upload IS 'What a host needs in order to read stored content.';
