-- Events are numbered after their commit, so that a reader who follows the numbers misses none.

CREATE FUNCTION number_events(most integer) RETURNS bigint
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    last bigint;
    numbered bigint;
BEGIN
    IF NOT EXISTS (SELECT FROM events WHERE position IS NULL) THEN
        RETURN (SELECT last_position FROM event_stream);
    END IF;
    -- One host at a time, so that positions become visible in their order.
    SELECT last_position INTO last FROM event_stream FOR UPDATE;
    UPDATE events SET position = last + next.number
    FROM (SELECT id, row_number() OVER (ORDER BY id) AS number
          FROM (SELECT id FROM events WHERE position IS NULL ORDER BY position, id LIMIT most) AS page) AS next
    WHERE events.id = next.id;
    GET DIAGNOSTICS numbered = ROW_COUNT;
    UPDATE event_stream SET last_position = last + numbered;
    RETURN last + numbered;
END $$;
COMMENT ON FUNCTION number_events IS 'Gives committed events their positions, and answers with the highest.';

CREATE FUNCTION advance_events(most integer) RETURNS bigint
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    here record := database_history();
    last bigint := number_events(most);
BEGIN
    -- A poll that finds nothing new writes nothing.
    IF NOT EXISTS (SELECT FROM event_timelines
                   WHERE system = here.system AND timeline = here.timeline AND last_position >= last) THEN
        INSERT INTO event_timelines AS known (system, timeline, last_position) VALUES (here.system, here.timeline, last)
        ON CONFLICT (system, timeline) DO UPDATE SET last_position = greatest(known.last_position, last);
    END IF;
    RETURN last;
END $$;
COMMENT ON FUNCTION advance_events IS
    'Numbers the events that have committed, notes how far this timeline has come, and returns that position.';
GRANT EXECUTE ON FUNCTION advance_events TO waybill_api;
