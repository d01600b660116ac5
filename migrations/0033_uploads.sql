-- Files that come with their jobs.

CREATE TABLE uploads (
    id         uuid PRIMARY KEY,
    in_bucket  boolean NOT NULL,
    chunks     integer NOT NULL DEFAULT 0,
    bytes      bigint,
    sha256     bytea,
    review_at  timestamptz,
    removed_at timestamptz
);
CREATE INDEX ix_uploads_review ON uploads (review_at) WHERE review_at IS NOT NULL;
COMMENT ON TABLE uploads IS 'A file that is or was kept for a delivery key. The row outlives the content.';
COMMENT ON COLUMN uploads.id IS 'Also the folder of its chunks in a bucket.';
COMMENT ON COLUMN uploads.in_bucket IS 'Its chunks are in the configured bucket, and not in upload_chunks.';
COMMENT ON COLUMN uploads.chunks IS 'How many may exist. It is raised before a chunk is written.';
COMMENT ON COLUMN uploads.bytes IS 'Set once all chunks are durable.';
COMMENT ON COLUMN uploads.sha256 IS 'Of the whole file; set with bytes.';
COMMENT ON COLUMN uploads.review_at IS 'When to ask again whether it is needed. Null once its content is gone.';
COMMENT ON COLUMN uploads.removed_at IS 'Since when no job may rely on it.';

CREATE TABLE upload_chunks (
    upload_id uuid NOT NULL REFERENCES uploads (id),
    number    integer NOT NULL,
    content   bytea NOT NULL,
    PRIMARY KEY (upload_id, number)
);
ALTER TABLE upload_chunks ALTER COLUMN content SET STORAGE EXTERNAL;
COMMENT ON TABLE upload_chunks IS 'The content of uploads. Only workers can read it.';
COMMENT ON COLUMN upload_chunks.upload_id IS 'The upload.';
COMMENT ON COLUMN upload_chunks.number IS 'From 0.';
COMMENT ON COLUMN upload_chunks.content IS 'At most 4 MiB.';

ALTER TABLE deliveries ADD COLUMN upload_id uuid REFERENCES uploads (id);
CREATE UNIQUE INDEX uq_deliveries_upload ON deliveries (upload_id) WHERE upload_id IS NOT NULL;
COMMENT ON COLUMN deliveries.upload_id IS 'The file that the original and its replacements deliver.';

GRANT SELECT ON uploads TO waybill_api, waybill_worker, waybill_recovery, waybill_reconciler, waybill_corrector, waybill_reader;
GRANT INSERT (id, in_bucket, review_at), UPDATE (chunks, bytes, sha256, review_at) ON uploads TO waybill_api;
GRANT INSERT (upload_id, number, content) ON upload_chunks TO waybill_api;
GRANT SELECT ON upload_chunks TO waybill_worker;
GRANT INSERT (upload_id) ON deliveries TO waybill_api;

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
    SET review_at = clock_timestamp() + least(keep, '1 hour'),
        removed_at = coalesce(removed_at, CASE WHEN NOT coalesce((
            SELECT CASE
                WHEN bool_or(job.purged_at IS NOT NULL) THEN false
                WHEN bool_or(job.status IN ('Queued', 'Running', 'Delivering', 'OutcomeUnknown')
                             OR EXISTS (SELECT FROM looks WHERE job_id = job.id AND ended_at IS NULL)) THEN true
                -- A person may yet correct it, and replace it.
                WHEN bool_or(job.status = 'Completed')
                    THEN max(coalesce(job.publish_intended_at, job.created_at)) + keep > clock_timestamp()
                ELSE bool_or(job.id = key.original_job_id AND job.failure_reason <> 'FinalNameOccupied') END
            FROM deliveries AS key JOIN export_jobs AS job USING (tenant_id, delivery_key)
            WHERE key.upload_id = uploads.id), false) THEN clock_timestamp() END)
    WHERE id = ANY (due);
    RETURN QUERY SELECT * FROM uploads WHERE id = ANY (due) AND removed_at IS NOT NULL;
END $$;
COMMENT ON FUNCTION retire_uploads IS 'Marks and returns the uploads that nothing can need any more.';
REVOKE EXECUTE ON FUNCTION retire_uploads FROM PUBLIC;
GRANT EXECUTE ON FUNCTION retire_uploads TO waybill_recovery;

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
REVOKE EXECUTE ON FUNCTION erase_upload FROM PUBLIC;
GRANT EXECUTE ON FUNCTION erase_upload TO waybill_recovery;
