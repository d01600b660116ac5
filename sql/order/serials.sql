-- Serial numbers of a destination's files. Within a period, no two files that may have arrived have the same number.
--
-- In a destination's rules, `serial.first` is the first number. The rules under `counting` are optional: with `reset`,
-- numbering starts again in each period (a day, month or year), and with `last`, it wraps around after that number.

CREATE FUNCTION time_in_names(job uuid) RETURNS timestamptz
LANGUAGE sql STABLE
RETURN (
    SELECT coalesce(original.occurrence, original.created_at)
    FROM export_jobs AS this_job
    JOIN export_jobs AS original ON original.id = coalesce(this_job.replaces_job_id, this_job.id)
    WHERE this_job.id = job
);
COMMENT ON FUNCTION time_in_names IS
    'Returns the time that {date} and {time} show in a job''s file names: the scheduled time of the original job, or '
    'else its creation time. The claim passes the same time to plugins.';
GRANT EXECUTE ON FUNCTION time_in_names TO PUBLIC;

CREATE FUNCTION serial_day(rules jsonb, moment timestamptz) RETURNS date
LANGUAGE sql STABLE
RETURN CASE
    WHEN rules -> 'counting' ? 'reset' THEN (moment AT TIME ZONE coalesce(rules ->> 'time_zone', 'UTC'))::date
END;
COMMENT ON FUNCTION serial_day IS
    'Returns the date of a moment in the destination''s time zone. Null unless its counter has `reset`.';
GRANT EXECUTE ON FUNCTION serial_day TO PUBLIC;

