-- The delivery order of a destination that has the rule `in_order`. It sends one delivery at a time, oldest first, and
-- a later delivery never passes one that is not settled.
--
-- A delivery gets its position when it is first claimed. The delivery with the highest position blocks
-- later ones until it is delivered, or until a person lets them pass.
--
-- A delivery is identified by its original job.

CREATE FUNCTION job_blocking_order(destination uuid) RETURNS uuid LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (
        SELECT (array_agg(job.id ORDER BY job.created_at DESC))[1]
        FROM (
            SELECT * FROM public.order_positions WHERE destination_id = destination ORDER BY position DESC LIMIT 1
        ) AS own_position
        JOIN public.export_jobs AS original ON original.id = own_position.original_job_id
        JOIN public.export_jobs AS job USING (tenant_id, delivery_key)
        WHERE own_position.released_by IS NULL
          -- A piece has a row in `order_positions` only for its serial number, and blocks nothing.
          AND original.piece_of IS NULL
          AND EXISTS (SELECT FROM public.destinations WHERE id = destination AND rules ? 'in_order')
        HAVING NOT bool_or(job.status = 'Completed')
    );
END $$;
COMMENT ON FUNCTION job_blocking_order IS
    'Returns the newest job of the delivery that blocks the destination''s order. Null if the delivery with the '
    'highest position is delivered, or a person has let later ones pass it.';
GRANT EXECUTE ON FUNCTION job_blocking_order TO PUBLIC;

CREATE FUNCTION job_ahead(job export_jobs) RETURNS uuid
LANGUAGE plpgsql STABLE AS $$
DECLARE
    working uuid := (SELECT id FROM public.export_jobs
                     WHERE destination_id = job.destination_id AND status IN ('Running', 'Delivering') LIMIT 1);
BEGIN
    -- A member of a set uses the position of its set. A resend of a single file has no position. A job that already has
    -- a position, or needs none, waits only for a job that is in progress.
    IF job.member_of IS NOT NULL THEN
        SELECT * INTO job FROM public.export_jobs WHERE id = job.member_of;
    END IF;
    IF EXISTS (SELECT FROM public.order_positions WHERE original_job_id = coalesce(job.replaces_job_id, job.id))
       OR (job.resends IS NOT NULL AND (public.set_of(job) IS NULL OR public.set_has_begun(public.set_of(job)))) THEN
        RETURN working;
    END IF;
    -- Any other job waits for the queued job just before it, else for the job in progress, else for a delivery that has
    -- ended without being delivered.
    RETURN coalesce(
        (
            SELECT id
            FROM public.export_jobs
            WHERE destination_id = job.destination_id
              AND status = 'Queued'
              AND (created_at, id) < (job.created_at, job.id)
            ORDER BY created_at DESC, id DESC LIMIT 1
        ),
        working, public.job_blocking_order(job.destination_id)
    );
END $$;
COMMENT ON FUNCTION job_ahead IS
    'Returns the job that a queued job must wait for at a destination that keeps the order, or null if it is next.';
GRANT EXECUTE ON FUNCTION job_ahead TO PUBLIC;

-- The function is volatile, so the statement after the advisory lock sees what its previous holder committed.
CREATE FUNCTION admit_in_order(job export_jobs) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    -- This lock protects the destination's order and its serial numbers. The seed 2 separates it from other kinds of
    -- advisory lock.
    PERFORM pg_advisory_xact_lock(hashtextextended(job.destination_id::text, 2));
    RETURN (SELECT public.job_ahead(job) IS NULL AND NOT public.serial_needs_confirmation(job.destination_id));
END $$;
COMMENT ON FUNCTION admit_in_order IS
    'True if this job is next in the delivery order, and the serial number needs no confirmation after a restore. '
    'Other claims at its destination wait until the caller commits.';
GRANT EXECUTE ON FUNCTION admit_in_order TO PUBLIC;

CREATE FUNCTION assign_order_position(job export_jobs) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    original uuid := coalesce(job.replaces_job_id, job.id);
    destination destinations := (SELECT one FROM destinations AS one WHERE id = job.destination_id);
    own_position order_positions := (SELECT one FROM order_positions AS one WHERE original_job_id = original);
    of_day date;
    assigned record;
BEGIN
    IF NOT destination.rules ? 'serial' THEN
        INSERT INTO order_positions (original_job_id, destination_id)
        SELECT original, destination.id
        WHERE own_position.original_job_id IS NULL;
        RETURN;
    END IF;
    of_day := serial_day(destination.rules, time_in_names(original));
    IF own_position.serial IS NOT NULL THEN
        -- A delivery keeps its number across attempts and retries. It gets a new one only if a change of the rules has
        -- made the number unusable, and no file with that number was kept or authorized.
        UPDATE order_positions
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
    SELECT * INTO assigned FROM next_serial(destination.id, of_day);
    -- The number is null if its period has none left. `spent_through` applies to one round, so a new round clears it.
    UPDATE serial_numbers
    SET last = assigned.number, round = greatest(round, assigned.in_round),
        spent_through = CASE WHEN round = assigned.in_round THEN spent_through END
    WHERE destination_id = destination.id AND assigned.number IS NOT NULL;
    INSERT INTO order_positions (
        original_job_id, destination_id, serial, round, day, counted_on, day_serial, rows_before
    )
    SELECT original, destination.id, assigned.number, assigned.in_round, of_day, counts.*
    FROM next_counts(destination.id, time_in_names(original), assigned.number) AS counts
    ON CONFLICT (original_job_id) DO UPDATE
    SET serial = excluded.serial, round = excluded.round, day = excluded.day, counted_on = excluded.counted_on,
        day_serial = excluded.day_serial, rows_before = excluded.rows_before;
