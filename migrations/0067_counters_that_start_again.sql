-- Counters that start again after their last number, or each day, month or year. The rule is `counting` in destinations.rules.
--
-- Without `reset`, serial_numbers says which number is next. With it, the turns of the job's own period say so, because jobs are not
-- always numbered in the order of their dates: a schedule makes up for yesterday's run after today's first file has left.

ALTER TABLE serial_numbers ADD round integer NOT NULL DEFAULT 1, ADD doubted_until date;
COMMENT ON COLUMN serial_numbers.round IS 'It grows whenever numbers may come again for another reason than a new period.';
COMMENT ON COLUMN serial_numbers.doubted_until IS 'The day of the first statement after the latest restore. Each period up to it needs its own.';

ALTER TABLE turns ADD round integer NOT NULL DEFAULT 1, ADD day date, DROP CONSTRAINT uq_turns_serial;
CREATE UNIQUE INDEX uq_turns_serial ON turns (destination_id, round, serial) WHERE day IS NULL;
CREATE UNIQUE INDEX uq_turns_serial_of_day ON turns (destination_id, day, round, serial) WHERE day IS NOT NULL;
COMMENT ON COLUMN turns.serial IS 'Null without serial numbers, once it was given back, and if its period had none left.';
COMMENT ON COLUMN turns.round IS 'The round of the counter to which the number belongs.';
COMMENT ON COLUMN turns.day IS 'The date that the file''s name shows, where the counter has `reset`.';

CREATE TABLE spent_serials (
    destination_id uuid NOT NULL REFERENCES destinations (id),
    day            date NOT NULL,
    round          integer NOT NULL,
    through        bigint NOT NULL,
    is_confirmed   boolean NOT NULL,
    PRIMARY KEY (destination_id, day)
);
COMMENT ON TABLE spent_serials IS 'Numbers of a period that are not given again, although no turn has them.';
COMMENT ON COLUMN spent_serials.destination_id IS 'The destination.';
COMMENT ON COLUMN spent_serials.day IS 'A day of the period.';
COMMENT ON COLUMN spent_serials.round IS 'As in turns.';
COMMENT ON COLUMN spent_serials.through IS 'The highest such number.';
COMMENT ON COLUMN spent_serials.is_confirmed IS 'A person has stated it since the latest restore.';
GRANT SELECT ON spent_serials TO waybill_api, waybill_worker, waybill_recovery, waybill_reconciler, waybill_corrector, waybill_reader;

CREATE FUNCTION time_in_names(job uuid) RETURNS timestamptz LANGUAGE sql STABLE
RETURN (SELECT coalesce(original.occurrence, original.created_at)
        FROM export_jobs AS own JOIN export_jobs AS original ON original.id = coalesce(own.replaces_job_id, own.id) WHERE own.id = job);
COMMENT ON FUNCTION time_in_names IS 'The time that {date} and {time} show in the names of a job. The claim gives plugins the same.';

CREATE FUNCTION serial_day(rules jsonb, moment timestamptz) RETURNS date LANGUAGE sql STABLE
RETURN CASE WHEN rules -> 'counting' ? 'reset' THEN (moment AT TIME ZONE coalesce(rules ->> 'time_zone', 'UTC'))::date END;
COMMENT ON FUNCTION serial_day IS 'The date of a moment at a destination. Null unless its counter has `reset`.';

