-- A destination with an order delivers one key at a time, and a later key never overtakes an unsettled one.

CREATE FUNCTION turn_holder(destination uuid) RETURNS uuid LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (
        SELECT (array_agg(job.id ORDER BY job.created_at DESC))[1]
        FROM (SELECT * FROM public.turns WHERE destination_id = destination ORDER BY position DESC LIMIT 1) AS turn
        JOIN public.export_jobs AS original ON original.id = turn.original_job_id
        JOIN public.export_jobs AS job USING (tenant_id, delivery_key)
        WHERE turn.released_by IS NULL
          AND original.piece_of IS NULL
          AND EXISTS (SELECT FROM public.destinations WHERE id = destination AND rules ? 'in_order')
        HAVING NOT bool_or(job.status = 'Completed')
    );
END $$;
COMMENT ON FUNCTION turn_holder IS
    'The newest job of the key whose turn it is, unless that key is delivered or released.';
GRANT EXECUTE ON FUNCTION turn_holder TO PUBLIC;

CREATE FUNCTION job_ahead(job export_jobs) RETURNS uuid
LANGUAGE plpgsql STABLE AS $$
DECLARE
    working uuid := (SELECT id FROM public.export_jobs
                     WHERE destination_id = job.destination_id AND status IN ('Running', 'Delivering') LIMIT 1);
BEGIN
    -- A member has the place of its set. One file that is sent again has no place of its own.
    IF job.member_of IS NOT NULL THEN
        SELECT * INTO job FROM public.export_jobs WHERE id = job.member_of;
    END IF;
    IF EXISTS (SELECT FROM public.turns WHERE original_job_id = coalesce(job.replaces_job_id, job.id))
       OR (job.resends IS NOT NULL AND (public.set_of(job) IS NULL OR public.set_has_begun(public.set_of(job)))) THEN
        RETURN working;
    END IF;
    RETURN coalesce(
        (
            SELECT id
            FROM public.export_jobs
            WHERE destination_id = job.destination_id
              AND status = 'Queued'
              AND (created_at, id) < (job.created_at, job.id)
            ORDER BY created_at DESC, id DESC LIMIT 1
        ),
        working, public.turn_holder(job.destination_id)
    );
END $$;
COMMENT ON FUNCTION job_ahead IS 'The job that a queued one waits for, where order is kept.';
GRANT EXECUTE ON FUNCTION job_ahead TO PUBLIC;

-- Volatile, so that what follows the lock sees what its last holder committed.
CREATE FUNCTION admit_in_order(job export_jobs) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    PERFORM pg_advisory_xact_lock(hashtextextended(job.destination_id::text, 2));
    RETURN (SELECT public.job_ahead(job) IS NULL AND NOT public.serial_needs_confirmation(job.destination_id));
END $$;
COMMENT ON FUNCTION admit_in_order IS
    'True if it is this job''s turn. Claims of its destination wait until the caller commits.';
GRANT EXECUTE ON FUNCTION admit_in_order TO PUBLIC;

CREATE FUNCTION take_turn(job export_jobs) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    original uuid := coalesce(job.replaces_job_id, job.id);
    destination destinations := (SELECT one FROM destinations AS one WHERE id = job.destination_id);
    turn turns := (SELECT one FROM turns AS one WHERE original_job_id = original);
    of_day date;
    taken record;
BEGIN
    IF NOT destination.rules ? 'serial' THEN
        INSERT INTO turns (original_job_id, destination_id)
        SELECT original, destination.id
        WHERE turn.original_job_id IS NULL;
        RETURN;
    END IF;
    of_day := serial_day(destination.rules, time_in_names(original));
    IF turn.serial IS NOT NULL THEN
        -- A key keeps its number, unless a change of the rules has made that number unusable before any file had it.
        UPDATE turns
        SET serial = NULL
        WHERE original_job_id = original
          AND destination.rules ? 'counting'
          AND (
              serial > serial_limit(destination.rules, destination.manifest)
              OR (of_day IS NOT NULL AND day IS DISTINCT FROM of_day)
          )
          AND NOT EXISTS (
              SELECT FROM export_jobs
              WHERE tenant_id = job.tenant_id
                AND delivery_key = job.delivery_key
                AND (expected_file_name IS NOT NULL OR EXISTS (SELECT FROM kept_files WHERE job_id = id))
          );
        IF NOT FOUND THEN
            RETURN;
        END IF;
    END IF;
    SELECT * INTO taken FROM next_serial(destination.id, of_day);
    UPDATE serial_numbers
    SET last = taken.number, round = greatest(round, taken.in_round),
        spent_through = CASE WHEN round = taken.in_round THEN spent_through END
    WHERE destination_id = destination.id AND taken.number IS NOT NULL;
    INSERT INTO turns (original_job_id, destination_id, serial, round, day, counted_on, day_serial, rows_before)
    SELECT original, destination.id, taken.number, taken.in_round, of_day, counts.*
    FROM next_counts(destination.id, time_in_names(original), taken.number) AS counts
    ON CONFLICT (original_job_id) DO UPDATE
    SET serial = excluded.serial, round = excluded.round, day = excluded.day, counted_on = excluded.counted_on,
        day_serial = excluded.day_serial, rows_before = excluded.rows_before;
