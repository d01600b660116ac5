-- Serial numbers after a database restore. The restored counter may be behind the numbers that the partner has
-- received, so no number is assigned until a person has confirmed the last one that the partner has.
--
-- A counter with `reset` needs a confirmation for each period in which numbers may have been lost, up to
-- `serial_numbers.doubted_until`. See serials.sql for periods.

CREATE FUNCTION serial_needs_confirmation(destination uuid) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM public.serial_numbers
        JOIN public.destinations ON id = destination_id
        WHERE id = destination
          AND rules ? 'serial'
          AND (
              NOT public.history_is_known(NULL, known_system, known_timeline, true)
              OR public.serial_day_in_doubt(destination) IS NOT NULL
          )
    );
END $$;
COMMENT ON FUNCTION serial_needs_confirmation IS
    'True after a restore, until a person has confirmed the destination''s last serial number.';
GRANT EXECUTE ON FUNCTION serial_needs_confirmation TO PUBLIC;

CREATE FUNCTION serial_day_in_doubt(destination uuid) RETURNS date LANGUAGE plpgsql STABLE AS $$
DECLARE
    doubted date := (SELECT doubted_until FROM public.serial_numbers WHERE destination_id = destination);
BEGIN
    IF doubted IS NULL THEN
        RETURN NULL;
    END IF;
    RETURN (
        -- The next number can be needed for three dates: that of the job that blocks the order, that of the oldest
        -- queued job, and today.
        SELECT min(needed)
        FROM public.destinations,
             unnest(
                 ARRAY[
                     public.time_in_names(public.job_blocking_order(destination)),
                     public.time_in_names(
                         (
                             SELECT id
                             FROM public.export_jobs
                             WHERE destination_id = destination AND status = 'Queued'
                             ORDER BY created_at, id LIMIT 1
                         )
                     ),
                     clock_timestamp()
                 ]
             ) AS moment,
             public.serial_day(rules, moment) AS needed, public.serial_period(rules, needed) AS days
        WHERE id = destination
          AND days[1] <= doubted
          AND NOT EXISTS (
              SELECT FROM public.spent_serials WHERE destination_id = destination AND day = ANY (days) AND is_confirmed
          )
    );
END $$;
COMMENT ON FUNCTION serial_day_in_doubt IS
    'For a counter with `reset`, returns the earliest date whose period still needs a confirmation after a restore. It '
    'considers today and the dates of the jobs that are next. Null if none needs one.';
GRANT EXECUTE ON FUNCTION serial_day_in_doubt TO PUBLIC;

CREATE FUNCTION numbered_deliveries(destination uuid)
RETURNS TABLE(job uuid, delivery_key text, serial bigint, is_open boolean, is_fixed boolean, in_doubt boolean)
LANGUAGE sql STABLE AS $$
    SELECT original.id, original.delivery_key, own_position.serial,
           own_position.released_by IS NULL AND original.purged_at IS NULL AND NOT key.delivered,
           key.delivered OR key.has_file,
           -- A piece's number is never freed for reuse (see add_pieces), so it is never in doubt.
           original.piece_of IS NULL
               AND NOT public.history_is_known(NULL, original.known_system, original.known_timeline, true)
    FROM public.order_positions AS own_position
    JOIN public.export_jobs AS original ON original.id = own_position.original_job_id
    CROSS JOIN LATERAL (
        SELECT bool_or(status = 'Completed') AS delivered,
               bool_or(
                   status = 'Running'
                   OR expected_file_name IS NOT NULL
                   OR EXISTS (SELECT FROM public.kept_files WHERE job_id = id)
               ) AS has_file
        FROM public.export_jobs
        WHERE tenant_id = original.tenant_id AND delivery_key = original.delivery_key
    ) AS key
    WHERE own_position.destination_id = destination AND own_position.serial IS NOT NULL
$$;
COMMENT ON FUNCTION numbered_deliveries IS
    'The deliveries that have a serial number, each by its original job. is_open: it may still be sent, because it is '
    'not delivered or purged, and nobody has let later deliveries pass it (order_positions.released_by). '
    'is_fixed: it cannot get another number, because a file with this one is being built, is kept, or was authorized '
    'to be sent. in_doubt: it got the number before a restore, so another file may have had it since.';
GRANT EXECUTE ON FUNCTION numbered_deliveries TO PUBLIC;

CREATE FUNCTION number_was_refused(original uuid) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (
        SELECT bool_or(is_refused)
            AND bool_and(
                status NOT IN ('Queued', 'Running', 'Delivering', 'OutcomeUnknown')
                AND (is_refused OR (arrival_of(one)).arrival = 'never')
            )
        FROM jobs_of_set(original) AS file,
             jobs_with_keys((file.job).tenant_id, ARRAY[(file.job).delivery_key]) AS one,
             partner_has_refused(one) AS is_refused
    );
END $$;
COMMENT ON FUNCTION number_was_refused IS
    'True if the delivery of this original job has ended, and the partner has refused each of its files that may have '
    'arrived.';

CREATE FUNCTION confirm_last_serial(
    destination uuid, confirmed bigint, keep uuid[], renumber uuid[], of_day date, started_again boolean
) RETURNS TABLE (obstacle text, job uuid, delivery_key text, serial bigint, is_fixed boolean)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    today date;
    days date[];
    confirmed_round integer;
    was_restored boolean;
    above_confirmed uuid[];
    refused uuid[];
