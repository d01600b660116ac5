-- A job that needs a working day beyond the end of its destination's calendar waits. Only an attempt can find that out,
-- so the job is tried again whenever its answer may differ: after an edit, or under another version of the destination.

CREATE FUNCTION wait_for_calendar(job uuid, attempt uuid, host_version text, ends_with integer) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    INSERT INTO calendar_waits (job_id, job_version, destination_id, destination_version, last_year)
    SELECT id, version, destination_id, host_version, ends_with
    FROM export_jobs
    WHERE id = job AND attempt_id = attempt AND status = 'Running'
    ON CONFLICT (job_id) DO UPDATE
    SET job_version = excluded.job_version, destination_id = excluded.destination_id,
        destination_version = excluded.destination_version, last_year = excluded.last_year
$$;
COMMENT ON FUNCTION wait_for_calendar IS
    'Records that a job needs a working day after the year ends_with, provided that this attempt still owns the job. '
    'host_version is the digest of the destination''s version that the attempt has used.';
GRANT EXECUTE ON FUNCTION wait_for_calendar TO waybill_worker;

CREATE FUNCTION awaited_calendar(job export_jobs) RETURNS integer LANGUAGE plpgsql STABLE AS $$
BEGIN
    IF job.status <> 'Queued' OR job.attempt_count = 0 THEN
        RETURN NULL;
    END IF;
    RETURN (
        SELECT wait.last_year
        FROM public.calendar_waits AS wait
        JOIN public.destination_versions AS active
            ON active.destination_id = wait.destination_id AND active.digest = wait.destination_version
        WHERE wait.job_id = job.id AND wait.job_version = job.version AND active.active_since IS NOT NULL
    );
END $$;
COMMENT ON FUNCTION awaited_calendar IS
    'Returns the last year of the calendar if a queued job waits for a longer one, and otherwise null.';
GRANT EXECUTE ON FUNCTION awaited_calendar TO PUBLIC;

CREATE FUNCTION end_calendar_waits() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    waiting uuid;
BEGIN
    FOR waiting IN DELETE FROM calendar_waits WHERE destination_id = NEW.destination_id RETURNING job_id LOOP
        PERFORM wake_job(id) FROM export_jobs WHERE id = waiting AND status = 'Queued';
    END LOOP;
    RETURN NULL;
END $$;
COMMENT ON FUNCTION end_calendar_waits IS
    'Wakes the jobs that wait for a longer calendar when another version of their destination becomes active.';

CREATE TRIGGER end_calendar_waits AFTER UPDATE OF active_since ON destination_versions FOR EACH ROW
    WHEN (OLD.active_since IS NULL AND NEW.active_since IS NOT NULL) EXECUTE FUNCTION end_calendar_waits();
