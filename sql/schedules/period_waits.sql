-- The build of a period waits for the transactions that were open in its source when the period ended, because they can
-- still commit rows of it. host/rules/src/period_wait.rs decides for how long.

CREATE FUNCTION period_wait_of(job uuid) RETURNS TABLE (milliseconds bigint, last_writers jsonb)
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT (extract(epoch FROM clock_timestamp() - since) * 1000)::bigint, last_writers
    FROM period_waits
    WHERE job_id = job
$$;
COMMENT ON FUNCTION period_wait_of IS
    'Returns how long ago a job first waited for transactions in its source, and for which. No row if it has not.';
GRANT EXECUTE ON FUNCTION period_wait_of TO waybill_worker;

CREATE FUNCTION note_period_wait(job uuid, attempt uuid, writers jsonb) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    INSERT INTO period_waits (job_id, destination_id, last_writers)
    SELECT id, destination_id, writers
    FROM export_jobs
    WHERE id = job AND attempt_id = attempt
    FOR SHARE
    ON CONFLICT (job_id) DO UPDATE
    SET last_writers = excluded.last_writers
$$;
COMMENT ON FUNCTION note_period_wait IS
    'Begins or continues a job''s wait for transactions in its source, provided that this attempt still owns the job.';
GRANT EXECUTE ON FUNCTION note_period_wait TO waybill_worker;

CREATE FUNCTION end_period_wait(job uuid, attempt uuid, is_still_open boolean) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    WITH owned AS (SELECT id FROM export_jobs WHERE id = job AND attempt_id = attempt FOR SHARE),
    reported AS (UPDATE period_waits SET has_run_out = true WHERE job_id = (TABLE owned) AND is_still_open)
    DELETE FROM period_waits WHERE job_id = (TABLE owned) AND NOT is_still_open
$$;
COMMENT ON FUNCTION end_period_wait IS
    'Ends a job''s wait after its build, provided that this attempt still owns the job. If a transaction that it has '
    'waited for is_still_open, the period needs attention.';
GRANT EXECUTE ON FUNCTION end_period_wait TO waybill_worker;