CREATE FUNCTION serial_period(rules jsonb, day date) RETURNS date[] LANGUAGE sql STABLE
RETURN (SELECT array_agg(one::date ORDER BY one)
        FROM (VALUES ('daily', 'day'), ('monthly', 'month'), ('yearly', 'year')) AS period (reset, unit),
             date_trunc(unit, day::timestamp) AS start,
             generate_series(start, start + ('1 ' || unit)::interval - interval '1 day', interval '1 day') AS one
        WHERE reset = rules #>> '{counting,reset}');
COMMENT ON FUNCTION serial_period IS
    'Returns all days of the period (day, month or year) that contains this day. Null unless the counter has `reset`.';
GRANT EXECUTE ON FUNCTION serial_period TO PUBLIC;

CREATE FUNCTION serial_limit(rules jsonb, manifest jsonb) RETURNS bigint
LANGUAGE sql IMMUTABLE
RETURN least(
    (rules #>> '{counting,last}')::bigint,
    CASE
        -- More than 18 nines would not fit into a bigint.
        WHEN (manifest ->> 'serial_digits')::integer BETWEEN 1 AND 18
            THEN repeat('9', (manifest ->> 'serial_digits')::integer)::bigint
    END
);
COMMENT ON FUNCTION serial_limit IS
    'The highest number that `last` and the digits of {serial:N} allow, if either is set.';
GRANT EXECUTE ON FUNCTION serial_limit TO PUBLIC;

CREATE FUNCTION highest_serial(destination uuid, days date[], OUT in_round integer, OUT number bigint)
LANGUAGE sql STABLE AS $$
    SELECT highest.round, highest.serial
    FROM unnest(days) AS one (day),
         LATERAL (
             SELECT round, serial
             FROM public.order_positions
             WHERE destination_id = destination AND day = one.day AND serial IS NOT NULL
             ORDER BY round DESC, serial DESC LIMIT 1
         ) AS highest
    UNION ALL
    SELECT round, through
    FROM public.spent_serials
    WHERE destination_id = destination AND day = ANY (days)
    ORDER BY 1 DESC, 2 DESC LIMIT 1
$$;
COMMENT ON FUNCTION highest_serial IS
    'Returns the highest number used in the period that has these days, and its round. Both are null if the period has '
    'used none.';
GRANT EXECUTE ON FUNCTION highest_serial TO PUBLIC;

CREATE FUNCTION next_serial(destination uuid, of_day date, OUT in_round integer, OUT number bigint, OUT previous bigint)
LANGUAGE plpgsql STABLE AS $$
DECLARE
    counter record;
    days date[];
BEGIN
    SELECT round, last, rules, (rules #>> '{serial,first}')::bigint AS first,
           public.serial_limit(rules, manifest) AS most
    INTO counter
    FROM public.serial_numbers
    JOIN public.destinations ON id = destination_id
    WHERE id = destination;
    IF of_day IS NULL THEN
        in_round := counter.round;
        previous := counter.last;
    ELSE
        days := public.serial_period(counter.rules, of_day);
        SELECT coalesce(highest.in_round, counter.round), highest.number INTO in_round, previous
        FROM public.highest_serial(destination, days) AS highest;
    END IF;
    number := greatest(previous + 1, counter.first);
    -- Without an upper limit, or without rules under `counting`, the counter never wraps around.
    IF counter.most IS NULL OR NOT counter.rules ? 'counting' THEN
        RETURN;
    END IF;
    IF number > counter.most THEN
        in_round := in_round + 1;
        number := counter.first;
        -- `spent_serials` has only the period's highest number, so any lower one may have been used too.
        IF EXISTS (SELECT FROM public.spent_serials WHERE destination_id = destination AND day = ANY (days)) THEN
            number := NULL;
        END IF;
    END IF;
    -- A period never repeats a number. The counter can therefore wrap around only in a period that began above the
    -- first number, which happens when `reset` was added during that period.
    IF EXISTS (
        SELECT FROM public.order_positions
        WHERE destination_id = destination AND day = ANY (days) AND round = in_round - 1 AND serial = number
    ) THEN
        number := NULL;
    END IF;
END $$;
COMMENT ON FUNCTION next_serial IS
    'Returns the next serial number with its round, and the previous number. It does not advance the counter. number '
    'is null if the period has no numbers left. of_day is the result of serial_day for the job.';
GRANT EXECUTE ON FUNCTION next_serial TO PUBLIC;

CREATE FUNCTION free_serial(own_position order_positions) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
    days date[] := (
        SELECT serial_period(rules, own_position.day) FROM destinations WHERE id = own_position.destination_id
    );
BEGIN
    IF own_position.serial IS NULL THEN
        RETURN false;
    ELSIF set_has_begun(own_position.original_job_id)
          OR EXISTS (SELECT FROM export_jobs AS original JOIN export_jobs AS job USING (tenant_id, delivery_key)
                     WHERE original.id = own_position.original_job_id
                       -- If a file with this name was already on the server, the partner has seen the number, whoever
                       -- wrote that file.
                       AND ((arrival_of(job)).arrival <> 'never' OR job.failure_reason = 'FinalNameOccupied')) THEN
        -- The number stays used. A period's used numbers are normally read from `order_positions`, so if the caller has
        -- deleted that row, the number is recorded in `spent_serials`.
        INSERT INTO spent_serials AS spent
        SELECT own_position.destination_id, own_position.day, own_position.round, own_position.serial, false
        WHERE days IS NOT NULL
          AND NOT EXISTS (SELECT FROM order_positions WHERE original_job_id = own_position.original_job_id)
        ON CONFLICT (destination_id, day) DO UPDATE SET round = excluded.round, through = excluded.through
        WHERE (spent.round, spent.through) < (excluded.round, excluded.through);
        RETURN false;
    ELSIF EXISTS (
        SELECT FROM highest_serial(own_position.destination_id, days)
        WHERE (in_round, number) > (own_position.round, own_position.serial)
    )
       OR EXISTS (
           SELECT FROM spent_serials
           WHERE destination_id = own_position.destination_id
             AND day = ANY (days)
             AND (round, through) = (own_position.round, own_position.serial)
       )
    THEN
        -- The period has used a higher number, or this number is recorded as spent.
        RETURN false;
    END IF;
    UPDATE serial_numbers
    SET last = last - 1
    WHERE destination_id = own_position.destination_id
      AND (round, last) = (own_position.round, own_position.serial)
      AND coalesce(spent_through < last, true);
    -- With `reset`, the next number is read from the period's rows of `order_positions`, so the counter need not have
    -- moved.
    RETURN FOUND OR days IS NOT NULL;
END $$;
COMMENT ON FUNCTION free_serial IS
    'Frees a delivery''s serial number for the next job, and returns whether it did. Only the latest number can be '
    'freed, and only if no file with it may have arrived and it is not recorded as spent. The caller must delete the '
    'row of order_positions, or clear its number.';

CREATE FUNCTION sync_counter_reset() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    -- The names of earlier files show their dates in the time zone that the destination had then.
    earlier_rules jsonb := OLD.rules || jsonb_build_object('counting', NEW.rules -> 'counting');
    -- This also refuses a time zone that PostgreSQL does not know, before a claim depends on it.
    today date := serial_day(NEW.rules, clock_timestamp());
BEGIN
    -- today is null exactly if the new rules have no `reset`, so this returns unless `reset` was added or removed.
    IF TG_OP = 'INSERT' OR (today IS NULL) = (OLD.rules #> '{counting,reset}' IS NULL) THEN
        RETURN NULL;
    END IF;
    -- Claims take this lock too (see admit_in_order), so no job gets a number meanwhile.
    PERFORM pg_advisory_xact_lock(hashtextextended(NEW.id::text, 2));
    IF today IS NOT NULL THEN
        -- `reset` was added. Give recent deliveries their dates, so that periods which have begun continue from the
        -- numbers that they have used. No period is longer than a year, so 400 days are enough.
        UPDATE order_positions SET day = serial_day(earlier_rules, coalesce(job.occurrence, job.created_at))
        FROM export_jobs AS job
        WHERE job.id = original_job_id AND order_positions.destination_id = NEW.id AND day IS NULL
          AND serial IS NOT NULL
          AND job.created_at > clock_timestamp() - interval '400 days';
        -- With `reset`, spent numbers are recorded for each period, so move the counter's to today's period.
        INSERT INTO spent_serials
        SELECT NEW.id, today, round, last, false
        FROM serial_numbers
        WHERE destination_id = NEW.id AND last = spent_through
        ON CONFLICT (destination_id, day) DO UPDATE
        SET round = excluded.round, through = excluded.through;
        UPDATE serial_numbers SET spent_through = NULL WHERE destination_id = NEW.id;
    ELSE
        -- `reset` was removed. The counter continues from the highest number of the latest period. Earlier periods may
        -- have used the numbers that follow, so a new round begins.
        UPDATE serial_numbers
        SET round = round + 1,
            last = (
                SELECT number
                FROM highest_serial(
                    NEW.id,
                    serial_period(
                        OLD.rules,
                        greatest(
                            (
                                SELECT max(day)
                                FROM order_positions
                                WHERE destination_id = NEW.id AND day IS NOT NULL AND serial IS NOT NULL
                            ),
                            (SELECT max(day) FROM spent_serials WHERE destination_id = NEW.id)
                        )
                    )
                )
            )
        WHERE destination_id = NEW.id;
    END IF;
    RETURN NULL;
END $$;
COMMENT ON FUNCTION sync_counter_reset IS
    'Converts a destination''s counter when `reset` is added or removed, so that the next number follows the last one.';

CREATE TRIGGER follow_counting AFTER INSERT OR UPDATE OF rules ON destinations
FOR EACH ROW
EXECUTE FUNCTION sync_counter_reset();

CREATE VIEW counters_running_out AS
SELECT id AS destination_id, most, remaining
FROM destinations
JOIN serial_numbers ON destination_id = id, serial_limit(rules, manifest) AS most,
    next_serial(id, serial_day(rules, clock_timestamp())) AS next, greatest(most - next.number + 1, 0) AS remaining,
    ceil((most - (rules #>> '{serial,first}')::bigint + 1) / 10.0) AS tenth
WHERE enabled
  AND rules ? 'serial'
  AND most IS NOT NULL
  AND CASE
      WHEN rules -> 'counting' ? 'reset' THEN remaining <= tenth
      WHEN rules ? 'counting' THEN false
      ELSE remaining <= greatest(least(tenth, 100), 0)
          -- The last 30 days have used as many numbers as are left.
          OR time_in_names(
              (
                  SELECT original_job_id
                  FROM order_positions
                  WHERE destination_id = destinations.id
                    AND day IS NULL
                    AND round = next.in_round
                    AND serial = next.number - remaining
              )
          ) > clock_timestamp() - interval '30 days'
  END;
COMMENT ON VIEW counters_running_out IS
    'Counters that have few numbers left. most is the highest allowed number. With `reset`, few means a tenth of the '
    'range in the current period. Otherwise it means a tenth of the range but at most 100, or no more than the last 30 '
    'days have used. A counter that wraps around and has no `reset` is never listed.';
GRANT SELECT ON counters_running_out TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;