CREATE FUNCTION serial_period(rules jsonb, day date) RETURNS date[] LANGUAGE sql STABLE
RETURN (SELECT array_agg(one::date ORDER BY one)
        FROM (VALUES ('daily', 'day'), ('monthly', 'month'), ('yearly', 'year')) AS period (reset, unit),
             date_trunc(unit, day::timestamp) AS start,
             generate_series(start, start + ('1 ' || unit)::interval - interval '1 day', interval '1 day') AS one
        WHERE reset = rules #>> '{counting,reset}');
COMMENT ON FUNCTION serial_period IS 'The days that share their numbers with this one. Null unless the counter has `reset`.';

CREATE FUNCTION serial_limit(rules jsonb, manifest jsonb) RETURNS bigint LANGUAGE sql IMMUTABLE
RETURN least((rules #>> '{counting,last}')::bigint,
             CASE WHEN (manifest ->> 'serial_digits')::integer BETWEEN 1 AND 18 THEN repeat('9', (manifest ->> 'serial_digits')::integer)::bigint END);
COMMENT ON FUNCTION serial_limit IS 'The highest number that `last` and the digits of {serial:N} allow, if either is set.';

CREATE FUNCTION highest_serial(destination uuid, days date[], OUT in_round integer, OUT number bigint) LANGUAGE sql STABLE AS $$
    SELECT highest.round, highest.serial
    FROM unnest(days) AS one (day),
         LATERAL (SELECT round, serial FROM public.turns WHERE destination_id = destination AND day = one.day AND serial IS NOT NULL
                  ORDER BY round DESC, serial DESC LIMIT 1) AS highest
    UNION ALL
    SELECT round, through FROM public.spent_serials WHERE destination_id = destination AND day = ANY (days)
    ORDER BY 1 DESC, 2 DESC LIMIT 1
$$;
COMMENT ON FUNCTION highest_serial IS 'The last number that a period has used, or nulls.';

CREATE FUNCTION next_serial(destination uuid, of_day date, OUT in_round integer, OUT number bigint, OUT previous bigint)
LANGUAGE plpgsql STABLE AS $$
DECLARE
    counter record;
    days date[];
BEGIN
    SELECT round, last, rules, (rules #>> '{serial,first}')::bigint AS first, public.serial_limit(rules, manifest) AS most INTO counter
    FROM public.serial_numbers JOIN public.destinations ON id = destination_id WHERE id = destination;
    IF of_day IS NULL THEN
        in_round := counter.round;
        previous := counter.last;
    ELSE
        days := public.serial_period(counter.rules, of_day);
        SELECT coalesce(highest.in_round, counter.round), highest.number INTO in_round, previous
        FROM public.highest_serial(destination, days) AS highest;
    END IF;
    number := greatest(previous + 1, counter.first);
    IF counter.most IS NULL OR NOT counter.rules ? 'counting' THEN
        RETURN;
    END IF;
    IF number > counter.most THEN
        in_round := in_round + 1;
        number := counter.first;
        IF EXISTS (SELECT FROM public.spent_serials WHERE destination_id = destination AND day = ANY (days)) THEN
            number := NULL;
        END IF;
    END IF;
    -- A period never repeats a number. So it goes round only if it began high, which happens when `reset` is new.
    IF EXISTS (SELECT FROM public.turns WHERE destination_id = destination AND day = ANY (days) AND round = in_round - 1 AND serial = number) THEN
        number := NULL;
    END IF;
END $$;
COMMENT ON FUNCTION next_serial IS 'The number for the next job of a day, which is null if its period has none left. of_day is what serial_day returns.';

CREATE FUNCTION take_turn(job export_jobs) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    original uuid := coalesce(job.replaces_job_id, job.id);
    destination destinations := (SELECT one FROM destinations AS one WHERE id = job.destination_id);
    turn turns := (SELECT one FROM turns AS one WHERE original_job_id = original);
    of_day date;
    taken record;
BEGIN
    IF NOT destination.rules ? 'serial' THEN
        INSERT INTO turns (original_job_id, destination_id) SELECT original, destination.id WHERE turn.original_job_id IS NULL;
        RETURN;
    END IF;
    of_day := serial_day(destination.rules, time_in_names(original));
    IF turn.serial IS NOT NULL THEN
        -- A key keeps its number, unless a change of the rules has made that number unusable before any file had it.
        UPDATE turns SET serial = NULL
        WHERE original_job_id = original AND destination.rules ? 'counting'
          AND (serial > serial_limit(destination.rules, destination.manifest) OR (of_day IS NOT NULL AND day IS DISTINCT FROM of_day))
          AND NOT EXISTS (SELECT FROM export_jobs
                          WHERE tenant_id = job.tenant_id AND delivery_key = job.delivery_key
                            AND (expected_file_name IS NOT NULL OR EXISTS (SELECT FROM kept_files WHERE job_id = id)));
        IF NOT FOUND THEN
            RETURN;
        END IF;
    END IF;
    SELECT * INTO taken FROM next_serial(destination.id, of_day);
    UPDATE serial_numbers
    SET last = taken.number, round = greatest(round, taken.in_round), spent_through = CASE WHEN round = taken.in_round THEN spent_through END
    WHERE destination_id = destination.id AND taken.number IS NOT NULL;
    INSERT INTO turns (original_job_id, destination_id, serial, round, day) VALUES (original, destination.id, taken.number, taken.in_round, of_day)
    ON CONFLICT (original_job_id) DO UPDATE SET serial = excluded.serial, round = excluded.round, day = excluded.day;
END $$;
COMMENT ON FUNCTION take_turn IS 'Gives the key of a claimed job its turn and its number, unless it has them.';
REVOKE EXECUTE ON FUNCTION take_turn FROM PUBLIC;

CREATE OR REPLACE FUNCTION keep_order() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    turn turns;
BEGIN
    -- It sent nothing there, and cannot be replaced. A set of which a part has left keeps its turn until a person releases it.
    IF NEW.status IN ('Canceled', 'Stopped') OR NEW.destination_id <> OLD.destination_id
       OR (NEW.status = 'Rejected' AND NOT set_has_begun(NEW.id)
           AND NOT EXISTS (SELECT FROM export_jobs WHERE member_of = NEW.id AND status = 'Running')) THEN
        DELETE FROM turns WHERE original_job_id = NEW.id RETURNING * INTO turn;
        IF FOUND THEN
            PERFORM give_back_serial(turn);
        END IF;
    END IF;
    IF NOT EXISTS (SELECT FROM destinations WHERE id = OLD.destination_id AND rules ? 'in_order') THEN
        RETURN NULL;
    ELSIF NEW.status <> 'Running' THEN
        PERFORM wake_next(OLD.destination_id);
    ELSIF NEW.member_of IS NULL AND NEW.resends IS NULL THEN
        PERFORM take_turn(NEW);
    END IF;
    RETURN NULL;
END $$;

CREATE OR REPLACE FUNCTION give_back_serial(turn turns) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
    days date[] := (SELECT serial_period(rules, turn.day) FROM destinations WHERE id = turn.destination_id);
BEGIN
    IF turn.serial IS NULL THEN
        RETURN false;
    ELSIF set_has_begun(turn.original_job_id)
          OR EXISTS (SELECT FROM export_jobs AS original JOIN export_jobs AS job USING (tenant_id, delivery_key)
                     WHERE original.id = turn.original_job_id
                       AND (may_have_arrived(job) OR job.status = 'OutcomeUnknown'
                            OR job.failure_reason IN ('FinalNameOccupied', 'OriginalDelivered')
                            OR EXISTS (SELECT FROM export_attempt_events WHERE job_id = job.id AND detail @? '$.acknowledgments[*].says'))) THEN
        -- A period remembers its numbers by their turns, and this turn may be gone.
        INSERT INTO spent_serials AS spent
        SELECT turn.destination_id, turn.day, turn.round, turn.serial, false
        WHERE days IS NOT NULL AND NOT EXISTS (SELECT FROM turns WHERE original_job_id = turn.original_job_id)
        ON CONFLICT (destination_id, day) DO UPDATE SET round = excluded.round, through = excluded.through
        WHERE (spent.round, spent.through) < (excluded.round, excluded.through);
        RETURN false;
    ELSIF EXISTS (SELECT FROM highest_serial(turn.destination_id, days) WHERE (in_round, number) > (turn.round, turn.serial))
          OR EXISTS (SELECT FROM spent_serials
                     WHERE destination_id = turn.destination_id AND day = ANY (days) AND (round, through) = (turn.round, turn.serial)) THEN
        RETURN false;
    END IF;
    UPDATE serial_numbers SET last = last - 1
    WHERE destination_id = turn.destination_id AND (round, last) = (turn.round, turn.serial) AND coalesce(spent_through < last, true);
    RETURN FOUND OR days IS NOT NULL;
END $$;

CREATE FUNCTION follow_counting() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    -- The names of earlier files show their dates in the time zone that the destination had then.
    before jsonb := OLD.rules || jsonb_build_object('counting', NEW.rules -> 'counting');
    -- This also refuses a time zone that PostgreSQL does not know, before a claim depends on it.
    today date := serial_day(NEW.rules, clock_timestamp());
BEGIN
    IF TG_OP = 'INSERT' OR (today IS NULL) = (OLD.rules #> '{counting,reset}' IS NULL) THEN
        RETURN NULL;
    END IF;
    -- The lock of claims, so that no job takes a number meanwhile.
    PERFORM pg_advisory_xact_lock(hashtextextended(NEW.id::text, 2));
    IF today IS NOT NULL THEN
        -- The periods that have begun go on from the numbers that they have. No period is longer than a year.
        UPDATE turns SET day = serial_day(before, coalesce(job.occurrence, job.created_at)) FROM export_jobs AS job
        WHERE job.id = original_job_id AND turns.destination_id = NEW.id AND day IS NULL AND serial IS NOT NULL
          AND job.created_at > clock_timestamp() - interval '400 days';
        INSERT INTO spent_serials
        SELECT NEW.id, today, round, last, false FROM serial_numbers WHERE destination_id = NEW.id AND last = spent_through
        ON CONFLICT (destination_id, day) DO UPDATE SET round = excluded.round, through = excluded.through;
        UPDATE serial_numbers SET spent_through = NULL WHERE destination_id = NEW.id;
    ELSE
        -- The counter goes on from the latest period. Earlier periods have had the numbers that follow, so a new round begins.
        UPDATE serial_numbers
        SET round = round + 1,
            last = (SELECT number FROM highest_serial(NEW.id, serial_period(OLD.rules, greatest(
                        (SELECT max(day) FROM turns WHERE destination_id = NEW.id AND day IS NOT NULL AND serial IS NOT NULL),
                        (SELECT max(day) FROM spent_serials WHERE destination_id = NEW.id)))))
        WHERE destination_id = NEW.id;
    END IF;
    RETURN NULL;
END $$;
COMMENT ON FUNCTION follow_counting IS 'Carries a counter over when it gains or loses `reset`, so that its next number follows its last.';
CREATE TRIGGER follow_counting AFTER INSERT OR UPDATE OF rules ON destinations FOR EACH ROW EXECUTE FUNCTION follow_counting();

CREATE FUNCTION serial_day_in_doubt(destination uuid) RETURNS date LANGUAGE plpgsql STABLE AS $$
DECLARE
    doubted date := (SELECT doubted_until FROM public.serial_numbers WHERE destination_id = destination);
BEGIN
    IF doubted IS NULL THEN
        RETURN NULL;
    END IF;
    RETURN (SELECT min(needed)
            FROM public.destinations,
                 unnest(ARRAY[public.time_in_names(public.turn_holder(destination)),
                              public.time_in_names((SELECT id FROM public.export_jobs WHERE destination_id = destination AND status = 'Queued'
                                                    ORDER BY created_at, id LIMIT 1)),
                              clock_timestamp()]) AS moment,
                 public.serial_day(rules, moment) AS needed, public.serial_period(rules, needed) AS days
            WHERE id = destination AND days[1] <= doubted
              AND NOT EXISTS (SELECT FROM public.spent_serials WHERE destination_id = destination AND day = ANY (days) AND is_confirmed));
END $$;
COMMENT ON FUNCTION serial_day_in_doubt IS 'Today, or the date of the next job, if a restore may have lost numbers of its period and nobody has stated the last.';

CREATE OR REPLACE FUNCTION serial_is_held(destination uuid) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN EXISTS (SELECT FROM public.serial_numbers JOIN public.destinations ON id = destination_id
                   WHERE id = destination AND rules ? 'serial'
                     AND (NOT public.history_is_known(NULL, known_system, known_timeline, true) OR public.serial_day_in_doubt(destination) IS NOT NULL));
END $$;

DROP FUNCTION state_last_serial;
CREATE FUNCTION state_last_serial(destination uuid, stated bigint, keep uuid[], renumber uuid[], of_day date, started_again boolean)
    RETURNS TABLE (obstacle text, job uuid, delivery_key text, serial bigint, is_fixed boolean)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    today date;
    days date[];
    stated_round integer;
    was_restored boolean;
    above uuid[];
BEGIN
    -- The lock of claims, so that no job takes a number meanwhile.
    PERFORM pg_advisory_xact_lock(hashtextextended(destination::text, 2));
    SELECT serial_day(rules, clock_timestamp()), serial_period(rules, coalesce(of_day, serial_day(rules, clock_timestamp()))),
           round + started_again::integer, NOT history_is_known(NULL, known_system, known_timeline, true)
    INTO today, days, stated_round, was_restored
    FROM serial_numbers JOIN destinations ON id = destination_id WHERE id = destination;
    stated_round := coalesce((SELECT in_round FROM highest_serial(destination, days)), stated_round);
    above := ARRAY(SELECT original_job_id FROM turns AS turn
                   WHERE destination_id = destination AND round = stated_round AND turn.serial > stated AND (days IS NULL OR day = ANY (days)));
    RETURN QUERY
    SELECT 'too_low', one.job, one.delivery_key, one.serial, one.is_fixed FROM numbered_deliveries(destination) AS one
    WHERE one.job IN (SELECT unnest(above)) AND (one.is_fixed OR NOT one.is_open) ORDER BY one.serial DESC LIMIT 1;
    IF FOUND THEN
        RETURN;
    END IF;
    RETURN QUERY
    SELECT 'undecided', one.job, one.delivery_key, one.serial, one.is_fixed
    FROM numbered_deliveries(destination) AS one JOIN turns ON original_job_id = one.job
    WHERE one.job <> ALL (above) AND one.is_open
      AND CASE WHEN one.job = ANY (renumber) THEN one.is_fixed
               ELSE one.in_doubt AND one.job <> ALL (keep) AND (days IS NULL OR day = ANY (days)) END
    ORDER BY one.serial;
    IF FOUND THEN
        RETURN;
    END IF;
    -- These deliveries take a new number with their next claim.
    RETURN QUERY
    UPDATE turns SET serial = NULL FROM numbered_deliveries(destination) AS one
    WHERE original_job_id = one.job AND one.is_open AND one.job = ANY (above || renumber)
    RETURNING NULL::text, one.job, one.delivery_key, one.serial, one.is_fixed;
    IF days IS NOT NULL THEN
        UPDATE spent_serials SET is_confirmed = false WHERE destination_id = destination AND was_restored;
        DELETE FROM spent_serials WHERE destination_id = destination AND day = ANY (days);
        INSERT INTO spent_serials VALUES (destination, coalesce(of_day, today), stated_round, stated, true);
    END IF;
    UPDATE serial_numbers
    SET last = stated, spent_through = CASE WHEN days IS NULL THEN stated END, round = greatest(round, stated_round),
        doubted_until = CASE WHEN was_restored THEN today ELSE doubted_until END, known_system = here.system, known_timeline = here.timeline
    FROM database_history() AS here WHERE destination_id = destination;
    PERFORM wake_next(destination);
END $$;
COMMENT ON FUNCTION state_last_serial IS 'Records a person''s word on the last number that was used, in the period of a day if the counter has `reset`. It returns the deliveries that are in the way, or else those that lose their numbers.';
REVOKE EXECUTE ON FUNCTION state_last_serial FROM PUBLIC;
GRANT EXECUTE ON FUNCTION state_last_serial TO waybill_api;

CREATE VIEW counters_running_out AS
SELECT id AS destination_id, most, remaining
FROM destinations JOIN serial_numbers ON destination_id = id, serial_limit(rules, manifest) AS most,
     next_serial(id, serial_day(rules, clock_timestamp())) AS next,
     greatest(most - next.number + 1, 0) AS remaining, ceil((most - (rules #>> '{serial,first}')::bigint + 1) / 10.0) AS tenth
WHERE enabled AND rules ? 'serial' AND most IS NOT NULL
  AND CASE WHEN rules -> 'counting' ? 'reset' THEN remaining <= tenth
           WHEN rules ? 'counting' THEN false
           ELSE remaining <= greatest(least(tenth, 100), 0)
                -- The last 30 days have used as many numbers as are left.
                OR time_in_names((SELECT original_job_id FROM turns
                                  WHERE destination_id = destinations.id AND day IS NULL AND round = next.in_round AND serial = next.number - remaining))
                   > clock_timestamp() - interval '30 days' END;
COMMENT ON VIEW counters_running_out IS 'Counters with few numbers left, in all or in the present period.';
GRANT SELECT ON counters_running_out TO waybill_api, waybill_worker, waybill_recovery, waybill_reconciler, waybill_corrector, waybill_reader;
