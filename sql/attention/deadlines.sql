-- Reports deliveries that miss their deadline, and expected files for which nobody created a job.
--
-- A destination can declare when it expects files (`[destination.expected]`). A job that starts in time to count as the
-- next one gets the due time as its deadline. If there is no job by then, a problem without a delivery key is opened.
--
-- A job starts at its scheduled time (`occurrence`), or else when it is created or at the later time that was requested
-- (`not_before`). The hosts call these functions regularly, and compute the due times.

CREATE FUNCTION report_missed_deadlines() RETURNS SETOF uuid
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp SET enable_seqscan = off
SET jit = off AS $$
DECLARE
    due record;
    is_missed boolean;
BEGIN
    FOR due IN
        SELECT tenant_id, delivery_key, original_job_id
        FROM deliveries
        WHERE deadline <= statement_timestamp() AND deadline_missed IS NULL
        LIMIT 500
        FOR NO KEY UPDATE SKIP LOCKED
    LOOP
        -- The deadline is missed if the delivery is still owed, or if its file or one of its pieces was published late.
        UPDATE deliveries AS delivery
        SET deadline_missed = is_owed(delivery)
            OR EXISTS (
                SELECT FROM export_jobs
                WHERE tenant_id = delivery.tenant_id
                  AND delivery_key = delivery.delivery_key
                  AND publish_intended_at > delivery.deadline
            )
            OR (
                delivery.last_piece IS NOT NULL
                AND (
                    SELECT max(publish_intended_at) FROM export_jobs WHERE piece_of = delivery.original_job_id
                ) > delivery.deadline
            ) IS TRUE
        WHERE tenant_id = due.tenant_id AND delivery_key = due.delivery_key
        RETURNING deadline_missed
        INTO is_missed;
        -- In recovery mode a trigger skips this update, because the file may have arrived in the lost time.
        CONTINUE WHEN NOT FOUND OR NOT is_missed;
        PERFORM announce(
            'job.deadline_missed', tenant_id, destination_id, id,
            jsonb_build_object('status', status, 'delivery_key', delivery_key)
        )
        FROM export_jobs
        WHERE id = due.original_job_id;
        RETURN NEXT due.original_job_id;
    END LOOP;
END $$;
COMMENT ON FUNCTION report_missed_deadlines IS
    'Checks up to 500 deadlines that have passed, announces each missed one once, and returns the original jobs of '
    'those deliveries.';
GRANT EXECUTE ON FUNCTION report_missed_deadlines TO waybill_recovery;

CREATE FUNCTION sync_expected_files(destination uuid, new_definition jsonb) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    -- A retired destination expects no files. Its definition is kept with the retirement instead.
    UPDATE retirements SET expected = new_definition WHERE destination_id = destination;
    IF FOUND OR new_definition IS NULL THEN
        DELETE FROM expected_files WHERE destination_id = destination;
        RETURN;
    END IF;
    -- Clearing `due_at` makes a host compute the next due time.
    INSERT INTO expected_files AS stored (destination_id, definition)
    VALUES (destination, new_definition)
    ON CONFLICT (destination_id) DO UPDATE
    SET definition = new_definition, since = excluded.since, due_at = NULL, counts_from = NULL
    WHERE stored.definition <> new_definition;
END $$;
COMMENT ON FUNCTION sync_expected_files IS
    'Stores which files a destination''s active version expects, or that it expects none if `new_definition` is null. '
    'Changed times apply only from now on. The definition is the table [destination.expected] as JSON.';
GRANT EXECUTE ON FUNCTION sync_expected_files TO waybill_worker;

CREATE FUNCTION expected_delivery(destination uuid, later_than timestamptz, until timestamptz, due timestamptz)
RETURNS text
LANGUAGE sql STABLE AS $$
    -- The three branches find the jobs that start when they are created, those that start at a scheduled or requested
    -- time, and those with this deadline. Each can use its own index.
    SELECT delivery_key
    FROM (
        SELECT *
        FROM public.export_jobs
        WHERE destination_id = destination
          AND created_at > later_than
          AND created_at <= until
          AND occurrence IS NULL
          AND not_before IS NULL
        UNION ALL
        SELECT *
        FROM public.export_jobs
        WHERE tenant_id = (SELECT tenant_id FROM public.destinations WHERE id = destination)
          AND destination_id = destination
          AND (occurrence IS NOT NULL OR not_before IS NOT NULL)
          AND coalesce(occurrence, greatest(created_at, not_before)) > later_than
          AND coalesce(occurrence, greatest(created_at, not_before)) <= until
        UNION ALL
        SELECT one.*
        FROM public.deliveries
        JOIN public.export_jobs AS one ON one.id = original_job_id
        WHERE deliveries.tenant_id = (SELECT tenant_id FROM public.destinations WHERE id = destination)
          AND deadline = due
          AND destination_id = destination
    ) AS job
    -- Replacements, members of a set, pieces and resends only continue or repeat another delivery.
    WHERE replaces_job_id IS NULL
      AND member_of IS NULL
      AND piece_of IS NULL
      AND resends IS NULL
      AND status NOT IN ('Canceled', 'Stopped')
      -- A job whose deadline had passed before this span of time began belongs to an earlier expected file.
      AND NOT EXISTS (
          SELECT FROM public.deliveries
          WHERE tenant_id = job.tenant_id AND delivery_key = job.delivery_key AND deadline <= later_than
      )
    ORDER BY created_at LIMIT 1
