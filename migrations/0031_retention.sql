-- A job whose history was purged keeps its row, and nothing more can be decided about it.

ALTER TABLE export_jobs ADD COLUMN purged_at timestamptz;
COMMENT ON COLUMN export_jobs.purged_at IS 'When its scope and history were removed. Only the owner can set it.';
CREATE INDEX ix_export_jobs_unpurged ON export_jobs (created_at, id)
    WHERE purged_at IS NULL AND replaces_job_id IS NULL AND status IN ('Canceled', 'Rejected', 'Stopped', 'Failed', 'Completed');