END $$;
COMMENT ON FUNCTION assign_order_position IS
    'Gives the delivery of a claimed job its position in the delivery order and its serial number, unless it already '
    'has them.';

CREATE FUNCTION maintain_order(former export_jobs, changed export_jobs) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    own_position order_positions;
    original uuid := coalesce(changed.replaces_job_id, changed.id);
    gives_up_position boolean := changed.status IN ('Canceled', 'Stopped')
        OR changed.destination_id <> former.destination_id;
BEGIN
    -- A job that was canceled, stopped, rejected or moved has sent nothing to this destination, and gives up its
    -- position. If it is rebuilt after an approver's refusal, it gets a new one. The exception is a set of which a file
    -- was sent or is in progress: it keeps its position until a person lets later deliveries pass.
    IF changed.status = 'Rejected' AND NOT gives_up_position THEN
        gives_up_position := NOT set_has_begun(original)
            AND NOT EXISTS (SELECT FROM export_jobs WHERE member_of = original AND status = 'Running');
    END IF;
    -- A delivery that has failed keeps its position, even if its retry is canceled or rejected.
    IF gives_up_position AND changed.replaces_job_id IS NOT NULL THEN
        gives_up_position := NOT EXISTS (
            SELECT FROM jobs_with_keys(changed.tenant_id, ARRAY[changed.delivery_key])
            WHERE status NOT IN ('Canceled', 'Rejected', 'Stopped')
        );
    END IF;
    IF gives_up_position THEN
        DELETE FROM order_positions WHERE original_job_id = original RETURNING * INTO own_position;
        IF FOUND THEN
            PERFORM free_serial(own_position);
        END IF;
    END IF;
    IF NOT EXISTS (SELECT FROM destinations WHERE id = former.destination_id AND rules ? 'in_order') THEN
        RETURN;
    ELSIF changed.status <> 'Running' THEN
        PERFORM wake_next(former.destination_id);
    ELSIF changed.member_of IS NULL AND changed.resends IS NULL THEN
        PERFORM assign_order_position(changed);
    END IF;
END $$;
COMMENT ON FUNCTION maintain_order IS
    'Maintains the delivery order when a job changes. A claimed job gets a position and a serial number, and a job '
    'that is canceled, stopped, rejected or moved gives them up. When a job ends, the next one is woken. former and '
    'changed are the job''s row before and after the change.';

CREATE FUNCTION wake_next(destination uuid) RETURNS void
LANGUAGE plpgsql AS $$
BEGIN
    PERFORM wake_job(id)
    FROM export_jobs
    WHERE status = 'Queued'
      AND id IN (
          job_blocking_order(destination),
          (
              SELECT id
              FROM export_jobs
              WHERE destination_id = destination AND status = 'Queued'
              ORDER BY created_at, id LIMIT 1
          )
      );
    -- If the oldest job belongs to a set, it sends its own file last, so the next file of the set must be woken too.
    PERFORM wake_set(oldest.original)
    FROM (
        SELECT coalesce(replaces_job_id, id) AS original
        FROM export_jobs
        WHERE destination_id = destination AND status = 'Queued'
        ORDER BY created_at, id LIMIT 1
    ) AS oldest
    WHERE EXISTS (SELECT FROM export_jobs WHERE member_of = oldest.original);
END $$;
COMMENT ON FUNCTION wake_next IS 'Wakes the queued jobs that may be next in a destination''s delivery order.';

CREATE FUNCTION release_position(job uuid, person text, OUT released boolean, OUT number bigint, OUT given_back boolean)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    own_position order_positions;
BEGIN
    SELECT * INTO own_position FROM order_positions
    WHERE original_job_id = (SELECT coalesce(member_of, replaces_job_id, id) FROM export_jobs WHERE id = job)
    FOR UPDATE;
    released := EXISTS (
        SELECT FROM export_jobs AS blocker
        WHERE id = job_blocking_order(own_position.destination_id)
          AND coalesce(replaces_job_id, id) = own_position.original_job_id
          AND status NOT IN ('Queued', 'Running', 'Delivering')
          AND NOT job_in_recovery_mode(blocker)
    );
    number := own_position.serial;
    given_back := CASE WHEN released THEN free_serial(own_position) ELSE false END;
    IF released THEN
        UPDATE order_positions
        SET released_by = person, serial = CASE WHEN NOT given_back THEN serial END
        WHERE original_job_id = own_position.original_job_id;
        -- The next job gets the same number, and so may need the same file name. Drop this delivery's reservation of
        -- the name, unless it is `reused`, in which case it passes on anyway.
        DELETE FROM final_names
        WHERE given_back
          AND NOT reused
          AND (tenant_id, delivery_key) = (SELECT tenant_id, delivery_key FROM export_jobs WHERE id = job);
        PERFORM wake_next(own_position.destination_id);
    END IF;
END $$;
COMMENT ON FUNCTION release_position IS
    'Records a person''s decision to let later deliveries pass one that has ended without being delivered. That '
    'delivery cannot be retried afterwards. released is false if it is not the one that blocks the order, is still in '
    'progress or is in recovery mode. number is its serial number, and given_back says whether the next job gets that '
    'number.';
GRANT EXECUTE ON FUNCTION release_position TO waybill_api;
