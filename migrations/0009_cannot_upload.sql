-- What a person answers for when a replacement is created while an earlier attempt of its key is open.

ALTER TABLE export_jobs
    ADD COLUMN cannot_upload_statement text,
    ADD CONSTRAINT ck_export_jobs_cannot_upload
        CHECK (cannot_upload_statement IS NULL OR (replaces_job_id IS NOT NULL AND cannot_upload_statement <> ''));

COMMENT ON COLUMN export_jobs.cannot_upload_statement IS 'On a replacement: its creator''s words that the earlier attempts of the key which were still open can no longer upload. Demanded by creation only if one was open. Nobody may change it.';

-- Inserted with the replacement; no login may update it.
GRANT INSERT (cannot_upload_statement) ON export_jobs TO waybill_api;
