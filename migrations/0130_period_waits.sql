CREATE TABLE period_waits (
    job_id uuid PRIMARY KEY REFERENCES export_jobs,
    destination_id uuid NOT NULL REFERENCES destinations,
    since timestamptz NOT NULL DEFAULT clock_timestamp(),
    last_writers jsonb NOT NULL,
    has_run_out boolean NOT NULL DEFAULT false
);
CREATE INDEX period_waits_run_out ON period_waits (destination_id) WHERE has_run_out;
COMMENT ON TABLE period_waits IS
    'The jobs that wait for transactions which were open in a source at the end of their period, and those that were built without them.';
COMMENT ON COLUMN period_waits.job_id IS 'The job.';
COMMENT ON COLUMN period_waits.destination_id IS 'The job''s destination.';
COMMENT ON COLUMN period_waits.since IS 'When the job first waited.';
COMMENT ON COLUMN period_waits.last_writers IS
    'Maps each source to the highest transaction id that the job waits for, among the transactions whose start the query''s database role cannot see.';
COMMENT ON COLUMN period_waits.has_run_out IS 'The job''s latest file was built while such a transaction was still open, so it may lack rows.';
