-- Gives events their positions in the stream that clients follow.
--
-- Transactions do not commit in the order of their events' ids, so a client that followed the ids could miss an event.
-- Positions are therefore assigned after the commit, and a client that follows them misses none.

CREATE FUNCTION number_events(max_count integer) RETURNS bigint
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    last bigint;
    numbered bigint;
BEGIN
    IF NOT EXISTS (SELECT FROM events WHERE position IS NULL) THEN
        RETURN (SELECT last_position FROM event_stream);
    END IF;
    -- This lock lets only one host at a time assign positions, so that they become visible in ascending order.
    SELECT last_position INTO last FROM event_stream FOR UPDATE;
    -- All these positions are null. Sorting by them anyway lets the index on (position, id) supply the order.
    UPDATE events SET position = last + next.number
    FROM (SELECT id, row_number() OVER (ORDER BY id) AS number
          FROM (SELECT id FROM events WHERE position IS NULL ORDER BY position, id LIMIT max_count) AS page) AS next
    WHERE events.id = next.id;
    GET DIAGNOSTICS numbered = ROW_COUNT;
    UPDATE event_stream SET last_position = last + numbered;
    RETURN last + numbered;
END $$;
COMMENT ON FUNCTION number_events IS
    'Gives positions to committed events, up to `max_count` of them, and returns the highest position so far.';

CREATE FUNCTION advance_events(max_count integer) RETURNS bigint
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    -- This is the PostgreSQL cluster's system identifier and its present timeline.
    here record := database_history();
    last bigint := number_events(max_count);
BEGIN
    -- After a failover, positions may be assigned a second time. `event_timelines` records up to which position the
    -- cursors of each PostgreSQL timeline are valid. The check keeps a poll that finds nothing new from writing.
    IF NOT EXISTS (SELECT FROM event_timelines
                   WHERE system = here.system AND timeline = here.timeline AND last_position >= last) THEN
        INSERT INTO event_timelines AS known (system, timeline, last_position) VALUES (here.system, here.timeline, last)
        ON CONFLICT (system, timeline) DO UPDATE SET last_position = greatest(known.last_position, last);
    END IF;
    RETURN last;
END $$;
COMMENT ON FUNCTION advance_events IS
    'Gives positions to committed events, up to `max_count` of them. It records the highest position for the present '
    'timeline, and returns it.';
GRANT EXECUTE ON FUNCTION advance_events TO waybill_api;
