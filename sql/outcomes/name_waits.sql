-- Some destinations use the same file name for every delivery, so a job must wait until the partner has collected the
-- previous file, and until older deliveries have used the name. sql/states/name_order.sql decides which of them comes
-- first, and names.sql reserves the names.

CREATE FUNCTION has_one_name(destination uuid) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM public.destinations
        WHERE id = destination AND contract @> '{"names_reused": true}' AND manifest #>> '{names,final}' !~ '[{*?]'
    );
END $$;
COMMENT ON FUNCTION has_one_name IS
    'True if all files of a destination have the same name, because its pattern for final names has no placeholder or '
    'wildcard. The name of a job is then known before any attempt.';
GRANT EXECUTE ON FUNCTION has_one_name TO PUBLIC;

CREATE FUNCTION selecting_scope(job export_jobs) RETURNS jsonb LANGUAGE plpgsql STABLE AS $$
DECLARE
    whole CONSTANT jsonb := CASE jsonb_typeof(job.scope) WHEN 'object' THEN job.scope ELSE '{}' END;
    without_period CONSTANT jsonb := whole - '{period_start,period_end}'::text[];
BEGIN
    -- A schedule gives each job a period, which selects nothing if the queries take all their parameters from the rest.
    IF EXISTS (
        SELECT FROM public.scheduled_jobs AS scheduled, public.destination_versions AS active
        WHERE scheduled.job_id = coalesce(job.replaces_job_id, job.id)
          AND active.destination_id = job.destination_id
          AND active.active_since IS NOT NULL
          AND without_period ?& active.parameters
    ) THEN
        RETURN without_period;
    END IF;
    RETURN whole;
END $$;
COMMENT ON FUNCTION selecting_scope IS 'Returns the parameters of a job that may decide which data its file has.';
GRANT EXECUTE ON FUNCTION selecting_scope TO PUBLIC;

CREATE FUNCTION may_supersede(newer export_jobs, older export_jobs) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN newer.destination_id = older.destination_id
        AND EXISTS (
            SELECT FROM public.destinations
            WHERE id = newer.destination_id AND contract ->> 'overwrites_last' IS NOT NULL AND NOT rules ? 'in_order'
        )
        AND public.selecting_scope(newer) = public.selecting_scope(older);
END $$;
COMMENT ON FUNCTION may_supersede IS
    'True if the partner does not need the older of two files with one name once it has the newer. The contract must '
    'let each file overwrite the last, and the older one must have no period or other parameter of its own.';
GRANT EXECUTE ON FUNCTION may_supersede TO PUBLIC;

CREATE FUNCTION wait_for_name(job uuid, attempt uuid, final_name text, occupying_file jsonb, delay double precision)
RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    INSERT INTO name_waits (job_id, destination_id, name, due_at, attempt_count, file, next_check_at)
    SELECT id, destination_id, final_name, first_due(this_job), attempt_count, occupying_file,
           clock_timestamp() + make_interval(secs => delay)
    FROM export_jobs AS this_job
    WHERE id = job AND attempt_id = attempt AND status = 'Running'
    FOR SHARE
    ON CONFLICT (job_id) DO UPDATE
    SET name = excluded.name, attempt_count = excluded.attempt_count, file = excluded.file, checks = 1,
        checked_at = excluded.checked_at, next_check_at = excluded.next_check_at
$$;
COMMENT ON FUNCTION wait_for_name IS
    'Puts a job into the queue for a name, provided that this attempt still owns the job. occupying_file describes the '
    'file that has the name (UntakenFile in Rust), and is null if the job waits only for other jobs. delay is the '
    'number of seconds until the server is checked again.';
GRANT EXECUTE ON FUNCTION wait_for_name TO waybill_worker;

CREATE FUNCTION prolong_name_wait(job uuid, delay double precision) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    UPDATE name_waits
    SET checks = checks + 1, checked_at = clock_timestamp(),
        next_check_at = clock_timestamp() + make_interval(secs => delay)
    WHERE job_id = job
$$;
COMMENT ON FUNCTION prolong_name_wait IS
    'Records that the previous file is still on the server, and schedules the next check in delay seconds.';
GRANT EXECUTE ON FUNCTION prolong_name_wait TO waybill_worker;

CREATE FUNCTION wake_name_waits(destination uuid, freed_name text, except_job uuid) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM wake_job(job_id)
    FROM (
        SELECT DISTINCT ON (name) job_id, name, file
        FROM name_waits
        WHERE destination_id = destination AND job_id IS DISTINCT FROM except_job
        ORDER BY name, due_at, job_id
    ) AS oldest
    WHERE file IS NULL OR name = freed_name;
END $$;
COMMENT ON FUNCTION wake_name_waits IS
    'Wakes the first job in the queue for freed_name, and the first for each other name if it waits only for older '
    'jobs. except_job is the job whose change is the cause.';

CREATE FUNCTION end_name_wait(changed export_jobs) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    ended name_waits;
BEGIN
    DELETE FROM name_waits WHERE job_id = changed.id RETURNING * INTO ended;
    PERFORM wake_name_waits(coalesce(ended.destination_id, changed.destination_id), ended.name, changed.id);
END $$;
COMMENT ON FUNCTION end_name_wait IS
    'Removes a job from the queue for its name, and wakes the next one. It is called when the job ends, and when it is '
    'edited, because an edit may change its file name.';

-- A resend, which sends a delivered file again, has the content of that delivery, so it gets that delivery's time.
CREATE FUNCTION first_due(job export_jobs) RETURNS timestamptz LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (
        SELECT greatest(created_at, not_before)
        FROM public.export_jobs
        WHERE id = coalesce(job.resends, job.replaces_job_id, job.id)
    );
END $$;
COMMENT ON FUNCTION first_due IS
    'Returns when the original job of this delivery was first allowed to start. Of two deliveries, the one with the '
    'later time counts as the newer.';
GRANT EXECUTE ON FUNCTION first_due TO PUBLIC;
