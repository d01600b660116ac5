-- Jobs that wait in line for a reused name, because the partner has not taken our previous file yet.

CREATE TABLE name_waits (
    job_id         uuid PRIMARY KEY REFERENCES export_jobs (id),
    destination_id uuid NOT NULL REFERENCES destinations (id),
    name           text NOT NULL,
    due_at         timestamptz NOT NULL,
    since          timestamptz NOT NULL DEFAULT clock_timestamp(),
    attempt_count  integer NOT NULL,
    file           jsonb,
    checks         integer NOT NULL DEFAULT 1,
    checked_at     timestamptz NOT NULL DEFAULT clock_timestamp(),
    next_check_at  timestamptz NOT NULL
);
CREATE INDEX ix_name_waits_line ON name_waits (destination_id, name, due_at, job_id);
COMMENT ON TABLE name_waits IS 'A job''s place in the line for a reused name. The row goes when the job ends or is edited.';
COMMENT ON COLUMN name_waits.job_id IS 'The job.';
COMMENT ON COLUMN name_waits.destination_id IS 'Its destination.';
COMMENT ON COLUMN name_waits.name IS 'The final name that it needs.';
COMMENT ON COLUMN name_waits.due_at IS 'When its delivery was first due. The earliest leaves first.';
COMMENT ON COLUMN name_waits.since IS 'When it began to wait.';
COMMENT ON COLUMN name_waits.attempt_count IS 'That of the attempt that saw the file. A later claim makes what it saw void.';
COMMENT ON COLUMN name_waits.file IS 'The file that the partner has yet to take. Null if the job waits only for other jobs.';
COMMENT ON COLUMN name_waits.checks IS 'How often that file was seen. The delay grows with it.';
COMMENT ON COLUMN name_waits.checked_at IS 'When it was last seen.';
COMMENT ON COLUMN name_waits.next_check_at IS 'The partner''s server is not asked again before this time.';
GRANT SELECT ON name_waits TO waybill_api, waybill_worker, waybill_recovery, waybill_reconciler, waybill_corrector, waybill_reader;

CREATE VIEW long_name_waits AS SELECT;
