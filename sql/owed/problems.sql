-- A file that needs a person stays a problem until it is settled or dismissed.

CREATE FUNCTION announce_closed_problem(closed problems) RETURNS void
LANGUAGE sql AS $$
    SELECT public.announce(
        'problem.closed', closed.tenant_id, closed.destination_id, closed.job_id,
        jsonb_build_object('delivery_key', closed.delivery_key, 'problem', closed.id, 'state', closed.closed_as)
    )
    WHERE closed.why IS NOT NULL
$$;
COMMENT ON FUNCTION announce_closed_problem IS 'Announces the end of a problem, if its beginning was announced.';

CREATE FUNCTION close_problems() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    ended record;
    problem problems;
BEGIN
    PERFORM update_owed_rows(id)
    FROM (
        SELECT id
        FROM row_records
        WHERE id = ANY (ARRAY(SELECT record_id FROM row_batches WHERE has_debts))
        ORDER BY id
        FOR NO KEY UPDATE SKIP LOCKED
    ) AS known;
    -- An open problem of a dismissed file was about its rows.
    FOR ended IN
        SELECT id, raised_at, job_id, CASE state WHEN 'dismissed' THEN 'rows_settled' ELSE state END AS state
        FROM open_problems
        WHERE state IN ('delivered', 'nothing_to_send', 'canceled', 'rows_settled', 'dismissed')
        LIMIT 1000
    LOOP
        SELECT * INTO problem
        FROM problems
        WHERE id = ended.id AND raised_at = ended.raised_at AND closed_at IS NULL
        FOR UPDATE SKIP LOCKED;
        CONTINUE WHEN NOT FOUND;
        IF problem.why IS NULL THEN
            DELETE FROM problems WHERE id = problem.id;
        ELSE
            UPDATE problems SET closed_at = clock_timestamp(), closed_as = ended.state, job_id = ended.job_id
            WHERE id = problem.id RETURNING * INTO problem;
            PERFORM announce_closed_problem(problem);
        END IF;
    END LOOP;
END $$;
COMMENT ON FUNCTION close_problems IS
    'Closes the problems whose file is no longer owed. One that was never announced leaves no row.';
GRANT EXECUTE ON FUNCTION close_problems TO waybill_recovery;

CREATE FUNCTION dismiss_problem(
    tenant uuid, named uuid, person text, reason text, OUT outcome text, OUT found_state text, OUT found_job uuid
)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    key text := (SELECT owed_key(one) FROM export_jobs AS one WHERE tenant_id = tenant AND id = named);
    of_set uuid;
    problem problems;
    needs_one boolean;
BEGIN
    SELECT * INTO problem
    FROM problems
    WHERE tenant_id = tenant AND closed_at IS NULL AND (id = named OR delivery_key = key)
    FOR UPDATE;
    SELECT state, job_id, needs_person INTO found_state, found_job, needs_one FROM open_problems WHERE id = problem.id;
    of_set := (SELECT member_of FROM export_jobs WHERE id = found_job);
    IF NOT coalesce(needs_one, false) THEN
        outcome := 'NothingToDismiss';
    ELSIF found_state = 'unknown' THEN
        outcome := 'OutcomeUnknown';
    ELSIF found_state = 'rows_owed' THEN
        outcome := 'RowsOwed';
    ELSIF named NOT IN (problem.id, found_job, coalesce(of_set, found_job)) THEN
        -- The person may not know what has happened since.
        outcome := 'AnotherJob';
    ELSIF named = of_set
       AND (SELECT status FROM export_jobs WHERE id = found_job) = 'Completed'
       AND EXISTS (SELECT FROM row_records WHERE destination_id = problem.destination_id)
       AND NOT EXISTS (SELECT FROM export_jobs WHERE tenant_id = tenant AND delivery_key = key AND status = 'Completed')
    THEN
        -- Ending an incomplete set must not write off the rows that were refused in one of its files.
        outcome := 'AnotherJob';
    ELSE
        outcome := 'Dismissed';
        UPDATE problems
        SET closed_at = clock_timestamp(), closed_as = 'dismissed', dismissed_by = person, dismissed_because = reason,
            state = found_state, job_id = found_job, is_about_rows = false
        WHERE id = problem.id
        RETURNING * INTO problem;
        INSERT INTO audit (tenant_id, actor, action, target, detail)
        VALUES (
            tenant, person, 'dismiss', coalesce(found_job, problem.destination_id)::text,
            jsonb_build_object('reason', reason)
        );
        PERFORM announce_closed_problem(problem);
        PERFORM wake_set(of_set);
        -- A dispute about one job hides what has gone wrong with another, and that still needs a person.
        IF (
            SELECT state FROM delivery_state(tenant, problem.delivery_key)
        ) IN ('unknown', 'failed', 'rejected', 'overdue', 'rows_refused')
        THEN
            INSERT INTO problems (tenant_id, destination_id, delivery_key, incidents)
            VALUES (tenant, problem.destination_id, problem.delivery_key, problem.incidents);
            outcome := 'AnotherIsOpen';
        END IF;
    END IF;
END $$;
COMMENT ON FUNCTION dismiss_problem IS
    'Records a person''s word that nobody needs to act on a problem, which is named by its own id or by that of its '
    'job. It changes no job.';
GRANT EXECUTE ON FUNCTION dismiss_problem TO waybill_api;
