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
