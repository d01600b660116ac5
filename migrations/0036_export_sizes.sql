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

CREATE FUNCTION job_conditions(job export_jobs) RETURNS jsonb LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (
        SELECT jsonb_strip_nulls(jsonb_build_object(
            'now', clock_timestamp(),
            'not_after', CASE WHEN job.replaces_job_id IS NULL OR job.standing_order_id IS NOT NULL THEN key.not_after END,
            'deadline', key.deadline,
            'deadline_missed', key.deadline_missed,
            'rows', job.row_count,
            'upload', CASE WHEN key.upload_id IS NOT NULL THEN (
                SELECT to_jsonb(upload) || jsonb_build_object('sha256', encode(sha256, 'hex'), 'removed', removed_at IS NOT NULL)
                FROM public.uploads AS upload WHERE id = key.upload_id) END,
            'small', (SELECT to_jsonb(small) FROM public.small_exports AS small WHERE job_id = job.id AND version = job.version),
            'serial', turn.serial,
            'released_by', turn.released_by,
            'order', CASE WHEN destination.rules ? 'in_order' THEN jsonb_build_object(
                'serial_held', public.serial_is_held(destination.id),
                'holds_up', EXISTS (SELECT FROM public.export_jobs
                                    WHERE id = public.turn_holder(destination.id) AND delivery_key = job.delivery_key
                                      AND status NOT IN ('Queued', 'Running', 'Delivering')),
                'ahead', (SELECT jsonb_build_object('job', id, 'delivery_key', delivery_key, 'status', status)
                          FROM public.export_jobs WHERE job.status = 'Queued' AND id = public.job_ahead(job))) END))
        FROM public.deliveries AS key
        JOIN public.destinations AS destination ON destination.id = job.destination_id
        LEFT JOIN public.turns AS turn USING (original_job_id)
        WHERE key.tenant_id = job.tenant_id AND key.delivery_key = job.delivery_key);
END $$;
COMMENT ON FUNCTION job_conditions IS 'What applies to a job besides the terms in its row.';

CREATE VIEW waiting_for_people AS
SELECT 'small_export' AS kind, job.destination_id, job.id AS job_id, job.delivery_key AS subject
FROM small_exports AS small JOIN export_jobs AS job ON job.id = small.job_id AND job.version = small.version
WHERE job.status = 'Queued' AND NOT small.skip AND small.approved_by IS NULL
UNION ALL
SELECT 'order_blocked', job.destination_id, job.id, job.delivery_key
FROM export_jobs AS job
WHERE job.id = ANY (ARRAY(SELECT turn_holder(id) FROM destinations WHERE rules ? 'in_order'))
  AND job.status NOT IN ('Queued', 'Running', 'Delivering')
UNION ALL
SELECT 'deadline_missed', job.destination_id, job.id, job.delivery_key
FROM deliveries AS key JOIN export_jobs AS job ON job.id = key.original_job_id
WHERE key.deadline_missed AND is_owed(key)
  AND (key.deadline > statement_timestamp() - interval '3 days' OR job.status NOT IN ('Failed', 'Rejected'))
UNION ALL
SELECT 'serial_held', destination_id, NULL, 'serial numbers' FROM serial_numbers WHERE serial_is_held(destination_id)
UNION ALL
SELECT 'schedule_stuck', destination_id, NULL, name FROM schedules
WHERE problem IS NOT NULL OR NOT history_is_known(NULL, known_system, known_timeline, true);
COMMENT ON VIEW waiting_for_people IS 'What does not go on, or is overdue, until a person acts.';
GRANT SELECT ON waiting_for_people TO waybill_api, waybill_worker, waybill_recovery, waybill_reconciler, waybill_corrector, waybill_reader;