$$;
COMMENT ON FUNCTION expected_delivery IS
    'Returns the key of the delivery that counts as an expected file, or null. It is the first delivery that was not '
    'canceled, and that either starts after `later_than` and no later than `until`, or has `due` as its deadline.';
GRANT EXECUTE ON FUNCTION expected_delivery TO PUBLIC;

CREATE FUNCTION give_deadline(destination uuid, of_key text, due timestamptz) RETURNS void
LANGUAGE sql AS $$
    UPDATE public.deliveries SET deadline = due
    WHERE tenant_id = (SELECT tenant_id FROM public.destinations WHERE id = destination) AND delivery_key = of_key
      AND deadline_missed IS NULL AND coalesce(deadline > due, true)
$$;
COMMENT ON FUNCTION give_deadline IS
    'Makes the due time of an expected file the deadline of its delivery, unless that has an earlier deadline or its '
    'deadline was already checked.';

CREATE FUNCTION match_expected_files() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    missing record;
BEGIN
    -- Only one host at a time does this. Each would lock several deliveries, so two could deadlock.
    IF NOT pg_try_advisory_xact_lock(hashtextextended('waybill expected files', 0)) THEN
        RETURN;
    END IF;
    PERFORM give_deadline(destination_id, key, due_at)
    FROM expected_files, expected_delivery(destination_id, counts_from, due_at, due_at) AS key
    WHERE key IS NOT NULL;
    FOR missing IN
        SELECT problems.*, key
        FROM problems, expected_delivery(destination_id, counts_from, counts_until, due_at) AS key
        WHERE delivery_key IS NULL AND closed_at IS NULL AND key IS NOT NULL
        FOR UPDATE OF problems SKIP LOCKED
    LOOP
        PERFORM give_deadline(missing.destination_id, missing.key, missing.due_at);
        -- The missing file has a job now. Its problem continues as the problem of that late delivery, so that it is
        -- closed only when the file has arrived. If the delivery already has an open problem, the two are merged.
        DELETE FROM problems WHERE id = missing.id;
        INSERT INTO problems AS known (
            id, tenant_id, destination_id, delivery_key, due_at, opened_at, state, why, incidents
        )
        VALUES (
            missing.id, missing.tenant_id, missing.destination_id, missing.key, missing.due_at, missing.opened_at,
            missing.state, missing.why, missing.incidents
        )
        ON CONFLICT (tenant_id, delivery_key) WHERE closed_at IS NULL DO UPDATE
        SET incidents = known.incidents || excluded.incidents, why = coalesce(known.why, excluded.why);
    END LOOP;
END $$;
COMMENT ON FUNCTION match_expected_files IS
    'Matches each upcoming or missing expected file with the job that has been created for it, and gives that delivery '
    'its deadline.';
GRANT EXECUTE ON FUNCTION match_expected_files TO waybill_recovery;

CREATE FUNCTION advance_expected_file(
    destination uuid, seen_definition jsonb, seen_due timestamptz, next_due timestamptz, next_from timestamptz
) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    previous expected_files;
    key text;
BEGIN
    SELECT * INTO previous FROM expected_files
    WHERE destination_id = destination AND definition = seen_definition AND due_at IS NOT DISTINCT FROM seen_due
      AND coalesce(due_at <= clock_timestamp(), true) AND NOT installation_in_recovery_mode()
    FOR UPDATE;
    IF NOT FOUND THEN
        RETURN;
    END IF;
    UPDATE expected_files
    SET since = coalesce(due_at, since), due_at = next_due, counts_from = next_from
    WHERE destination_id = destination;
    -- A new definition has no previous due time to check.
    IF previous.due_at IS NULL THEN
        RETURN;
    END IF;
    key := expected_delivery(destination, previous.counts_from, next_from, previous.due_at);
    IF key IS NOT NULL THEN
        PERFORM give_deadline(destination, key, previous.due_at);
    ELSE
        INSERT INTO problems (tenant_id, destination_id, due_at, counts_from, counts_until)
        SELECT tenant_id, id, previous.due_at, previous.counts_from, next_from
        FROM destinations
        WHERE id = destination AND enabled;
    END IF;
END $$;
COMMENT ON FUNCTION advance_expected_file IS
    'Moves a destination on to its next expected file. If the file that was due has no job, it opens a problem, unless '
    'the destination is disabled. It does nothing unless the definition and the due time are still those that the '
    'caller has read (`seen_definition`, `seen_due`), so only one host makes each step. The next file is due at '
    '`next_due`, and jobs that start after `next_from` count as that file.';
GRANT EXECUTE ON FUNCTION advance_expected_file TO waybill_recovery;
