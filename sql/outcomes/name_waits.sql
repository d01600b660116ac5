-- Some destinations use the same file name for every delivery, so a job must wait until the partner has collected the
-- previous file. The delivery that was due first gets the name first. names.sql reserves the names.

CREATE FUNCTION job_ahead_for_name(job export_jobs, final_name text) RETURNS uuid LANGUAGE plpgsql STABLE AS $$
BEGIN
    -- A destination that keeps the order already sends its jobs one after the other. And a delivery that holds a name
    -- must not wait for the jobs in this queue, because they are waiting for it.
    IF EXISTS (SELECT FROM public.destinations WHERE id = job.destination_id AND rules ? 'in_order')
       OR EXISTS (SELECT FROM public.final_names WHERE tenant_id = job.tenant_id AND delivery_key = job.delivery_key)
    THEN
        RETURN NULL;
    END IF;
    RETURN (
        SELECT job_id
        FROM public.name_waits
        WHERE destination_id = job.destination_id
          AND name = final_name
          AND (due_at, job_id) < (public.first_due(job), job.id)
        ORDER BY due_at, job_id LIMIT 1
    );
END $$;
COMMENT ON FUNCTION job_ahead_for_name IS
    'Returns the first job in the queue for this name, if its delivery was due before that of the given job. Otherwise '
    'null.';
GRANT EXECUTE ON FUNCTION job_ahead_for_name TO PUBLIC;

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

CREATE FUNCTION end_name_wait(changed export_jobs) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    ended name_waits;
BEGIN
    DELETE FROM name_waits WHERE job_id = changed.id RETURNING * INTO ended;
    IF FOUND THEN
        PERFORM wake_job(job_id)
        FROM (
            SELECT job_id
            FROM name_waits
            WHERE destination_id = ended.destination_id AND name = ended.name
            ORDER BY due_at, job_id LIMIT 1
        ) AS oldest;
    END IF;
END $$;
COMMENT ON FUNCTION end_name_wait IS
    'Removes a job from the queue for its name, and wakes the next one. It is called when the job ends, and when it is '
    'edited, because an edit may change its file name.';

CREATE FUNCTION name_wait_conditions(job export_jobs) RETURNS jsonb LANGUAGE plpgsql STABLE AS $$
DECLARE
    wait public.name_waits;
    waiter public.export_jobs;
BEGIN
    IF job.status <> 'Queued' OR NOT EXISTS (SELECT FROM public.name_waits WHERE destination_id = job.destination_id)
    THEN
        RETURN '{}';
    END IF;
    SELECT * INTO wait
    FROM public.name_waits
    WHERE job_id = ANY (job.id || ARRAY(SELECT id FROM public.export_jobs WHERE member_of = job.id));
    SELECT * INTO waiter FROM public.export_jobs WHERE id = wait.job_id;
    IF waiter.status IS DISTINCT FROM 'Queued' THEN
        RETURN '{}';
    END IF;
    RETURN jsonb_build_object('name_wait', jsonb_build_object(
        'name', wait.name, 'checks', wait.checks, 'checked_at', wait.checked_at, 'next_check_at', wait.next_check_at,
        -- What an attempt saw on the server is out of date once the job has been claimed again.
        'file', CASE WHEN wait.attempt_count = waiter.attempt_count THEN wait.file END,
        'ahead', (SELECT jsonb_build_object('job', id, 'delivery_key', delivery_key, 'status', status)
                  FROM public.export_jobs WHERE id = (SELECT public.job_ahead_for_name(waiter, wait.name)))));
END $$;
COMMENT ON FUNCTION name_wait_conditions IS
    'Returns what policy and explanations need to know about a queued job''s wait for a name, under the key name_wait, '
    'or else an empty object. checks is how often the previous file was seen, file describes it, and ahead is the '
    'result of job_ahead_for_name. The job that built a set also reports a wait of one of its members.';
GRANT EXECUTE ON FUNCTION name_wait_conditions TO PUBLIC;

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
