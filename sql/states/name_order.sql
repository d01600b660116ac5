-- Files under a reused name are sent oldest first, so that the partner is left with the newest.
--
-- A job waits for each older delivery that needs its name and is still under way or has failed. If the job may
-- supersede that delivery (`may_supersede`), it waits only for one that is going to be sent without anybody's help.
-- `is_overtaken` then keeps the older file from following the newer one.

CREATE FUNCTION needs_person_to_start(job export_jobs) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN job.status = 'Queued' AND (
        EXISTS (SELECT FROM small_exports WHERE job_id = job.id AND version = job.version AND approved_by IS NULL)
        OR EXISTS (SELECT FROM kept_files AS kept WHERE job_id = job.id AND awaits_approval(kept))
        OR EXISTS (SELECT FROM scheduled_jobs AS scheduled WHERE job_id = job.id AND awaits_query_approval(scheduled))
        OR awaited_calendar(job) IS NOT NULL
    );
END $$;
COMMENT ON FUNCTION needs_person_to_start IS
    'True if a queued job waits for an approval of its size, file or query, or for a longer calendar.';

CREATE FUNCTION job_ahead_for_name(job export_jobs, final_name text) RETURNS uuid
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    terms CONSTANT jsonb := (SELECT rules FROM destinations WHERE id = job.destination_id);
    due CONSTANT timestamptz := first_due(job);
    older export_jobs;
    its_name text;
    is_stalled boolean;
BEGIN
    -- A destination that keeps the order already sends its jobs one after the other. And a delivery that holds a name
    -- must not wait for the jobs in this queue, because they are waiting for it.
    IF terms ? 'in_order'
       OR EXISTS (SELECT FROM final_names WHERE tenant_id = job.tenant_id AND delivery_key = job.delivery_key)
    THEN
        RETURN NULL;
    END IF;
    FOR older IN
        SELECT other.*
        FROM export_jobs AS other,
             LATERAL (
                 SELECT CASE
                     WHEN replaces_job_id IS NULL THEN greatest(created_at, not_before)
                     ELSE first_due(other)
                 END
             ) AS its (due_at)
        WHERE other.id = ANY (ARRAY(
                  SELECT id FROM export_jobs
                  WHERE destination_id = job.destination_id AND status IN ('Queued', 'Running', 'Delivering')
                  UNION ALL
                  -- With a ledger that withholds rows, the next file takes over the rows of a failed one.
                  SELECT present.job
                  FROM problems AS problem, delivery_state(problem.tenant_id, problem.delivery_key) AS present
                  WHERE problem.tenant_id = job.tenant_id AND problem.destination_id = job.destination_id
                    AND problem.closed_at IS NULL AND present.state IN ('failed', 'waiting', 'overdue')
                    AND NOT terms @? '$.rows.queries.* ? (@.send != "all")'
              ))
          AND other.resends IS NULL
          AND other.failure_reason IS DISTINCT FROM 'OriginalDelivered'
          AND (its.due_at, other.id) < (due, job.id)
          AND other.delivery_key <> job.delivery_key
        ORDER BY its.due_at, other.id
    LOOP
        its_name := coalesce(
            (SELECT name FROM name_waits WHERE job_id = older.id), older.expected_file_name,
            (SELECT name FROM kept_files WHERE job_id = older.id AND is_fixed)
        );
        CONTINUE WHEN its_name <> final_name;
        is_stalled := older.status = 'Failed' OR needs_person_to_start(older);
        -- A job that has no name yet may need this one. That justifies only a wait that ends by itself.
        CONTINUE WHEN its_name IS NULL AND is_stalled AND NOT has_one_name(job.destination_id);
        CONTINUE WHEN (is_stalled OR older.replaces_job_id IS NOT NULL) AND may_supersede(job, older);
        -- Once a newer file has arrived, waiting cannot restore the order.
        CONTINUE WHEN older.status = 'Failed' AND EXISTS (SELECT FROM newer_delivery(older) WHERE arrived);
        RETURN older.id;
    END LOOP;
    RETURN NULL;
END $$;
COMMENT ON FUNCTION job_ahead_for_name IS
    'Returns the latest job of the oldest delivery that must use this name before the given job may. Null if there is '
    'none.';
GRANT EXECUTE ON FUNCTION job_ahead_for_name TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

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
