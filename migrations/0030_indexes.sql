-- Looks, the uses of a name and jobs in rare states are found without reading all the others.

ALTER TABLE looks ADD COLUMN destination_id uuid;
COMMENT ON COLUMN looks.destination_id IS 'The job''s destination, which no longer changes; a trigger copies it.';
UPDATE looks SET destination_id = job.destination_id FROM export_jobs AS job WHERE job.id = looks.job_id;

DROP INDEX ix_looks_next;
CREATE INDEX ix_looks_next ON looks (destination_id, purpose, next_at) WHERE ended_at IS NULL;
CREATE INDEX ix_looks_outcome ON looks (next_at) WHERE ended_at IS NULL AND purpose = 'outcome';

ALTER TABLE final_name_uses ADD COLUMN sha256 bytea;
COMMENT ON COLUMN final_name_uses.sha256 IS 'The digest of the job''s expected file.';
UPDATE final_name_uses SET sha256 = job.expected_file_sha256 FROM export_jobs AS job WHERE job.id = job_id;
GRANT INSERT (sha256) ON final_name_uses TO waybill_worker;

CREATE OR REPLACE FUNCTION record_final_name_use() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO public.final_name_uses (job_id, endpoint, directory, folded_name, sha256)
    SELECT id, NEW.endpoint, NEW.directory, NEW.folded_name, expected_file_sha256 FROM public.export_jobs WHERE id = NEW.job_id
    ON CONFLICT (job_id) DO NOTHING;
    RETURN NULL;
END $$;

DROP INDEX ix_final_name_uses_name, ix_final_name_uses_by_name;
CREATE INDEX ix_final_name_uses_latest ON final_name_uses (folded_name, directory, used_at DESC);
CREATE INDEX ix_final_name_uses_content ON final_name_uses (sha256, folded_name, directory, used_at DESC);

CREATE INDEX ix_export_jobs_state ON export_jobs (tenant_id, status, created_at DESC, id DESC) WHERE status <> 'Completed';