END $$;
COMMENT ON FUNCTION take_turn IS 'Gives the key of a claimed job its turn and its number, unless it has them.';

CREATE FUNCTION keep_order(former export_jobs, changed export_jobs) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    turn turns;
    original uuid := coalesce(changed.replaces_job_id, changed.id);
    has_left_the_line boolean := changed.status IN ('Canceled', 'Stopped')
        OR changed.destination_id <> former.destination_id;
BEGIN
    -- It has sent nothing there. If it is built again after a refusal, it takes a new turn.
    -- A set of which a part has left keeps its turn until a person releases it.
    IF changed.status = 'Rejected' AND NOT has_left_the_line THEN
        has_left_the_line := NOT set_has_begun(original)
            AND NOT EXISTS (SELECT FROM export_jobs WHERE member_of = original AND status = 'Running');
    END IF;
    -- A delivery that has failed keeps its turn, whatever becomes of its retry.
    IF has_left_the_line AND changed.replaces_job_id IS NOT NULL THEN
        has_left_the_line := NOT EXISTS (
            SELECT FROM jobs_with_keys(changed.tenant_id, ARRAY[changed.delivery_key])
            WHERE status NOT IN ('Canceled', 'Rejected', 'Stopped')
        );
    END IF;
    IF has_left_the_line THEN
        DELETE FROM turns WHERE original_job_id = original RETURNING * INTO turn;
        IF FOUND THEN
            PERFORM give_back_serial(turn);
        END IF;
    END IF;
    IF NOT EXISTS (SELECT FROM destinations WHERE id = former.destination_id AND rules ? 'in_order') THEN
        RETURN;
    ELSIF changed.status <> 'Running' THEN
        PERFORM wake_next(former.destination_id);
    ELSIF changed.member_of IS NULL AND changed.resends IS NULL THEN
        PERFORM take_turn(changed);
    END IF;
END $$;
COMMENT ON FUNCTION keep_order IS 'A claim takes a turn and a number; an end wakes the next job.';

CREATE FUNCTION wake_next(destination uuid) RETURNS void
LANGUAGE plpgsql AS $$
BEGIN
    PERFORM wake_job(id)
    FROM export_jobs
    WHERE status = 'Queued'
      AND id IN (
          turn_holder(destination),
          (
              SELECT id
              FROM export_jobs
              WHERE destination_id = destination AND status = 'Queued'
              ORDER BY created_at, id LIMIT 1
          )
      );
    -- The job of a set sends its file last.
    PERFORM wake_set(oldest.original)
    FROM (
        SELECT coalesce(replaces_job_id, id) AS original
        FROM export_jobs
        WHERE destination_id = destination AND status = 'Queued'
        ORDER BY created_at, id LIMIT 1
    ) AS oldest
    WHERE EXISTS (SELECT FROM export_jobs WHERE member_of = oldest.original);
END $$;
COMMENT ON FUNCTION wake_next IS 'Wakes the job that may be next.';

CREATE FUNCTION release_turn(job uuid, who text, OUT released boolean, OUT number bigint, OUT given_back boolean)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    turn turns;
BEGIN
    SELECT * INTO turn FROM turns
    WHERE original_job_id = (SELECT coalesce(member_of, replaces_job_id, id) FROM export_jobs WHERE id = job)
    FOR UPDATE;
    released := EXISTS (
        SELECT FROM export_jobs AS holder
        WHERE id = turn_holder(turn.destination_id)
          AND coalesce(replaces_job_id, id) = turn.original_job_id
          AND status NOT IN ('Queued', 'Running', 'Delivering')
          AND NOT job_in_recovery_mode(holder)
    );
    number := turn.serial;
    given_back := CASE WHEN released THEN give_back_serial(turn) ELSE false END;
    IF released THEN
        UPDATE turns
        SET released_by = who, serial = CASE WHEN NOT given_back THEN serial END
        WHERE original_job_id = turn.original_job_id;
        -- The next job's name has the same number in it.
        DELETE FROM final_names
        WHERE given_back
          AND NOT reused
          AND (tenant_id, delivery_key) = (SELECT tenant_id, delivery_key FROM export_jobs WHERE id = job);
        PERFORM wake_next(turn.destination_id);
    END IF;
END $$;
COMMENT ON FUNCTION release_turn IS 'Lets later jobs pass a key that has ended without being delivered.';
GRANT EXECUTE ON FUNCTION release_turn TO waybill_api;
