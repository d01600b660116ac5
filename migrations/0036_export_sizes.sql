-- The number of rows on record, and exports that are too small to leave by themselves.

ALTER TABLE export_jobs ADD COLUMN row_count bigint CHECK (row_count >= 0);
COMMENT ON COLUMN export_jobs.row_count IS 'The rows in the authorized file, as its builder counted them.';
GRANT UPDATE (row_count) ON export_jobs TO waybill_worker;
CREATE INDEX ix_export_jobs_destination ON export_jobs (destination_id, created_at DESC, id DESC);

CREATE TABLE small_exports (
    job_id      uuid PRIMARY KEY REFERENCES export_jobs (id),
    version     integer NOT NULL,
    size        bigint NOT NULL,
    skip        boolean NOT NULL,
    why         text NOT NULL,
    approved_by text
);
COMMENT ON TABLE small_exports IS 'A job''s latest export that the contract kept from leaving.';
COMMENT ON COLUMN small_exports.job_id IS 'The job.';
COMMENT ON COLUMN small_exports.version IS 'Of the job''s terms. An edit makes the row void.';
COMMENT ON COLUMN small_exports.size IS 'Rows, or bytes of a finished file. An approval covers no smaller export.';
COMMENT ON COLUMN small_exports.skip IS 'The job is to end without a file, and not to wait.';
COMMENT ON COLUMN small_exports.why IS 'For people.';
COMMENT ON COLUMN small_exports.approved_by IS 'Who let it leave. The audit has the reason.';
GRANT SELECT ON small_exports TO waybill_api, waybill_worker, waybill_recovery, waybill_reconciler, waybill_corrector, waybill_reader;
GRANT INSERT (job_id, version, size, skip, why), UPDATE (version, size, skip, why, approved_by) ON small_exports TO waybill_worker;
GRANT UPDATE (approved_by) ON small_exports TO waybill_api;

CREATE VIEW waiting_for_people AS SELECT;
