-- A reader of events keeps its place over a failover, if the new primary has every event that the reader has seen.

CREATE TABLE event_timelines (
    system         bigint NOT NULL,
    timeline       bigint NOT NULL,
    last_position  bigint NOT NULL,
    PRIMARY KEY (system, timeline)
);
COMMENT ON TABLE event_timelines IS 'How far the stream of events had come on each timeline. A row is written with the positions that it counts, so a failover that loses positions loses their count too.';
COMMENT ON COLUMN event_timelines.system IS 'The system, as database_history names it.';
COMMENT ON COLUMN event_timelines.timeline IS 'A timeline of that system on which events were read.';
COMMENT ON COLUMN event_timelines.last_position IS 'A cursor of that timeline is valid up to this position. Higher ones may have been given again.';

INSERT INTO event_timelines (system, timeline, last_position)
SELECT system, timeline, last_position FROM database_history(), event_stream;

GRANT SELECT ON event_timelines TO waybill_api;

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
COMMENT ON FUNCTION advance_events IS 'Numbers the events that have committed, notes how far this timeline has come, and returns that position.';
REVOKE EXECUTE ON FUNCTION advance_events, number_events FROM PUBLIC, waybill_api;
GRANT EXECUTE ON FUNCTION advance_events TO waybill_api;
