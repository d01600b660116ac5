-- A destination whose jobs come from another program can say by when one is due.

CREATE TABLE expected_files (
    destination_id uuid PRIMARY KEY REFERENCES destinations,
    definition jsonb NOT NULL,
    since timestamptz NOT NULL DEFAULT clock_timestamp(),
    due_at timestamptz,
    counts_from timestamptz,
    CONSTRAINT ck_expected_files_next CHECK ((due_at IS NULL) = (counts_from IS NULL))
);
COMMENT ON TABLE expected_files IS 'The next file that each destination expects.';
COMMENT ON COLUMN expected_files.destination_id IS 'The destination.';
COMMENT ON COLUMN expected_files.definition IS 'The table [destination.expected] of the version in force.';
COMMENT ON COLUMN expected_files.since IS 'No file is due at or before this time: it is the previous due time, or when the definition last changed.';
COMMENT ON COLUMN expected_files.due_at IS 'When the next file is due. It is null until the watcher has worked that out.';
COMMENT ON COLUMN expected_files.counts_from IS 'A job that starts after this time counts as that file.';
GRANT SELECT ON expected_files TO waybill_api, waybill_worker, waybill_recovery, waybill_reader;

-- A plain job is in neither index.
CREATE INDEX ix_export_jobs_planned ON export_jobs (tenant_id, coalesce(occurrence, greatest(created_at, not_before)))
WHERE occurrence IS NOT NULL OR not_before IS NOT NULL;
CREATE INDEX ix_deliveries_due ON deliveries (tenant_id, deadline) WHERE deadline IS NOT NULL;