BEGIN
    -- Claims take this lock too (see admit_in_order), so no job gets a number meanwhile.
    PERFORM pg_advisory_xact_lock(hashtextextended(destination::text, 2));
    SELECT serial_day(rules, clock_timestamp()),
           serial_period(rules, coalesce(of_day, serial_day(rules, clock_timestamp()))), round + started_again::integer,
           NOT history_is_known(NULL, known_system, known_timeline, true)
    INTO today, days, confirmed_round, was_restored
    FROM serial_numbers
    JOIN destinations ON id = destination_id
    WHERE id = destination;
    -- With `reset`, a period that has used numbers keeps their round. Without `reset`, days is null.
    confirmed_round := coalesce((SELECT in_round FROM highest_serial(destination, days)), confirmed_round);
    above_confirmed := ARRAY(
        SELECT original_job_id
        FROM order_positions AS own_position
        WHERE destination_id = destination
          AND round = confirmed_round
          AND own_position.serial > confirmed
          AND (days IS NULL OR day = ANY (days))
    );
    -- Some partners do not count a file that they have refused, and expect its number again.
    -- The limit keeps a mistyped number from examining the destination's whole history.
    refused := ARRAY(
        SELECT original_job_id
        FROM (
            SELECT original_job_id FROM order_positions AS own_position WHERE original_job_id = ANY (above_confirmed)
            ORDER BY own_position.serial DESC LIMIT 1000
        ) AS highest
        WHERE number_was_refused(original_job_id)
    );
    RETURN QUERY
    SELECT 'too_low', one.job, one.delivery_key, one.serial, one.is_fixed FROM numbered_deliveries(destination) AS one
    WHERE one.job IN (SELECT unnest(above_confirmed)) AND one.job <> ALL (refused)
      AND (one.is_fixed OR NOT one.is_open)
    ORDER BY one.serial DESC LIMIT 1;
    IF FOUND THEN
        RETURN;
    END IF;
    RETURN QUERY
    SELECT 'undecided', one.job, one.delivery_key, one.serial, one.is_fixed
    FROM numbered_deliveries(destination) AS one JOIN order_positions ON original_job_id = one.job
    WHERE one.job <> ALL (above_confirmed) AND one.is_open
      AND CASE WHEN one.job = ANY (renumber) THEN one.is_fixed
               ELSE one.in_doubt AND one.job <> ALL (keep) AND (days IS NULL OR day = ANY (days)) END
    ORDER BY one.serial;
    IF FOUND THEN
        RETURN;
    END IF;
    -- Free the numbers and names of the refused deliveries. Other files will get them, so these deliveries cannot be
    -- retried under their keys. Setting `released_by` prevents that.
    UPDATE order_positions
    SET serial = NULL, released_by = coalesce(released_by, 'the person who freed its serial number')
    WHERE original_job_id = ANY (refused);
    -- A name that is `reused` passes to the next delivery anyway.
    DELETE FROM final_names AS reservation
    USING unnest(refused) AS original, jobs_of_set(original) AS file
    WHERE NOT reservation.reused
      AND (reservation.tenant_id, reservation.delivery_key) = ((file.job).tenant_id, (file.job).delivery_key);
    -- End their checks of the partner's server (`looks`), because whatever appears under those names from here on
    -- concerns the later files. The check of a Completed job goes on until its refusal has been announced.
    UPDATE looks SET ended_at = clock_timestamp(), owner = NULL, token = NULL, expires_at = NULL
    FROM unnest(refused) AS original, jobs_of_set(original) AS file,
         jobs_with_keys((file.job).tenant_id, ARRAY[(file.job).delivery_key]) AS one
    WHERE job_id = one.id
      AND ended_at IS NULL
      AND (
          one.status <> 'Completed' OR EXISTS (SELECT FROM events WHERE job_id = one.id AND type = 'job.contradicted')
      );
    -- These deliveries take a new number with their next claim.
    RETURN QUERY
    UPDATE order_positions SET serial = NULL FROM numbered_deliveries(destination) AS one
    WHERE original_job_id = one.job AND one.is_open AND one.job = ANY (above_confirmed || renumber)
    RETURNING NULL::text, one.job, one.delivery_key, one.serial, one.is_fixed;
    IF days IS NOT NULL THEN
        -- Confirmations from before the restore are void. The new one replaces what was recorded for its period.
        UPDATE spent_serials SET is_confirmed = false WHERE destination_id = destination AND was_restored;
        DELETE FROM spent_serials WHERE destination_id = destination AND day = ANY (days);
        INSERT INTO spent_serials VALUES (destination, coalesce(of_day, today), confirmed_round, confirmed, true);
    END IF;
    -- Recording the present database ends the wait for a confirmation. The first confirmation after a restore also sets
    -- `doubted_until`, because any period up to today may have lost numbers.
    UPDATE serial_numbers
    SET last = confirmed, spent_through = CASE WHEN days IS NULL THEN confirmed END,
        round = greatest(round, confirmed_round),
        doubted_until = CASE WHEN was_restored THEN today ELSE doubted_until END, known_system = here.system,
        known_timeline = here.timeline
    FROM database_history() AS here
    WHERE destination_id = destination;
    PERFORM wake_next(destination);
END $$;
COMMENT ON FUNCTION confirm_last_serial IS
    'Records a person''s confirmation that confirmed is the last serial number used. With `reset`, it applies to the '
    'period of of_day, or of today. started_again says that the counter has wrapped around since the backup. keep and '
    'renumber are the person''s decisions about open deliveries whose number is in doubt, as lists of original jobs. '
    'If any returned row has an obstacle, nothing was changed: too_low means that a delivery has a higher number that '
    'it cannot give up, and undecided that a delivery needs a decision or cannot be renumbered. Otherwise the rows are '
    'the deliveries that will get a new number.';
GRANT EXECUTE ON FUNCTION confirm_last_serial TO waybill_api;
